//! Restores a point into a cluster.
//!
//! ```text
//!   verify, survey, copy ─▶ close each shard ─▶ delete what is there ─▶ load ─▶ users ─▶ open each shard
//!        (prepare)          └──────────────── resume or abandon from anywhere ────────────────┘
//! ```

mod age;
mod claims;
mod expired;
mod growth;
mod input;
mod loader;
mod mapping;
mod options;
mod pace;
mod patches;
mod quotas;
mod range;
mod redis;
mod sample;
mod selection;
mod spool;
mod survey;
#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::Bytes;
use ringfort_request::{BackupReport, ControlsRead, Description, Intent};

use crate::calls::Calls;
use crate::{Error, Event, Host, Observer, Target, Verified};
use age::{Age, Reading};
use claims::{Claims, Plan, Stage};
use expired::Deadlines;
pub use expired::Expired;
pub use growth::{Chosen, Growth};
use input::{Input, refuse_outdated};
use loader::Loader;
use mapping::Mapping;
pub use options::Restore;
use patches::{HeldDeadlines, Patches};
use quotas::QuotaNeeds;
pub use selection::{Portion, Selection};

/// Nodes report space that has become free within this time.
const FREED_SPACE_TIME: Duration = Duration::from_secs(5);

/// A restore that has passed all checks, and has changed nothing yet.
pub struct Prepared<'a> {
    /// The point.
    pub verified: Verified,
    /// The range in the backup.
    pub prefix: Bytes,
    /// The range in the cluster.
    pub range: Bytes,
    /// The number of keys and messages that it deletes first.
    pub replaced: u64,
    /// The part of the range that stays as it is, because the point lacks it.
    pub left_out: Option<Bytes>,
    /// Users, roles, settings and quotas are restored too.
    pub with_users: bool,
    /// Keys and messages that have expired since the point are restored too.
    pub with_expired: bool,
    deadlines: Deadlines,
    patches: Patches,
    restore: Restore<'a>,
    input: Input<'a>,
    description: Description,
    claims: Claims<'a>,
    plan: Plan,
}

/// A complete restore.
#[derive(Clone, Debug, Default)]
pub struct Restored {
    /// The number of keys. `None`: an earlier attempt had written them all.
    pub keys: Option<u64>,
    /// What has expired between the point and the end of the restore.
    pub expired: Expired,
    /// What the operator should know about users and settings.
    pub remarks: Vec<String>,
    /// The cluster's mirror has not confirmed the restored users and roles, and may still allow what they revoke.
    pub is_mirror_lacking: bool,
    /// Why users, settings or quotas are not restored, although that was asked for.
    pub users_error: Option<Error>,
}

/// What [`abandon`] has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Abandoned {
    /// No restore was under way.
    Nothing,
    /// The restore into this range was complete, and stays.
    Complete(Bytes),
    /// A promotion had interrupted the restore into this range. Nothing is deleted, because restored and earlier keys look alike.
    Inherited(Bytes),
    /// What it had written into this range is deleted. The flag says whether it may have deleted earlier keys.
    Deleted(Bytes, bool),
}

