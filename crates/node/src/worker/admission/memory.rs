//! Memory admission: decides whether a shard may grow, from the memory of this node and of the other replicas' nodes.
//!
//! A put needs memory on every node that has a replica of the shard, not only on a quorum as for disks. A replica that lags behind for lack
//! of memory could not catch up by itself: the deletes that would free its memory come after the puts that it cannot take. Silent nodes are
//! not asked. Nor are those of learners: a move that runs out of room is stopped.

use std::collections::{BTreeMap, BTreeSet};

use ringfort_raft::{Body, Configuration, Message};
use ringfort_replica::command::{
    Action, Command, CommandOperation, MessageAction, PayloadReader, ProgramAction, ProgramStep,
};
use ringfort_request::Code;
use ringfort_types::{Entry, FeatureLevel, GroupId, Monotonic, NodeNumber, ReplicaId};

use super::memory_budget::{Memory, MemoryReport, MemoryShare, memory_remedy};
use super::peer_budgets::PeerDiskSpace;

/// The log of one group may need this fraction of the memory at a start.
const LOG_SHARE: u64 = 16;
/// The log may have one entry for so many bytes of the memory limit. A start needs up to about 250 bytes for each entry, also if the payload
/// stays on disk, and frees most of them before it loads the data.
const LIMIT_BYTES_PER_ENTRY: u64 = 1 << 10;
/// A larger growth leaves a fraction of what was free at the last measurement to smaller puts, but at most [`KEPT_BYTES_MAX`]. Otherwise,
/// one client with large values could use up all of it after each measurement.
const SMALL_GROWTH_BYTES: u64 = 8 << 10;
const KEPT_SHARE: u64 = 16;
const KEPT_BYTES_MAX: u64 = 1 << 20;

/// Whose memory refuses a put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::worker) enum FullMemory {
    /// This node's memory refuses the put.
    Own,
    /// The memory of this other node, which has a replica of the shard, refuses the put.
    Other(NodeNumber),
    /// None as far as is known. Puts since the last measurement may have used up what was free then, but if they replaced values, the next one
    /// shows free memory again.
    Unmeasured,
}

/// What a worker knows about memory.
#[derive(Debug, Default)]
pub(in crate::worker) struct MemoryAdmission {
    share: MemoryShare,
    /// The bytes by which this worker's shards were allowed to grow at the host's last measurement.
    measured: u64,
    /// What is left of this worker's part of all free memory, including the reserve and the overdraft.
    free: u64,
    /// What was refused since the host's last measurement.
    pub(super) report: MemoryReport,
    pub(in crate::worker) peers: PeerDiskSpace,
    /// How much other nodes may use, as far as they have announced it.
    limits: BTreeMap<NodeNumber, u64>,
    /// A write has lacked this node's memory since the last measurement, and whether the engine has released memory since then.
    is_lacking: bool,
    has_released: bool,
}

impl MemoryAdmission {
    pub(in crate::worker) fn measure(&mut self, share: MemoryShare) {
        let Memory { limit, used, workers, .. } = share.memory;
        (self.share, self.measured) = (share, share.growth_max);
        self.is_lacking &= !std::mem::take(&mut self.has_released);
        self.free = limit.saturating_add(share.overdraft).saturating_sub(used) / workers.max(1);
    }

    /// The number of bytes by which this worker's shards may grow.
    pub(in crate::worker) fn own(&self) -> u64 {
        self.share.growth_max
    }

    /// Whether an overwrite that is charged `growth` bytes may take them from the reserve. A small one may use all of the reserve, because
    /// the large requests and answers of other clients can take the rest.
    pub(super) fn can_overwrite(&self, growth: u64) -> bool {
        // An engine on disk frees nothing at once, so its large overwrites wait for memory like other puts.
        let large_max = if self.holds_data() { self.share.intake_max } else { self.own() };
        growth <= large_max || growth <= SMALL_GROWTH_BYTES.min(self.free)
    }

    /// Whether all data is in memory.
    pub(in crate::worker) fn holds_data(&self) -> bool {
        self.share.memory.holds_data
    }

    /// What other nodes are told of it. Without the data, memory is soon free again: this node accepts entries a little later then, and its
    /// leaders need not refuse puts.
    pub(in crate::worker) fn announced(&self) -> u64 {
        if self.share.memory.holds_data { self.share.growth_max } else { u64::MAX }
    }

    /// How much this node may use. 0: unknown.
    pub(in crate::worker) fn limit(&self) -> u64 {
        let limit = self.share.memory.limit;
        if limit == u64::MAX { 0 } else { limit }
    }

    /// The reserve of the node that has the least memory.
    pub(in crate::worker) fn smallest_reserve(&self) -> u64 {
        let limits = self.limits.values().copied().filter(|limit| *limit > 0);
        Memory { limit: limits.fold(self.share.memory.limit, u64::min), ..self.share.memory }
            .reserve()
    }

