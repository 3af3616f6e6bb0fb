//! Brings a cluster into the state of its record, and changes that record by what the other cluster says.

mod primary;
mod source;

use std::cell::Cell;
use std::time::Duration;

use ringfort_request::{
    Cause, Code, CompleteCut, Controls, ControlsRead, Cut, Origin, QuotaChange, Refusal, ShardRole,
    TakeCut,
};
use ringfort_types::{FeatureLevel, Monotonic};

use crate::addresses::AddressSearch;
use crate::calls::{self, Clusters, Host, malformed};
use crate::feed::Feed;
use crate::record::{Halt, Peer, Record, State};
use crate::rollback::{AccountsHistory, Rollback};
use crate::shards::Shards;
use crate::{copy, follow, problem, recopy};

/// The pauses during a switchover, between two cuts, and otherwise. Many shards make that between cuts longer.
const QUICK: Duration = Duration::from_millis(25);
const BETWEEN_CUTS: Duration = Duration::from_millis(400);
const PER_SHARD: Duration = Duration::from_micros(500);
const SLOW: Duration = Duration::from_secs(1);
/// How often a shard without changes is read. It records for at least 15 s without a read, but its writers wait for only 3 s.
const KEEP_EVERY: Duration = Duration::from_secs(2);
/// The pause after a shard has failed to take its copy of the record, so that such a shard delays the other work only rarely.
const COPY_RETRY: Duration = Duration::from_secs(30);
/// During a cut, the status keeps the last problem only if so many cuts in a row have failed. Any failure other than `unavailable` counts
/// as that many at once.
const LASTING_FAILURES: u64 = 2;

/// How many commands the cluster has got. A host begins with a new runner when that changes, so that no command waits for a slow call.
///
/// # Errors
/// The first shard does not answer.
pub async fn commands_given(clusters: &impl Clusters) -> Result<u64, Refusal> {
    Ok(calls::read_record(clusters).await?.1.commands)
}

/// Brings the shards into the state of the cluster's record. One node of a cluster should have a runner: several only delay each other.
pub struct Runner<'a, H> {
    shards: Shards<'a, H>,
    record: Record,
    /// Whether this runner was the last to write the record, and therefore knows every change made to the shards since then.
    is_claimed: bool,
    /// The users, roles and quotas that this runner has stored most recently.
    controls: Option<Controls>,
    /// Why the last round has not stored them, although it has staged its pages.
    controls_failure: Option<Refusal>,
    /// When the shards without changes have to be read again.
    keep_due: Monotonic,
    /// Since when this runner knows that all shards have their latest cut or role.
    caught_up: Option<Monotonic>,
    /// When the level of the source has to be checked again.
    level_due: Monotonic,
    /// Since when the source has not named this mirror.
    unpaired: Option<Monotonic>,
    addresses: AddressSearch,
    timers: Timers,
    /// The rounds in a row that have got a cut from the source, and have not completed that cut.
    failed_cuts: u64,
    /// Whether the last round has failed because this cluster is full.
    lacks_room: bool,
    /// The id and the latest recovery of this cluster, cached after the first lookup. No process outlives a recovery.
    origin: Option<Origin>,
    /// Whether this runner has made sure that no shard of a recovered mirror accepts writes.
    has_closed: bool,
    /// The record whose role all shards have in their copies, and the earliest time to store them after a failure.
    copied: Option<Record>,
    copy_due: Monotonic,
}

/// The times that only a primary keeps.
#[derive(Default)]
struct Timers {
    /// The number of a switchover, and the time at which that switchover is cancelled.
    handover: Option<(u64, Monotonic)>,
    /// When the old primary last failed to accept the promotion, and why.
    refused: Option<(Monotonic, Refusal)>,
    /// Since when the displaced mirror has not answered.
    displaced_silent: Option<Monotonic>,
}

