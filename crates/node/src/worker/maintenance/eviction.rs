//! A worker's part in [eviction](crate::eviction): it asks leaders to evict, and knows whether a put
//! without room should wait.
//!
//! The node that is short of room chooses the keys from its own replicas, whether they lead or not. A request names the last key to evict,
//! so it can be lost, repeated, or made by several nodes, without evicting more.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringfort_proto::peer::{self, Channel};
use ringfort_raft::Configuration;
use ringfort_replica::EvictionPlace;
use ringfort_types::{GroupId, Monotonic, NodeNumber, ReplicaId};

use crate::eviction::EvictionState;
use crate::outbox::Outbox;
use crate::worker::Replicas;

/// A put that has waited is remembered for this long. That covers the time between two announcements.
const WANTED_FOR: Duration = Duration::from_millis(1500);

/// What a worker knows about the eviction of all nodes.
#[derive(Debug, Default)]
pub(crate) struct Eviction {
    pub(in crate::worker) own: Policy,
    /// This node is short of room.
    pub(in crate::worker) is_short: bool,
    /// The other nodes whose state is not `Off`.
    peers: BTreeMap<NodeNumber, Policy>,
    /// The other nodes that have announced any state.
    announced: BTreeSet<NodeNumber>,
    wanted_here: Wanted,
    /// Like `wanted_here`, for each node that has a replica of a waiting put's shard.
    wanted_of: BTreeMap<NodeNumber, Wanted>,
    wanted_elsewhere: Wanted,

    /// Keys that were evicted from shards while this worker led them, since its start.
    pub(crate) keys_evicted: u64,
}

/// Whether a node makes room, and for which puts.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::worker) struct Policy {
    pub(in crate::worker) state: EvictionState,
    /// The largest growth of one put. `None`: any.
    pub(in crate::worker) put_max: Option<u64>,
}

/// Whether an evicting node will free space for a put that does not fit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::worker) enum Prospect {
    /// The node will free space for the put.
    Room,
    /// The node will not free space for the put, for this reason.
    NoRoom(&'static str),
}

impl Policy {
    /// `None` if the node does not evict.
    pub(in crate::worker) fn prospect(self, growth: u64) -> Option<Prospect> {
        let reason = match self.state {
            EvictionState::Off => return None,
            EvictionState::On if self.put_max.is_none_or(|max| growth <= max) => {
                return Some(Prospect::Room);
            }
            EvictionState::On => {
                "too few keys have a time to live, or this write is so large that it would displace too many keys"
            }
            EvictionState::NoKeys => "no key with a time to live is left to evict",
        };
        Some(Prospect::NoRoom(reason))
    }
}

/// The largest growth that a put has lately waited for.
#[derive(Clone, Copy, Debug, Default)]
struct Wanted {
    bytes: u64,
    at: Monotonic,
}

impl Wanted {
    fn get(self, now: Monotonic) -> u64 {
        if now.since(self.at) < WANTED_FOR { self.bytes } else { 0 }
    }

    fn note(&mut self, now: Monotonic, bytes: u64) {
        if bytes >= self.get(now) {
            *self = Self { bytes, at: now };
        }
    }
}

impl Eviction {
    /// Whether any node is set to evict.
    pub(in crate::worker) fn is_anywhere(&self) -> bool {
        self.own.state != EvictionState::Off || !self.peers.is_empty()
    }

    /// Whether another node is set to evict. `None`: it has announced nothing.
    pub(crate) fn peer_evicts(&self, node: NodeNumber) -> Option<bool> {
        self.announced.contains(&node).then(|| self.peers.contains_key(&node))
    }

    /// Whether this node makes room.
    pub(in crate::worker) fn is_on(&self) -> bool {
        self.own.state == EvictionState::On
    }

    /// Notes that a move waits for this much room here, like a put on another node.
    pub(in crate::worker) fn want(&mut self, now: Monotonic, bytes: u64) {
        self.wanted_elsewhere.note(now, bytes);
    }

    /// The largest growth that a put or a move has lately waited for, here or on another node.
    pub(in crate::worker) fn wanted(&self, now: Monotonic) -> u64 {
        self.wanted_here.get(now).max(self.wanted_elsewhere.get(now))
    }

    /// Whether a put has lately waited for room on this worker.
    pub(in crate::worker) fn has_waiting(&self, now: Monotonic) -> bool {
        self.wanted_here.get(now) > 0
    }

    /// The largest growth that a put has lately waited for in a shard of which this node has a replica.
    pub(in crate::worker) fn wanted_of(&self, now: Monotonic, node: NodeNumber) -> u64 {
        self.wanted_of.get(&node).map_or(0, |wanted| wanted.get(now))
    }

