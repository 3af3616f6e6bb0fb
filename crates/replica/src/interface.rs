//! The configuration of a replica and the output of its turns.

use std::time::Duration;

use ringfort_log::{Base, GroupWrite};
use ringfort_raft::{
    Configuration, DataLoss, Guards, Message, PersistId, ProposeError, Role, Settings, SnapshotMeta,
};
use ringfort_types::{Entry, GroupId, HardState, Levels, ReplicaId, Term};

use crate::machine::{Answer, ApplyOutput};
use crate::replica::{ClockChange, ClockMark, ClockReading, Milestones};

/// Identifies a request. The worker chooses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// The configuration and reopened state with which a replica starts.
#[derive(Clone, Debug)]
pub struct ReplicaConfig {
    /// The replica's group.
    pub group: GroupId,
    pub replica: ReplicaId,
    /// The reopened hard state, which is proven.
    pub hard_state: HardState,
    /// The point at which the replica's log begins.
    pub base: Base,
    /// The entries after the base.
    pub entries: Vec<Entry>,
    /// What is missing in the replica's log.
    pub lost: DataLoss,
    /// The configuration with which the group was created; blank for a replica that joins. Used
    /// until the store contains a configuration.
    pub initial_configuration: Configuration,
    /// The shard's clock as an earlier process since the last boot of the machine saved it, if
    /// known.
    pub clock: Option<ClockMark>,
    /// Raft settings that all replicas of the cluster share.
    pub settings: Settings,
    /// The feature level that it writes at first, and those that it can apply.
    pub levels: Levels,
    /// Random number, new at each start and unknown to clients.
    pub seed: u64,
    /// Checks of the Raft group that are enabled. All of them, except in tests.
    pub guards: Guards,
    /// A payload is proposed when it reaches this size in bytes.
    pub payload_bytes_target: usize,
    /// Largest number of keys in one Expire command, not counting keys that a client's command
    /// touches. Further expired keys are removed by the next one.
    pub expire_keys_max: usize,
}

/// The output of a turn.
#[derive(Debug, Default)]
pub struct Output {
    /// Writes to submit to the log, in order.
    pub writes: Vec<GroupWrite>,
    /// When the writes are durable, pass these to
    /// [`Replica::handle_persisted`](crate::Replica::handle_persisted).
    pub persists: Vec<(GroupId, PersistId)>,
    /// Messages to send to other replicas. They need not wait for the writes.
    pub messages: Vec<(GroupId, Message)>,
    /// Questions and answers about the time of shards, for other replicas. They may be lost.
    pub clock_messages: Vec<(GroupId, ClockMessage)>,
    /// Set if the host has to save the [readings of the clocks](crate::Replica::clock_reading) again.
    pub clock_change: Option<ClockChange>,
    /// The outages that new leaders have ended.
    pub downtimes: Vec<CountedDowntime>,
    /// Snapshot chunks to send when bandwidth allows, with
    /// [`Replica::send_chunk`](crate::Replica::send_chunk).
    pub chunks: Vec<ChunkRequest>,
    /// Entries to keep outside the memory for peers that catch up, and requests for such entries, in order.
    pub spills: Vec<(GroupId, SpillRequest)>,
    /// Complete snapshots to install.
    pub installs: Vec<Install>,
    /// Groups whose role or term changed.
    pub roles: Vec<(GroupId, Role, Term)>,
    /// Answers to commands, each with the times of its proposal.
    pub answers: Vec<(Ticket, Answer, Milestones)>,
    /// Reads that can be served now.
    pub reads: Vec<Ticket>,
    /// Number of operations that wait for the writes: client commands, and entries of other
    /// leaders. The log uses it to decide when to start a batch.
    pub commands: u32,
    /// Approximate bytes of the entries applied.
    pub applied_bytes: u64,
    /// Whether a shard has applied a client's write that another leader had proposed.
    pub has_followed_write: bool,
    /// Requests whose outcome is unknown, because leadership changed or the replica stopped after
    /// they were proposed.
    pub lost: Vec<Ticket>,
    /// Requests that were never proposed, with the reason. They had no effect and never will.
    pub refused: Vec<(Ticket, ProposeError)>,
    /// Buffers for applying entries, reused by all replicas of a turn.
    pub(crate) apply: ApplyOutput,
}

/// A question about the time of a shard, or its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockMessage {
    pub from: ReplicaId,
    pub to: ReplicaId,
    /// The term of the replica that asks.
    pub term: Term,
    pub body: ClockBody,
}

/// The content of a [`ClockMessage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockBody {
    /// A new leader asks a voter, or a follower asks its leader.
    Question,
    /// `None`: the sender knows nothing about the time.
    Answer(Option<ClockReading>),
}

/// The downtime that a new leader has counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CountedDowntime {
    /// How long the shard had no leader.
    pub counted: Duration,
    /// How much longer a minority of the voters says that it was.
    pub unconfirmed: Duration,
}

/// A request about the entries that a leader has spilled from its memory. Only replicas with the setting `spills` make these requests.
#[derive(Debug)]
pub enum SpillRequest {
    /// Keep the entries that follow `previous`.
    Append { previous: ringfort_raft::Position, entries: Vec<ringfort_types::Entry> },
    /// Pass the entries that follow `after` to [`Replica::handle_spilled`](crate::Replica::handle_spilled).
    Read { to: ReplicaId, after: ringfort_types::Index },
}

/// A request to send a chunk of a snapshot. The chunk is read when it is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkRequest {
    pub group: GroupId,
    /// The receiving replica.
    pub to: ReplicaId,
    /// Whether an earlier chunk of the snapshot precedes this chunk.
    pub is_continuation: bool,
}

/// A complete snapshot that the engine has staged. Its data must replace the content of the store durably, see
/// [`Replica::handle_store_replaced`](crate::Replica::handle_store_replaced),
/// [`Replica::handle_installed`](crate::Replica::handle_installed) and
/// [`Replica::handle_install_failed`](crate::Replica::handle_install_failed).
#[derive(Debug)]
pub struct Install {
    pub group: GroupId,
    /// Position and configuration of the snapshot.
    pub snapshot: SnapshotMeta,
}

#[derive(Clone, Debug)]
pub struct ReplicaStatus {
    /// The status of the replica's Raft group.
    pub raft: ringfort_raft::Status,
    /// Bytes of entries since the base.
    pub log_bytes: u64,
    /// The point at which the replica's log begins.
    pub base: Base,
    /// Bytes of remembered answers.
    pub retry_bytes: u64,
    /// How often more keys had expired than one Expire command may contain.
    pub expires_full: u64,
}

/// Requests in progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// Commands that are not yet proposed.
    pub queued: usize,
    /// Commands that are proposed but not yet applied.
    pub proposed: usize,
    /// The total size of the queued and the proposed commands, in bytes.
    pub bytes: usize,
}

impl Load {
    /// Updates a sum over several replicas after one of them changed from `before` to `after`.
    ///
    /// # Panics
    /// The sum does not contain `before`.
    #[must_use]
    pub fn moved(self, before: Self, after: Self) -> Self {
        let moved = |sum: usize, before: usize, after: usize| sum - before + after;
        Self {
            queued: moved(self.queued, before.queued, after.queued),
            proposed: moved(self.proposed, before.proposed, after.proposed),
            bytes: moved(self.bytes, before.bytes, after.bytes),
        }
    }
}
