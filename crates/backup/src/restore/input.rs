//! What a restore reads: a point of its source, or the local copy of that point.

use std::time::Duration;

use ringfort_request::Description;
use ringfort_types::format_duration;

use super::claims::Plan;
use super::options::Restore;
use super::quotas::QuotaNeeds;
use super::spool::{Spool, SpoolWriter};
use super::survey::{self, Needs};
use crate::replay::Replay;
use crate::repository::{self, Candidates};
use crate::{Choice, Error, Event, Observer, Phase, Point, Verified, format_time};

/// A continuous backup has a point every 5 minutes even without changes, so an older point may lack many writes.
const MUCH_OLDER_MS: u64 = 6 * 60_000;

/// The verified files of a restore.
pub(super) enum Input<'a> {
    Source(Point, Box<SpoolWriter<'a>>),
    Spool(Spool<'a>),
}

impl<'a> Input<'a> {
    /// Chooses and verifies the point of a new restore. The error for a damaged point names the newest intact one.
    pub(super) async fn choose(
        restore: &Restore<'a>,
        quotas: QuotaNeeds,
    ) -> Result<(Self, Verified, Needs), Error> {
        let Restore { host, source, keys, observer, .. } = *restore;
        let found = Candidates::find(source, &restore.choice, host.unix_ms(), observer).await?;
        let mut replay = Replay::new(source, found.best(), keys, observer, Phase::Verify);
        let (spool, verified, needs) =
            match copy(restore, &mut replay, &restore.prefix, quotas).await {
                Ok(read) => read,
                Err(error) => {
                    let intact = replay.intact();
                    drop(replay);
                    return Err(found.with_remedy(error, intact, source, keys, observer).await);
                }
            };
        if let Some(at_ms) = restore.choice.at_ms {
            check_time(&verified, at_ms, observer)?;
        }
        Ok((Self::Source(found.best().clone(), spool), verified, needs))
    }

    /// Verifies the point of an interrupted restore: in its copy if this machine has that, and otherwise in the source.
    pub(super) async fn resume(
        restore: &Restore<'a>,
        plan: &Plan,
    ) -> Result<(Self, Verified, Needs), Error> {
        let Restore { source, keys, observer, .. } = *restore;
        match Self::resume_from_spool(restore, plan).await {
            Ok(Some(read)) => return Ok(read),
            Ok(None) => {}
            Err(error) => observer(Event::Warning(format!(
                "the local copy of the backup cannot be used, so the source is read again: {error}"
            ))),
        }
        let point = repository::find(source, &plan.backup, plan.sequence).await?;
        let mut replay = Replay::new(source, &point, keys, observer, Phase::Verify);
        let (spool, verified, needs) =
            copy(restore, &mut replay, &plan.prefix, QuotaNeeds::default()).await?;
        drop(replay);
        if verified.ids.last() != Some(&plan.file) {
            return Err(Error::Usage(format!(
                "the interrupted restore is that of the backup {}: name the same source as before",
                plan.backup
            )));
        }
        Ok((Self::Source(point, spool), verified, needs))
    }

    async fn resume_from_spool(
        restore: &Restore<'a>,
        plan: &Plan,
    ) -> Result<Option<(Self, Verified, Needs)>, Error> {
        let Some((id, directory)) = plan.spool.zip(restore.spool) else { return Ok(None) };
        let Some(spool) = id.find(directory).await? else { return Ok(None) };
        let mut replay = spool.replay(restore, Phase::Verify);
        if replay.begin().await?.name != repository::location(restore.source) {
            return Ok(None);
        }
        let mut no_copy = SpoolWriter::none(restore.observer);
        let (verified, needs) =
            survey::read(&mut replay, &plan.prefix, &mut no_copy, QuotaNeeds::default()).await?;
        drop(replay);
        Ok(Some((Self::Spool(spool), Verified { name: plan.backup.clone(), ..verified }, needs)))
    }

    /// Completes the copy, if one is being written.
    pub(super) async fn finish_copy(&mut self, verified: &Verified) {
        if let Self::Source(_, writer) = self
            && let Some(spool) = writer.finish(&verified.manifest).await
        {
            *self = Self::Spool(spool);
        }
    }

    /// Deletes the copy that is being written, unless a restore that `deletes_keys` depends on it. Returns whether a copy was deleted.
    pub(super) fn discard_copy(&mut self, deletes_keys: bool) -> bool {
        let Self::Source(point, writer) = self else { return false };
        !(deletes_keys && point.is_subject_to_retention()) && writer.discard()
    }

    /// Refuses a restore that would delete keys while retention can still take its files away.
    pub(super) fn check_safe(&self, verified: &Verified) -> Result<(), Error> {
        match self {
            Self::Source(point, spool) if !spool.is_open() && point.is_subject_to_retention() => {
                Err(Error::Target(format!(
                    "--replace needs a local copy of the backup, because retention could delete the backup after the existing keys are gone. Nothing was changed. Set TMPDIR to a directory with free space for twice the copy of up to {} MiB, and for a reserve of 2 GiB. Or copy the backup and its directory of changes to names without \"-auto\", which retention never deletes, and restore that file",
                    verified.bytes.div_ceil(1 << 20)
                )))
            }
            _ => Ok(()),
        }
    }

    /// Fails if a [replay](Self::replay) of the source has opened other files than the verification.
    pub(super) fn check_unchanged(
        &self,
        verified: &Verified,
        replay: &Replay<'_>,
    ) -> Result<(), Error> {
        match self {
            Self::Source(..) if !verified.ids.starts_with(&replay.ids) => Err(Error::Damaged(
                "a file of the backup was replaced since it was verified".into(),
            )),
            _ => Ok(()),
        }
    }

    /// Reads the entries again, to write them.
    pub(super) fn replay<'b>(&'b self, restore: &Restore<'b>) -> Replay<'b> {
        match self {
            Self::Source(point, _) => {
                Replay::new(restore.source, point, restore.keys, restore.observer, Phase::Load)
            }
            Self::Spool(spool) => spool.replay(restore, Phase::Load),
        }
    }
}

/// Refuses to replace keys with the newest point of a source if the cluster has reported a newer point, which is in another place.
/// A cluster with backups of its own also refuses the point of another cluster, because the source is then probably the wrong one.
/// A point, a file or another cluster that the user has named is never refused. A time permits an older point, but chooses no cluster.
pub(super) fn refuse_outdated(
    restore: &Restore<'_>,
    point: &Verified,
    cluster: &Description,
) -> Result<(), Error> {
    let Choice { at_ms, point: named, cluster: named_cluster } = &restore.choice;
    let is_foreign = point.cluster_id != cluster.origin.cluster_id;
    let is_chosen =
        is_foreign && named_cluster.is_some() || named.is_some() || restore.source.file.is_some();
    let (name, newest_ms) = (&cluster.last_backup, cluster.last_backup_unix_ms);
    // The cluster dates a backup by its own clock, so the same point can have two times.
    let doubt_ms = if *name == point.name { point.uncertainty.later_ms } else { 0 };
    if !restore.replaces || is_chosen {
        return Ok(());
    }
    if at_ms.is_some() || newest_ms <= point.unix_ms.saturating_add(doubt_ms.saturating_mul(2)) {
        if !is_foreign {
            return Ok(());
        }
        let (source, id) = (repository::location(restore.source), point.cluster_id.escape_debug());
        let found = format!("the backups in {source} are those of another cluster, {id}");
        if newest_ms == 0 {
            (restore.observer)(Event::Warning(found));
            return Ok(());
        }
        return Err(Error::Usage(format!(
            "{found}, and this cluster has backups of its own. Nothing was changed. To replace its keys with those of the other cluster, add --cluster {id}"
        )));
    }
    Err(Error::Usage(format!(
        "the newest restore point in {} is of {}, but the cluster's last backup {} is of {}, so --replace would discard writes that a backup has. Nothing was changed. Restore from the place that has the newer backup, which may be the disk of another node. To use the older point, add --point {}",
        repository::location(restore.source),
        format_time(point.unix_ms),
        name.escape_debug(),
        format_time(newest_ms),
        point.name.escape_debug()
    )))
}

/// Compares the point that was read with the requested time. The time of a stream is known only now.
fn check_time(point: &Verified, at_ms: u64, observer: Observer<'_>) -> Result<(), Error> {
    let [label, latest] =
        [0, point.uncertainty.later_ms].map(|ms| point.unix_ms.saturating_add(ms));
    // A later file of a continuous backup may have settled a doubt, and the choice has considered that file.
    if label > at_ms || latest > at_ms && point.first.is_none() {
        let other = if latest > label {
            format!(", or {} by another clock", format_time(latest))
        } else {
            String::new()
        };
        return Err(Error::Damaged(format!(
            "the backup has no restore point at or before {}: its time is {}{other}",
            format_time(at_ms),
            format_time(label)
        )));
    }
    if point.raised_labels > 1 {
        observer(Event::Warning("the clock stepped back while this backup ran, so the restore point may be later than its time says. `ringfort backup list --points` shows earlier points for --point".into()));
    }
    if at_ms - label > MUCH_OLDER_MS {
        observer(Event::Warning(format!(
            "the nearest restore point is {} older than the requested time, and lacks all writes after {}",
            format_duration(Duration::from_secs((at_ms - label) / 60_000 * 60)),
            format_time(label)
        )));
    }
    Ok(())
}

/// Verifies a point of the source, and copies its entries.
async fn copy<'a>(
    restore: &Restore<'a>,
    replay: &mut Replay<'_>,
    prefix: &[u8],
    quotas: QuotaNeeds,
) -> Result<(Box<SpoolWriter<'a>>, Verified, Needs), Error> {
    let start = replay.begin().await?;
    if start.is_partial && restore.replaces {
        return Err(Error::Usage(
            "a partial backup cannot be restored with --replace, because that would delete keys that the backup lacks. Restore it under another prefix with --into, or into an empty cluster".into(),
        ));
    }
    let mut spool = SpoolWriter::begin(restore, start).await;
    let (verified, needs) = survey::read(replay, prefix, &mut spool, quotas).await?;
    Ok((Box::new(spool), verified, needs))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{read, write};

    #[tokio::test]
    async fn a_point_that_is_much_older_or_has_a_raised_label_gives_a_warning() {
        for (labels, at_ms, words) in [
            (&[1000, 2000, 3000], 300_000, None),
            (&[1000, 2000, 3000], 7_203_000, Some("is 2h older than the requested time")),
            (&[1000, 1001, 1002], 5000, Some("the clock stepped back")),
        ] {
            let (home, said) =
                (tempfile::tempdir().unwrap(), std::cell::RefCell::new(String::new()));
            write(home.path(), "aaaaaaaa", false, labels).await;
            let point = read(home.path(), Some(at_ms), None).await.unwrap();
            check_time(&point, at_ms, &|event| *said.borrow_mut() = format!("{event:?}")).unwrap();
            let said = said.take();
            assert!(words.map_or(said.is_empty(), |words| said.contains(words)), "{said}");
        }
    }
}
