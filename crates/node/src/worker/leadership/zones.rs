//! Keeps leaders in the zones that the cluster prefers. This part owns since when the other nodes are calm, and the recent transfers.
//!
//! A leader hands its group to a voter in a better zone that is caught up, on a node that is calm. A replica on a slow node or in an unlisted zone
//! waits longer before it starts an election. It does start one in the end, because it may be the only one with all committed entries.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringfort_cluster::control::ClusterMap;
use ringfort_placement::MemberState;
use ringfort_raft::{PeerStatus, Priority, ReplicationState};
use ringfort_types::{GroupId, Index, Monotonic, NodeNumber, ReplicaId};

use super::spread::{CALM_FOR, HEARD_WITHIN};
use super::transfers::Transfers;
use crate::worker::Replicas;

/// Time between two looks.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// A look begins at most this many transfers.
const TRANSFERS_PER_LOOK: usize = 16;
/// A group is not transferred again within this time: it accepts no writes while a transfer fails.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// A replica is caught up if it has what was committed at most this long ago. Under load, a distant one never has the latest commit.
const BEHIND_MAX: Duration = Duration::from_secs(1);

/// What a worker keeps from one look to the next.
#[derive(Debug, Default)]
pub(in crate::worker) struct Zones {
    /// When the next look is due.
    due: Monotonic,
    /// The last look found zones for leaders or a slow node, so replicas may have a low priority.
    is_active: bool,
    /// Since when each node has been heard from, fast and active without a break.
    pub(in crate::worker) calm_since: BTreeMap<NodeNumber, Monotonic>,
    /// The last frame of each node from which heartbeats or their answers are due.
    heard: BTreeMap<NodeNumber, Monotonic>,
    /// A recent commit index of each group that should move, and when it was noted.
    commits: BTreeMap<GroupId, (Monotonic, Index)>,
    /// When each transfer began, until another node leads its group.
    begun: BTreeMap<GroupId, Monotonic>,
}

impl Zones {
    /// Notes a frame from a node. If the node had been silent, its period of calm starts again.
    #[inline]
    pub(in crate::worker) fn handle_frame(
        &mut self,
        now: Monotonic,
        from: NodeNumber,
        replicas: &Replicas,
    ) {
        let Some(heard) = self.heard.get_mut(&from) else { return };
        if now.since(std::mem::replace(heard, now)) > silence_max(replicas) {
            self.calm_since.remove(&from);
        }
    }
}

impl Transfers<'_> {
    /// Sets the priorities of replicas, and transfers the groups that a better zone can lead.
    pub(in crate::worker) fn tick_zones(&mut self, zones: &mut Zones, now: Monotonic) {
        if now < zones.due {
            return;
        }
        zones.due = now + LOOK_EVERY;
        let Some(map) = self.placement.map() else { return };
        let is_slow = self.leaders.slow_nodes.campaigns_late;
        let is_active = is_slow || !map.sites().leader_zones.is_empty();
        if !std::mem::replace(&mut zones.is_active, is_active) && !is_active {
            zones.heard.clear();
            return zones.calm_since.clear();
        }
        zones.commits.retain(|_, (at, _)| now.since(*at) < BEHIND_MAX);
        zones.begun.retain(|_, at| now.since(*at) < RETRY_AFTER);
        self.note_calm_nodes(zones, now, map);
        let (unlisted, own) = (map.sites().leader_zones.len(), map.leader_rank(self.config.node));
        let (mut received, mut awaited) = (BTreeMap::new(), BTreeSet::new());
        for group in self.replicas.groups().to_vec() {
            let Ok(open) = self.replicas.get_mut(group) else { continue };
            let voters = open.replica.raft().configuration().voters();
            let has_better = voters.iter().any(|voter| map.leader_rank(voter.node()) < own);
            match open.replica.leads() {
                true => awaited.extend(voters.iter().map(|voter| voter.node())),
                false => {
                    if let Some(leader) = open.replica.raft().leader().leader {
                        awaited.insert(leader.node());
                        zones.begun.remove(&group);
                    }
                }
            }
            // If only one leader zone is listed and that zone fails, no preferred voter is left, so the other voters must not delay their election.
            let is_witness = has_better && own == unlisted && unlisted > 1;
            open.replica.set_priority(if is_witness || is_slow {
                Priority::Low
            } else {
                Priority::Normal
            });
            if has_better
                && open.replica.leads()
                && !self.redis.pins(group)
                && received.values().sum::<usize>() < TRANSFERS_PER_LOOK
                && let Some(voter) = self.better_leader(zones, now, map, group, &received)
                && self.transfer(now, group, voter)
            {
                zones.begun.insert(group, now);
                *received.entry(voter.node()).or_default() += 1;
            }
        }
        awaited.remove(&self.config.node);
        let (silence_max, heard) = (silence_max(self.replicas), &mut zones.heard);
        heard.retain(|node, at| awaited.contains(node) || now.since(*at) > silence_max);
        for node in awaited {
            heard.entry(node).or_insert(now);
        }
    }

    fn note_calm_nodes(&self, zones: &mut Zones, now: Monotonic, map: &ClusterMap) {
        let earlier = std::mem::take(&mut zones.calm_since);
        let active =
            map.members().filter(|node| node.state == MemberState::Active && !node.is_given_up);
        let calm = active.map(|member| member.number).filter(|node| {
            let heard = zones.heard.get(node);
            self.disk.peers.stays(now, *node, HEARD_WITHIN)
                && heard.is_none_or(|at| now.since(*at) <= silence_max(self.replicas))
                && !self.leaders.slow_nodes.slow.contains(node)
        });
        zones.calm_since =
            calm.map(|node| (node, earlier.get(&node).copied().unwrap_or(now))).collect();
    }

    /// The voter that should take over a group that this node leads. Among equals, it is the one whose node has received the fewest.
    fn better_leader(
        &self,
        zones: &mut Zones,
        now: Monotonic,
        map: &ClusterMap,
        group: GroupId,
        received: &BTreeMap<NodeNumber, usize>,
    ) -> Option<ReplicaId> {
        if zones.begun.contains_key(&group) {
            return None;
        }
        let open =
            self.replicas.get(group).ok().filter(|open| !open.replica.raft().is_feeding_peer())?;
        let raft = open.replica.status().raft;
        let (_, commit) = *zones.commits.entry(group).or_insert((now, raft.commit));
        let desired = map.group(group)?.desired();
        let is_fit = |node: NodeNumber| {
            let since = zones.calm_since.get(&node);
            let stays = |id| desired.nodes().is_empty() || desired.contains(id);
            since.is_some_and(|since| now.since(*since) >= CALM_FOR)
                && map.leader_rank(node) < map.leader_rank(self.config.node)
                && map.member(node).is_some_and(|member| stays(&member.info.name.id))
                && self.has_disk_space(node, group)
        };
        let is_caught_up = |peer: &&PeerStatus| {
            peer.state == ReplicationState::Replicate && peer.matched >= commit
        };
        let able = raft.peers.iter().filter(is_caught_up).map(|peer| peer.id);
        able.filter(|id| raft.configuration.is_voter(*id) && is_fit(id.node()))
            .min_by_key(|id| (map.leader_rank(id.node()), received.get(&id.node())))
    }
}

/// A silence that can depose a leader may end before a connection breaks or an announcement is missed.
fn silence_max(replicas: &Replicas) -> Duration {
    replicas.settings.raft.election_timeout / 2
}