impl<'a, H: Host> Runner<'a, H> {
    /// A runner that knows nothing.
    pub fn new(host: &'a H) -> Self {
        Self {
            shards: Shards::new(host),
            record: Record::default(),
            is_claimed: false,
            controls: None,
            controls_failure: None,
            keep_due: Monotonic(0),
            caught_up: None,
            level_due: Monotonic(0),
            unpaired: None,
            addresses: AddressSearch::default(),
            timers: Timers::default(),
            failed_cuts: 0,
            lacks_room: false,
            origin: None,
            has_closed: false,
            copied: None,
            copy_due: Monotonic(0),
        }
    }

    /// Does the next piece of work. Returns the pause before the next call, and what has gone wrong.
    pub async fn work(&mut self) -> (Duration, Option<Refusal>) {
        match calls::read_record(self.shards.host).await {
            Ok((epoch, record)) => {
                self.is_claimed &= epoch == self.shards.epoch;
                let follows = matches!(record.state(), State::Copying | State::Following);
                self.caught_up = self.caught_up.filter(|_| follows && epoch == self.shards.epoch);
                (self.shards.epoch, self.record) = (epoch, record);
            }
            Err(refusal) => return (SLOW / 4, Some(refusal)),
        }
        let failed_before = self.failed_cuts;
        let (pause, refusal) = match self.advance().await {
            Ok(pause) => (pause, None),
            Err(refusal) if refusal.has_cause(&Cause::Overtaken) => return (4 * QUICK, None),
            Err(refusal) if self.is_urgent() => (4 * QUICK, Some(refusal)),
            Err(refusal) => (SLOW, Some(refusal)),
        };
        self.failed_cuts = match refusal.as_ref().filter(|_| self.failed_cuts > failed_before) {
            Some(refusal) if refusal.code == Code::Unavailable => self.failed_cuts,
            Some(_) => LASTING_FAILURES,
            None => 0,
        };
        let noted = self.note(refusal.as_ref()).await.and(self.copy_record().await);
        let (began, code) = (self.shards.host.now(), refusal.as_ref().map(|refusal| refusal.code));
        // A passing overload must not discard a new copy, and a mirror that is too full for that copy is halted.
        self.lacks_room = matches!(code, Some(Code::StorageFull | Code::Overloaded))
            && self.record.recopying_shards == 0;
        let noted = noted.and(self.refresh_addresses(code == Some(Code::Unavailable)).await);
        let pause = pause.saturating_sub(self.shards.host.now().since(began));
        (pause, refusal.or(noted.err().filter(|refusal| !refusal.has_cause(&Cause::Overtaken))))
    }

    async fn refresh_addresses(&mut self, is_failing: bool) -> Result<(), Refusal> {
        let record = &self.record;
        let calls_peer =
            matches!(record.state(), State::Serving | State::Copying | State::Following)
                && record.halt() == Halt::None;
        if let Some(known) = record.peer.as_ref().filter(|_| calls_peer)
            && let Some(peer) = self.addresses.refresh(self.shards.host, known, is_failing).await
        {
            self.write(Record { peer: Some(peer), ..self.record.clone() }).await?;
        }
        Ok(())
    }

    fn is_urgent(&self) -> bool {
        matches!(self.record.state(), State::HandingOver | State::Opening)
    }

    /// Gives every shard a copy of the record, except in the states that are left within moments.
    async fn copy_record(&mut self) -> Result<(), Refusal> {
        let (shards, record, now) = (&self.shards, &self.record, self.shards.host.now());
        let lasts = matches!(
            record.state(),
            State::Serving | State::Copying | State::Following | State::Superseded
        );
        let is_copied = self.copied.as_ref().is_some_and(|copied| copied.has_role_of(record));
        if !lasts || is_copied || now < self.copy_due {
            return Ok(());
        }
        let result = shards.each(|shard| shards.copy_record(shard, record)).await;
        match result {
            Ok(()) => self.copied = Some(self.record.clone()),
            Err(_) => self.copy_due = now + COPY_RETRY,
        }
        result
    }

