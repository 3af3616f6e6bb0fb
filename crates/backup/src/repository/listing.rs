//! Lists the backups of a target from the first and last bytes of their files, without a key.

use std::path::Path;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::{PARTIAL_DIRECTORY, Point, changes_of, cluster_of, name_of, sequence_of};
use crate::format::{FOOTER_BYTES, Footer, HEADER_BYTES, Header, MAGIC, Unfit};
use crate::target::Stored;
use crate::{Encryption, EncryptionKey, Error, Target, Uncertainty, parse_time};

/// The number of backups that are inspected at a time.
const INSPECTED_MAX: usize = 16;
/// The clocks of two machines may differ by this much before a time counts as being in the future.
const CLOCK_SKEW_MS: u64 = 5 * 60_000;

/// Why a listed file cannot be restored, or cannot be restored up to its last point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// Neither the name nor the content is that of a backup.
    Foreign,
    /// A file does not begin or end as it should, or a file of changes is missing.
    Damaged,
    /// The store refuses a file, or the file has a newer format. The text names the file and the cause.
    Unreadable(String),
}

/// A full backup with its changes.
#[derive(Clone, Debug, Default)]
pub struct Listed {
    /// The path of its file in the target, without the extension.
    pub name: String,
    /// The beginning of its cluster's id. `None`: neither the file nor its name tells.
    pub cluster: Option<String>,
    /// The time of the data at its first restore point. `None`: the end of the file is damaged or unreadable.
    pub first_ms: Option<u64>,
    /// Likewise, at its last restore point.
    pub last_ms: Option<u64>,
    /// How far other clocks differed from its times, according to its last file.
    pub uncertainty: Uncertainty,
    /// The number of keys at its first point.
    pub first_keys: Option<u64>,
    /// The number of keys at its last point.
    pub keys: Option<u64>,
    /// Its last point lacks a range that was being restored.
    pub lacks_range: bool,
    /// It was made while shards or the catalog had no leader.
    pub is_partial: bool,
    /// It leaves out prefixes on purpose. Their keys count in `keys`.
    pub has_exclusions: bool,
    /// `None`: the header is damaged or unreadable.
    pub encryption: Option<Encryption>,
    /// `None`: the listing has found no problem. Only a verification reads the bytes in between.
    pub problem: Option<Problem>,
    /// The size of its files.
    pub bytes: u64,
    /// The name that it was given when it was made. Users can call the file otherwise.
    pub(super) own_name: String,
    /// The full backup, and then its changes.
    pub(super) files: Vec<Stored>,
    header: Bytes,
}

impl Listed {
    /// The number of its restore points.
    #[must_use]
    pub fn points(&self) -> usize {
        self.files.len()
    }

    /// All of its files.
    #[must_use]
    pub fn whole(&self) -> Point {
        Point { files: self.files.clone() }
    }

    /// Whether the backup is encrypted with this key.
    #[must_use]
    pub fn opens_with(&self, key: &EncryptionKey) -> bool {
        Header::decode(&self.header).is_ok_and(|header| header.opens_with(key))
    }

    /// Whether the backup claims a time that has not come yet, which means that one of two clocks is wrong.
    #[must_use]
    pub fn is_from_future(&self, now_ms: u64) -> bool {
        self.last_ms.max(self.began_ms()).is_some_and(|unix_ms| unix_ms > horizon(now_ms))
    }

    /// The time of its first point, or else the time in its name.
    pub(super) fn began_ms(&self) -> Option<u64> {
        let named = || parse_time(self.name.split('-').next()?, 0).ok();
        self.first_ms.or_else(|| cluster_of(&self.name).and_then(|_| named()))
    }

    /// Notes the refusal of one file as the problem of this backup. Other errors concern the whole store.
    fn unless_refused<T: Default>(&mut self, result: Result<T, Error>) -> Result<T, Error> {
        let Err(Error::File(why)) = result else { return result };
        self.problem.get_or_insert(Problem::Unreadable(why));
        Ok(T::default())
    }
}

/// The latest time that is not in the future.
pub(super) fn horizon(now_ms: u64) -> u64 {
    now_ms.saturating_add(CLOCK_SKEW_MS)
}

