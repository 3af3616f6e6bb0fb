//! How much this worker's shards may grow on the disks of other nodes. A put needs space on a quorum of disks, not only on the leader's.
//!
//! ```text
//!   another node's worker, once a second          this worker, which leads
//!   Room(worker, of how many, bytes) ──────────▶  shards may grow by that many bytes
//! ```
//!
//! Growth that this worker admits counts against all nodes until their next announcement. Growth that other workers admit meanwhile does
//! not, and is covered by the nodes' reserves. A silent node counts as full: a quorum that can do without it does not need its disk, and
//! one that cannot is not available anyway.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringfort_types::{GroupId, Monotonic, NodeNumber};

use crate::limits::PeerWorker;

/// A node without an announcement for this long, several times their interval, is silent.
const SILENT_AFTER: Duration = Duration::from_secs(5);

/// A node with less space than this counts as full in the cluster's status: the next put may exceed it.
const FULL_BELOW: u64 = 1 << 20;
/// A node with more space, but too little for a put that was refused, is shown as full for this long, so that operators can find the
/// reason.
const REFUSED_FOR: Duration = Duration::from_secs(10);

/// What other nodes have announced about their disks.
#[derive(Debug)]
pub(crate) struct PeerDiskSpace {
    /// Bytes of growth that this worker has admitted since its start.
    admitted: u64,
    /// The value of `admitted` when nodes were last asked for a measurement.
    asked_at: u64,
    nodes: BTreeMap<NodeNumber, Workers>,
    /// The smallest limit of all nodes.
    lowest: u64,
    /// When a put was last refused, and the growth that it needed.
    refused: Option<(Monotonic, u64)>,
}

/// What the workers of one node have announced. Their limits are values of `admitted`; a worker that has announced nothing has no limit.
#[derive(Debug)]
struct Workers {
    /// Number of workers of the node; 0 if unknown.
    of: u32,
    /// When the last announcement arrived, or the first one was expected from.
    heard: Monotonic,
    silent: bool,
    stops: bool,
    until: BTreeMap<u32, u64>,
    /// The last two announcements of each worker, in bytes.
    announced: BTreeMap<u32, [u64; 2]>,
}

impl Default for PeerDiskSpace {
    fn default() -> Self {
        Self { admitted: 0, asked_at: 0, nodes: BTreeMap::new(), lowest: u64::MAX, refused: None }
    }
}

impl PeerDiskSpace {
    /// Handles the announcement of one of a node's workers, in bytes. Returns whether it is valid.
    pub(crate) fn handle(
        &mut self,
        now: Monotonic,
        node: NodeNumber,
        worker: PeerWorker,
        bytes: u64,
    ) -> bool {
        if !worker.is_valid() {
            return false;
        }
        let PeerWorker { number: by, of } = worker;
        let workers = self.nodes.entry(node).or_insert_with(|| Workers::expected(now));
        if workers.of != of {
            *workers = Workers { of, ..Workers::expected(now) };
        }
        workers.until.insert(by, self.admitted.saturating_add(bytes));
        let announced = workers.announced.entry(by).or_default();
        *announced = [announced[1], bytes];
        (workers.heard, workers.silent) = (now, false);
        self.update_lowest();
        true
    }

    /// Advances the time. Announcements are expected from these nodes, and only from these.
    pub(crate) fn handle_tick(&mut self, now: Monotonic, nodes: &BTreeSet<NodeNumber>) {
        self.nodes.retain(|node, _| nodes.contains(node));
        for node in nodes {
            let workers = self.nodes.entry(*node).or_insert_with(|| Workers::expected(now));
            workers.silent = now.since(workers.heard) >= SILENT_AFTER;
        }
        self.update_lowest();
    }

    fn update_lowest(&mut self) {
        let silent = self.nodes.values().any(|workers| workers.silent).then_some(0);
        let all = self.nodes.values().flat_map(|workers| workers.until.values()).copied();
        self.lowest = all.chain(silent).min().unwrap_or(u64::MAX);
    }

    /// Notes whether a node with announcements is about to stop.
    pub(crate) fn handle_stop(&mut self, node: NodeNumber, stops: bool) {
        if let Some(workers) = self.nodes.get_mut(&node) {
            workers.stops = stops;
        }
    }

    /// The number of workers of each expected node but the ignored ones, if all of them have announced their space within this time, and
    /// none is stopping.
    pub(crate) fn workers_if_all_stay(
        &self,
        now: Monotonic,
        within: Duration,
        ignored: &BTreeSet<NodeNumber>,
    ) -> Option<Vec<u32>> {
        let counted = self.nodes.iter().filter(|(node, _)| !ignored.contains(node));
        counted.map(|(_, workers)| workers.stay(now, within).then_some(workers.of)).collect()
    }