/// Reads the whole point, and checks that the cluster can take it.
///
/// # Errors
/// Nothing was changed.
pub async fn prepare(restore: Restore<'_>) -> Result<Prepared<'_>, Error> {
    let Restore { host, retry_timeout, .. } = restore;
    let (calls, description) = Calls::open(host, Intent::default(), retry_timeout).await?;
    let mut claims = Claims::inspect(calls.clone(), &description, restore.observer).await?;
    let (earlier, range) = claims.to_continue(&restore)?;
    let with_users = earlier.as_ref().map_or(restore.with_users, |plan| plan.with_users);
    let intent = Intent { restores: Some(range.clone()), puts_controls: with_users };
    let with_expired = earlier.as_ref().map_or(restore.with_expired, |plan| plan.with_expired);
    let asked = host.now();
    let Description { quotas, clocks, .. } =
        Calls::open(host, intent.clone(), retry_timeout).await?.1;
    let reading = Reading::new(host, asked, clocks);
    if !with_expired && earlier.as_ref().is_none_or(|plan| plan.stage() != Stage::Opening) {
        reading.check(restore.resumes)?;
    }
    let (mut input, verified, mut needs) = match &earlier {
        Some(plan) => Input::resume(&restore, plan).await?,
        None => Input::choose(&restore, QuotaNeeds::new(&quotas, range.clone())).await?,
    };
    let prefix = earlier.as_ref().map_or(&restore.prefix, |plan| &plan.prefix).clone();
    let mapping = Mapping::new(&verified, prefix.clone(), range.clone())?;
    needs.check_limits(&mapping, &description)?;
    let (age, doubt) = Age::new(host, &verified, reading, !with_expired);
    if let Some(doubt) = doubt.filter(|_| needs.deadlines.has_any && !with_expired) {
        (restore.observer)(Event::Warning(doubt));
    }
    needs.deadlines.is_estimate |= mapping.left_out.is_some() || !reading.agrees();
    let expiry = age.expiry(host);
    claims.age = age;
    let (left_out, mut replaced) = (mapping.left_out.clone(), 0);
    let plan = match earlier {
        Some(plan) => plan,
        None => {
            refuse_outdated(&restore, &verified, &description)?;
            needs.collections.check(&mapping)?;
            needs.collections.check_level(description.feature_level)?;
            needs.patches.check_level(description.feature_level)?;
            redis::check_cluster(&calls, description.shards, &mapping).await?;
            let present =
                range::count(&calls, description.shards, &mapping, restore.replaces).await?;
            needs.quotas.count_replaced(&calls, description.shards, &mapping).await?;
            // The usage may have changed while the backup was verified.
            let quotas = match quotas.is_empty() {
                true => quotas,
                false => quotas::await_counts(&calls, intent).await?.quotas,
            };
            for warning in needs.quotas.check(&verified.manifest, expiry, &quotas, present)? {
                (restore.observer)(Event::Warning(warning));
            }
            let fits = |cluster: &Description| {
                needs.check_room(&verified, expiry, &mapping, cluster, present)
            };
            find_room(&restore, &calls, &mut input, present.items > 0, fits).await?;
            replaced = present.items;
            Plan {
                backup: verified.name.clone(),
                sequence: verified.ids.len() as u64 - 1,
                file: verified.ids.last().copied().unwrap_or_default(),
                prefix: prefix.clone(),
                replaces: restore.replaces,
                with_users,
                with_expired,
                left_out: left_out.clone(),
                excluded: verified.excluded.clone(),
                ..Plan::default()
            }
        }
    };
    claims.floor(&verified)?;
    let prepared = Prepared {
        verified,
        prefix,
        range,
        replaced,
        left_out,
        with_users,
        with_expired,
        deadlines: needs.deadlines,
        patches: needs.patches,
        restore,
        input,
        description,
        claims,
        plan,
    };
    prepared.check_source().map(|()| prepared)
}

/// Checks that the point `fits`. The local copy may have taken space on the disk of a node, so a copy that is not needed gives way.
async fn find_room(
    restore: &Restore<'_>,
    calls: &Calls<'_>,
    input: &mut Input<'_>,
    has_keys: bool,
    fits: impl Fn(&Description) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut result = fits(&calls.call(0, Intent::default()).await?);
    if result.is_ok() || !input.discard_copy(restore.replaces && (has_keys || restore.resumes)) {
        return result;
    }
    let began = restore.host.now();
    while result.is_err() && restore.host.now().since(began) < FREED_SPACE_TIME {
        restore.host.sleep(FREED_SPACE_TIME / 10).await;
        result = fits(&calls.call(0, Intent::default()).await?);
    }
    result?;
    (restore.observer)(Event::Warning(
        "the restore keeps no local copy of the backup in TMPDIR, because a node needs the space"
            .into(),
    ));
    Ok(())
}

impl Prepared<'_> {
    /// The excluded prefixes that overlap the restored prefix. Their keys stay as they are.
    #[must_use]
    pub fn excluded(&self) -> Vec<String> {
        let overlaps = |it: &[u8]| it.starts_with(&self.prefix) || self.prefix.starts_with(it);
        self.verified.excluded.iter().filter(|it| overlaps(it.as_bytes())).cloned().collect()
    }

    /// Whether the restore is complete without the keys of an excluded prefix: a cache could have evicted them at the point, and the
    /// restore is not aimed at them.
    #[must_use]
    pub fn can_do_without(&self, excluded: &str) -> bool {
        let (excluded, quotas) = (excluded.as_bytes(), &self.verified.manifest.controls.quotas);
        !self.prefix.starts_with(excluded)
            && quotas.iter().any(|quota| quota.evicts() && excluded.starts_with(&quota.prefix))
    }

    /// The keys and messages of the range that have expired between the point and now.
    #[must_use]
    pub fn expired(&self) -> Expired {
        self.deadlines.count(&self.verified.manifest, self.claims.age.present(self.restore.host))
    }

    /// Writes the point.
    ///
    /// # Errors
    /// [`Error::Interrupted`] if the range may still be closed. With any other, nothing was changed.
    pub async fn run(mut self) -> Result<Restored, Error> {
        self.input.finish_copy(&self.verified).await;
        self.check_source()?;
        let earlier_spool = self.plan.spool;
        if let Input::Spool(spool) = &self.input {
            self.plan.spool = Some(spool.id);
        }
        let result = self.write().await;
        let result = self.claims.explain(result);
        if let Some(directory) = self.restore.spool {
            let own_spool = self.plan.spool.filter(|own| Some(*own) != earlier_spool);
            for id in earlier_spool.into_iter().chain(own_spool) {
                let is_needed = match &result {
                    Ok(_) => false,
                    Err(Error::Interrupted(_)) => true,
                    // The process that has taken the restore over may read the same copy.
                    Err(_) => self.claims.may_name(id).await,
                };
                if !is_needed {
                    id.remove(directory, self.restore.observer).await;
                }
            }
        }
        result
    }

    /// A restore that has already deleted keys is not refused, because only its completion helps.
    fn check_source(&self) -> Result<(), Error> {
        let may_find_keys = self.replaced > 0 || self.restore.resumes;
        match self.plan.replaces && may_find_keys && self.plan.stage() == Stage::Closing {
            true => self.input.check_safe(&self.verified),
            false => Ok(()),
        }
    }

    async fn write(&mut self) -> Result<Restored, Error> {
        let (calls, shards) = (self.claims.calls.clone(), self.description.shards);
        let mapping = Mapping::new(&self.verified, self.plan.prefix.clone(), self.range.clone())?;
        let mut restored = Restored::default();
        self.claims.take_over(&self.range, &mut self.plan).await?;
        if self.plan.stage() == Stage::Closing {
            // A client may have written since the survey.
            let mut checked = redis::check_cluster(&calls, shards, &mapping).await;
            if checked.is_ok() && !self.plan.replaces {
                checked = range::count(&calls, shards, &mapping, false).await.map(drop);
            }
            if let Err(refusal) = checked {
                self.claims.open(0).await?;
                return Err(refusal);
            }
            self.claims.enter(&mut self.plan, Stage::Loading).await?;
        }
        let floor = self.claims.floor(&self.verified)?;
        if self.plan.stage() == Stage::Loading {
            if self.plan.replaces {
                range::clear(
                    &self.claims,
                    &mapping,
                    |state| state.loaded == 0,
                    self.restore.observer,
                )
                .await?;
            }
            restored.keys = Some(self.load(&mapping, floor).await?);
            if self.plan.with_users {
                // A refusal must not keep the keys closed.
                restored.users_error = self.put_controls(&mut restored).await.err();
            }
            self.claims.enter(&mut self.plan, Stage::Opening).await?;
        }
        self.claims.open(floor).await?;
        self.ask_for_backup().await;
        Ok(Restored { expired: self.expired(), ..restored })
    }

    /// Restores users, roles, settings and quotas. Fails if the prefix of a quota is left without any quota.
    async fn put_controls(&self, restored: &mut Restored) -> Result<(), Error> {
        let (calls, wanted) = (&self.claims.calls, &self.verified.manifest.controls);
        let remarks = calls.call(0, wanted.clone()).await?;
        (restored.remarks, restored.is_mirror_lacking) = (remarks.lines, remarks.is_mirror_lacking);
        if wanted.quotas.is_empty() {
            return Ok(());
        }
        let present = calls.call(0, ControlsRead {}).await?.quotas;
        let mut wanted = wanted.quotas.iter();
        match wanted.find(|quota| present.iter().all(|it| it.prefix != quota.prefix)) {
            Some(quota) => {
                Err(Error::Cluster(format!("the {quota} is missing: see `ringfort quota list`")))
            }
            None => Ok(()),
        }
    }

    /// Tells the cluster that its backups lack the restored data. A restore of a prefix from the cluster's own backup tells nothing,
    /// because a new backup would contain the mistake that is being undone, and the next restore would choose that backup.
    async fn ask_for_backup(&self) {
        let origin = &self.description.origin;
        let report = BackupReport { restored: Some(self.range.clone()), ..BackupReport::default() };
        if (self.range.is_empty() || self.verified.cluster_id != origin.cluster_id)
            && let Err(error) = self.claims.calls.call(0, report).await
        {
            (self.restore.observer)(Event::Warning(format!(
                "the cluster could not be told that its backups lack the restored keys, so make a backup now: {error}"
            )));
        }
    }

    /// Returns the number of keys in the range.
    async fn load(&self, mapping: &Mapping, floor: u64) -> Result<u64, Error> {
        let mut loader = Loader::new(&self.claims, floor, self.restore.rate);
        let (manifest, mut number) = (&self.verified.manifest, 0);
        let mut add = async |loader: &mut Loader<'_>, expiry, entry| {
            number += 1;
            let Some(change) = mapping.change(manifest, expiry, entry) else { return Ok(()) };
            loader.add(number, change).await
        };
        let mut pass = Some(HeldDeadlines::new(&self.patches, manifest, &mapping.prefix));
        let mut is_first = true;
        while let Some(mut held) = pass {
            let mut replay = self.input.replay(&self.restore);
            while let Some(entries) = loader.during(replay.next()).await?? {
                self.input.check_unchanged(&self.verified, &replay)?;
                let expiry = self.claims.age.expiry(self.restore.host);
                for mut entry in entries {
                    held.take_from(&mut entry);
                    if is_first {
                        add(&mut loader, expiry, entry).await?;
                    }
                }
            }
            (pass, is_first) = (held.next_pass(), false);
            let expiry = self.claims.age.expiry(self.restore.host);
            for entry in held.into_entries() {
                add(&mut loader, expiry, entry).await?;
            }
        }
        loader.finish().await
    }
}

