//! The space that one shard has on the nodes of its replicas. It owns no state.

use ringfort_engine::StorageEngine;
use ringfort_raft::{Configuration, Guards, quorum_value};
use ringfort_replica::Replica;
use ringfort_types::{GroupId, NodeNumber, ReplicaId};

use super::disk::{DiskAdmission, Full};
use super::memory::FullMemory;
use crate::worker::maintenance::eviction::{Prospect, nodes_of};
use crate::worker::{Replicas, WorkerConfig};

/// Why a shard's tables have too many unmerged files. The remaining flushes are then left to deletes, which may be what makes a compaction
/// fit on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::worker) enum Backlog {
    /// Compactions are slower than the writes.
    Slow,
    /// The last compaction has failed.
    Stuck,
}

/// The number and the size of requests that are under way.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::worker) struct Queued {
    pub(in crate::worker) requests: usize,
    pub(in crate::worker) bytes: usize,
}

impl Queued {
    /// The limits of a worker.
    fn max(config: &WorkerConfig) -> Self {
        Self { requests: config.requests_max, bytes: config.unapplied_bytes_max }
    }

    /// Whether no further request fits.
    pub(super) fn exceeds(self, max: Self) -> bool {
        self.requests >= max.requests || self.bytes > max.bytes
    }

    /// Whether these requests have used up a fraction of the worker's limits.
    pub(in crate::worker) fn exceeds_share(self, share: usize, config: &WorkerConfig) -> bool {
        Self { requests: self.requests * share, bytes: self.bytes * share }
            .exceeds(Self::max(config))
    }

    pub(in crate::worker) fn add(&mut self, bytes: usize) {
        (self.requests, self.bytes) = (self.requests + 1, self.bytes + bytes);
    }

    pub(in crate::worker) fn remove(&mut self, bytes: usize) {
        (self.requests, self.bytes) = (self.requests - 1, self.bytes - bytes);
    }
}

/// Everything that admission knows about a shard, or about the catalog, at one moment.
#[derive(Clone, Copy)]
pub(in crate::worker) struct Shard<'a> {
    pub(in crate::worker) node: NodeNumber,
    pub(in crate::worker) group: GroupId,
    /// `None`: the replica is not open.
    pub(in crate::worker) configuration: Option<&'a Configuration>,
    pub(in crate::worker) disk: &'a DiskAdmission,
    pub(in crate::worker) backlog: Option<Backlog>,
    pub(super) queued_max: Queued,
}