    /// Notes how much another node may use. 0: unknown.
    pub(in crate::worker) fn handle_limit(&mut self, node: NodeNumber, bytes: u64) {
        self.limits.insert(node, bytes);
    }

    /// Advances the time. Only these nodes are in the cluster.
    pub(in crate::worker) fn handle_tick(&mut self, now: Monotonic, nodes: &BTreeSet<NodeNumber>) {
        self.limits.retain(|node, _| nodes.contains(node));
        self.peers.handle_tick(now, nodes);
    }

    /// Whether a group's log is so long that a start could lack memory for it. The start needs all of it at once.
    pub(in crate::worker) fn is_long(&self, log_bytes: u64) -> bool {
        log_bytes > self.share.memory.limit / LOG_SHARE
    }

    /// How many applied entries the logs of this worker's groups may have together, so that a start has memory for them.
    pub(in crate::worker) fn log_entries_max(&self) -> u64 {
        let Memory { limit, workers, .. } = self.share.memory;
        limit / LIMIT_BYTES_PER_ENTRY / workers.max(1)
    }

    /// The growth that large puts leave to small ones.
    fn kept(&self) -> u64 {
        (self.measured / KEPT_SHARE).min(KEPT_BYTES_MAX)
    }

    /// Counts an admitted growth. A large overwrite can pass without room, and then takes from the reserve instead of what is kept.
    pub(in crate::worker) fn admit(&mut self, growth: u64) {
        // The growth of a Redis round may include small puts, which do use up what is kept.
        let kept = self.kept().min(self.own()).saturating_sub(growth.min(SMALL_GROWTH_BYTES));
        let share = &mut self.share;
        share.memory.used = share.memory.used.saturating_add(growth);
        for left in [&mut share.growth_max, &mut share.intake_max, &mut self.free] {
            *left = left.saturating_sub(growth);
        }
        share.growth_max = share.growth_max.max(kept);
        self.peers.admit(growth);
    }

    /// Notes that a write needs more of this node's memory than the last measurement has left, if that is so.
    pub(in crate::worker) fn note_need(&mut self, growth: u64) {
        self.is_lacking |= growth > self.measured.max(self.own());
    }

    /// Whether the engine should release memory now. That is so at most once between two measurements.
    pub(in crate::worker) fn take_lack(&mut self) -> bool {
        self.is_lacking && !std::mem::replace(&mut self.has_released, true)
    }

    /// Records a refused put.
    pub(in crate::worker) fn refuse(&mut self, now: Monotonic, growth: u64, full: FullMemory) {
        if full == FullMemory::Unmeasured {
            return;
        }
        self.note_need(growth);
        self.report.refused += 1;
        self.report.is_full |= full == FullMemory::Own;
        self.peers.refuse(now, growth);
    }

    /// Whose memory keeps a group from growing by `growth` bytes; `None` if it may grow.
    pub(in crate::worker) fn full_for(
        &self,
        node: NodeNumber,
        group: GroupId,
        configuration: Option<&Configuration>,
        growth: u64,
    ) -> Option<FullMemory> {
        if growth == 0 || group == GroupId::CATALOG {
            return None;
        }
        let Some(spare) = self.measured.max(self.share.growth_max).checked_sub(growth) else {
            return match self.may_borrow(growth) {
                true => self.full_peer_for(node, group, configuration, growth),
                false => Some(FullMemory::Own),
            };
        };
        // Eviction makes no further room for a put that fits, so such a put has to pass after a measurement.
        let kept = if growth > SMALL_GROWTH_BYTES { self.kept() } else { 0 };
        let needed = growth + kept.min(spare / 2);
        let own = (needed > self.share.growth_max).then_some(FullMemory::Unmeasured);
        self.full_peer_for(node, group, configuration, growth).or(own)
    }

    /// Whether a put that exceeds all free memory may take the rest from the reserve. Half of a put's growth is for the log, and an engine on
    /// disk soon frees all of it. The put could wait for ever otherwise, because no delete makes room on such a node.
    fn may_borrow(&self, growth: u64) -> bool {
        !self.holds_data() && growth / 2 <= self.own() && growth <= self.share.intake_max
    }

    /// Checks only the memory of the group's other nodes, and returns the reason if one of them cannot take `growth` more bytes.
    pub(in crate::worker) fn full_peer_for(
        &self,
        node: NodeNumber,
        group: GroupId,
        configuration: Option<&Configuration>,
        growth: u64,
    ) -> Option<FullMemory> {
        if self.peers.all_have(growth) {
            return None;
        }
        let configuration = configuration?;
        let voters = configuration.members().into_iter().filter(|id| configuration.is_voter(*id));
        let others = voters.map(ReplicaId::node);
        let asked = others.filter(|other| *other != node && !self.peers.is_silent(*other));
        let full = asked.filter(|other| growth > self.peers.of(*other, group));
        let full = full.map(|other| match growth > self.peers.lately(other, group) {
            true => FullMemory::Other(other),
            false => FullMemory::Unmeasured,
        });
        full.reduce(|one, other| if one == FullMemory::Unmeasured { other } else { one })
    }

