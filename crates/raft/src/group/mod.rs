//! The state of a group on one node, its inputs and outputs.
//!
//! ```text
//!              timeout             quorum would             quorum did
//!   Follower ──────────▶ PreCandidate ─────────▶ Candidate ───────────▶ Leader
//!      ▲                      │                     │                     │
//!      └──────────────────────┴── a newer term, a leader of this term ────┘
//! ```
//!
//! Messages are handled in the module of their subject: `election`, `replication`, `commit`,
//! `heartbeat`, `reads`, `membership`, `transfer`, `snapshot`, `quiesce`, `memory`. This file
//! contains the state and dispatches.

mod admit;
mod commit;
mod digest;
mod early_election;
mod election;
mod heartbeat;
mod leader;
mod membership;
mod memory;
mod output;
mod padding;
mod quiesce;
mod reads;
mod replication;
mod snapshot;
mod spill;
mod state;
mod term_checks;
mod transfer;

use std::collections::VecDeque;

use bytes::Bytes;
use ringfort_types::random::Random;
use ringfort_types::{Index, Monotonic, ReplicaId, Term};

use crate::config::{Config, DataLoss, InitialState};
use crate::configuration::{CONFIGURATION_MARK, Configuration};
use crate::effects::{PersistId, ReadReady, Role, SnapshotEffect};
use crate::guard::Guard;
use crate::log::Log;
use crate::log_writes::LogWrites;
use crate::message::{Body, Message, ReadId};
use crate::position::Position;
use crate::refusal::{LeaderHint, ProposeError};
use crate::status::{Counters, PeerStatus, Status};

use state::{Follower, Incoming, State};

pub use transfer::TransferError;

/// One Raft group on one node.
#[derive(Clone, Debug)]
pub struct Group {
    config: Config,
    random: Random,
    /// The latest time seen.
    now: Monotonic,

    // These survive a restart. `writes` tracks how much of them is durable.
    term: Term,
    vote: Option<ReplicaId>,
    log: Log,
    writes: LogWrites,

    commit: Index,
    /// Only for [`Status::announced`].
    announced: Index,
    /// The last entry returned for applying; at most `commit`.
    apply_returned: Index,
    applied: Index,
    /// Return only entries for applying that are durable here.
    applies_durable: bool,
    /// Return no entries for applying.
    holds_applying: bool,
    /// See [`Group::set_backlogged`].
    is_backlogged: bool,
    /// See [`Group::hold_transfer`].
    holds_transfer: bool,
    /// Since it installed a snapshot, the replica has received only committed entries.
    is_catching_up: bool,

    state: State,
    /// The leader of this term, if known.
    leader: Option<ReplicaId>,
    /// When the last message of the leader arrived.
    leader_heard: Option<Monotonic>,
    election_due: Monotonic,
    /// Elections are early until this time, because the connection to the leader broke.
    early_until: Monotonic,
    /// No vote before this time, because of a granted lease or a recent start.
    no_vote_until: Monotonic,
    /// Commit index of this replica's last leadership, and until when no other leader was possible.
    led: Option<(Index, Monotonic)>,
    /// When the length of leases was last changed.
    lease_changed: Option<Monotonic>,
    lost: DataLoss,
    /// The term at the start. Lost entries were acknowledged in this term or earlier.
    started_in: Term,
    quiesced: bool,
    /// A snapshot that is being received. It is kept when role or term changes.
    incoming: Option<Box<Incoming>>,

    // Effects that are not polled yet.
    outbox: Vec<Message>,
    /// Messages that depend on the hard state, each with the write that must be durable before it
    /// is sent.
    held: VecDeque<(PersistId, Message)>,
    snapshots: Vec<SnapshotEffect>,
    reads_ready: Vec<ReadReady>,
    reads_lost: Vec<ReadId>,
    reported_role: (Role, Term),

    counters: Counters,
}