/// Deletes what an interrupted restore has written, and opens its range. `is_confirmed` is asked before, with that range, and with
/// whether keys may be deleted. The restore's local copy is deleted too, if it is in `spool`.
///
/// # Errors
/// [`Error::Interrupted`] if the range may still be closed.
pub async fn abandon(
    host: &dyn Host,
    spool: Option<&Target>,
    retry_timeout: Duration,
    observer: Observer<'_>,
    is_confirmed: impl FnOnce(&Bytes, bool) -> bool,
) -> Result<Option<Abandoned>, Error> {
    let (calls, description) = Calls::open(host, Intent::default(), retry_timeout).await?;
    let mut claims = Claims::inspect(calls, &description, observer).await?;
    let Some((range, mut plan)) = claims.present()? else { return Ok(Some(Abandoned::Nothing)) };
    Calls::open(
        host,
        Intent { restores: Some(range.clone()), puts_controls: false },
        retry_timeout,
    )
    .await?;
    if !is_confirmed(&range, !plan.is_inherited()) {
        return Ok(None);
    }
    let stage = plan.stage();
    if stage != Stage::Opening {
        plan.has_deleted |= plan.replaces && stage == Stage::Loading;
        plan.set_stage(Stage::Abandoning);
    }
    let ended = async {
        claims.take_over(&range, &mut plan).await?;
        if stage != Stage::Opening {
            range::clear(
                &claims,
                &Mapping::abandoned(&range, &plan),
                |state| state.loaded > 0,
                observer,
            )
            .await?;
        }
        claims.open(0).await
    };
    let ended = ended.await;
    claims.explain(ended)?;
    if let Some((id, directory)) = plan.spool.zip(spool) {
        id.remove(directory, observer).await;
    }
    Ok(Some(if stage == Stage::Opening {
        Abandoned::Complete(range)
    } else if plan.is_inherited() {
        Abandoned::Inherited(range)
    } else {
        Abandoned::Deleted(range, plan.has_deleted)
    }))
}