    /// The code of a refusal: whether memory is free again without a deletion.
    pub(in crate::worker) fn code(&self, full: FullMemory) -> Code {
        match full {
            FullMemory::Unmeasured => Code::Overloaded,
            FullMemory::Own if !self.share.memory.holds_data => Code::Overloaded,
            _ => Code::StorageFull,
        }
    }

    /// The explanation in a refusal, with the figures and the remedy. `name` is that of the node whose memory is full.
    pub(in crate::worker) fn detail(&self, full: FullMemory, name: &str) -> String {
        let Memory { limit, used, holds_data, .. } = self.share.memory;
        let reserve = self.share.memory.reserve();
        let [limit, used, reserve] = [limit, used, reserve].map(|bytes| bytes >> 20);
        match full {
            FullMemory::Unmeasured => {
                "values arrive faster than the memory that they need is measured; retry the request shortly".into()
            }
            FullMemory::Own => format!(
                "the memory of node {name} is full: {used} of {limit} MiB are in use, and {reserve} MiB are kept free for deletes and \
                 restarts; {}; reads and deletes continue",
                memory_remedy(holds_data)
            ),
            FullMemory::Other(node) => {
                let limit = self.limits.get(&node).filter(|limit| **limit > 0);
                let limit = limit
                    .map_or_else(String::new, |limit| format!(" (it may use {} MiB)", limit >> 20));
                format!(
                    "the memory of node {name} is full{limit}, and it has a copy of this shard; delete keys, or give that node more \
                     memory; reads and deletes continue"
                )
            }
        }
    }

    /// Takes a message of another leader, without the entries for which there is no memory. Returns whether anything is left of it.
    pub(super) fn accept(
        &mut self,
        message: &mut Message,
        is_overwrite: impl Fn(&CommandOperation) -> bool,
    ) -> bool {
        match &mut message.body {
            Body::Append { entries, .. } if !entries.is_empty() => {
                let accepted = entries
                    .iter()
                    .take_while(|entry| self.accept_entry(entry, &is_overwrite))
                    .count();
                entries.truncate(accepted);
                accepted > 0
            }
            Body::Snapshot { data, .. } => take(&mut self.share.snapshot_max, data.len() as u64),
            _ => true,
        }
    }

    /// Deletes and expiry are always accepted: they free memory. So are small overwrites, which leaders admit although this node is full.
    /// The deletes after them could not arrive otherwise.
    fn accept_entry(
        &mut self,
        entry: &Entry,
        is_overwrite: impl Fn(&CommandOperation) -> bool,
    ) -> bool {
        let MemoryShare { growth_max, intake_max, memory, .. } = &mut self.share;
        let mut bytes = entry.payload.len() as u64;
        if bytes > *intake_max {
            bytes = put_bytes(entry, memory.holds_data, is_overwrite);
        }
        let is_accepted = take(intake_max, bytes);
        if is_accepted {
            *growth_max = growth_max.saturating_sub(bytes);
        }
        is_accepted
    }
}

/// Takes this many bytes from a budget. Returns whether they were left.
fn take(left: &mut u64, bytes: u64) -> bool {
    let rest = left.checked_sub(bytes);
    *left = rest.unwrap_or(*left);
    rest.is_some()
}

