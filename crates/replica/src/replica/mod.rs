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

use std::collections::VecDeque;

use bytes::Bytes;
use ringfort_engine::StorageEngine;
use ringfort_log::Base;
use ringfort_raft::{
    Change, ChangeError, Config, Group, InitialState, Message, PersistId, Priority, ProposeError,
};
use ringfort_types::{Applied, FeatureLevel, GroupId, Key, Levels, Monotonic, ReplicaId};

use crate::cache::Timeline;
use crate::command::PayloadBuilder;
use crate::interface::{Load, Output, ReplicaConfig, ReplicaStatus, Ticket};
use crate::machine::{Machine, MachineError, Removed};
pub use caches::{CacheProgress, Demand, Offer, Pressure};
pub use clock::ClockMark;
use clock::ShardClock;
pub use command_memory::{CommandMemory, LargestPuts};
use deferred::DeferredCommands;
pub use downtime::Confirmation;
use downtime::Timekeeping;
use eviction::LockedDeadlines;
pub use eviction::{Evictable, EvictionPlace};
use expiry::ExpiryState;
use fetches::Fetches;
pub use follow::{Attempt, Attempted};
pub use freshness::Freshness;
pub use held_locks::HeldLock;
use holds::Holds;
use idempotency::PendingIdempotencyKeys;
use leadership::Leadership;
use locking::Locking;
pub use log_size::LogSize;
pub use milestones::Milestones;
use quiesce::Quiescence;
pub use reads::ProbeOutcome;
use reads::Reads;
pub use redis_reader::{BlockingReads, Reading, RedisReader, SnapshotPage};
use rounds::RoundOrder;
pub use rounds::RoundWait;
use snapshots::Snapshots;
pub use state::AppliedState;
pub use submitted::Submitted;
use survey::Survey;
pub use survey::SurveyStep;
pub use witness::{CLOCK_TOLERANCE, ClockChange, ClockReading};

mod backup;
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
mod witness;

#[derive(Debug)]
struct Proposal {
    position: Applied,
    milestones: Milestones,
    bytes: usize,
    /// Number of its commands, whose tickets are in [`Replica::tickets`].
    commands: usize,
    /// Bytes of the answers that will be remembered.
    remembered: u64,
    large_puts: Vec<(Key, usize)>,
    /// The keys under which its answers will be remembered.
    keyed: Vec<Bytes>,
    /// The keys that the proposal locks.
    prepared: Vec<Key>,
}

/// What the commands in the queue need, and what they write.
#[derive(Debug, Default)]
struct Queued {
    memory: CommandMemory,
    large_puts: Vec<(Key, usize)>,
    keyed: Vec<Bytes>,
    trims_history: bool,
}

