//! Balances leadership: a node that leads more than its share transfers shards to others, one at a time, while the cluster is healthy.
//! Without this, a node that returns would lead nothing until others fail. This part owns what the last look found.
//!
//! No node coordinates this. All nodes compute the transfers with the same function ([`leader_transfers`]) over the same sets of shards,
//! and each makes its own. If one node's knowledge is newer than another's, a shard may go to a node that already has enough, which
//! transfers it again later. Within the bounds of that function nothing moves.
//!
//! A worker knows the leaders of its own shards only, and nodes may differ in their number of workers. So the sets are *classes*:
//!
//! ```text
//!   workers  a: 2, b: 3      classes: 6, shard modulo 6
//!   a's worker 1 has 1 3 5   b's worker 1 has 1 4      both have class 1 whole
//! ```
//!
//! The catalog is left out: it is a single group. If there are as many classes as shards, only shards of a draining node move. That takes
//! nodes with many workers, in numbers with few common factors.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringfort_placement::{
    LeaderTransfer, MemberState, Members, ShardPlacement, Zone, leader_transfers,
};
use ringfort_raft::ReplicationState;
use ringfort_types::{Epoch, GroupId, Monotonic, NodeNumber, ReplicaId, ShardId};

use super::transfers::Transfers;

/// Time between two looks, and so between two transfers of a worker: each transfer delays the shard's writers for a moment.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The cluster must have been healthy for this long, so that nodes that fail again and again lead little.
pub(in crate::worker) const CALM_FOR: Duration = Duration::from_secs(5);
/// Nodes must have announced their free space within this time. They do so once a second.
pub(in crate::worker) const HEARD_WITHIN: Duration = Duration::from_secs(2);

/// What the transfers are computed from.
#[derive(Debug, PartialEq, Eq)]
struct Known {
    /// The epoch of the newest map.
    epoch: Epoch,
    /// The number of classes.
    classes: u32,
    /// The leader of each shard that belongs to this worker by number, in order.
    leaders: Vec<(ShardId, ReplicaId)>,
    /// Nodes that neither give nor receive: slow ones, those whose disk is almost full, and those that are given up.
    excluded: BTreeSet<NodeNumber>,
}

/// The state that a worker keeps between two checks of how leaderships are spread.
#[derive(Debug, Default)]
pub(in crate::worker) struct Spread {
    /// The time at which the next check is due.
    due: Monotonic,
    /// The time since which the cluster has been healthy.
    calm_since: Option<Monotonic>,
    /// The state in which the last check found no leadership to transfer.
    settled: Option<Known>,
}

impl Transfers<'_> {
    /// Transfers one shard, if this worker has to.
    pub(in crate::worker) fn tick_spread(&mut self, spread: &mut Spread, now: Monotonic) {
        if now < spread.due {
            return;
        }
        spread.due = now + LOOK_EVERY;
        let Some(known) = self.known_if_calm(now) else {
            spread.calm_since = None;
            return;
        };
        let calm_since = *spread.calm_since.get_or_insert(now);
        if now.since(calm_since) < CALM_FOR || spread.settled.as_ref() == Some(&known) {
            return;
        }
        let transfers = self.own_transfers(&known);
        let is_pinned = |group| {
            self.redis.pins(group)
                || self.replicas.get(group).is_ok_and(|open| open.replica.raft().is_feeding_peer())
        };
        if transfers.is_empty() {
            spread.settled = Some(known);
        } else if let Some((group, transferee)) = transfers
            .into_iter()
            .find(|(group, to)| self.follows(*group, *to) && !is_pinned(*group))
        {
            self.transfer(now, group, transferee);
        }
    }

    /// The present leaders; `None` if a shard has no leader, a node is silent or stopping, or a disk is full, because a leader needs space
    /// on its own. Nodes that are given up do not count.
    fn known_if_calm(&self, now: Monotonic) -> Option<Known> {
        let map = self.placement.map()?;
        let given_up = map.members().filter(|member| member.is_given_up);
        let mut excluded: BTreeSet<_> = given_up.map(|member| member.number).collect();
        let mut workers = self.disk.peers.workers_if_all_stay(now, HEARD_WITHIN, &excluded)?;
        if !self.disk.full_nodes(self.now, self.config.node).is_empty() {
            return None;
        }
        workers.push(self.config.workers.into());
        excluded.extend(&self.leaders.slow_nodes.slow);
        let short = self
            .disk
            .all_rooms(self.config)
            .into_iter()
            .filter(|(_, room)| room.is_short_of_disk());
        excluded.extend(short.map(|(node, _)| node));
        let classes = classes(self.config.shards, &workers);
        let leads = self.leaders.all(now, self.config, self.replicas, self.routes).into_iter();
        let leaders = leads.map(|it| Some((it.shard, it.hint.leader?))).collect::<Option<_>>()?;
        Some(Known { epoch: map.epoch(), classes, leaders, excluded })
    }

    /// The transfers that this node has to make, so that all nodes lead their share.
    fn own_transfers(&self, known: &Known) -> Vec<(GroupId, ReplicaId)> {
        let Some(map) = self.placement.map() else { return Vec::new() };
        let members = map.members_as(|member| match known.excluded.contains(&member.number) {
            true => MemberState::Down,
            false => member.state,
        });
        let transfers = transfers(map.shards(), &members, &map.sites().leader_zones, known);
        let own = map.member(self.config.node).map(|member| &member.info.name.id);
        let mine = transfers.into_iter().filter(|transfer| Some(&transfer.from) == own);
        // Moves to a better zone wait for that zone to be calm, which `zones` knows.
        let rank = map.leader_rank(self.config.node);
        let mine = mine.filter(|transfer| map.leader_rank(transfer.replica.node()) >= rank);
        mine.map(|transfer| (GroupId::of_shard(transfer.shard), transfer.replica)).collect()
    }

    /// Whether this node leads a group, and the other replica has all that is committed and can take over at once. A replica whose disk
    /// hangs still answers heartbeats, but lacks committed entries.
    pub(super) fn follows(&self, group: GroupId, transferee: ReplicaId) -> bool {
        self.replicas.get(group).is_ok_and(|open| {
            let raft = open.replica.status().raft;
            let mut peers = raft.peers.iter().filter(|peer| peer.id == transferee);
            peers.any(|peer| {
                peer.state == ReplicationState::Replicate && peer.matched >= raft.commit
            })
        })
    }
}