impl Group {
    /// Starts a replica with its reopened state.
    ///
    /// # Panics
    /// The entries do not follow the applied position, or cannot be decoded. The host checks both.
    #[must_use]
    pub fn new(config: Config, restored: InitialState, now: Monotonic) -> Self {
        let base = Position::from(restored.applied);
        let mut log = Log::new(base, restored.configuration);
        let mut term = restored.hard_state.term.max(base.term);
        for entry in restored.entries {
            let configuration = Configuration::of_entry(&entry)
                .expect("raft: a restored configuration can be read");
            term = term.max(entry.term);
            log.push(entry, configuration);
        }
        let last = log.last().index;
        let vote = restored.hard_state.vote.filter(|_| term == restored.hard_state.term);
        let (commit, lost) =
            initial_commit(&config, restored.hard_state.commit, base, last, restored.lost);
        let mut group = Self {
            random: Random::new(config.seed ^ config.replica.0.rotate_left(32)),
            now,
            term,
            vote,
            writes: LogWrites::new(last),
            log,
            commit,
            apply_returned: base.index,
            applied: base.index,
            applies_durable: false,
            holds_applying: false,
            is_backlogged: false,
            holds_transfer: false,
            is_catching_up: false,
            state: State::Follower(Follower::default()),
            leader: None,
            leader_heard: None,
            election_due: now,
            early_until: Monotonic(0),
            no_vote_until: Monotonic(0),
            led: None,
            lease_changed: None,
            lost,
            started_in: term,
            announced: Index(0),
            quiesced: false,
            incoming: None,
            outbox: Vec::new(),
            held: VecDeque::new(),
            snapshots: Vec::new(),
            reads_ready: Vec::new(),
            reads_lost: Vec::new(),
            reported_role: (Role::Follower, term),
            counters: Counters::default(),
            config,
        };
        group.delay_votes_after_start();
        group
    }

    // --- inputs ---

    /// Handles the passing of time.
    pub fn handle_tick(&mut self, now: Monotonic) {
        self.advance(now);
        if self.quiesced || self.is_silent() {
            return;
        }
        match self.state {
            State::Leader(_) => self.tick_leader(),
            _ => self.tick_election(),
        }
    }

    pub fn handle_message(&mut self, now: Monotonic, message: Message) {
        self.advance(now);
        if self.is_silent() || !self.admit(&message) || !self.check_term(&message) {
            return;
        }
        self.wake_for(&message);
        let Message { from, term, body, .. } = message;
        match body {
            Body::PreVote { last } => self.handle_pre_vote(from, term, last),
            Body::PreVoteAnswer { granted } => self.handle_pre_vote_answer(from, term, granted),
            Body::Vote { last, transfer } => self.handle_vote(from, last, transfer),
            Body::VoteAnswer { granted } => self.handle_vote_answer(from, granted),
            Body::Append { previous, entries, commit } => {
                self.announced = self.announced.max(commit);
                if self.accept_leader(from) && self.accept_content(from, previous, false) {
                    self.handle_append(from, previous, entries, commit);
                }
            }
            Body::AppendAck { index } => self.handle_append_ack(from, index),
            Body::AppendReject { previous, hint, lost } => {
                self.handle_append_reject(from, previous, hint, lost);
            }
            Body::Heartbeat { commit, round, lease } => {
                self.handle_heartbeat(from, commit, round, lease);
            }
            Body::HeartbeatAck { round, commit } => self.handle_heartbeat_ack(from, round, commit),
            Body::Snapshot { snapshot, offset, data, last, to_learner } => {
                let previous = Position::default();
                if self.accept_leader(from) && self.accept_content(from, previous, to_learner) {
                    self.handle_snapshot(from, snapshot, offset, data, last);
                }
            }
            Body::SnapshotAck { id, offset, probe } => {
                self.handle_snapshot_ack(from, id, offset, probe);
            }
            Body::TimeoutNow => self.handle_timeout_now(from),
            Body::ReadIndex { read, nonce } => self.handle_read_index(from, read, nonce),
            Body::ReadIndexAnswer { read, nonce, index } => {
                self.handle_read_index_answer(read, nonce, index);
            }
            Body::Quiesce { last } => self.handle_quiesce(from, last),
            // Only its term matters.
            Body::OldTerm => {}
        }
    }

    /// Appends a payload to the leader's log. It is committed when
    /// [`Effects::apply`](crate::Effects::apply) returns an entry with the position returned here.
    ///
    /// # Errors
    /// This replica is not the leader, is transferring leadership, or has too many uncommitted
    /// entries. Nothing changed.
    ///
    /// # Panics
    /// The payload is empty or begins with [`CONFIGURATION_MARK`]. This is a bug of the host.
    pub fn propose(&mut self, now: Monotonic, payload: Bytes) -> Result<Position, ProposeError> {
        self.advance(now);
        let first = payload.first();
        assert!(
            first.is_some_and(|byte| *byte != CONFIGURATION_MARK),
            "raft: a payload is not empty and does not look like a configuration"
        );
        let taken = self.may_propose(payload.len());
        let full = matches!(taken, Err(ProposeError::TooMuchUncommitted));
        self.counters.proposals_refused += u64::from(full);
        taken?;
        self.wake_up();
        self.counters.proposals += 1;
        Ok(self.append(payload, None))
    }

    /// The host's log last made something durable at `at`, for any group. Without these calls,
    /// every slow write counts as a stalled disk.
    pub fn handle_log_progress(&mut self, at: Monotonic) {
        self.writes.note_log_progress(at);
    }

