//! Makes a full backup.

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::Bytes;
use ringfort_request::{BackupReport, Description, Intent, ReportedFiles};

use crate::calls::Calls;
use crate::clock::LabelClock;
use crate::copier::Copier;
use crate::format::{Manifest, Start, Writer, salt_with};
use crate::partial::{self, Leaderless};
use crate::repository::PARTIAL_DIRECTORY;
use crate::target::Stored;
use crate::{
    EncryptionKey, Error, Event, Host, KeyId, Lacking, Made, Observer, Phase, Point, Retention,
    Target, exclusions, exposure, format_time, repository, verify,
};

/// After a single backup, shards soon stop recording.
const KEEP_MS: u64 = 120_000;
/// A report is not worth a long wait.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// A backup of a mirror warns if its data is older than this.
const MIRROR_LAG_MS_MAX: u64 = 60_000;

/// Returns the key for a full backup and its changes. `None`: the files are not encrypted.
pub type KeySource<'a> = &'a dyn Fn() -> Result<Option<EncryptionKey>, Error>;

/// What a backup reads and writes.
#[derive(Clone, Copy)]
pub struct Backup<'a> {
    /// The cluster that is read.
    pub host: &'a dyn Host,
    /// Where the files go.
    pub target: &'a Target,
    /// Is asked before each full backup, so that a continuous backup takes up a new key.
    pub key: KeySource<'a>,
    /// A backup without a key is made although the cluster or the target has encrypted backups.
    pub allows_unencrypted: bool,
    /// The prefixes and the names of the caches whose keys are left out. A word that [`check_exclusions`](crate::check_exclusions) would
    /// refuse excludes nothing.
    pub excluded: &'a [String],
    /// The most bytes of keys and values that it copies in a second. Changes are not limited.
    pub rate: Option<u64>,
    /// Each full backup is verified, and then older ones are deleted that were made in this way.
    pub keep: Option<Retention>,
    /// How long a call is repeated.
    pub retry_timeout: Duration,
    /// Takes the events.
    pub observer: Observer<'a>,
}

/// The kinds of full backups.
pub(crate) enum Kind {
    Single,
    Continuous,
    Partial(Leaderless),
}

/// A full backup, and the copier that can continue it.
pub(crate) struct Full<'a> {
    pub(crate) copier: Copier<'a>,
    pub(crate) start: Start,
    pub(crate) stored: Complete<'a>,
}

/// A full backup that is stored, but not yet verified or reported.
pub(crate) struct Complete<'a> {
    calls: Calls<'a>,
    clock: LabelClock<'a>,
    made: Made,
    file: Stored,
    pub(crate) key: Option<EncryptionKey>,
    /// What the cluster is told if the backup lacks nothing.
    pub(crate) report: BackupReport,
}

/// Makes a full backup.
///
/// # Errors
/// The target then has no part of it, unless it could not be removed.
pub async fn create(backup: Backup<'_>) -> Result<Made, Error> {
    let opened = open(backup).await?;
    let Full { stored, .. } = match full(backup, &opened, Kind::Single).await {
        Ok(full) => full,
        Err(error) => return Err(partial::with_remedy(&opened.calls, error).await),
    };
    stored.conclude(backup).await
}

/// Makes a full backup of the shards that have a leader. If all shards and the catalog have a leader, the backup is complete.
///
/// # Errors
/// As for [`create`].
pub async fn create_partial(backup: Backup<'_>) -> Result<Made, Error> {
    let opened = open(backup).await?;
    let mut leaderless = Leaderless::default();
    if !leaderless.survey(&opened.calls).await? {
        // The header says whether a file is partial, so a failure needs a new file. Standard output cannot be begun again.
        let is_stream = backup.target.file.as_ref().is_some_and(|file| file.as_os_str().is_empty());
        let stored = full(backup, &opened, Kind::Single).await;
        match stored.map(|full| full.stored) {
            Ok(stored) => return stored.conclude(backup).await,
            Err(error @ Error::Cluster(_)) if !is_stream => {
                if !leaderless.survey(&opened.calls).await? {
                    return Err(error);
                }
            }
            Err(error) => return Err(error),
        }
    }
    let Full { stored, .. } = full(backup, &opened, Kind::Partial(leaderless)).await?;
    stored.conclude(backup).await
}