    /// Keeps a failure in the record. A mirror whose source has lost its history stays where it is.
    async fn note(&mut self, refusal: Option<&Refusal>) -> Result<(), Refusal> {
        let mut record = self.record.clone();
        if record.halt() == Halt::None || record.is_unconfirmed() {
            record.problem = refusal.map_or_default(problem::encode).to_owned();
            let follows =
                matches!(record.state(), State::Copying | State::Following | State::HandedOver);
            match refusal.filter(|_| follows).map(|refusal| refusal.code) {
                Some(Code::HistoryGone) => record.set_halt(Halt::Broken),
                Some(Code::StorageFull | Code::Overloaded) => record.problem += NEEDS_ROOM,
                _ => {}
            }
        }
        if record == self.record { Ok(()) } else { self.write(record).await }
    }

    async fn write(&mut self, record: Record) -> Result<(), Refusal> {
        let epoch = self.shards.epoch.max(self.shards.epoch_seen.get()) + 1;
        let written =
            calls::write_record(self.shards.host, self.shards.epoch..epoch, &record).await;
        self.is_claimed &= written.is_ok();
        written?;
        (self.shards.epoch, self.record) = (epoch, record);
        Ok(())
    }

    /// Takes a new epoch, unless the last work on the shards has succeeded. The caller sets the claim again when its own has.
    async fn claim(&mut self) -> Result<(), Refusal> {
        if !std::mem::take(&mut self.is_claimed) {
            self.shards.forget();
            self.write(self.record.clone()).await?;
        }
        Ok(())
    }

    async fn advance(&mut self) -> Result<Duration, Refusal> {
        let own = match self.origin.clone() {
            Some(own) => own,
            None => self.describe().await?,
        };
        match self.advance_as(&own).await {
            Err(refusal) if refusal.code == Code::HistoryGone && refusal.cause.is_none() => {
                Err(self.explain(refusal).await)
            }
            result => result,
        }
    }

    /// Looks up this cluster's origin and feature level.
    async fn describe(&mut self) -> Result<Origin, Refusal> {
        let own = calls::describe(self.shards.host).await?;
        self.shards.level = own.feature_level;
        Ok(self.origin.insert(own.origin).clone())
    }

    /// A level never falls, so the newest level needs no further lookup.
    async fn refresh_level(&mut self) -> Result<(), Refusal> {
        if self.shards.level < FeatureLevel::NEWEST.0.into() {
            self.describe().await?;
        }
        Ok(())
    }

    async fn advance_as(&mut self, own: &Origin) -> Result<Duration, Refusal> {
        if self.record.recovery != own.recovery {
            self.notice_recovery(own).await?;
        }
        let (state, is_recovered) = (self.record.state(), self.record.recovery != own.recovery);
        if matches!(state, State::Copying | State::Following) && !self.is_claimed && !is_recovered {
            self.claim().await?;
            self.catch_up().await?;
        }
        match state {
            // The recovery has closed all shards, and there is no cluster to ask.
            _ if self.record.has_unknown_role() => return Ok(SLOW),
            _ if self.record.is_unconfirmed() => self.confirm(own).await?,
            _ if self.record.halt() != Halt::None => return Ok(SLOW),
            State::Serving => return self.serve(own).await,
            State::Following => return self.follow(own).await,
            State::HandingOver => return self.hand_over().await,
            State::HandedOver => return self.await_successor().await,
            State::Superseded if self.record.is_fenced => return Ok(SLOW),
            State::Superseded => self.step_down(own).await?,
            State::Starting => self.start().await?,
            State::Clearing => self.clear(own).await?,
            State::Copying => self.copy(own).await?,
            State::Opening => self.open().await?,
        }
        Ok(Duration::ZERO)
    }

    /// A recovery may have set shards back or emptied them, each in its own way. It does not change a record that has survived intact.
    async fn notice_recovery(&mut self, own: &Origin) -> Result<(), Refusal> {
        let record = self.record.clone();
        match record.state() {
            State::Serving | State::Opening | State::Starting | State::Clearing => Ok(()),
            State::HandingOver => {
                self.write(record.reopening(format!("{CANCELLED} the primary was recovered"))).await
            }
            State::Superseded => {
                self.write(Record { recovery: own.recovery, ..record.fencing_again() }).await
            }
            State::Copying | State::Following | State::HandedOver => {
                if record.halt() != Halt::Broken {
                    self.write(record.broken_by_recovery()).await?;
                }
                if !self.has_closed {
                    self.claim().await?;
                    let shards = &self.shards;
                    shards.each(|shard| shards.close(shard, &record, ShardRole::Copying)).await?;
                    self.has_closed = true;
                }
                Ok(())
            }
        }
    }

