//! Finds out whether a backup can still be restored. A reader that finds damage marks the backup, so that others need not read every backup.

use std::ops::Range;
use std::path::{Path, PathBuf};

use futures_util::{StreamExt, TryStreamExt, stream};

use super::{Listed, Point, Problem, changes_of, is_automatic, name_of, path_of, sequence_of};
use crate::format::{HEADER_BYTES, Header, has_valid_checksums};
use crate::target::Stored;
use crate::{Encryption, EncryptionKey, Error, Event, Observer, Target};

/// Each read costs a request, so the files of a longer chain take turns.
const READS_PER_TURN: u64 = 256;
/// Every file is read within this many checks.
const TURNS_MAX: u64 = 30;
/// The number of files that are read at a time.
const READS_MAX: usize = 16;

/// A backup as it was written.
#[derive(Clone, Copy)]
pub struct Expected<'a> {
    pub name: &'a str,
    /// The number of files that were reported, and their size. The backup may have later files.
    pub count: u64,
    pub bytes: u64,
    /// The key that a restore would have.
    pub key: Option<&'a EncryptionKey>,
}

/// Which files of a long chain a check reads. The same turn covers the same files while the chain grows, so a failed check can be repeated.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadTurn {
    first: u64,
}

impl ReadTurn {
    /// The turn after a check of a chain of `count` files has passed.
    #[must_use]
    pub fn next(self, count: u64) -> Self {
        Self { first: self.files(count).end }
    }

    /// The last turn includes the files that were not reported yet.
    fn files(self, count: u64) -> Range<u64> {
        let first = if self.first < count { self.first } else { 0 };
        let end = first.saturating_add(READS_PER_TURN.max(count.div_ceil(TURNS_MAX)));
        first..if end < count { end } else { u64::MAX }
    }
}

/// Says why a backup cannot be restored now. `None`: the files exist with their size, their headers can be read and fit the key, and no
/// reader has found damage.
///
/// Only a read shows that a file can be read: S3 lists an object and tells its size also if the object is archived.
///
/// # Errors
/// The check could not be made, which proves nothing.
pub async fn find_loss(
    target: &Target,
    backup: Expected<'_>,
    turn: ReadTurn,
) -> Result<Option<String>, Error> {
    match backup.check(target, turn).await {
        Err(Error::Damaged(why)) => Ok(Some(why)),
        other => other.map(|()| None),
    }
}

