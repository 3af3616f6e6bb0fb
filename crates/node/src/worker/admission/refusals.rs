//! The explanations of writes that are refused for lack of room. Each names the node that is full. It owns no state.

use ringfort_request::quota::Quota;
use ringfort_request::{Code, Refusal};
use ringfort_types::{GroupId, NodeNumber, ReplicaId, join_names};

use super::disk::Full;
use super::memory::FullMemory;
use crate::pending::Kind;
use crate::worker::Worker;
use crate::worker::maintenance::queues;

const REMEDY: &str = "free space there, or delete keys; deletes and reads still work";
/// The remedy if no majority of the logs takes entries.
const REMEDY_WITHOUT_LOGS: &str = "free space there, or start the nodes that are down; until then deletes fail too, and reads may";
const CACHE_REMEDY: &str = "; a full node shrinks no cache, but you can lower the limit of a cache with `ringfort quota set`";

impl Worker {
    /// Why a group may not grow by `growth` bytes, and what helps.
    pub(in crate::worker) fn explain_full(
        &self,
        full: Full,
        group: GroupId,
        growth: u64,
    ) -> String {
        let own = self.node_name(self.config.node);
        match full {
            Full::OwnDisk => format!(
                "the disk is full on node {own}: only the reserved space is left, or the log cannot grow; {REMEDY}"
            ),
            Full::QuorumOfDisks => {
                format!(
                    "too few of the shard's nodes have disk space: {}",
                    self.explain_disks(group, growth)
                )
            }
            Full::Memory(full @ FullMemory::Other(node)) => {
                self.disk.memory.detail(full, &self.node_name(node))
            }
            Full::Memory(full) => self.disk.memory.detail(full, &own),
        }
    }

    /// Further remedies, which follow [`Self::explain_full`]. They name no stream or cache, because the client may not be allowed to read it.
    pub(in crate::worker) fn explain_data(&self, full: Full, group: GroupId) -> String {
        let is_of_data = match full {
            Full::OwnDisk | Full::QuorumOfDisks | Full::Memory(FullMemory::Other(_)) => true,
            Full::Memory(FullMemory::Unmeasured) => false,
            Full::Memory(FullMemory::Own) => self.disk.memory.holds_data(),
        };
        if !is_of_data {
            return String::new();
        }
        let has_cache =
            self.placement.map().is_some_and(|map| map.quotas().list.iter().any(Quota::evicts));
        self.explain_streams()
            + &self.explain_reserve(full, group)
            + if has_cache { CACHE_REMEDY } else { "" }
    }

    /// Explains a disk that counts as full although much of it is free, because one shard is large.
    fn explain_reserve(&self, full: Full, group: GroupId) -> String {
        let scratch = self.disk.scratch_for(self.replicas.engine.as_ref(), group);
        if full != Full::OwnDisk || scratch < (self.disk.free / 2).max(1 << 20) {
            return String::new();
        }
        format!(
            "; the reserve includes {} MiB to rewrite this shard, so data that is spread over more hash tags or Redis \
             databases needs less space",
            scratch >> 20
        )
    }

    fn explain_streams(&self) -> String {
        let space = queues::space_of_node(self);
        if !space.is_notable() {
            return String::new();
        }
        format!(
            "; streams take {} of the {} MiB of data on node {}: find them with `ringfort stream list`, and remove messages with \
             `ringfort stream retain` or `ringfort stream trim`",
            space.stream_bytes >> 20,
            space.data_bytes >> 20,
            self.node_name(self.config.node)
        )
    }

    /// The refusal of a command for which the log has no space until it gets another segment.
    pub(in crate::worker) fn exhausted(&self, kind: Kind) -> Refusal {
        let node = self.node_name(self.config.node);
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
    pub(in crate::worker) fn without_files(&self) -> Refusal {
        let names = Vec::from_iter(self.disk.lost_files.nodes().map(|node| self.node_name(node)));
        let noun = if names.len() == 1 { "node" } else { "nodes" };
        let names = join_names(&Vec::from_iter(names.iter().map(String::as_str)), "and");
        let detail = format!(
            "data files of {noun} {names} were deleted or moved, so the write would not be durable; do not restart any node, and see \
             `ringfort cluster status`"
        );
        Refusal::not_applied(Code::Unavailable, detail)
    }

    /// What is wrong with each voter that cannot take a growth, and what helps.
    fn explain_disks(&self, group: GroupId, growth: u64) -> String {
        let peers = &self.disk.peers;
        let voters = self.configuration(group).into_iter().flat_map(|configuration| {
            configuration.members().into_iter().filter(|id| configuration.is_voter(*id))
        });
        let takes_deletes =
            self.configuration(group).is_some_and(|of| self.disk.has_quorum_of_logs(of));
        let remedy = if takes_deletes { REMEDY } else { REMEDY_WITHOUT_LOGS };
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
        let id = self.placement.map().and_then(|map| map.name_of(node));
        id.map_or_else(|| node.to_string(), |id| id.to_string())
    }
}