/// Bytes of keys and values that an entry writes, without overwrites. 0 if it cannot be read: the replica finds that out and closes.
fn put_bytes(
    entry: &Entry,
    holds_data: bool,
    is_overwrite: impl Fn(&CommandOperation) -> bool,
) -> u64 {
    let Ok(mut payload) = PayloadReader::new(entry.payload.clone(), FeatureLevel::NEWEST) else {
        return 0;
    };
    let mut bytes = 0;
    while let Ok(Some(command)) = payload.command() {
        // A full node that holds its data in memory has to take pieces, because they may be what frees that memory.
        if let (
            Command::Program(ProgramStep { action: Some(ProgramAction::Stage(piece)), .. }),
            false,
        ) = (&command, holds_data)
        {
            bytes += piece.content.len() as u64;
        }
        let Command::Operations(of) = command else { continue };
        let growing = of.operations.iter().filter(|operation| !is_overwrite(operation));
        for CommandOperation { data_key, action, .. } in growing {
            let value = match action {
                Action::Put { value, .. }
                | Action::PutKeepingTtl(value)
                | Action::Message(
                    MessageAction::Publish(value) | MessageAction::Append { value, .. },
                ) => value.len(),
                Action::Increment { .. } => ringfort_request::Step::TEXT_BYTES_MAX,
                Action::SetTtl(_) => 0,
                Action::Restore(step) if step.stored_bytes().next().is_none() => continue,
                Action::Restore(step) => step.stored_bytes().sum(),
                Action::Mirror(step) if step.stored_bytes().next().is_none() => continue,
                Action::Mirror(step) => step.stored_bytes().sum(),
                Action::Get
                | Action::Check
                | Action::Delete
                | Action::DeleteListed(_)
                | Action::Message(MessageAction::Consume(_)) => continue,
            };
            bytes += (data_key.len() + value) as u64;
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn with_used(used: u64) -> MemoryAdmission {
        let memory =
            Memory { limit: 128 * MIB, used, workers: 1, holds_data: true, is_shared: false };
        let mut admission = MemoryAdmission::default();
        admission.measure(memory.share());
        admission
    }

    #[test]
    fn a_lack_releases_memory_once_for_each_measurement() {
        let mut admission = with_used(90 * MIB);
        let mut takes = |growth, measures| {
            if measures {
                admission.measure(admission.share);
            }
            admission.note_need(growth);
            admission.take_lack()
        };
        assert_eq!([takes(MIB, false), takes(16 * MIB, false)], [false, true]);
        assert_eq!([takes(16 * MIB, false), takes(MIB, true)], [false, false]);
        assert!(takes(16 * MIB, false));
    }

    #[test]
    fn one_large_put_on_disk_may_take_half_of_its_growth_from_the_reserve() {
        let on_disk = |used| {
            let mut admission = with_used(used * MIB);
            admission.measure(Memory { holds_data: false, ..admission.share.memory }.share());
            admission
        };
        let admits =
            |of: &MemoryAdmission| of.full_for(NodeNumber(0), GroupId(1), None, 32 * MIB).is_none();
        let mut admission = on_disk(80);
        assert_eq!(
            [&admission, &on_disk(81), &with_used(80 * MIB)].map(admits),
            [true, false, false]
        );
        admission.admit(32 * MIB);
        assert!(!admits(&admission));
        assert_eq!(admission.full_for(NodeNumber(0), GroupId(1), None, 200), None);
    }

    #[test]
    fn large_puts_leave_growth_to_small_ones() {
        let mut admission = with_used(32 * MIB);
        let full =
            |of: &MemoryAdmission, growth| of.full_for(NodeNumber(0), GroupId(1), None, growth);
        while full(&admission, 64 << 10).is_none() {
            admission.admit(64 << 10);
        }
        assert_eq!(
            [64 << 10, 200].map(|it| full(&admission, it)),
            [Some(FullMemory::Unmeasured), None]
        );
        let largest = [64 * MIB, 64 * MIB + 1].map(|it| full(&with_used(32 * MIB), it));
        assert_eq!(largest, [None, Some(FullMemory::Own)], "eviction stops as soon as a put fits");
    }

    #[test]
    fn large_overwrites_leave_a_bounded_growth_to_small_puts() {
        let mut admission = with_used(32 * MIB);
        while admission.can_overwrite(16_000_000) {
            admission.admit(16_000_000);
        }
        assert_eq!(admission.full_for(NodeNumber(0), GroupId(1), None, 200), None);
        (0..KEPT_BYTES_MAX / SMALL_GROWTH_BYTES).for_each(|_| admission.admit(9000));
        assert_eq!(admission.own(), 0);
    }

    #[test]
    fn the_small_overwrites_of_all_workers_stay_within_the_limit() {
        let mut admission = with_used(124 * MIB);
        admission.measure(Memory { workers: 4, ..admission.share.memory }.share());
        let mut admitted = 0;
        while admission.can_overwrite(1024) {
            admission.admit(1024);
            admitted += 1024;
        }
        assert_eq!(admitted, MIB);
    }

    #[test]
    fn only_small_overwrites_use_the_overdraft() {
        let can = |used| {
            let mut admission = with_used(used * MIB);
            admission.measure(MemoryShare { overdraft: 4 * MIB, ..admission.share });
            [200, 64 << 10].map(|growth| admission.can_overwrite(growth))
        };
        assert_eq!([131, 132].map(can), [[true, false], [false, false]]);
    }

    #[test]
    fn only_small_overwrites_continue_up_to_the_limit() {
        let can = |used| [200, 64 << 10].map(|growth| with_used(used * MIB).can_overwrite(growth));
        assert_eq!([119, 127, 128].map(can), [[true, true], [true, false], [false, false]]);
        let mut on_disk = with_used(100 * MIB);
        on_disk.measure(Memory { holds_data: false, ..on_disk.share.memory }.share());
        assert_eq!([200, 64 << 10].map(|growth| on_disk.can_overwrite(growth)), [true, false]);
    }
}
