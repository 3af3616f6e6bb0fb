//! Which nodes run: combines the verdicts of the failure detector with what has arrived from each node.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_types::{Monotonic, NodeNumber};

use super::commands::Liveness;

/// A node is dead after this long without a sign of life.
pub(crate) const DEAD_AFTER: Duration = Duration::from_secs(5);

/// What the failure detector says about a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The node answers probes, directly or through other nodes.
    Alive,
    /// The node has missed a probe, and can still refute that it is down.
    Suspect,
    /// The node has not refuted a suspicion in time.
    Down,
}

/// The signs of life of the other nodes.
#[derive(Clone, Debug, Default)]
pub(super) struct Signs {
    /// When the latest frame of each node arrived.
    heard: BTreeMap<NodeNumber, Monotonic>,
    /// The latest verdict on each node, and since when it holds.
    verdicts: BTreeMap<NodeNumber, (Verdict, Monotonic)>,
}

impl Signs {
    pub(super) fn handle_heard(&mut self, now: Monotonic, from: NodeNumber) {
        self.heard.insert(from, now);
    }

    pub(super) fn handle_verdict(&mut self, now: Monotonic, node: NodeNumber, verdict: Verdict) {
        self.verdicts.insert(node, (verdict, now));
    }

    pub(super) fn heard(&self, node: NodeNumber) -> Option<Monotonic> {
        self.heard.get(&node).copied()
    }

    pub(super) fn heard_within(&self, now: Monotonic, node: NodeNumber, time: Duration) -> bool {
        self.heard(node).is_some_and(|at| now.since(at) < time)
    }

    pub(super) fn verdict(&self, node: NodeNumber) -> Option<(Verdict, Monotonic)> {
        self.verdicts.get(&node).copied()
    }

    /// Whether another node runs. `informed`: this node would have heard from every node that does.
    pub(super) fn liveness(&self, now: Monotonic, node: NodeNumber, informed: bool) -> Liveness {
        let is_heard = self.heard_within(now, node, DEAD_AFTER);
        let is_alive = match self.verdict(node) {
            // Also if only other nodes reach it.
            Some((Verdict::Alive | Verdict::Suspect, _)) => true,
            // A node that runs corrects this at once. One that sends and cannot receive does not, and is of no use.
            Some((Verdict::Down, since)) => is_heard && now.since(since) < DEAD_AFTER,
            None if self.heard(node).is_none() && !informed => return Liveness::Unknown,
            None => is_heard,
        };
        if is_alive { Liveness::Alive } else { Liveness::Silent }
    }
}