impl<'a> Shard<'a> {
    #[inline]
    pub(in crate::worker) fn new(
        config: &WorkerConfig,
        disk: &'a DiskAdmission,
        (group, replica, engine): (GroupId, Option<&'a Replica>, &dyn StorageEngine),
    ) -> Self {
        let status = engine.compaction_status(group);
        let backlog = (status.backlog != ringfort_engine::Backlog::Short)
            .then(|| status.failure.map_or(Backlog::Slow, |_| Backlog::Stuck));
        Self { backlog, ..Self::without_backlog(config, disk, group, replica) }
    }

    /// For a demand other than growth. It saves the call of the engine.
    #[inline]
    pub(in crate::worker) fn without_backlog(
        config: &WorkerConfig,
        disk: &'a DiskAdmission,
        group: GroupId,
        replica: Option<&'a Replica>,
    ) -> Self {
        let (configuration, queued_max) =
            (replica.map(|it| it.raft().configuration()), Queued::max(config));
        Self { node: config.node, group, configuration, disk, backlog: None, queued_max }
    }

    #[inline]
    pub(in crate::worker) fn of(
        config: &WorkerConfig,
        disk: &'a DiskAdmission,
        replicas: &'a Replicas,
        group: GroupId,
    ) -> Self {
        Self::new(config, disk, (group, replicas.replica(group), replicas.engine.as_ref()))
    }

    /// Whether a write would need a node whose files are gone.
    pub(super) fn lacks_files(&self) -> bool {
        self.configuration.is_some_and(|of| self.disk.lost_files.refuses_writes(of))
    }

    /// What keeps the shard from growing by `growth` bytes; `None` if it may grow.
    pub(in crate::worker) fn full_for(&self, growth: u64) -> Option<Full> {
        let memory =
            || self.disk.memory.full_for(self.node, self.group, self.configuration, growth);
        self.full_disk_for(growth).or_else(|| memory().map(Full::Memory))
    }

    /// Whether the shard cannot store so many bytes more until something is removed. Unlike [`Self::full_for`], this leaves out what ends by
    /// itself: nodes that are silent or have not measured lately, and memory that changes take on their way to the disk.
    pub(in crate::worker) fn lacks_room(&self, bytes: u64) -> bool {
        let Self { node, group, configuration, disk: DiskAdmission { peers, memory, .. }, .. } =
            *self;
        let is_full = |other: NodeNumber| {
            !peers.is_silent(other)
                && bytes > peers.of(other, group).max(peers.lately(other, group))
        };
        let lacks_disk = match self.full_disk_for(bytes) {
            Some(Full::QuorumOfDisks) => configuration.is_some_and(|of| {
                of.voters().iter().chain(of.outgoing()).any(|voter| is_full(voter.node()))
            }),
            full => full.is_some(),
        };
        let memory = match memory.holds_data() {
            true => memory.full_for(node, group, configuration, bytes),
            false => memory.full_peer_for(node, group, configuration, bytes),
        };
        lacks_disk || memory.is_some_and(|full| full != FullMemory::Unmeasured)
    }

    /// Whether an overwrite that is charged `growth` bytes can be committed although a node is full.
    pub(in crate::worker) fn can_overwrite(&self, growth: u64) -> bool {
        self.disk.memory.can_overwrite(growth) && self.has_quorum_of_logs()
    }

    /// Whether the logs of a majority of the voters take entries.
    pub(super) fn has_quorum_of_logs(&self) -> bool {
        let DiskAdmission { peers, rooms, .. } = self.disk;
        let has_log = |id: ReplicaId| !peers.is_silent(id.node()) && !rooms.has_full_log(id.node());
        self.configuration.and_then(|of| quorum_value(of, Guards::default(), has_log)) == Some(true)
    }

    /// Which disks keep the shard from growing.
    ///
    /// The leader's own disk must always have space, because the leader needs its log. The catalog is exempt and may use the reserve: its
    /// records are small, and may be what frees space.
    fn full_disk_for(&self, growth: u64) -> Option<Full> {
        let Self { node, group, disk, .. } = *self;
        if group == GroupId::CATALOG {
            return None;
        }
        if growth > disk.own() {
            return Some(Full::OwnDisk);
        }
        if growth == 0 || disk.peers.all_have(growth) {
            return None;
        }
        let of_quorum =
            quorum_value(self.configuration?, Guards::default(), |id| match id.node() {
                own if own == node => disk.own(),
                other => disk.peers.of(other, group),
            });
        of_quorum.is_some_and(|bytes| growth > bytes).then_some(Full::QuorumOfDisks)
    }
}

/// What the nodes that lack room do for a put. Of several, one that makes room counts.
pub(in crate::worker) fn prospect_of(
    shard: &Shard<'_>,
    full: Full,
    growth: u64,
) -> Option<Prospect> {
    let DiskAdmission { eviction, peers: disks, memory, .. } = shard.disk;
    let others = nodes_of(shard.configuration?)
        .filter(|node| *node != shard.node && !disks.is_silent(*node));
    let policies: Vec<_> = match full {
        Full::Memory(FullMemory::Own) if !memory.holds_data() => Vec::new(),
        Full::OwnDisk | Full::Memory(FullMemory::Own) => vec![eviction.own],
        Full::Memory(FullMemory::Other(node)) => vec![eviction.of_peer(node)],
        // The next measurement shows which node it is, if any.
        Full::Memory(FullMemory::Unmeasured) => {
            let all = others.map(|node| eviction.of_peer(node)).chain([eviction.own]);
            all.filter(|policy| policy.prospect(growth) == Some(Prospect::Room)).collect()
        }
        Full::QuorumOfDisks => {
            let full = others.filter(|node| disks.of(*node, shard.group) < growth);
            full.map(|node| eviction.of_peer(node)).collect()
        }
    };
    let prospects = policies.into_iter().filter_map(|policy| policy.prospect(growth));
    prospects.min_by_key(|prospect| *prospect != Prospect::Room)
}

#[cfg(test)]
mod tests {
    use ringfort_types::Monotonic;