    /// Whether a node has announced its space within this time, and is not stopping.
    pub(crate) fn stays(&self, now: Monotonic, node: NodeNumber, within: Duration) -> bool {
        self.nodes.get(&node).is_some_and(|workers| workers.stay(now, within))
    }

    /// Whether a node has announced that it is stopping.
    pub(crate) fn stops(&self, node: NodeNumber) -> bool {
        self.nodes.get(&node).is_some_and(|workers| workers.stops)
    }

    /// Whether an expected node is silent.
    pub(crate) fn is_silent(&self, node: NodeNumber) -> bool {
        self.nodes.get(&node).is_some_and(|workers| workers.silent)
    }

    /// Counts an admitted growth.
    pub(crate) fn admit(&mut self, bytes: u64) {
        self.admitted = self.admitted.saturating_add(bytes);
    }

    /// The nodes that should measure their space early: more than half of it is used, without the growth that is still `under_way`. The result
    /// is empty if nothing was admitted since nodes were last asked.
    pub(crate) fn running_low(&self, under_way: u64) -> impl Iterator<Item = NodeNumber> {
        let written = self.admitted.saturating_sub(under_way);
        let runs_low = move |workers: &Workers| {
            let mut figures = workers.until.values().zip(workers.announced.values());
            figures.any(|(until, [_, bytes])| until.saturating_sub(written) < bytes / 2)
        };
        let nodes = self.nodes.iter().filter(|_| self.admitted > self.asked_at);
        nodes.filter(move |(_, of)| !of.silent && runs_low(of)).map(|(node, _)| *node)
    }

    /// Returns the nodes of [`Self::running_low`], which the caller is going to ask.
    pub(crate) fn take_running_low(&mut self, under_way: u64) -> BTreeSet<NodeNumber> {
        let nodes = BTreeSet::from_iter(self.running_low(under_way));
        if !nodes.is_empty() {
            self.asked_at = self.admitted;
        }
        nodes
    }

    /// Whether every node with announcements has space for this many bytes.
    pub(crate) fn all_have(&self, bytes: u64) -> bool {
        self.admitted.saturating_add(bytes) <= self.lowest
    }

    /// Notes that a growth was refused.
    pub(crate) fn refuse(&mut self, now: Monotonic, bytes: u64) {
        self.refused = Some((now, bytes));
    }

    /// A node with less space than this counts as full.
    pub(crate) fn needed(&self, now: Monotonic) -> u64 {
        let lately = self.refused.filter(|(at, _)| now.since(*at) < REFUSED_FOR);
        lately.map_or(FULL_BELOW, |(_, bytes)| bytes.max(FULL_BELOW))
    }

    /// The nodes that count as full for some of their groups, without silent ones.
    pub(crate) fn full(&self, now: Monotonic) -> impl Iterator<Item = NodeNumber> {
        let speak = self.nodes.iter().filter(|(_, workers)| !workers.silent);
        let end = self.admitted.saturating_add(self.needed(now));
        let ends = move |until: &u64| *until < end;
        speak.filter(move |(_, workers)| workers.until.values().any(ends)).map(|(node, _)| *node)
    }

    /// Bytes by which a group may grow on a node; [`u64::MAX`] if the node has announced nothing.
    pub(crate) fn of(&self, node: NodeNumber, group: GroupId) -> u64 {
        let Some(workers) = self.nodes.get(&node) else { return u64::MAX };
        if workers.silent {
            return 0;
        }
        let until = workers.until.get(&workers.owner(group));
        until.map_or(u64::MAX, |until| until.saturating_sub(self.admitted))
    }

    /// The larger one of a node's last two announcements for a group, without the growth that was admitted since. A node announces at once when
    /// its space is used up, which its next measurement may correct.
    pub(crate) fn lately(&self, node: NodeNumber, group: GroupId) -> u64 {
        let workers = self.nodes.get(&node);
        let announced = workers.and_then(|of| of.announced.get(&of.owner(group)));
        announced.map_or(0, |[before, last]| *before.max(last))
    }
}

impl Workers {
    fn stay(&self, now: Monotonic, within: Duration) -> bool {
        self.of > 0 && !self.stops && now.since(self.heard) <= within
    }

    /// The worker that owns a group.
    fn owner(&self, group: GroupId) -> u32 {
        group.shard().and_then(|shard| shard.0.checked_rem(self.of)).unwrap_or(0)
    }