/// The backups of a target, the oldest first. Files that are damaged, unreadable or foreign are listed with their [`Problem`].
///
/// # Errors
/// The target as a whole cannot be read.
pub async fn list(target: &Target) -> Result<Vec<Listed>, Error> {
    let (fulls, refused) = match &target.file {
        None => {
            let mut fulls = target.files(Path::new("")).await?;
            let mut directory =
                Listed { name: format!("{PARTIAL_DIRECTORY}/"), ..Listed::default() };
            let partial = target.files(Path::new(PARTIAL_DIRECTORY)).await;
            fulls.extend(directory.unless_refused(partial)?);
            (fulls, directory.problem.is_some().then_some(Listed { is_partial: true, ..directory }))
        }
        Some(path) => {
            let absent = || Error::Usage(format!("{} does not exist", target.name_of(path)));
            let bytes = target.size(path).await?.ok_or_else(absent)?;
            (vec![Stored { path: path.clone(), bytes }], None)
        }
    };
    let inspected = stream::iter(fulls).map(|full| inspect(target, full)).buffered(INSPECTED_MAX);
    let mut all: Vec<Listed> = inspected.try_concat().await?;
    all.extend(refused);
    // The backups of a mirror that does not follow all have the same time.
    all.sort_by_cached_key(|backup| (backup.began_ms(), backup.own_name.clone()));
    Ok(all)
}

/// Returns the backup, followed by the foreign files among its changes.
pub(super) async fn inspect(target: &Target, full: Stored) -> Result<Vec<Listed>, Error> {
    let mut backup = Listed { name: name_of(&full), ..Listed::default() };
    let is_named_by_ringfort = cluster_of(&backup.name).is_some();
    backup.header = backup.unless_refused(target.head(&full, HEADER_BYTES).await)?;
    let first = backup.unless_refused(footer(target, &full).await)?;
    backup.own_name = first.map_or_else(|| backup.name.clone(), |footer| footer.name());
    backup.cluster = cluster_of(&backup.own_name).map(str::to_owned);
    match Header::decode(&backup.header) {
        Ok(header) => {
            (backup.encryption, backup.is_partial) = (Some(header.encryption()), header.is_partial);
            (backup.uncertainty, backup.has_exclusions) =
                (header.uncertainty(), header.has_exclusions);
        }
        Err(Unfit::Usage(why)) => {
            let why = format!("{} {why}", target.name_of(&full.path));
            backup.problem = Some(Problem::Unreadable(why));
        }
        Err(Unfit::Damaged) => {}
    }
    backup.is_partial |=
        first.is_some_and(|footer| footer.is_partial) || full.path.starts_with(PARTIAL_DIRECTORY);

    let (mut changes, mut strays) = (Vec::<Stored>::new(), Vec::new());
    if is_named_by_ringfort {
        let found = target.files(&changes_of(&backup.name)).await;
        let found = backup.unless_refused(found)?;
        (changes, strays) = found.into_iter().partition(|file| sequence_of(&file.path).is_some());
    }
    let last = match changes.last() {
        Some(file) => {
            let header = backup.unless_refused(target.head(file, HEADER_BYTES).await)?;
            backup.uncertainty =
                Header::decode(&header).map_or(backup.uncertainty, |it| it.uncertainty());
            backup.unless_refused(footer(target, file).await)?
        }
        None => first,
    };
    let last = last.filter(|footer| footer.name() == backup.own_name);
    (backup.first_ms, backup.first_keys) = first.map(|first| (first.unix_ms, first.keys)).unzip();
    (backup.last_ms, backup.keys) = last.map(|last| (last.unix_ms, last.keys)).unzip();
    backup.lacks_range = last.is_some_and(|footer| footer.lacks_range);

    let has_gap = (1..).zip(&changes).any(|(number, file)| sequence_of(&file.path) != Some(number));
    if !is_named_by_ringfort && first.is_none() && !backup.header.starts_with(MAGIC) {
        backup.problem.get_or_insert(Problem::Foreign);
    } else if has_gap || first.and(last).is_none() || backup.encryption.is_none() {
        backup.problem.get_or_insert(Problem::Damaged);
    }
    backup.files = [vec![full], changes].concat();
    backup.bytes = backup.files.iter().map(|file| file.bytes).sum();
    let strays = strays.into_iter().filter(|_| target.file.is_none()).map(foreign);
    Ok(std::iter::once(backup).chain(strays).collect())
}

fn foreign(file: Stored) -> Listed {
    Listed {
        name: name_of(&file),
        problem: Some(Problem::Foreign),
        bytes: file.bytes,
        files: vec![file],
        ..Listed::default()
    }
}

/// `None`: the file does not end with a footer.
pub(super) async fn footer(target: &Target, file: &Stored) -> Result<Option<Footer>, Error> {
    Ok(Footer::decode(&target.tail(file, FOOTER_BYTES).await?))
}