    use super::*;
    use crate::limits::PeerWorker;
    use crate::worker::admission::Memory;

    const MIB: u64 = 1 << 20;
    const OTHERS: [NodeNumber; 2] = [NodeNumber(1), NodeNumber(2)];
    const LATER: Monotonic = Monotonic(60_000_000_000);

    impl<'a> Shard<'a> {
        /// The first shard on node 0.
        pub(in crate::worker) fn for_test(disk: &'a DiskAdmission, of: &'a Configuration) -> Self {
            let (node, group) = (NodeNumber(0), GroupId(1));
            let queued_max = Queued { requests: 10, bytes: 1000 };
            Self { node, group, configuration: Some(of), disk, backlog: None, queued_max }
        }
    }

    /// Whether a put of 100 MiB is refused, and whether the room for it is lacking.
    fn judge(disk: &DiskAdmission) -> (bool, bool) {
        let three =
            Configuration::initial([0, 1, 2].map(|node| ReplicaId::new(1, NodeNumber(node))));
        let shard = Shard::for_test(disk, &three);
        (shard.full_for(100 * MIB).is_some(), shard.lacks_room(100 * MIB))
    }

    #[test]
    fn a_lost_majority_is_no_lack_of_room() {
        let mut disk = DiskAdmission::default();
        for now in [Monotonic::default(), LATER] {
            disk.peers.handle_tick(now, &OTHERS.into());
        }
        assert_eq!(judge(&disk), (true, false));
        assert!(disk.peers.handle(LATER, OTHERS[0], PeerWorker::ONLY, MIB));
        assert_eq!(judge(&disk), (true, true), "the quorum needs a full disk");
        assert!(disk.peers.handle(LATER, OTHERS[1], PeerWorker::ONLY, 200 * MIB));
        assert_eq!(judge(&disk), (false, false));
        disk.growth_max = MIB;
        assert_eq!(judge(&disk), (true, true));
    }

    #[test]
    fn puts_since_the_last_announcement_are_no_lack_of_room() {
        for is_memory in [false, true] {
            let mut disk = DiskAdmission::default();
            let peers = if is_memory { &mut disk.memory.peers } else { &mut disk.peers };
            assert!(OTHERS.iter().all(|other| peers.handle(
                LATER,
                *other,
                PeerWorker::ONLY,
                200 * MIB
            )));
            disk.admit(150 * MIB);
            assert_eq!(judge(&disk), (true, false));
        }
    }

    #[test]
    fn memory_is_room_only_where_it_holds_the_data() {
        let with = |holds_data| {
            let memory =
                Memory { limit: 64 * MIB, used: 0, workers: 1, holds_data, is_shared: false };
            let mut disk = DiskAdmission::default();
            disk.memory.measure(memory.share());
            disk
        };
        assert_eq!(judge(&with(true)), (true, true));
        let mut on_disk = with(false);
        assert_eq!(judge(&on_disk), (true, false));
        assert!(on_disk.memory.peers.handle(LATER, OTHERS[0], PeerWorker::ONLY, MIB));
        assert_eq!(judge(&on_disk), (true, true), "another node has its data in memory");
    }
}