    /// Notes that a put waits in a shard with replicas on these nodes. Returns whether that is news to one of them.
    pub(in crate::worker) fn note_waiting(
        &mut self,
        now: Monotonic,
        nodes: impl Iterator<Item = NodeNumber>,
        growth: u64,
    ) -> bool {
        self.wanted_here.note(now, growth);
        self.wanted_of.retain(|_, wanted| wanted.get(now) > 0);
        let known = self.wanted_of.len();
        nodes.for_each(|node| self.wanted_of.entry(node).or_default().note(now, growth));
        self.wanted_of.len() > known
    }

    /// Adds this node's policy to an announcement.
    pub(in crate::worker) fn announce(&self, space: &mut peer::DiskSpace) {
        space.put_max_bytes = self.own.put_max;
        space.set_eviction(match self.own.state {
            EvictionState::Off => peer::EvictionState::Unspecified,
            EvictionState::On => peer::EvictionState::On,
            EvictionState::NoKeys => peer::EvictionState::NoKeys,
        });
    }

    pub(in crate::worker) fn handle_announced(
        &mut self,
        now: Monotonic,
        from: NodeNumber,
        space: &peer::DiskSpace,
    ) {
        self.wanted_elsewhere.note(now, space.wanted_bytes);
        self.announced.insert(from);
        let state = match space.eviction() {
            peer::EvictionState::Unspecified => {
                self.peers.remove(&from);
                return;
            }
            peer::EvictionState::On => EvictionState::On,
            peer::EvictionState::NoKeys => EvictionState::NoKeys,
        };
        self.peers.insert(from, Policy { state, put_max: space.put_max_bytes });
    }

    pub(in crate::worker) fn of_peer(&self, node: NodeNumber) -> Policy {
        self.peers.get(&node).copied().unwrap_or_default()
    }
}

impl Replicas {
    /// Has the leader of a group evict its keys up to and including this one. The request may be lost.
    pub(crate) fn evict(
        &mut self,
        group: GroupId,
        last: EvictionPlace,
        own: NodeNumber,
        outbox: &mut Outbox,
    ) {
        let Ok(open) = self.get_mut(group) else { return };
        match open.replica.raft().leader().leader.map(ReplicaId::node) {
            Some(leader) if leader != own => {
                let request =
                    peer::Eviction { group: group.0, last: last.to_bytes(), spared: last.spared };
                outbox.frame(leader, Channel::Consensus).evictions.push(request);
            }
            _ => open.replica.evict(last),
        }
    }

    /// Handles the request of another node to evict. It counts whatever this node's own setting is, if that node has a replica.
    /// Returns whether the request is well-formed.
    pub(in crate::worker) fn handle_eviction(
        &mut self,
        from: NodeNumber,
        request: &peer::Eviction,
    ) -> bool {
        let group = GroupId(request.group);
        let Some(mut last) =
            EvictionPlace::parse(&request.last).filter(|_| group.shard().is_some())
        else {
            return false;
        };
        let Ok(open) = self.get_mut(group) else { return true };
        if nodes_of(open.replica.raft().configuration()).any(|node| node == from) {
            last.spared.clone_from(&request.spared);
            open.replica.evict(last);
        }
        true
    }
}

pub(in crate::worker) fn nodes_of(
    configuration: &Configuration,
) -> impl Iterator<Item = NodeNumber> {
    configuration.members().into_iter().map(ReplicaId::node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_nodes_of_its_shard_hear_of_a_waiting_put() {
        let (mut eviction, now) = (Eviction::default(), Monotonic(1));
        let mut is_news = |nodes: [_; 2], growth| {
            eviction.note_waiting(now, nodes.map(NodeNumber).into_iter(), growth)
        };
        assert!(is_news([0, 1], 900));
        assert!(is_news([0, 2], 300));
        assert!(!is_news([0, 2], 200));
        let wanted = |now| [1, 2, 3].map(|node| eviction.wanted_of(now, NodeNumber(node)));
        assert_eq!(wanted(now), [900, 300, 0]);
        assert_eq!(wanted(now + WANTED_FOR), [0, 0, 0]);
    }

    #[test]
    fn a_leader_learns_for_which_puts_another_node_makes_room() {
        let own = Policy { state: EvictionState::On, put_max: Some(100) };
        let mut space = peer::DiskSpace::default();
        Eviction { own, ..Eviction::default() }.announce(&mut space);
        let mut leader = Eviction::default();
        leader.handle_announced(Monotonic(1), NodeNumber(1), &space);
        let policy = leader.of_peer(NodeNumber(1));
        assert_eq!(policy.prospect(100), Some(Prospect::Room));
        assert!(matches!(policy.prospect(101), Some(Prospect::NoRoom(_))));
    }
}