    /// A persist and all earlier ones are durable.
    ///
    /// # Panics
    /// The id was never returned. This is a bug of the host.
    pub fn handle_persisted(&mut self, id: PersistId) {
        self.writes.complete(id, self.config.guards);
        self.count_own_vote();
        self.advance_commit();
    }

    /// The state machine has applied all entries up to `index`.
    ///
    /// # Panics
    /// These entries were never returned. This is a bug of the host.
    pub fn handle_applied(&mut self, index: Index) {
        assert!(
            index <= self.apply_returned,
            "raft: applied {index} beyond what was returned for applying"
        );
        self.applied = self.applied.max(index);
        self.trim_log();
    }

    /// Takes back the entries that were returned for applying, but that the host has not applied. A later poll returns them again.
    pub fn handle_unapplied(&mut self) {
        self.apply_returned = self.applied;
    }

    /// The host has a durable state up to `base`, so earlier entries may be removed from memory.
    /// Some are kept for slow followers.
    ///
    /// # Panics
    /// Not everything up to `base` is applied. This is a bug of the host.
    pub fn compact(&mut self, base: Index) {
        assert!(base <= self.applied, "raft: compacted to {base} beyond what is applied");
        self.trim_log();
    }

    /// Sets whether only entries that are durable here are returned for applying. Answers and reads
    /// then wait for them.
    pub fn set_applies_durable(&mut self, only: bool) {
        self.applies_durable = only;
    }

    /// Sets whether no entries are returned for applying, because the host is reading what it needs
    /// for them. Answers and reads then wait.
    pub fn set_holds_applying(&mut self, holds: bool) {
        self.holds_applying = holds;
    }

    /// See [`Group::set_holds_applying`].
    #[must_use]
    pub fn holds_applying(&self) -> bool {
        self.holds_applying
    }

    /// Sets whether the committed entries wait until the host has time for them. The replica still replicates and votes. But it would
    /// serve nothing as a new leader, so it lets other replicas go first in an early election.
    pub fn set_backlogged(&mut self, is_backlogged: bool) {
        self.is_backlogged = is_backlogged;
    }

    /// See [`Group::set_backlogged`].
    #[must_use]
    pub fn is_backlogged(&self) -> bool {
        self.is_backlogged
    }

    /// The entries that are returned next for applying, as far as they are committed.
    #[must_use]
    pub fn next_to_apply(&self) -> Vec<ringfort_types::Entry> {
        let through = self.applicable();
        if through <= self.apply_returned || self.is_installing() {
            return Vec::new();
        }
        let bytes_max = self.config.settings.apply_bytes_max;
        self.log.range(self.apply_returned.next(), through, bytes_max, usize::MAX)
    }

    /// Sets the replica's priority in elections.
    pub fn set_priority(&mut self, priority: crate::config::Priority) {
        self.config.priority = priority;
    }

    // --- state ---

    /// The id of this replica.
    #[must_use]
    pub fn id(&self) -> ReplicaId {
        self.config.replica
    }

    #[must_use]
    pub fn role(&self) -> Role {
        match self.state {
            State::Follower(_) => Role::Follower,
            State::PreCandidate(_) => Role::PreCandidate,
            State::Candidate(_) => Role::Candidate,
            State::Leader(_) => Role::Leader,
        }
    }

    /// The leader, if known, and the term.
    #[must_use]
    pub fn leader(&self) -> LeaderHint {
        LeaderHint { leader: self.leader, term: self.term }
    }

    /// The commit index as far as this replica knows.
    #[must_use]
    pub fn commit(&self) -> Index {
        self.commit
    }

    /// The last applied index.
    #[must_use]
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// The last durable index of this replica's log. No state beyond it may become durable.
    #[must_use]
    pub fn durable(&self) -> Index {
        self.writes.durable()
    }

    /// The last position of this replica's log.
    #[must_use]
    pub fn last(&self) -> Position {
        self.log.last()
    }

    /// Counts of events since the start.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Whether this replica lost entries that it may have acknowledged. It does not vote then.
    ///
    /// The loss is repaired when a leader's commit index covers the entries, or when an entry of a
    /// term that began after the loss is committed. The leader of such a term was elected without
    /// this replica, so it has all committed entries, and the others were never committed. During
    /// the term of the start, only the first rule applies, and the leader of an idle group appends
    /// empty entries to satisfy it.
    #[must_use]
    pub fn has_lost_entries(&self) -> bool {
        match self.lost {
            DataLoss::None => false,
            DataLoss::Entries(through) => {
                let later =
                    self.log.term_at(self.commit).is_some_and(|term| term > self.started_in);
                self.commit < through && !later
            }
            DataLoss::HardState => true,
        }
    }

    /// Whether the group is quiesced and needs no ticks.
    #[must_use]
    pub fn is_quiesced(&self) -> bool {
        self.quiesced
    }