    /// The state of a node whose announcements are expected from now on.
    fn expected(now: Monotonic) -> Self {
        Self {
            of: 0,
            heard: now,
            silent: false,
            stops: false,
            until: BTreeMap::new(),
            announced: BTreeMap::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const B: NodeNumber = NodeNumber(1);
    const NOW: Monotonic = Monotonic(1_000_000_000);

    #[test]
    fn admitted_growth_counts_until_the_next_announcement() {
        let mut space = PeerDiskSpace::default();
        assert!(space.all_have(u64::MAX), "no node has spoken");
        assert!(space.handle(NOW, B, PeerWorker::ONLY, 100));
        assert!(space.all_have(100) && !space.all_have(101));
        space.admit(60);
        assert_eq!((space.of(B, GroupId(1)), space.all_have(41)), (40, false));
        assert_eq!(space.lately(B, GroupId(1)), 100);
        space.admit(60);
        assert_eq!(space.of(B, GroupId(1)), 0);
        assert_eq!(space.full(NOW).collect::<Vec<_>>(), [B]);
        assert!(space.handle(NOW, B, PeerWorker::ONLY, FULL_BELOW));
        assert!(space.all_have(FULL_BELOW));
        assert_eq!(space.full(NOW).count(), 0);
        assert_eq!(space.of(NodeNumber(2), GroupId(1)), u64::MAX);
    }

    #[test]
    fn a_node_with_too_little_space_for_a_put_is_full_for_a_while() {
        let mut space = PeerDiskSpace::default();
        assert!(space.handle(NOW, B, PeerWorker::ONLY, 2 * FULL_BELOW));
        space.refuse(NOW, 2 * FULL_BELOW);
        assert_eq!(space.full(NOW).count(), 0, "it had space for that, others had not");
        space.refuse(NOW, 2 * FULL_BELOW + 1);
        assert_eq!(space.full(NOW).collect::<Vec<_>>(), [B]);
        assert_eq!(space.full(NOW + REFUSED_FOR).count(), 0);
        assert!(space.handle(NOW, B, PeerWorker::ONLY, 3 * FULL_BELOW));
        assert_eq!(space.full(NOW).count(), 0);
        space.refuse(NOW, 1);
        assert!(space.handle(NOW, B, PeerWorker::ONLY, FULL_BELOW - 1));
        assert_eq!(space.full(NOW).collect::<Vec<_>>(), [B], "little is as good as nothing");
    }

    #[test]
    fn each_worker_announces_the_space_of_its_own_groups() {
        let mut space = PeerDiskSpace::default();
        assert!(space.handle(NOW, B, PeerWorker { number: 1, of: 2 }, 7));
        // Shards 0 and 1, and the catalog.
        let of = |space: &PeerDiskSpace| [1, 2, 0].map(|group| space.of(B, GroupId(group)));
        assert_eq!(of(&space), [u64::MAX, 7, u64::MAX]);
        assert!(space.handle(NOW, B, PeerWorker { number: 0, of: 2 }, 0));
        assert_eq!(of(&space), [0, 7, 0]);
        // The node has restarted with one worker.
        assert!(space.handle(NOW, B, PeerWorker::ONLY, 9));
        assert_eq!(of(&space), [9, 9, 9]);
        for (number, of) in [(0, 0), (2, 2), (0, 1 << 16)] {
            assert!(!space.handle(NOW, B, PeerWorker { number, of }, 0));
        }
        assert_eq!(of(&space), [9, 9, 9]);
    }

    #[test]
    fn a_silent_node_has_no_space_and_is_not_reported_as_full() {
        let mut space = PeerDiskSpace::default();
        let nodes = BTreeSet::from([B, NodeNumber(2)]);
        assert!(space.handle(NOW, B, PeerWorker::ONLY, 1000));
        space.handle_tick(NOW, &nodes);
        assert!(space.all_have(1000), "the other has not spoken yet");
        let later = NOW + SILENT_AFTER;
        assert!(space.handle(later, B, PeerWorker::ONLY, 1000));
        space.handle_tick(later, &nodes);
        let of = |space: &PeerDiskSpace| [1, 2].map(|node| space.of(NodeNumber(node), GroupId(1)));
        assert_eq!((of(&space), space.all_have(1)), ([1000, 0], false));
        assert_eq!([1, 2].map(|node| space.is_silent(NodeNumber(node))), [false, true]);
        space.admit(2000);
        space.handle_tick(later + SILENT_AFTER, &nodes);
        assert_eq!((of(&space), space.full(later).count()), ([0, 0], 0));
        // The node has left the cluster.
        space.handle_tick(later + SILENT_AFTER, &BTreeSet::new());
        assert!(space.all_have(u64::MAX));
    }
}
