//! How long a request spent in each stage within the cluster, for traces, slow requests and metrics.

use std::time::Duration;

use ringfort_types::NodeNumber;

/// A stage of a request. They are in the order in which a request passes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Attempts that did not end the request, and the wait for a leader.
    FindLeader,
    /// The last attempt at another node. It contains the later stages.
    Forward,
    /// The engine reads from the disk what the request needs.
    ReadDisk,
    /// A transaction locks or reads the keys of its shards, and may wait for other transactions.
    Prepare,
    /// From acceptance to proposal. Includes the wait for earlier large writes, and proposal batching.
    Queue,
    /// From proposal until the leader's own log has the entry durably. It runs beside [`Stage::Replicate`].
    LogSync,
    /// From proposal until a majority has the entry durably.
    Replicate,
    /// From the commit of the entry until the entry is applied.
    Apply,
    /// For a read, until the replica has confirmed that it leads, or how old its state may be.
    Confirm,
    /// The time in which a listing reads its page.
    Scan,
}

impl Stage {
    /// Every stage, in the order of their numbers.
    pub const ALL: [Self; 10] = [
        Self::FindLeader,
        Self::Forward,
        Self::ReadDisk,
        Self::Prepare,
        Self::Queue,
        Self::LogSync,
        Self::Replicate,
        Self::Apply,
        Self::Confirm,
        Self::Scan,
    ];

    /// The name in labels, spans and documents.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::FindLeader => "find_leader",
            Self::Forward => "forward",
            Self::ReadDisk => "read_disk",
            Self::Prepare => "prepare",
            Self::Queue => "queue",
            Self::LogSync => "log_sync",
            Self::Replicate => "replicate",
            Self::Apply => "apply",
            Self::Confirm => "confirm",
            Self::Scan => "scan",
        }
    }
}

/// The time that a request spent in each stage, and the nodes that it waited for. A request in parts has those of its slowest part.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stages {
    /// The microseconds spent in each stage, indexed by [`Stage`]. Zero means that the request skipped the stage.
    micros: [u32; Stage::ALL.len()],
    /// The node to which the request was sent during [`Stage::Forward`].
    pub forwarded_to: Option<NodeNumber>,
    /// The latest node that should have served the request and gave no answer.
    pub unanswered_by: Option<NodeNumber>,
    /// The follower whose acknowledgement completed the majority. `None`: the leader's own log did, or there is no majority.
    pub acknowledged_by: Option<NodeNumber>,
    /// The request ended before the leader's own log had its entry.
    pub is_sync_unfinished: bool,
}

impl Stages {
    /// Returns these stages with a time added to one of them. The stage counts as passed even if the time is zero.
    #[must_use]
    pub fn with(mut self, stage: Stage, time: Duration) -> Self {
        let micros = u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
        self.micros[stage as usize] = self.micros[stage as usize].saturating_add(micros).max(1);
        self
    }

    /// The time of a stage in microseconds. Zero if it was skipped.
    #[must_use]
    pub fn micros(&self, stage: Stage) -> u32 {
        self.micros[stage as usize]
    }

    /// The time on the node that served the request, in microseconds.
    #[must_use]
    pub fn served_micros(&self) -> u64 {
        let of = |stage| u64::from(self.micros(stage));
        let once = [
            Stage::ReadDisk,
            Stage::Prepare,
            Stage::Queue,
            Stage::Apply,
            Stage::Confirm,
            Stage::Scan,
        ];
        once.map(of).iter().sum::<u64>() + of(Stage::Replicate).max(of(Stage::LogSync))
    }

    /// The stages of the slower of two parts.
    #[must_use]
    pub fn slower(self, other: Self) -> Self {
        let total = |of: &Self| {
            let last = of.served_micros().max(of.micros(Stage::Forward).into());
            last + u64::from(of.micros(Stage::FindLeader))
        };
        if total(&other) > total(&self) { other } else { self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stages(times: &[(Stage, u64)]) -> Stages {
        let add = |all: Stages, &(stage, micros)| all.with(stage, Duration::from_micros(micros));
        times.iter().fold(Stages::default(), add)
    }

    #[test]
    fn a_stage_that_took_no_time_was_still_passed() {
        let stages = stages(&[(Stage::Queue, 0), (Stage::Apply, u64::MAX)]);
        assert_eq!(stages.micros(Stage::Queue), 1);
        assert_eq!((stages.micros(Stage::Scan), stages.micros(Stage::Apply)), (0, u32::MAX));
    }

    #[test]
    fn stages_that_overlap_count_once() {
        let local = stages(&[(Stage::Queue, 10), (Stage::LogSync, 80), (Stage::Replicate, 90)]);
        let forwarded = stages(&[(Stage::Forward, 99), (Stage::Replicate, 60)]);
        assert_eq!((local.served_micros(), forwarded.slower(local)), (100, local));
        let retried = forwarded.with(Stage::FindLeader, Duration::from_micros(2));
        assert_eq!(local.slower(retried), retried);
    }
}