/// What a backup knows when it has reached its cluster.
#[derive(Clone)]
pub(crate) struct Opened<'a> {
    pub(crate) calls: Calls<'a>,
    description: Description,
    clock: LabelClock<'a>,
}

pub(crate) async fn open(backup: Backup<'_>) -> Result<Opened<'_>, Error> {
    let (asked, _wait) =
        (backup.host.now(), backup.target.activity.wait("an answer of the cluster"));
    let (calls, description) =
        Calls::open(backup.host, Intent::default(), backup.retry_timeout).await?;
    let mut clock = LabelClock::new(backup.host);
    clock.compare(asked, description.clocks);
    Ok(Opened { calls, description, clock })
}

pub(crate) async fn full<'a>(
    backup: Backup<'a>,
    opened: &Opened<'a>,
    kind: Kind,
) -> Result<Full<'a>, Error> {
    let Opened { calls, description: Description { origin, shards, encrypts_backups, .. }, clock } =
        opened.clone();
    let Backup { host, target, observer, .. } = backup;
    let key = {
        let _wait = target.activity.wait("the key file");
        (backup.key)()?
    };
    if key.is_none() && !backup.allows_unencrypted {
        exposure::refuse_unencrypted(target, encrypts_backups).await?;
    }
    let (is_continuous, is_partial) =
        (matches!(kind, Kind::Continuous), matches!(kind, Kind::Partial(_)));
    let is_automatic = backup.keep.is_some() && !is_partial;
    let name =
        repository::new_name(host.unix_ms(), &origin.cluster_id, is_automatic, host.random()?);
    let path =
        target.file.clone().unwrap_or_else(|| repository::path_of(&place_of(&name, is_partial), 0));
    let excluded = exclusions::resolve(&calls, backup.excluded, is_partial, observer).await?;
    let start = Start { origin, shards, name: name.clone(), sequence: 0, is_partial, excluded };
    let sink = target.create(&path, target.file.is_none()).await?;
    let mut writer =
        Writer::new(sink, key.as_ref(), &start, salt_with(clock.uncertainty, host.random()?))?;
    if clock.uncertainty.spread_ms() > 0 {
        observer(Event::Warning("the clocks of this machine and of the cluster differ, or have stepped within a day, so the time of this backup is uncertain".into()));
    }
    observer(Event::Began(Phase::Copy, Some(shards.into())));
    let keep_ms = if is_continuous { u64::MAX } else { KEEP_MS };
    let mut copier =
        Copier::new(calls.clone(), clock, observer, &target.activity, shards, keep_ms, backup.rate);
    copier.excluded = exclusions::ranges(&start.excluded).collect();
    if let Kind::Partial(leaderless) = kind {
        copier.leave_out(leaderless);
    }
    let manifest = copy(&mut copier, &mut writer, is_continuous).await?;
    let bytes = writer.finish(&manifest).await?;
    let made = Made {
        name: name.clone(),
        location: target.name_of(&path),
        unix_ms: manifest.unix_ms,
        taken_unix_ms: manifest.taken_unix_ms,
        key_id: key.as_ref().map(KeyId::of),
        lacks_prefix: manifest.incomplete().cloned(),
        partial: Lacking::of(&manifest),
        excluded: start.excluded.clone(),
        keys: manifest.keys(),
        bytes,
        retention_error: None,
    };
    for warning in [made.warnings(), partial::warnings(&manifest)].concat() {
        observer(Event::Warning(warning));
    }
    let (unix_ms, clock) = (Some(made.unix_ms), copier.clock.clone());
    let files =
        Some(ReportedFiles { count: 1, bytes, is_empty: manifest.bytes() == 0, unlisted: None });
    let report = BackupReport {
        name,
        unix_ms,
        is_continuous,
        is_encrypted: key.is_some(),
        excluded: if start.excluded.is_empty() { Vec::new() } else { backup.excluded.to_vec() },
        files,
        location: target.location_of(&path),
        ..BackupReport::default()
    };
    let stored = Complete { calls, clock, made, file: Stored { path, bytes }, key, report };
    copier.last = Some(manifest);
    Ok(Full { copier, start, stored })
}