    async fn catch_up(&mut self) -> Result<(), Refusal> {
        let (shards, complete) = (&self.shards, self.record.complete);
        // Staged pages are dropped if they cannot be used soon, or take space that the cluster lacks.
        if self.record.halt() == Halt::None && !self.lacks_room {
            shards.each(|shard| shards.catch_up_to_resume(shard, complete)).await?;
        } else {
            shards.each(|shard| shards.catch_up(shard, complete)).await?;
        }
        if self.record.halt() == Halt::None {
            self.check_applied().await?;
        }
        self.caught_up.get_or_insert(self.shards.host.now());
        self.is_claimed = true;
        Ok(())
    }

    /// Notes the end of a new copy, and refuses a shard that has diverged. Neither waits for the source, which may be lost.
    async fn check_applied(&mut self) -> Result<(), Refusal> {
        if self.record.recopying_shards > 0 && self.shards.recopying() == 0 {
            self.write(Record { recopying_shards: 0, ..self.record.clone() }).await?;
        }
        for shard in 0..self.shards.host.shards() {
            follow::check_patches(shard, &self.shards.state(shard).await?)?;
        }
        Ok(())
    }

    async fn set_roles(&mut self, role: ShardRole) -> Result<(), Refusal> {
        self.claim().await?;
        self.shards.each(|shard| self.shards.set_role(shard, &self.record, role, None)).await
    }

    async fn fence(&mut self) -> Result<(), Refusal> {
        self.claim().await?;
        self.shards.fence(&self.record).await?;
        self.write(Record { is_fenced: true, ..self.record.clone() }).await
    }

    // --- as a mirror ---

    /// Fences the cluster and then checks that it is empty. Without the fence, a write could be acknowledged and then deleted.
    async fn start(&mut self) -> Result<(), Refusal> {
        self.fence().await?;
        let next = match all_are_empty(&self.shards).await? {
            true => self.record.entering(State::Clearing),
            false => Record { peer: None, ..self.record.reopening(NOT_EMPTY.into()) },
        };
        self.write(next).await
    }

    async fn clear(&mut self, own: &Origin) -> Result<(), Refusal> {
        self.set_roles(ShardRole::Copying).await?;
        self.shards.each(|shard| copy::clear(&self.shards, shard)).await?;
        self.write(Record { recovery: own.recovery, ..self.record.entering(State::Copying) }).await
    }

    async fn copy(&mut self, own: &Origin) -> Result<(), Refusal> {
        let source = self.record.peer()?.clone();
        let theirs = source.record(self.shards.host).await?;
        self.check_source(&theirs)?;
        self.check_level(&source).await?;
        self.copy_controls(&source).await?;
        self.claim().await?;
        let is_named = theirs.knows(&own.cluster_id);
        let (copied, feed) = (Cell::new(0), self.feed(&source, own, is_named));
        let copy_some = async |shard| {
            let is_copied = copy::copy_some(&self.shards, &feed, shard).await?;
            copied.update(|shards| shards + u32::from(is_copied));
            Ok(())
        };
        feed.announcing(&self.shards, self.shards.each_with_pages(&copy_some)).await?;
        let (copied_shards, slows_source) = (copied.get(), feed.has_delayed_writes.get());
        self.write(Record { copied_shards, slows_source, ..self.record.clone() }).await?;
        self.is_claimed = true;
        if copied.get() == self.shards.host.shards() {
            self.take_cut(&source, own, is_named, 0).await
        } else {
            Ok(())
        }
    }