impl Expected<'_> {
    /// A loss is an [`Error::Damaged`].
    async fn check(self, target: &Target, turn: ReadTurn) -> Result<(), Error> {
        let Self { name, count, bytes, .. } = self;
        let mut files = vec![self.find(target, 0).await?];
        let listed = target.files(&changes_of(name)).await?;
        // A continuous backup that has ended may have stored points after its last report.
        let last = listed.iter().filter_map(|file| sequence_of(&file.path)).max().unwrap_or(0);
        for sequence in 1..count.max(last + 1) {
            let path = path_of(name, sequence);
            files.push(match listed.binary_search_by(|file| file.path.cmp(&path)) {
                Ok(place) if listed[place].bytes > 0 => listed[place].clone(),
                // Some stores list new files late.
                _ => self.find(target, sequence).await?,
            });
        }
        let found = (0..count).zip(&files).fold(0, |sum, (_, file)| file.bytes.saturating_add(sum));
        if found != bytes {
            return Err(Error::Damaged(format!(
                "the files of the backup {name} have {found} bytes instead of {bytes}"
            )));
        }
        let due = (0..).zip(&files).filter(|(at, _)| *at == 0 || turn.files(count).contains(at));
        let reads = stream::iter(due).map(|(_, file): (u64, _)| self.read_header(target, file));
        reads.buffered(READS_MAX).try_collect::<()>().await?;
        if is_automatic(name) && find_marker(target, name).await?.is_some() {
            return Err(Error::Damaged(format!(
                "a verification has found damage in the backup {name}"
            )));
        }
        Ok(())
    }

    async fn find(self, target: &Target, sequence: u64) -> Result<Stored, Error> {
        let path = path_of(self.name, sequence);
        let bytes = self.judge(target, &path, target.size(&path).await).await?;
        Ok(Stored { bytes: bytes.ok_or_else(|| missing(target, &path))?, path })
    }

    async fn read_header(self, target: &Target, file: &Stored) -> Result<(), Error> {
        let read = self.judge(target, &file.path, target.head(file, HEADER_BYTES).await).await?;
        let problem = match (Header::decode(&read), self.key) {
            (Err(_), _) => "is damaged in its header",
            (Ok(header), _) if header.encryption() == Encryption::Plain => return Ok(()),
            (Ok(header), Some(key)) if header.opens_with(key) => return Ok(()),
            (Ok(_), Some(_)) => "is encrypted with another key than the one in backup.key_file",
            (Ok(_), None) => "is encrypted, but backup.key_file is not set",
        };
        Err(Error::Damaged(format!("{} {problem}", target.name_of(&file.path))))
    }

    /// Decides whether the refusal of one file is a loss. The status does not tell: S3 answers 403 also for a file that does not exist,
    /// and for credentials that have expired.
    async fn judge<T>(
        self,
        target: &Target,
        path: &Path,
        result: Result<T, Error>,
    ) -> Result<T, Error> {
        let Err(Error::File(why)) = result else { return result };
        let listed = target.files(path.parent().unwrap_or(Path::new(""))).await?;
        Err(if listed.iter().all(|file| file.path != path) {
            missing(target, path)
        } else if is_automatic(self.name) {
            Error::Damaged(why)
        } else {
            // Only automatic backups are verified. The credentials of another backup may never have allowed reading.
            Error::File(why)
        })
    }
}

fn missing(target: &Target, path: &Path) -> Error {
    Error::Damaged(format!("{} is missing", target.name_of(path)))
}

/// Tells retention that the backup of a point is damaged, or else warns.
pub(crate) async fn mark_damaged(target: &Target, point: &Point, observer: Observer<'_>) {
    if !point.is_subject_to_retention() {
        return;
    }
    let name = name_of(&point.files[0]);
    let marking = async {
        if find_marker(target, &name).await?.is_some() {
            return Ok(());
        }
        target.create(&marker_path(&name), true).await?.finish().await
    };
    if let Err(error) = marking.await {
        observer(Event::Warning(format!(
            "retention may count a damaged backup until you create this empty file: {error}"
        )));
    }
}

/// Adds the damage that readers have found, which the first and last bytes of the files do not show.
///
/// # Errors
/// The target as a whole cannot be read.
pub async fn add_known_damage(target: &Target, all: &mut [Listed]) -> Result<(), Error> {
    let unmarked = all.iter_mut().filter(|it| it.problem.is_none() && is_automatic(&it.name));
    let marking =
        stream::iter(unmarked).map(Ok).try_for_each_concurrent(READS_MAX, async |backup| {
            backup.problem = find_marker(target, &backup.name).await?.map(|_| Problem::Damaged);
            Ok(())
        });
    marking.await
}

/// Fails only if the whole store fails.
pub(super) async fn find_marker(target: &Target, name: &str) -> Result<Option<Stored>, Error> {
    let path = marker_path(name);
    match target.size(&path).await {
        // Some policies make S3 refuse a name that does not exist.
        Err(Error::File(_)) => Ok(None),
        size => Ok(size?.map(|bytes| Stored { path, bytes })),
    }
}

/// Reads all files of a point. That needs no key, so it also works after the key was replaced.
pub(super) async fn is_intact(target: &Target, point: &Point) -> Result<bool, Error> {
    for file in &point.files {
        if !has_valid_checksums(target.read(file)?).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn marker_path(name: &str) -> PathBuf {
    format!("{name}.damaged").into()
}
