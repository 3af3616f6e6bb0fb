//! A replica: a Raft group over a state machine.
//!
//! In each turn, a worker queues the commands of clients and polls the replica. All queued commands
//! become one entry, at once or after a delay for proposal batching, which the worker controls.
//! Raft returns the entries to persist and the committed entries. Those are applied, and their
//! answers are returned with the tickets of the requests.
//!
//! Invariants:
//! - Polling the replica proposes or refuses all queued commands. Only [`Replica::poll_batching`]
//!   leaves them in the queue.
//! - If this replica loses leadership, the outcome of its pending proposals is unknown, and they
//!   are reported as such.
//! - Answers are returned in the order of the log.
//! - A replica that fails to apply an entry applies no further ones and sends no more messages.

use ringfort_engine::StorageEngine;
use ringfort_log::Base;
use ringfort_raft::{
    Change, ChangeError, Config, Group, InitialState, Message, PersistId, Priority,
};
use ringfort_types::{FeatureLevel, GroupId, Monotonic, ReplicaId};

use crate::interface::{Output, ReplicaConfig, ReplicaStatus};
use crate::machine::{Machine, MachineError, Removed};
pub use caches::{CacheProgress, Demand, Offer, Pressure};
pub use clock::ClockMark;
use clock::ShardClock;
pub use command_memory::{CommandMemory, LargestPuts};
pub use downtime::Confirmation;
use downtime::Timekeeping;
use eviction::LockedDeadlines;
pub use eviction::{Evictable, EvictionPlace};
use expiry::{ExpiryState, ExpiryTurn};
use fetches::Fetches;
pub use follow::{Attempt, Attempted};
pub use freshness::Freshness;
pub use held_locks::HeldLock;
use holds::Holds;
use leadership::Leadership;
pub use log_size::LogSize;
pub use milestones::Milestones;
pub use proposals::Proposals;
pub use proposals::estimates::Estimates;
use proposals::proposer::Proposer;
use quiesce::Quiescence;
pub use reads::ProbeOutcome;
use reads::Reads;
pub use redis_reader::{BlockingReads, Reading, RedisReader, SnapshotPage};
pub use rounds::RoundWait;
use snapshots::Snapshots;
pub use state::AppliedState;
pub use submitted::Submitted;
use survey::Survey;
pub use survey::SurveyStep;
use upkeep::Upkeep;
pub use upkeep::UpkeepTurn;
pub use witness::{CLOCK_TOLERANCE, ClockChange, ClockReading};

mod backup;
mod cache_use;
mod caches;
mod clock;
mod command_memory;
mod counters;
mod cut;
mod database_sizes;
mod deferred;
mod downtime;
mod effects;
mod eviction;
mod expiry;
mod fetches;
mod floor;
mod follow;
mod freshness;
mod held_locks;
mod history;
mod holds;
mod idempotency;
mod leadership;
mod locking;
mod log_size;
mod messages;
mod milestones;
mod mirror;
mod overwrites;
mod pending_deadlines;
mod programs;
mod proposals;
mod quiesce;
mod quotas;
mod reads;
mod redis_reader;
mod redis_state;
mod restore;
mod rounds;
mod snapshots;
mod state;
mod submitted;
mod survey;
mod term_checks;
mod testimony;
mod upkeep;
mod witness;

/// A replica of a shard.
#[derive(Debug)]
pub struct Replica {
    group: GroupId,
    /// The latest time that the replica has seen.
    now: Monotonic,
    raft: Group,
    state: AppliedState,
    proposals: Proposals,
    reads: Reads,
    upkeep: Upkeep,
    expiry: ExpiryState,
    time: Timekeeping,
    quiescence: Quiescence,
    holds: Holds,
    snapshots: Snapshots,
    fetches: Fetches,
    survey: Survey,
    locked_deadlines: LockedDeadlines,
    removed: Removed,
    base: Base,
    log_size: LogSize,
}