    async fn follow(&mut self, own: &Origin) -> Result<Duration, Refusal> {
        let (host, source) = (self.shards.host, self.record.peer()?.clone());
        let theirs = source.record(host).await?;
        // A source may have further mirrors, and hands over only to the one that it knows.
        let is_successor = matches!(theirs.state(), State::HandingOver | State::HandedOver)
            && theirs.knows(&own.cluster_id);
        let has_final_cut = is_successor && self.record.final_of == theirs.handover;
        match theirs.state() {
            State::HandedOver if has_final_cut => {
                self.write(self.record.opening(theirs.generation, 0, host.unix_ms())).await?;
                return Ok(Duration::ZERO);
            }
            State::HandingOver if has_final_cut || !theirs.is_fenced => return Ok(QUICK),
            _ => self.check_source(&theirs)?,
        }
        self.check_level(&source).await?;
        let is_named = theirs.knows(&own.cluster_id);
        self.note_pairing(is_named).await?;
        let is_final = is_successor && theirs.state() == State::HandingOver;
        if is_final {
            self.check_successor_level(&source).await?;
        }
        self.take_cut(&source, own, is_named, if is_final { theirs.handover } else { 0 }).await?;
        let is_hurried = is_final || self.record.slows_source || self.record.recopying_shards > 0;
        Ok(if is_hurried { QUICK } else { BETWEEN_CUTS.max(PER_SHARD * host.shards()) })
    }

