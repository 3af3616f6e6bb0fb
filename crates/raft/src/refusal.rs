//! Why a replica refuses a proposal or a read, and which replica the caller can ask instead.

use ringfort_types::{ReplicaId, Term};

/// Why a proposal was refused. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This replica is not the leader. The leader may accept the proposal.
    #[error("not the leader of term {}", .0.term)]
    NotLeader(LeaderHint),
    /// Leadership is being transferred. The next leader may accept the proposal.
    #[error("leadership is being transferred to replica {0}")]
    Transferring(ReplicaId),
    /// Too much is uncommitted. Try again later.
    #[error("too many proposed bytes are not committed yet")]
    TooMuchUncommitted,
}

/// The leader as far as it is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaderHint {
    /// The leader, if known.
    pub leader: Option<ReplicaId>,
    /// The current term.
    pub term: Term,
}