impl Replica {
    /// Starts a replica over its open store. The store's applied position is that of the base or
    /// later.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn new(
        config: ReplicaConfig,
        engine: &dyn StorageEngine,
        now: Monotonic,
    ) -> Result<Self, MachineError> {
        let applied = engine.applied(config.group)?;
        let initial = config.initial_configuration.clone();
        let known = config.levels.known;
        let machine = Machine::open(engine, config.group, initial, known, config.seed)?;
        let raft_config = raft_config(&config);
        let log_size = LogSize::new(config.base.applied.index, applied.index, &config.entries);
        let entries =
            config.entries.into_iter().skip_while(|entry| entry.index <= applied.index).collect();
        let restored = InitialState {
            hard_state: config.hard_state,
            applied,
            configuration: machine.configuration().clone(),
            entries,
            lost: config.lost,
        };
        let (group, seed, clock) =
            (config.group, config.seed, ShardClock::new(machine.time(), now));
        let mut replica = Self {
            group,
            now,
            raft: Group::new(raft_config, restored, now),
            state: AppliedState { group, machine, clock, seed },
            proposals: Proposals::new(config.levels.active, config.payload_bytes_target, now),
            reads: Reads::default(),
            upkeep: Upkeep::new(seed),
            expiry: ExpiryState::new(config.expire_keys_max),
            time: Timekeeping::default(),
            quiescence: Quiescence::new(now),
            holds: Holds::default(),
            snapshots: Snapshots::new(group, seed),
            fetches: Fetches::default(),
            survey: Survey::default(),
            locked_deadlines: LockedDeadlines::default(),
            removed: Removed::default(),
            base: config.base,
            log_size,
        };
        replica.follow_stamps();
        if let Some(mark) = &config.clock {
            replica.state.clock.resume(&replica.raft, now, mark, &config.hard_state);
        }
        Ok(replica)
    }

    /// The Raft group. Only the methods of the replica change the group.
    #[inline]
    #[must_use]
    pub fn raft(&self) -> &Group {
        &self.raft
    }

    #[inline]
    #[must_use]
    pub fn state(&self) -> &AppliedState {
        &self.state
    }

    #[inline]
    #[must_use]
    pub fn freshness(&self) -> Freshness<'_> {
        Freshness { raft: &self.raft, reads: &self.reads, state: &self.state }
    }

    #[inline]
    #[must_use]
    pub fn proposals(&self) -> &Proposals {
        &self.proposals
    }

    #[inline]
    #[must_use]
    pub fn estimates(&self) -> Estimates<'_> {
        Estimates { state: &self.state, proposals: &self.proposals }
    }

    #[inline]
    pub fn upkeep(&mut self) -> UpkeepTurn<'_> {
        let Self { upkeep, raft, proposals, expiry, now, state, time, .. } = self;
        UpkeepTurn { upkeep, raft, proposals, expiry, now, state, time }
    }

    #[inline]
    #[must_use]
    pub fn log_size(&self) -> &LogSize {
        &self.log_size
    }

    /// The replica's id.
    #[must_use]
    pub fn id(&self) -> ReplicaId {
        self.raft.id()
    }

    /// Whether this replica is the leader of its group.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.raft.leads()
    }

    /// Whether this replica accepts requests: it is the leader and is not transferring leadership.
    #[must_use]
    pub fn serves(&self) -> bool {
        self.raft.serves()
    }

    /// The point at which the replica's log begins.
    #[must_use]
    pub fn base(&self) -> Base {
        self.base
    }

    /// The current status.
    #[must_use]
    pub fn status(&self) -> ReplicaStatus {
        ReplicaStatus {
            raft: self.raft.status(),
            log_bytes: self.log_size.total(),
            base: self.base,
            retry_bytes: self.state.machine.retry_bytes(),
            expires_full: self.expiry.full_commands,
        }
    }

    // --- inputs ---

    /// Handles a message of another replica.
    pub fn handle_message(&mut self, now: Monotonic, message: Message) {
        let now = self.advance(now);
        self.quiescence.handle_message(&mut self.raft, now, &message);
        let (from, commit) = (message.from.node(), self.raft.commit());
        self.raft.handle_message(now, message);
        if self.raft.commit() > commit {
            self.proposals.note_milestones(&self.raft, now, Some(from));
        }
        self.follow_stamps();
    }

    /// The node's log last made something durable at `at`. See [`Group::handle_log_progress`].
    pub fn handle_log_progress(&mut self, at: Monotonic) {
        self.raft.handle_log_progress(at);
    }

    /// Messages to this replica may have been lost.
    pub fn handle_unreachable(&mut self, replica: ReplicaId) {
        self.raft.handle_unreachable(replica);
    }

    /// Starts a membership change.
    ///
    /// # Errors
    /// See [`Group::propose_change`]. Nothing changed.
    pub fn propose_change(
        &mut self,
        now: Monotonic,
        changes: &[Change],
    ) -> Result<(), ChangeError> {
        let now = self.advance(now);
        self.raft.propose_change(now, changes).map(|_| ())
    }

    /// Transfers leadership to another voter.
    ///
    /// # Errors
    /// See [`Group::transfer`]. Nothing changed.
    pub fn transfer(
        &mut self,
        now: Monotonic,
        to: ReplicaId,
    ) -> Result<(), ringfort_raft::TransferError> {
        let now = self.advance(now);
        // After the transfer begins, nothing can be proposed.
        self.proposer().propose(now);
        self.raft.transfer(now, to)
    }

    /// Takes the timeouts and the lease of these settings.
    pub fn set_timing(&mut self, now: Monotonic, settings: &ringfort_raft::Settings) {
        let now = self.advance(now);
        self.raft.set_timing(now, settings);
    }

    /// Sets the replica's priority in elections.
    pub fn set_priority(&mut self, priority: Priority) {
        self.raft.set_priority(priority);
    }

    /// Handles the passing of time: removes expired keys, and writes time stamps while keys have
    /// deadlines or remembered answers expire.
    ///
    /// # Errors
    /// The engine failed. The replica must stop.
    pub fn handle_tick(
        &mut self,
        engine: &mut dyn StorageEngine,
        now: Monotonic,
    ) -> Result<(), MachineError> {
        let now = self.advance(now);
        self.quiescence.wake_if_isolated(&mut self.raft, now);
        self.raft.handle_tick(now);
        let is_primary = self.state.machine.is_primary();
        self.reads.send_probes(&mut self.raft, &self.quiescence, now, is_primary);
        self.proposals.locking.expire(now);
        self.expiry().handle_tick(engine, now)
    }

    /// The writes of this persist and of all earlier ones are durable.
    pub fn handle_persisted(&mut self, now: Monotonic, id: PersistId) {
        self.raft.handle_persisted(id);
        self.proposals.note_milestones(&self.raft, now, None);
    }

    /// Returns the latest time seen so far, so that time never goes back.
    fn advance(&mut self, now: Monotonic) -> Monotonic {
        self.now = self.now.max(now);
        self.now
    }

    // --- outputs ---

    /// Whether [`Replica::poll`] may have something to do.
    #[must_use]
    pub fn has_queued(&self) -> bool {
        self.proposals.needs_poll() || self.raft.has_effects() || self.time.is_counting(&self.raft)
    }

    /// Sets whether polls apply nothing, because the replica waits for its turn among those with many entries to apply.
    pub fn set_backlogged(&mut self, is_backlogged: bool) {
        self.raft.set_backlogged(is_backlogged);
    }

    /// Proposes the queued commands, applies committed entries, and adds writes, messages and
    /// answers to `out`.
    ///
    /// # Errors
    /// An entry could not be applied. The replica must stop; the content of `out` is valid.
    pub fn poll(
        &mut self,
        engine: &mut dyn StorageEngine,
        now: Monotonic,
        out: &mut Output,
    ) -> Result<(), MachineError> {
        let now = self.advance(now);
        loop {
            self.proposer().release_deferred(engine, now)?;
            self.expiry().continue_round(engine)?;
            self.proposer().propose(now);
            self.poll_proposed(engine, out)?;
            // The poll may have applied what deferred commands wait for, or made space for more
            // Expire commands.
            if !self.can_queue_more() {
                return Ok(());
            }
        }
    }

    /// Like [`Replica::poll`], but leaves commands in the queue if this replica leads other
    /// replicas, so that more commands share an entry. Returns whether the queue has commands; the
    /// caller must then poll again later.
    ///
    /// # Errors
    /// See [`Replica::poll`].
    pub fn poll_batching(
        &mut self,
        engine: &mut dyn StorageEngine,
        now: Monotonic,
        out: &mut Output,
    ) -> Result<bool, MachineError> {
        let now = self.advance(now);
        if !self.raft.serves() || self.raft.is_only_voter() {
            return self.poll(engine, now, out).map(|()| false);
        }
        self.poll_proposed(engine, out)?;
        self.proposer().release_deferred(engine, now)?;
        self.expiry().continue_round(engine)?;
        if !self.proposals.locking.answers.is_empty() {
            self.poll_proposed(engine, out)?;
        }
        Ok(!self.proposals.is_queue_empty())
    }

    /// Sets the cluster's active feature level for future proposals. A lower level comes from an
    /// outdated copy of the catalog and is ignored.
    pub fn raise_level(&mut self, active: FeatureLevel) {
        self.proposer().raise_level(active);
    }

    /// Whether waiting commands or the next Expire command could be queued now.
    #[inline]
    fn can_queue_more(&self) -> bool {
        self.proposals.can_release_deferred(&self.raft, &self.state, self.now)
            || self.expiry.can_continue(self.proposals.rounds.wait)
    }

    #[inline]
    fn proposer(&mut self) -> Proposer<'_> {
        let Self { raft, proposals, expiry, state, time, upkeep, .. } = self;
        Proposer { raft, proposals, expiry, state, time, caches: &upkeep.caches }
    }

    #[inline]
    fn expiry(&mut self) -> ExpiryTurn<'_> {
        let Self { raft, state, proposals, expiry, .. } = self;
        ExpiryTurn { raft, state, proposals, expiry }
    }
}

fn raft_config(config: &ReplicaConfig) -> Config {
    Config {
        settings: config.settings,
        guards: config.guards,
        may_lead: floor::may_lead(config.group, config.levels.active),
        ..Config::new(config.replica, config.seed)
    }
}