/// A replica of a shard.
#[derive(Debug)]
pub struct Replica {
    group: GroupId,
    raft: Group,
    state: AppliedState,
    levels: Levels,
    time: Timekeeping,
    base: Base,
    log_size: LogSize,
    payload_bytes_target: usize,
    expire_keys_max: usize,
    expires_full: u64,
    queue: PayloadBuilder,
    /// Commands that wait until the store shows which of their keys have expired.
    deferred: DeferredCommands,
    locking: Locking,
    rounds: RoundOrder,
    programs: programs::OwnPrograms,
    led_quotas: quotas::LedQuotas,
    /// Followers keep the timeline too, so that a new leader knows the ages of keys.
    timeline: Timeline,
    queued: Queued,
    keyed: PendingIdempotencyKeys,
    /// Tickets of all proposed commands, followed by those of the queued ones. `None` for the
    /// replica's own commands.
    tickets: VecDeque<Option<Ticket>>,
    proposed: VecDeque<Proposal>,
    /// Bytes of proposals that are not applied, and of the values that they will read.
    proposed_bytes: usize,
    /// Client commands proposed since the last turn.
    new_commands: u32,
    reads: Reads,
    holds: Holds,
    snapshots: Snapshots,
    survey: Survey,
    /// Requests that were refused between two polls.
    refused: Vec<(Ticket, ProposeError)>,
    /// Set if a payload of this turn was refused. All later ones are refused too, until the queue
    /// is empty.
    refusing: Option<ProposeError>,
    /// Whether Raft has refused the last trim of the history.
    is_trim_refused: bool,
    expiry: ExpiryState,
    locked_deadlines: LockedDeadlines,
    removed: Removed,
    stamped: Monotonic,
    now: Monotonic,
    /// Random number that clients do not know.
    seed: u64,
    quiescence: Quiescence,
    fetches: Fetches,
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
        let mut replica = Self {
            group: config.group,
            raft: Group::new(raft_config, restored, now),
            state: AppliedState {
                group: config.group,
                clock: ShardClock::new(machine.time(), now),
                machine,
            },
            time: Timekeeping::default(),
            levels: config.levels,
            base: config.base,
            log_size,
            payload_bytes_target: config.payload_bytes_target,
            expire_keys_max: config.expire_keys_max,
            expires_full: 0,
            queue: PayloadBuilder::new(),
            deferred: DeferredCommands::default(),
            locking: Locking::default(),
            rounds: RoundOrder::default(),
            programs: programs::OwnPrograms::default(),
            led_quotas: quotas::LedQuotas::default(),
            timeline: Timeline::default(),
            queued: Queued::default(),
            keyed: PendingIdempotencyKeys::default(),
            tickets: VecDeque::new(),
            proposed: VecDeque::new(),
            proposed_bytes: 0,
            new_commands: 0,
            reads: Reads::default(),
            holds: Holds::default(),
            snapshots: Snapshots::new(config.group, config.seed),
            survey: Survey::default(),
            refused: Vec::new(),
            refusing: None,
            is_trim_refused: false,
            expiry: ExpiryState::default(),
            locked_deadlines: LockedDeadlines::default(),
            removed: Removed::default(),
            stamped: now,
            now,
            seed: config.seed,
            quiescence: Quiescence::new(now),
            fetches: Fetches::default(),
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
            expires_full: self.expires_full,
        }
    }

    /// The requests in progress here, including those that no client waits for any more.
    #[must_use]
    pub fn load(&self) -> Load {
        let (queued, queued_bytes) = match self.queue.is_empty() {
            true => (0, 0),
            false => (self.queue.commands(), self.queue.len() + self.queued.memory.read),
        };
        let proposed = self.tickets.len() - queued;
        let bytes =
            queued_bytes + self.proposed_bytes + self.deferred.bytes() + self.locking.bytes();
        Load { queued: queued + self.deferred.len(), proposed, bytes }
    }

    // --- inputs ---

    /// Handles a message of another replica.
    pub fn handle_message(&mut self, now: Monotonic, message: Message) {
        let now = self.advance(now);
        self.quiescence.handle_message(&mut self.raft, now, &message);
        let (from, commit) = (message.from.node(), self.raft.commit());
        self.raft.handle_message(now, message);
        if self.raft.commit() > commit {
            self.note_milestones(now, Some(from));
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
        self.propose(now);
        self.raft.transfer(now, to)
    }

    /// Sets the cluster's active feature level for future proposals. A lower level comes from an
    /// outdated copy of the catalog and is ignored.
    pub fn raise_level(&mut self, active: FeatureLevel) {
        self.levels.active = self.levels.active.max(active);
        if floor::may_lead(self.group, self.levels.active) {
            self.raft.allow_leading();
        }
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
        self.reads.send_probes(
            &mut self.raft,
            &self.quiescence,
            now,
            self.state.machine.is_primary(),
        );
        self.locking.expire(now);
        self.tick_expiry(engine, now)
    }

    /// The writes of this persist and of all earlier ones are durable.
    pub fn handle_persisted(&mut self, now: Monotonic, id: PersistId) {
        self.raft.handle_persisted(id);
        self.note_milestones(now, None);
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
        !self.queue.is_empty()
            || !self.refused.is_empty()
            || !self.locking.answers.is_empty()
            || self.raft.has_effects()
            || self.time.is_counting(&self.raft)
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
            self.release_deferred(engine, now)?;
            self.continue_expiry(engine)?;
            self.propose(now);
            self.poll_proposed(engine, out)?;
            // The poll may have applied what deferred commands wait for, or made space for more
            // Expire commands.
            if !self.can_release_deferred(now) && !self.can_continue_expiry() {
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
        self.release_deferred(engine, now)?;
        self.continue_expiry(engine)?;
        if !self.locking.answers.is_empty() {
            self.poll_proposed(engine, out)?;
        }
        Ok(!self.queue.is_empty())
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