/// The smallest number of classes for which each class belongs to one worker on every node; `workers` has the number of workers of each
/// node. At most one class per shard.
fn classes(shards: u32, workers: &[u32]) -> u32 {
    let fits = |classes: &u32| workers.iter().all(|of| classes.is_multiple_of(*of));
    (1..shards).find(fits).unwrap_or(shards)
}

/// The transfers of all nodes, computed for each class separately.
fn transfers(
    shards: &[ShardPlacement],
    members: &Members,
    zones: &[Zone],
    known: &Known,
) -> Vec<LeaderTransfer> {
    let mut classes = BTreeMap::<u32, (Vec<_>, Vec<_>, Vec<_>)>::new();
    for (shard, leader) in &known.leaders {
        let Some(placed) = shards.get(shard.0 as usize) else { continue };
        let (ids, placements, nodes) = classes.entry(shard.0 % known.classes).or_default();
        ids.push(*shard);
        placements.push(placed.clone());
        nodes.push(placed.replica(*leader).map(|replica| replica.node.clone()));
    }
    let mut all = Vec::new();
    for (ids, placements, nodes) in classes.into_values() {
        let transfers = leader_transfers(&placements, &nodes, members, zones).into_iter();
        all.extend(transfers.map(|due| LeaderTransfer { shard: ids[due.shard.0 as usize], ..due }));
    }
    all
}

#[cfg(test)]
mod tests {
    use ringfort_placement::{Capacity, DesiredNodes, Member, Replica, Role};
    use ringfort_types::NodeId;

    use super::*;

    /// Lets nodes with these numbers of workers look in turn until none transfers anything. Each shard has a replica on every node, and
    /// `leaders` has the leading node of each shard. Returns how many shards each node leads in the end.
    fn settle(workers: &[u32], mut leaders: Vec<usize>) -> Vec<usize> {
        let name = |node: usize| NodeId::parse(&format!("n{node}")).unwrap();
        let id = |node: usize| ReplicaId::new(1, NodeNumber(u16::try_from(node).unwrap()));
        let (capacity, state) = (Capacity::ONE, MemberState::Active);
        let member = |node| Member { id: name(node), zone: Zone::default(), capacity, state };
        let members = Members::new((0..workers.len()).map(member)).unwrap();
        let on = |node| {
            let (id, node) = (id(node), name(node));
            Replica { id, node, role: Role::Voter, quarantined: false }
        };
        let placed =
            ShardPlacement::new((0..workers.len()).map(on).collect(), DesiredNodes::default());
        let placements = vec![placed; leaders.len()];
        let classes = classes(u32::try_from(leaders.len()).unwrap(), workers);
        for _ in 0..=leaders.len() {
            let mut given = 0;
            for (node, of) in workers.iter().enumerate() {
                for own in 0..*of {
                    let all = (0..).map(ShardId).zip(leaders.iter().map(|node| id(*node)));
                    let leaders_known = all.filter(|(shard, _)| shard.0 % of == own).collect();
                    let known = Known {
                        epoch: Epoch(1),
                        classes,
                        leaders: leaders_known,
                        excluded: BTreeSet::new(),
                    };
                    let mut due = transfers(&placements, &members, &[], &known).into_iter();
                    if let Some(due) = due.find(|due| due.from == name(node)) {
                        leaders[due.shard.0 as usize] = due.replica.node().0.into();
                        given += 1;
                    }
                }
            }
            if given == 0 {
                return (0..workers.len())
                    .map(|node| leaders.iter().filter(|leader| **leader == node).count())
                    .collect();
            }
        }
        panic!("nodes with {workers:?} workers go on handing over: {leaders:?}");
    }

    /// Workers of different nodes must compute over the same sets of shards. Otherwise a shard moves back and forth for ever.
    #[test]
    fn transfers_end_between_nodes_with_different_numbers_of_workers() {
        settle(&[2, 1, 1], vec![0, 1, 0, 1]);
        for workers in [[1, 1, 1], [2, 1, 1], [4, 2, 2], [2, 3, 4], [1, 8, 3]] {
            let counts = settle(&workers, vec![0; 64]);
            assert!(
                counts.iter().all(|count| (16..=24).contains(count)),
                "{workers:?}: {counts:?}"
            );
        }
        // No two shards are in one class.
        assert_eq!(settle(&[7, 11, 13], vec![0; 64]), [64, 0, 0]);
    }
}