    /// When [`Group::handle_tick`] has something to do at the earliest. `None` while the group is
    /// quiesced or silent.
    #[must_use]
    pub fn deadline(&self) -> Option<Monotonic> {
        if self.quiesced || self.is_silent() {
            return None;
        }
        match &self.state {
            State::Leader(leader) => Some(leader.heartbeat_due),
            _ => Some(self.election_due),
        }
    }

    /// The effective configuration: the newest in the log.
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        self.log.configuration().1
    }

    /// The newest committed configuration and the index of its entry. If a start or a snapshot
    /// began after that entry, the index where it began.
    #[must_use]
    pub fn committed_configuration(&self) -> (Index, &Configuration) {
        let (index, configuration) = &self.log.configurations_from(self.commit)[0];
        (*index, configuration)
    }

    /// The configuration at an applied index, for a snapshot of that index.
    ///
    /// # Panics
    /// The log in memory no longer reaches back to the index.
    #[must_use]
    pub fn configuration_at(&self, index: Index) -> &Configuration {
        assert!(index >= self.log.base().index, "raft: the configuration at {index} is forgotten");
        self.log.configuration_at(index)
    }

    /// The term at an index, if the entry is in memory.
    #[must_use]
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.log.term_at(index)
    }

    /// The entries in memory from an index on.
    #[must_use]
    pub fn entries_from(&self, from: Index) -> Vec<ringfort_types::Entry> {
        let from = from.max(self.log.base().index.next());
        self.log.range(from, self.log.last().index, usize::MAX, usize::MAX)
    }

    /// The current status.
    #[must_use]
    pub fn status(&self) -> Status {
        let peers = match &self.state {
            State::Leader(leader) => leader.peers.as_slice(),
            _ => &[],
        };
        let peer = |peer: &crate::progress::Progress| PeerStatus {
            id: peer.id,
            matched: peer.matched,
            next: peer.next,
            state: peer.state.clone(),
            is_far_behind: peer.is_far_behind(self.commit),
            snapshot_bytes_per_second: peer
                .delivery
                .as_ref()
                .and_then(|it| it.bytes_per_second(self.now)),
            inflight: peer.inflight(),
        };
        Status {
            role: self.role(),
            term: self.term,
            vote: self.vote,
            leader: self.leader,
            commit: self.commit,
            announced: self.announced,
            last: self.log.last().index,
            durable: self.writes.durable(),
            applied: self.applied,
            quiesced: self.quiesced,
            lost: self.has_lost_entries(),
            staged: self.incoming.as_ref().map(|incoming| incoming.staged()),
            configuration: self.configuration().clone(),
            peers: peers.iter().map(peer).collect(),
            counters: self.counters,
        }
    }

    // --- helpers ---

    fn advance(&mut self, now: Monotonic) {
        self.now = self.now.max(now);
    }

    fn has(&self, guard: Guard) -> bool {
        self.config.guards.has(guard)
    }

    /// Whether this replica does nothing until it is replaced.
    fn is_silent(&self) -> bool {
        self.lost == DataLoss::HardState
    }

    fn is_alone(&self) -> bool {
        self.configuration().is_alone(self.config.replica)
    }

    fn send(&mut self, to: ReplicaId, body: Body) {
        self.send_in_term(to, self.term, body);
    }

    fn send_in_term(&mut self, to: ReplicaId, term: Term, body: Body) {
        self.outbox.push(Message { from: self.config.replica, to, term, body });
    }

    /// Sends a message when the current term and vote are durable.
    fn send_when_durable(&mut self, to: ReplicaId, body: Body) {
        if !self.has(Guard::VoteDurable) {
            return self.send(to, body);
        }
        let message = Message { from: self.config.replica, to, term: self.term, body };
        // Repeated requests during a slow write get one answer.
        if self.held.iter().all(|(_, held)| *held != message) {
            self.held.push_back((self.writes.hard_state_write(), message));
        }
    }
}

/// The initial commit index, and what is missing. The commit index is at least the applied index,
/// and within the log.
fn initial_commit(
    config: &Config,
    commit: Index,
    base: Position,
    last: Index,
    lost: DataLoss,
) -> (Index, DataLoss) {
    let commit =
        if config.guards.has(Guard::CommitCoversApplied) { commit.max(base.index) } else { commit };
    if commit <= last || !config.guards.has(Guard::CommitWithinLog) {
        return (commit, lost);
    }
    // Committed entries were once in the log and acknowledged, so they are lost.
    let lost = match lost {
        DataLoss::None => DataLoss::Entries(commit),
        DataLoss::Entries(through) => DataLoss::Entries(through.max(commit)),
        DataLoss::HardState => DataLoss::HardState,
    };
    (last, lost)
}
