//! The parts of a [`Group`](super::Group) that exist only at times: the state of each role, and a snapshot that is being received.
//! The module of each subject has the rules that change these parts.

use std::collections::VecDeque;
use std::time::Duration;

use ringfort_types::{Index, Monotonic, ReplicaId};

use crate::message::{ReadId, Round, SnapshotMeta};
use crate::progress::Progress;

/// The replica's role, with the state that belongs to the role.
#[derive(Clone, Debug)]
pub(super) enum State {
    Follower(Follower),
    PreCandidate(Votes),
    Candidate(Votes),
    Leader(Box<Leader>),
}

/// What a follower knows of its log in relation to the leader's.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Follower {
    /// The log agrees with that of this term's leader up to this index.
    pub(super) matched: Index,
    /// The last index acknowledged to the leader.
    pub(super) acknowledged: Index,
    /// Send an acknowledgement even if it contains nothing new.
    pub(super) ack_due: bool,
}

/// The first answer of each voter to a candidate.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Votes(Vec<(ReplicaId, bool)>);

impl Votes {
    pub(super) fn record(&mut self, from: ReplicaId, granted: bool) {
        if self.of(from).is_none() {
            self.0.push((from, granted));
        }
    }

    pub(super) fn of(&self, id: ReplicaId) -> Option<bool> {
        self.0.iter().find(|(from, _)| *from == id).map(|(_, granted)| *granted)
    }
}

/// The state that only a leader has.
#[derive(Clone, Debug)]
pub(super) struct Leader {
    /// Index of the first entry of this term, or a later index that the host has set.
    pub(super) term_start: Index,
    /// The other members of the effective configuration, by id.
    pub(super) peers: Vec<Progress>,
    pub(super) heartbeat_due: Monotonic,
    /// The latest round of heartbeats.
    pub(super) round: Round,
    /// When the latest rounds were sent, newest last.
    pub(super) rounds: VecDeque<Monotonic>,
    /// A read waits for a round that is not sent yet.
    pub(super) round_wanted: bool,
    /// The latest term check.
    pub(super) check: Round,
    /// A read waits for a term check that has not begun.
    pub(super) check_wanted: bool,
    /// Reads that wait for a round or a term check, in order.
    pub(super) reads: VecDeque<PendingRead>,
    /// Reads that wait for the first commit of the term.
    pub(super) early_reads: Vec<Reader>,
    pub(super) transfer: Option<Transfer>,
    /// Another replica was asked to take over, so there is no lease for the rest of this term.
    pub(super) lease_forfeited: bool,
    pub(super) uncommitted_bytes: usize,
    /// When the group last had something to do.
    pub(super) busy: Monotonic,
    /// The index of the membership change that this leader began.
    pub(super) change_begun: Option<Index>,
    /// The leader commits nothing before this time.
    pub(super) held_until: Monotonic,
    /// The planned length of the hold that ends at `held_until`, or 0 without a hold. It is short, and an idle group has to stay small.
    pub(super) hold_ns: u32,
}

impl Leader {
    /// Ends the hold, if there is one, and returns for how many nanoseconds it has lasted.
    pub(super) fn end_hold(&mut self, now: Monotonic) -> u64 {
        let left = std::mem::take(&mut self.held_until).0.saturating_sub(now.0);
        u64::from(std::mem::take(&mut self.hold_ns)).saturating_sub(left)
    }

    /// When a round was sent, if that is still known.
    pub(super) fn sent(&self, round: Round) -> Option<Monotonic> {
        let before_last = usize::try_from(self.round.0.checked_sub(round.0)?).ok()?;
        self.rounds.iter().rev().nth(before_last).copied()
    }

    pub(super) fn peer(&self, id: ReplicaId) -> Option<&Progress> {
        self.peers.iter().find(|peer| peer.id == id)
    }

    /// Whether the log must be kept for a peer that receives a snapshot or the entries after it.
    pub(super) fn needs_log(&self, now: Monotonic, timeout: Duration) -> bool {
        self.peers.iter().any(|peer| peer.needs_log(now, timeout))
    }
}

/// The origin of a read.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Reader {
    /// This replica.
    Here(ReadId),
    /// Another replica.
    There { replica: ReplicaId, read: ReadId, nonce: u64 },
}

/// A read that waits for a round.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct PendingRead {
    pub(super) reader: Reader,
    pub(super) index: Index,
    /// The first round of heartbeats, and the first term check, that began after the read.
    pub(super) round: Round,
    pub(super) check: Round,
    /// Whether the host sees to the confirmation, so that the group may be quiesced meanwhile.
    pub(super) is_checked: bool,
}

/// A transfer in progress.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Transfer {
    pub(super) to: ReplicaId,
    /// When to give up and accept proposals again.
    pub(super) deadline: Monotonic,
    pub(super) asked: bool,
}

/// A snapshot that is being received.
#[derive(Clone, Debug, Hash)]
pub(super) struct Incoming {
    pub(super) from: ReplicaId,
    pub(super) snapshot: SnapshotMeta,
    /// Bytes received and staged by the host.
    pub(super) staged: u64,
    /// Bytes after the host has staged the current chunk, and whether it is the last one.
    pub(super) staging: Option<(u64, bool)>,
    pub(super) installing: bool,
}

impl Incoming {
    pub(super) fn staged(&self) -> u64 {
        self.staged
    }
}
