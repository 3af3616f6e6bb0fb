//! Leaders announce themselves, and the size of their shards, to nodes that cannot learn it from the Raft group: those have no replica of
//! it, or a damaged one. This part owns what other leaders announced.
//!
//! Announcements are repeated. One that is not repeated expires: the leader may be gone, or may have lost its quorum. Requests are still
//! routed by it, and the node that receives them answers with what it knows.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_cluster::SlowNodes;
use ringfort_engine::StoreSize;
use ringfort_proto::peer::{self, Channel};
use ringfort_raft::LeaderHint;
use ringfort_retry::Routes;
use ringfort_types::{GroupId, Monotonic, NodeNumber, ReplicaId, ShardId, Term};

use crate::forward::Forwarder;
use crate::outbox::Outbox;
use crate::worker::replicas::table::{OpenReplica, Replicas};
use crate::worker::{Forwarding, Placement, WorkerConfig};

/// How often this worker announces the shards that it leads. Changes are announced at once. Repeating reaches nodes that missed an
/// announcement or have restarted.
const ANNOUNCE_EVERY: Duration = Duration::from_secs(1);
/// An announcement expires after this time. Two in a row may be lost or late.
const ANNOUNCEMENT_LASTS: Duration = Duration::from_secs(3);

/// What a node knows about a shard, whether or not it has a replica of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardLead {
    pub shard: ShardId,
    /// The leader, if one is known, and the newest known term.
    pub hint: LeaderHint,
    /// Number of live keys, and the bytes of those keys and their values; `None` if not known here.
    pub size: Option<StoreSize>,
}

/// What a worker knows about the leaders of its shards, besides what its replicas know.
#[derive(Debug, Default)]
pub(in crate::worker) struct Leaders {
    /// When this worker announces the shards that it leads next.
    announce_due: Monotonic,
    /// The latest announcements for shards without a replica here.
    announced: BTreeMap<ShardId, Announcement>,
    /// When every shard with a replica here last had a leader. Quiesced groups count as led.
    pub(in crate::worker) all_led: Option<Monotonic>,
    /// What the node's member has said about slow nodes.
    pub(in crate::worker) slow_nodes: SlowNodes,
}

/// A leader's latest announcement of its shard.
#[derive(Clone, Copy, Debug)]
struct Announcement {
    at: Monotonic,
    leader: ReplicaId,
    term: Term,
    size: Option<StoreSize>,
}

impl Announcement {
    fn is_valid(&self, now: Monotonic) -> bool {
        now.since(self.at) < ANNOUNCEMENT_LASTS
    }
}

impl Leaders {
    /// What is known about each shard that belongs to this worker by number, with or without a replica here. The replica ids name their
    /// nodes.
    pub(in crate::worker) fn all(
        &self,
        now: Monotonic,
        config: &WorkerConfig,
        replicas: &Replicas,
        routes: &Routes,
    ) -> Vec<ShardLead> {
        let shards = (config.source.0.into()..config.shards).step_by(config.workers.into());
        shards.map(|shard| self.lead(now, ShardId(shard), replicas, routes)).collect()
    }

    fn lead(
        &self,
        now: Monotonic,
        shard: ShardId,
        replicas: &Replicas,
        routes: &Routes,
    ) -> ShardLead {
        if let Ok(open) = replicas.of_shard(shard) {
            // The empty store of a joining replica does not show the size of the shard.
            let knows = !open.replica.raft().configuration().is_blank();
            let size = knows.then(|| open.replica.state().size());
            return ShardLead { shard, hint: open.replica.raft().leader(), size };
        }
        match self.announced.get(&shard).filter(|latest| latest.is_valid(now)) {
            Some(Announcement { leader, term, size, .. }) => {
                let hint = LeaderHint { leader: Some(*leader), term: *term };
                ShardLead { shard, hint, size: *size }
            }
            None => {
                let term = routes.term(shard);
                ShardLead { shard, hint: LeaderHint { leader: None, term }, size: None }
            }
        }
    }

    /// Makes the next tick announce what is led here, because it has changed.
    pub(in crate::worker) fn announce_soon(&mut self) {
        self.announce_due = Monotonic::default();
    }

    pub(in crate::worker) fn handle_tick(
        &mut self,
        now: Monotonic,
        replicas: &Replicas,
        placement: &Placement,
        outbox: &mut Outbox,
    ) {
        if now < self.announce_due {
            return;
        }
        self.announce_due = now + ANNOUNCE_EVERY;
        for group in replicas.groups() {
            let Ok(open) = replicas.get(*group) else { continue };
            let Some(shard) = group.shard().filter(|_| open.replica.leads()) else { continue };
            let size = open.replica.state().size();
            let led = peer::LedGroup {
                group: group.0,
                from: open.replica.id().0,
                term: open.replica.raft().leader().term.0,
                keys: Some(size.keys),
                bytes: Some(size.bytes),
            };
            let informed_nodes = informed_nodes(placement, shard, open);
            for node in placement.nodes().iter().filter(|node| !informed_nodes.contains(node)) {
                outbox.frame(*node, Channel::Consensus).led_groups.push(led);
            }
        }
    }

    /// Handles the announcement of a leader on another node. Returns whether the announcement came from the leader's own node.
    pub(in crate::worker) fn handle_led(
        &mut self,
        now: Monotonic,
        from: NodeNumber,
        led: &peer::LedGroup,
        config: &WorkerConfig,
        forwarder: &mut Forwarder<Option<Forwarding>>,
    ) -> bool {
        let (group, leader, term) = (GroupId(led.group), ReplicaId(led.from), Term(led.term));
        let Some(shard) = group.shard().filter(|_| leader.node() == from) else { return false };
        forwarder.handle_leader(now, shard, leader, term);
        forwarder.due = true;
        if shard.0 < config.shards && config.owns(group) {
            let size = led.keys.zip(led.bytes);
            let size = size.map(|(keys, bytes)| StoreSize { keys, bytes });
            self.record(shard, Announcement { at: now, leader, term, size });
        }
        true
    }

    fn record(&mut self, shard: ShardId, new: Announcement) {
        // A deposed leader may still announce itself: a newer term wins.
        let is_newer = |known: &Announcement| known.is_valid(new.at) && known.term > new.term;
        if !self.announced.get(&shard).is_some_and(is_newer) {
            self.announced.insert(shard, new);
        }
    }
}

/// Nodes that learn the leader from the Raft group itself.
fn informed_nodes(placement: &Placement, shard: ShardId, open: &OpenReplica) -> Vec<NodeNumber> {
    let placed = placement.map().map_or(&[][..], |map| map.replicas(shard));
    let is_damaged =
        |id: ReplicaId| placed.iter().any(|replica| replica.id == id && replica.quarantined);
    let members = open.replica.raft().configuration().members().into_iter();
    members.filter(|member| !is_damaged(*member)).map(ReplicaId::node).collect()
}
