//! When a proposal became durable and committed. Nothing is decided by these times.

use ringfort_request::{Stage, Stages};
use ringfort_types::{Monotonic, NodeNumber};

/// The times at which one proposal reached each stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Milestones {
    proposed: Monotonic,
    /// The time at which this node's log made the entry durable.
    synced: Option<Monotonic>,
    /// The time at which a majority had the entry, and the follower whose acknowledgement completed the majority.
    committed: Option<(Monotonic, Option<NodeNumber>)>,
}

impl Milestones {
    pub(super) fn new(proposed: Monotonic) -> Self {
        Self { proposed, synced: None, committed: None }
    }

    /// The stages of a command of the proposal, from the time when it was accepted to the time when it was applied.
    #[must_use]
    pub fn stages(&self, accepted: Monotonic, applied: Monotonic) -> Stages {
        let (committed, acknowledged_by) = self.committed.unwrap_or((applied, None));
        let synced = self.synced.filter(|synced| *synced <= committed);
        let mut stages = Stages::default()
            .with(Stage::Queue, self.proposed.since(accepted))
            .with(Stage::LogSync, synced.unwrap_or(committed).since(self.proposed))
            .with(Stage::Replicate, committed.since(self.proposed))
            .with(Stage::Apply, applied.since(committed));
        (stages.acknowledged_by, stages.is_sync_unfinished) = (acknowledged_by, synced.is_none());
        stages
    }

    pub(super) fn handle_synced(&mut self, now: Monotonic) {
        self.synced.get_or_insert(now);
    }

    pub(super) fn handle_committed(&mut self, now: Monotonic, from: Option<NodeNumber>) {
        self.committed.get_or_insert((now, from));
    }
}