    /// The source's writers wait only for the mirror that the source names, and only while no problem holds up its data.
    fn feed<'p>(&self, source: &'p Peer, own: &Origin, is_named: bool) -> Feed<'p> {
        let harmless = self.controls_failure.as_ref().map_or("", problem::encode);
        let is_sound = ["", harmless].contains(&self.record.problem.as_str()) && !self.lacks_room;
        // A cut that fails again and again must not slow the source with each attempt.
        let is_retry = self.failed_cuts > 1 && self.controls_failure.is_none();
        Feed::new(source, own, is_named && !self.record.is_drill && is_sound && !is_retry)
    }

    /// Stages a cut in all shards, declares it complete, and applies it. While a shard is copied again, the staged pages wait for a
    /// later cut.
    async fn take_cut(
        &mut self,
        source: &Peer,
        own: &Origin,
        is_named: bool,
        final_of: u64,
    ) -> Result<(), Refusal> {
        let host = self.shards.host;
        let (asked, asked_unix_ms) = (host.now(), host.unix_ms());
        let cut: Cut = source.call(host, 0, TakeCut {}).await?;
        // The request's way to the source is not counted, so the cut is never older than this time.
        let as_of_unix_ms = asked_unix_ms.saturating_add(cut.delay_ms).min(host.unix_ms());
        let taken = asked + Duration::from_millis(cut.delay_ms).min(host.now().since(asked));
        let pause = self.caught_up.map_or(Duration::ZERO, |since| taken.since(since));
        let pause_ms = u64::try_from(pause.as_millis()).unwrap_or(0);
        if cut.shards.len() != host.shards() as usize {
            return Err(malformed());
        }
        // Staging may take minutes, during which the status must not say that the source is unreachable.
        self.failed_cuts += 1;
        if self.failed_cuts <= LASTING_FAILURES {
            self.note(None).await?;
        }
        self.claim().await?;
        let (keeps, feed) = (taken >= self.keep_due, self.feed(source, own, is_named));
        self.controls_failure = None;
        let is_staged = self.stage(&feed, &cut, keeps).await?;
        if keeps {
            self.keep_due = taken + KEEP_EVERY;
        }
        // The cut was staged under this epoch, and copying the users may take a later epoch.
        let label = self.shards.epoch;
        // Users and quotas that cannot be stored delay only a switchover, and no data.
        let controls = self.copy_controls(source).await;
        if controls.as_ref().is_err_and(|refusal| refusal.has_cause(&Cause::SourceRolledBack)) {
            return controls;
        }
        self.controls_failure = controls.clone().err();
        self.record.slows_source = feed.has_delayed_writes.get();
        if !is_staged {
            self.write(self.record.clone()).await?;
            self.is_claimed = true;
            return controls;
        }
        let is_restoring = cut.shards.iter().any(|shard| shard.figures.restoring.is_some());
        let declared = Record {
            complete: CompleteCut { label, as_of_unix_ms, pause_ms },
            final_of: 0,
            is_restoring,
            state: State::Following.into(),
            ..self.record.clone()
        };
        self.caught_up = None;
        self.write(declared).await?;
        let (shards, complete) = (&self.shards, self.record.complete);
        feed.announcing(shards, shards.each(|shard| shards.catch_up(shard, complete))).await?;
        self.check_applied().await?;
        // Only applying a patch shows whether it fits, and the primary hands over as soon as it sees a final cut.
        if final_of > 0 && controls.is_ok() && !is_restoring {
            self.write(Record { final_of, ..self.record.clone() }).await?;
        }
        (self.caught_up, self.is_claimed) = (Some(host.now()), true);
        controls
    }

    /// Returns whether all shards have staged the cut.
    async fn stage(&mut self, feed: &Feed<'_>, cut: &Cut, keeps: bool) -> Result<bool, Refusal> {
        let (shards, complete, is_staged) = (&self.shards, self.record.complete, Cell::new(true));
        let stage = async |shard: u32| {
            let cuts = (complete, &cut.shards[shard as usize]);
            let has_cut = recopy::stage_cut_or_copy(shards, feed, shard, cuts, keeps).await?;
            is_staged.update(|all| all && has_cut);
            Ok(())
        };
        let result = feed.announcing(shards, shards.each_with_pages(&stage)).await;
        // The next change of the record stores the number.
        self.record.recopying_shards = self.shards.recopying();
        match result {
            Err(full) if full.code == Code::StorageFull && self.record.recopying_shards > 0 => {
                Err(recopy::without_room(&full))
            }
            Ok(()) => recopy::limit_copies(&self.shards, &self.record, is_staged.get()),
            Err(refusal) => Err(refusal),
        }
    }

    async fn copy_controls(&mut self, source: &Peer) -> Result<(), Refusal> {
        let host = self.shards.host;
        let controls = source.call(host, 0, ControlsRead {}).await?;
        let history = AccountsHistory::of(&controls.accounts)?;
        if history.rollback(self.record.accounts_stamp) == Rollback::Found {
            return Err(Refusal::of(Cause::SourceRolledBack));
        }
        // The stamp is stored first, so that it covers every revocation that this mirror has confirmed.
        if history.newest() != self.record.accounts_stamp {
            self.write(Record { accounts_stamp: history.newest(), ..self.record.clone() }).await?;
        }
        if self.controls.as_ref() != Some(&controls) {
            // The answer may be late, and a later runner may have stored newer users.
            if calls::read_record(host).await?.0 != self.shards.epoch {
                return Err(calls::overtaken());
            }
            // A failed change may still take effect, so the earlier controls no longer count as stored.
            self.controls = None;
            host.put_accounts(controls.accounts.clone()).await?;
            host.change_quotas(QuotaChange::Mirror(controls.quotas.clone())).await?;
            self.controls = Some(controls);
        }
        Ok(())
    }
}

const CANCELLED: &str = "the switchover was cancelled, because";
const NEEDS_ROOM: &str = ". A mirror needs space for its data and for all changes since its last cut: if this persists, give it more space, or run `ringfort mirror resync`";
pub(crate) const NOT_EMPTY: &str = "this cluster has keys or streams, which a copy would delete: start a mirror on an empty cluster. An old primary needs `ringfort mirror rejoin`";

pub(crate) async fn all_are_empty<H: Host>(shards: &Shards<'_, H>) -> Result<bool, Refusal> {
    let all = Cell::new(true);
    let look = async |shard| {
        let is_empty = copy::is_empty(shards.host, shard).await?;
        all.update(|all| all && is_empty);
        Ok(())
    };
    shards.each(&look).await.map(|()| all.get())
}

fn another_history() -> Refusal {
    Refusal::new(
        Code::HistoryGone,
        "the other cluster was promoted or resynced after this cluster last followed it",
    )
}

#[cfg(test)]
mod tests;
