//! The explanations of writes that are refused for lack of room. Each names the node that is full. It owns no state.

use std::borrow::Cow;

use ringfort_cluster::control::ClusterMap;
use ringfort_request::quota::Quota;
use ringfort_request::{Code, Refusal};
use ringfort_types::{NodeNumber, Outcome, ReplicaId, join_names};

use super::disk::{DiskAdmission, Full};
use super::memory::FullMemory;
use super::shard::{Shard, prospect_of};
use crate::pending::Kind;
use crate::worker::Replicas;
use crate::worker::maintenance::eviction::Prospect;
use crate::worker::maintenance::stream_space::{StreamSpace, space_of};

const REMEDY: &str = "free space there, or delete keys; deletes and reads still work";
/// The remedy if no majority of the logs takes entries.
const REMEDY_WITHOUT_LOGS: &str = "free space there, or start the nodes that are down; until then deletes fail too, and reads may";
const CACHE_REMEDY: &str = "; a full node shrinks no cache, but you can lower the limit of a cache with `ringfort quota set`";

/// What the text of a refusal is made from.
pub(super) struct Explanation<'a> {
    pub(super) shard: Shard<'a>,
    pub(super) replicas: &'a Replicas,
    pub(super) map: Option<&'a ClusterMap>,
}

impl Explanation<'_> {
    /// Why the shard may not grow by `growth` bytes, what helps, and why nothing is evicted.
    pub(super) fn full(&self, full: Full, growth: u64) -> String {
        let detail = self.explain_full(full, growth) + &self.explain_data(full);
        let prospect = prospect_of(&self.shard, full, growth);
        let Some(Prospect::NoRoom(reason)) = prospect else { return detail };
        format!("{detail}; storage.when_full is \"evict\", but {reason}")
    }

    /// Why the shard may not grow while it has too many unmerged files.
    pub(super) fn backlog(&self, kind: Kind) -> Refusal {
        let Some(error) = self.replicas.engine.compaction_status(self.shard.group).failure else {
            let detail = "the shard is written faster than the disk merges its files";
            return refused(kind, Code::Overloaded, detail);
        };
        let detail = format!(
            "the shard has too many files, and they cannot be merged ({error}); deletes and reads still work"
        );
        refused(kind, Code::StorageFull, detail)
    }

    fn explain_full(&self, full: Full, growth: u64) -> String {
        let own = self.node_name(self.shard.node);
        match full {
            Full::OwnDisk => format!(
                "the disk is full on node {own}: only the reserved space is left, or the log cannot grow; {REMEDY}"
            ),
            Full::QuorumOfDisks => {
                format!(
                    "too few of the shard's nodes have disk space: {}",
                    self.explain_disks(growth)
                )
            }
            Full::Memory(full @ FullMemory::Other(node)) => {
                self.shard.disk.memory.detail(full, &self.node_name(node))
            }
            Full::Memory(full) => self.shard.disk.memory.detail(full, &own),
        }
    }

    /// Further remedies, which follow [`Self::explain_full`]. They name no stream or cache, because the client may not be allowed to read it.
    fn explain_data(&self, full: Full) -> String {
        let is_of_data = match full {
            Full::OwnDisk | Full::QuorumOfDisks | Full::Memory(FullMemory::Other(_)) => true,
            Full::Memory(FullMemory::Unmeasured) => false,
            Full::Memory(FullMemory::Own) => self.shard.disk.memory.holds_data(),
        };
        if !is_of_data {
            return String::new();
        }
        let has_cache = self.map.is_some_and(|map| map.quotas().list.iter().any(Quota::evicts));
        self.explain_streams()
            + &self.explain_reserve(full)
            + if has_cache { CACHE_REMEDY } else { "" }
    }

    /// Explains a disk that counts as full although much of it is free, because one shard is large.
    fn explain_reserve(&self, full: Full) -> String {
        let scratch = self.shard.disk.scratch_for(self.replicas.engine.as_ref(), self.shard.group);
        if full != Full::OwnDisk || scratch < (self.shard.disk.free / 2).max(1 << 20) {
            return String::new();
        }
        format!(
            "; the reserve includes {} MiB to rewrite this shard, so data that is spread over more hash tags or Redis \
             databases needs less space",
            scratch >> 20
        )
    }

    fn explain_streams(&self) -> String {
        let space = [space_of(self.replicas), self.shard.disk.streams_elsewhere]
            .into_iter()
            .sum::<StreamSpace>();
        if !space.is_notable() {
            return String::new();
        }
        format!(
            "; streams take {} of the {} MiB of data on node {}: find them with `ringfort stream list`, and remove messages with \
             `ringfort stream retain` or `ringfort stream trim`",
            space.stream_bytes >> 20,
            space.data_bytes >> 20,
            self.node_name(self.shard.node)
        )
    }

    /// The refusal of a command for which the log has no space until it gets another segment.
    pub(super) fn exhausted(&self, kind: Kind) -> Refusal {
        let node = self.node_name(self.shard.node);
        let detail = format!(
            "the log of node {node} is full, and the disk gives it no further segment; free space there"
        );
        match kind {
            // Only reads that first have to write to the log are refused here.
            Kind::Read => Refusal::new(Code::Unavailable, detail),
            Kind::Write => Refusal::not_applied(Code::StorageFull, detail),
        }
    }

    /// The refusal of a write that would need a node whose files are gone.
    pub(super) fn without_files(&self) -> Refusal {
        let names =
            Vec::from_iter(self.shard.disk.lost_files.nodes().map(|node| self.node_name(node)));
        let noun = if names.len() == 1 { "node" } else { "nodes" };
        let names = join_names(&Vec::from_iter(names.iter().map(String::as_str)), "and");
        let detail = format!(
            "data files of {noun} {names} were deleted or moved, so the write would not be durable; do not restart any node, and see \
             `ringfort cluster status`"
        );
        Refusal::not_applied(Code::Unavailable, detail)
    }

    /// What is wrong with each voter that cannot take a growth, and what helps.
    fn explain_disks(&self, growth: u64) -> String {
        let Shard { group, configuration, disk: DiskAdmission { peers, .. }, .. } = self.shard;
        let voters = configuration.into_iter().flat_map(|configuration| {
            configuration.members().into_iter().filter(|id| configuration.is_voter(*id))
        });
        let remedy = if self.shard.has_quorum_of_logs() { REMEDY } else { REMEDY_WITHOUT_LOGS };
        let nodes = voters.map(ReplicaId::node).filter(|node| peers.of(*node, group) < growth);
        let explain = |node| match peers.is_silent(node) {
            true => format!("node {} does not answer", self.node_name(node)),
            false => format!("node {} is full", self.node_name(node)),
        };
        let reasons: Vec<_> = nodes.map(explain).collect();
        let reasons: Vec<_> = reasons.iter().map(String::as_str).collect();
        format!("{}; {remedy}", join_names(&reasons, "and"))
    }

    /// The id of a node, or its number while no map is known.
    fn node_name(&self, node: NodeNumber) -> String {
        let id = self.map.and_then(|map| map.name_of(node));
        id.map_or_else(|| node.to_string(), |id| id.to_string())
    }
}

/// A refusal of a command that was not enqueued.
pub(in crate::worker) fn refused(
    kind: Kind,
    code: Code,
    detail: impl Into<Cow<'static, str>>,
) -> Refusal {
    unqueued(kind, Refusal::new(code, detail))
}

/// Gives a refusal the outcome of a command that was not enqueued.
pub(in crate::worker) fn unqueued(kind: Kind, refusal: Refusal) -> Refusal {
    Refusal { outcome: (kind == Kind::Write).then_some(Outcome::NotApplied), ..refusal }
}