/// The path of a backup in a directory, without the extension.
fn place_of(name: &str, is_partial: bool) -> String {
    if is_partial { format!("{PARTIAL_DIRECTORY}/{name}") } else { name.to_owned() }
}

/// Copies the cluster up to a cut that has keys. While a restore has closed all keys, a continuous backup waits.
async fn copy(
    copier: &mut Copier<'_>,
    writer: &mut Writer,
    is_continuous: bool,
) -> Result<Manifest, Error> {
    let host = copier.calls.host;
    loop {
        let manifest = copier.reach_cut(writer).await?;
        if !manifest.incomplete().is_some_and(Bytes::is_empty) {
            return Ok(manifest);
        }
        if !is_continuous {
            return Err(Error::Cluster(format!(
                "a restore has closed all keys{}, so there is nothing to back up: wait until the restore ends, or run `ringfort backup restore` with --resume or --abandon",
                on_primary(manifest.taken_unix_ms.is_some())
            )));
        }
        copier.read_during(writer, host.sleep(REPORT_TIMEOUT)).await?;
    }
}

fn on_primary(is_mirror: bool) -> &'static str {
    if is_mirror { " on the primary" } else { "" }
}

impl Made {
    /// Says whether the data is old or lacks a range, in sentences for the operator.
    fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self
            .taken_unix_ms
            .is_some_and(|taken| taken.saturating_sub(self.unix_ms) > MIRROR_LAG_MS_MAX)
        {
            warnings.push(format!(
                "this cluster is not the primary, and its data is as of {}. The backup lacks later writes: see `ringfort mirror status`",
                format_time(self.unix_ms)
            ));
        }
        if let Some(prefix) = &self.lacks_prefix {
            warnings.push(format!(
                "the backup lacks the prefix \"{}\", which a restore has closed{}. No older backup is deleted",
                prefix.escape_ascii(),
                on_primary(self.taken_unix_ms.is_some())
            ));
        }
        warnings
    }
}

impl Complete<'_> {
    /// Verifies it if older ones are to go, deletes those, and tells the cluster and the observer.
    pub(crate) async fn conclude(self, backup: Backup<'_>) -> Result<Made, Error> {
        let Self { calls, mut clock, mut made, file, key, report: mut done } = self;
        let Backup { target, observer, .. } = backup;
        let is_good = made.lacks_prefix.is_none() && made.partial.is_none() && !target.discards();
        let name = place_of(&made.name, made.partial.is_some());
        if let Some(keep) = backup.keep {
            // It must not count among those that stay, nor be chosen for a restore.
            if let Err(error) =
                verify(target, &Point { files: vec![file] }, key.as_slice(), observer).await
            {
                if let Err(error) = repository::discard(target, &name).await {
                    observer(Event::Warning(format!(
                        "the backup has failed its verification, and cannot be deleted: {error}"
                    )));
                }
                return Err(error);
            }
            if is_good {
                // A clock that is ahead must not make backups expire.
                let now_ms = clock.read().saturating_sub(clock.uncertainty.earlier_ms);
                made.retention_error =
                    repository::rotate(target, &name, keep, now_ms, observer).await.err();
                done.retention_problem =
                    Some(made.retention_error.as_ref().map_or_default(Error::to_string));
            }
        }
        if is_good {
            report(&calls, observer, BackupReport { sent_unix_ms: Some(clock.read()), ..done })
                .await;
        }
        observer(Event::Made(&made));
        Ok(made)
    }
}

/// Tells the cluster of a restore point or a gap. The backup does not depend on that.
pub(crate) async fn report(calls: &Calls<'_>, observer: Observer<'_>, report: BackupReport) {
    let mut calls = calls.clone();
    calls.retry_timeout = REPORT_TIMEOUT;
    if let Err(error) = calls.call(0, report).await {
        observer(Event::Warning(format!(
            "the cluster's status does not show this backup: {error}"
        )));
    }
}
