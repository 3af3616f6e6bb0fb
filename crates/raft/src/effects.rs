//! What a group requests from its host and reports to it.

use bytes::Bytes;
use ringfort_types::{Entry, HardState, Index, ReplicaId, Term};

use crate::message::{Message, ReadId, SnapshotId, SnapshotMeta};
use crate::position::Position;

/// The role of a replica in its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks the voters whether this replica would win an election.
    PreCandidate,
    /// Requests votes.
    Candidate,
    /// Replicates entries to the others.
    Leader,
}

/// Identifies a [`Persist`]. Numbered from 1 without gaps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PersistId(pub u64);

/// A write to the log, which must become durable as a whole.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Persist {
    /// Passed back with [`Group::handle_persisted`](crate::Group::handle_persisted).
    pub id: PersistId,
    /// The new hard state, if term or vote changed.
    pub hard_state: Option<HardState>,
    /// New entries. They follow the last one or replace all entries from their first index on.
    pub entries: Vec<Entry>,
}

/// A confirmed read. It can be served once `index` is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReadReady {
    pub id: ReadId,
    /// The index that must be applied first.
    pub index: Index,
}

/// A request about snapshots.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum SnapshotEffect {
    /// Read a chunk for a peer and pass it to
    /// [`Group::handle_snapshot_chunk`](crate::Group::handle_snapshot_chunk). If that fails, call
    /// [`Group::handle_snapshot_failed`](crate::Group::handle_snapshot_failed).
    Read {
        /// The receiving peer.
        to: ReplicaId,
        /// The snapshot to continue. `None`: begin a new one of the state that is applied now or
        /// later.
        snapshot: Option<SnapshotId>,
        /// Offset of the chunk.
        offset: u64,
        /// Largest length of the chunk.
        bytes_max: usize,
    },
    /// The peer no longer needs its snapshot.
    Release {
        /// The peer to which the snapshot was being sent.
        to: ReplicaId,
    },
    /// Append a chunk to those received before; offset 0 begins a new snapshot. Then call
    /// [`Group::handle_staged`](crate::Group::handle_staged). The chunk need not be durable.
    Stage {
        snapshot: SnapshotMeta,
        /// Offset of the chunk.
        offset: u64,
        data: Bytes,
    },
    /// Replace the group's state by the complete snapshot, durably. Then call
    /// [`Group::handle_installed`](crate::Group::handle_installed). This removes all entries from
    /// the log unless it contains the snapshot's position.
    Install { snapshot: SnapshotMeta },
    /// Discard the chunks received so far.
    Discard,
    /// Keep these entries, which follow `previous` and have left the memory, while
    /// [`Group::needs_spilled`](crate::Group::needs_spilled) is true. The host may lose them.
    Spill { previous: Position, entries: Vec<Entry> },
    /// Read the spilled entries that follow `after`, at most as many as fit into one append, and
    /// call [`Group::handle_spilled`](crate::Group::handle_spilled).
    ReadSpilled { to: ReplicaId, after: Index },
}

/// Everything that the host has to do. The crate's documentation defines the order.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// A write to the log.
    pub persist: Option<Persist>,
    /// Messages to send. Everything that they promise is durable.
    pub messages: Vec<Message>,
    /// Requests about snapshots.
    pub snapshots: Vec<SnapshotEffect>,
    /// Committed entries to apply.
    pub apply: Vec<Entry>,
    /// Confirmed reads.
    pub reads: Vec<ReadReady>,
    /// Reads that will not be confirmed, because leadership was lost.
    pub reads_lost: Vec<ReadId>,
    /// The new role and term, if they changed.
    pub role: Option<(Role, Term)>,
}

impl Effects {
    /// Whether there is nothing to do.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
