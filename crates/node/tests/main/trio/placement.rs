//! A worker applies the placements in the catalog's map.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ringfort_cluster::control::{CatalogCopy, ClusterMap, ClusterSettings, HeldReplica};
use ringfort_disk::{Disk as _, DiskOperation};
use ringfort_engine::StoreSize;
use ringfort_node::ShardLead;
use ringfort_node::host::LeaderHint;
use ringfort_placement::{DesiredNodes, Replica, Role, ShardPlacement};
use ringfort_proto::peer::consensus::Body;
use ringfort_proto::peer::{Frame, LedGroup};
use ringfort_raft::{Change, Learner};
use ringfort_types::{Epoch, FeatureLevel, GroupId, NodeId, ReplicaId, ShardId, Term};

use super::listings::send_placements;
use super::quarantine::{DAMAGED, Damage, promote, replace, votes_again, with_damage};
use super::{SHARDS, Trio, replica};
use crate::control::formation;
use crate::feature_levels::{NEW, map};

const SHARD: ShardId = SHARDS[0];
const GROUP: GroupId = GroupId(SHARD.0 + 1);

/// Sends the damaged node a map in which the shard has a voter on each other node, and these replicas on this one.
pub(super) fn send_map(trio: &mut Trio, epoch: u64, here: &[(ReplicaId, Role)]) {
    let others = [0, 1].map(|node| (replica(1, node), Role::Voter));
    let placed = |(id, role): &(ReplicaId, Role)| Replica {
        id: *id,
        node: NodeId::parse(&format!("n{}", id.node().0)).unwrap(),
        role: *role,
        quarantined: false,
    };
    let replicas = others.iter().chain(here).map(placed).collect();
    let nowhere = || ShardPlacement::new(Vec::new(), DesiredNodes::default());
    let shards =
        [ShardPlacement::new(replicas, DesiredNodes::default()), nowhere(), nowhere(), nowhere()];
    trio.node(DAMAGED).worker().handle_placements(Epoch(epoch), &shards);
}

/// The damaged node's report of the shard.
fn held(trio: &Trio) -> Option<HeldReplica> {
    let mut reports = trio.look(DAMAGED).look().reports().into_iter();
    reports.find_map(|(group, report)| report.filter(|_| group == GROUP)).map(|report| report.held)
}

fn learner(counter: u64, replaces: Option<ReplicaId>) -> (ReplicaId, Role) {
    (replica(counter, DAMAGED), Role::Learner { replaces })
}

#[test]
fn a_replica_is_replaced_once_its_group_has_removed_it() {
    let mut trio = Trio::new(60);
    trio.write(SHARD, 300);
    let old = replica(1, DAMAGED);
    let well = Some(HeldReplica { replica: old, quarantined: false });
    // The catalog names it as damaged, but it is healthy: it stays.
    send_map(&mut trio, 1, &[(old, Role::Voter), learner(2, Some(old))]);
    trio.settle();
    assert_eq!(held(&trio), well);
    let leader = trio.elect(SHARD);
    trio.node(leader).worker().stores().propose_change(GROUP, &[Change::Remove(old)]).unwrap();
    trio.run(Duration::from_secs(5));
    send_map(&mut trio, 2, &[]);
    trio.settle();
    assert_eq!(held(&trio), well, "nothing is to take its place");
    let leader = trio.elect(SHARD);
    let (new, role) = learner(3, None);
    let change = Change::AddLearner(Learner { id: new, replaces: None });
    trio.node(leader).worker().stores().propose_change(GROUP, &[change]).unwrap();
    trio.settle();
    send_map(&mut trio, 3, &[(new, role)]);
    trio.settle();
    assert_eq!(held(&trio), Some(HeldReplica { replica: new, quarantined: false }));
    promote(&mut trio, 3);
    votes_again(&mut trio);
}

/// A node without its log must count all replicas that its map names as lost, including learners, which may have become voters. None of
/// them may be created again under the same id.
#[test]
fn a_node_without_its_log_counts_all_its_replicas_as_lost() {
    let mut trio = Trio::new(61);
    trio.write(SHARD, 300);
    lose_log(&mut trio);
    send_map(&mut trio, 1, &[(replica(1, DAMAGED), Role::Voter)]);
    replace(&mut trio, 2, 1);
    lose_log(&mut trio);
    assert_eq!(held(&trio), Some(HeldReplica { replica: replica(1, DAMAGED), quarantined: true }));
    send_map(&mut trio, 2, &[(replica(1, DAMAGED), Role::Voter)]);
    send_map(&mut trio, 3, &[(replica(2, DAMAGED), Role::Voter)]);
    assert_eq!(held(&trio), Some(HeldReplica { replica: replica(2, DAMAGED), quarantined: true }));
    replace(&mut trio, 3, 2);
    lose_log(&mut trio);
    send_map(
        &mut trio,
        3,
        &[(replica(1, DAMAGED), Role::Voter), learner(3, Some(replica(1, DAMAGED)))],
    );
    trio.settle();
    assert_eq!(held(&trio), Some(HeldReplica { replica: replica(3, DAMAGED), quarantined: true }));
    send_map(
        &mut trio,
        4,
        &[(replica(3, DAMAGED), Role::Voter), learner(4, Some(replica(3, DAMAGED)))],
    );
    trio.settle();
    assert_eq!(held(&trio), Some(HeldReplica { replica: replica(4, DAMAGED), quarantined: false }));
}

/// A replica that was added after the formation is in no list but the catalog. Without its record in the log, it is
/// lost, and nothing else would notice that.
#[test]
fn a_voter_that_the_log_does_not_contain_is_lost() {
    let mut trio = Trio::new(64);
    trio.write(SHARD, 300);
    let leader = trio.elect(SHARD);
    let old = replica(1, DAMAGED);
    trio.node(leader).worker().stores().propose_change(GROUP, &[Change::Remove(old)]).unwrap();
    trio.run(Duration::from_secs(1));
    trio.node(DAMAGED).worker().stores().drop_replica(GROUP, old).unwrap();
    trio.settle();
    assert_eq!(held(&trio), None);
    send_map(&mut trio, 1, &[learner(2, None)]);
    trio.settle();
    assert_eq!(held(&trio), Some(HeldReplica { replica: replica(2, DAMAGED), quarantined: false }));
    trio.node(DAMAGED).worker().stores().drop_replica(GROUP, replica(2, DAMAGED)).unwrap();
    trio.settle();
    send_map(&mut trio, 2, &[(replica(2, DAMAGED), Role::Voter)]);
    assert_eq!(held(&trio), Some(HeldReplica { replica: replica(2, DAMAGED), quarantined: true }));
}

/// A damaged log can name a replica that was replaced long ago. The voter that took its place is lost, and is replaced.
#[test]
fn a_replica_that_a_damaged_log_brings_back_is_replaced() {
    let mut trio = Trio::new(63);
    trio.write(SHARD, 300);
    send_map(&mut trio, 1, &[(replica(2, DAMAGED), Role::Voter)]);
    assert_eq!(held(&trio), Some(HeldReplica { replica: replica(2, DAMAGED), quarantined: true }));
    send_map(
        &mut trio,
        2,
        &[(replica(2, DAMAGED), Role::Voter), learner(3, Some(replica(2, DAMAGED)))],
    );
    trio.settle();
    assert_eq!(held(&trio), Some(HeldReplica { replica: replica(3, DAMAGED), quarantined: false }));
}

fn lose_log(trio: &mut Trio) {
    let disk = trio.kill(DAMAGED);
    for (file, _) in disk.list().unwrap() {
        disk.execute(&DiskOperation::Delete(file)).unwrap();
    }
    trio.start(DAMAGED);
}

#[test]
fn a_replica_created_later_stamps_the_level_of_the_newest_map() {
    let mut trio = with_damage(62, Damage::Quarantined);
    trio.start(DAMAGED);
    // Only this node has the new map.
    trio.node(DAMAGED).worker().handle_map(&map(1, NEW));
    replace(&mut trio, 2, 1);
    let stamped: Rc<Cell<FeatureLevel>> = Rc::default();
    let noted = Rc::clone(&stamped);
    trio.tamper = Some(Box::new(move |_, _, frame| {
        for message in frame.consensus.iter().filter(|message| message.group == GROUP.0) {
            if let Some(Body::Append(append)) = &message.body
                && let Some(entry) = append.entries.last()
                && !entry.payload.is_empty()
            {
                noted.set(FeatureLevel(entry.payload[1]));
            }
        }
        true
    }));
    for _ in 0..20 {
        let leader = trio.elect(SHARD);
        trio.write(SHARD, 100);
        assert_eq!(stamped.get(), if leader == DAMAGED { NEW } else { FeatureLevel::FLOOR });
        if leader == DAMAGED {
            return;
        }
        trio.kill(leader);
        trio.elect(SHARD);
        trio.start(leader);
    }
    panic!("the new replica never leads");
}

/// A leader is always reported with its term, so that a client can tell which of two is newer.
#[test]
fn a_node_without_a_replica_reports_the_leader_with_its_term() {
    let mut trio = Trio::new(66);
    send_placements(&mut trio);
    let (now, shard, leader) = (trio.now, ShardId(2), replica(1, 1));
    let led = LedGroup {
        group: GroupId::of_shard(shard).0,
        from: leader.0,
        term: 7,
        ..LedGroup::default()
    };
    let frame = Frame { led_groups: vec![led], ..Frame::default() };
    trio.node(0).worker().handle_frame(now, leader.node(), frame);
    let expected = LeaderHint { leader: Some(leader), term: Term(7) };
    assert_eq!(lead(&trio, 0, shard).hint, expected);
}

/// A map of three nodes in which one replica of the shard is quarantined and the other two nodes have healthy ones.
pub(super) fn map_with_damage(epoch: u64, damaged: ReplicaId) -> ClusterMap {
    map_with(epoch, damaged, |_| {})
}

/// The same with other settings.
pub(super) fn map_with(
    epoch: u64,
    damaged: ReplicaId,
    change: fn(&mut ClusterSettings),
) -> ClusterMap {
    let mut formation = formation(3);
    change(&mut formation.settings);
    let members = CatalogCopy::initial(&formation).map().unwrap().members().cloned().collect();
    let on = |node: u16| {
        let id = replica(1, node);
        let node = NodeId::parse(&format!("n{node}")).unwrap();
        Replica { id, node, role: Role::Voter, quarantined: id == damaged }
    };
    let placed = |nodes| ShardPlacement::new((0..nodes).map(on).collect(), DesiredNodes::default());
    let shards: Vec<_> = [3, 3, 0, 0].map(placed).into();
    let settings = ClusterSettings { shards: 4, ..formation.settings };
    let (epoch, cluster) = (Epoch(epoch), formation.cluster_id);
    ClusterMap::new(epoch, cluster, settings, members, BTreeMap::new(), placed(0), shards).unwrap()
}

/// What a node knows about a shard.
fn lead(trio: &Trio, node: u16, shard: ShardId) -> ShardLead {
    let mut leads = trio.look(node).look().leaders(trio.now).into_iter();
    leads.find(|lead| lead.shard == shard).unwrap()
}

/// A leader's announcement expires. Without that, other nodes would report a leader after the shard has lost its quorum.
#[test]
fn the_announcement_of_a_leader_expires() {
    let mut trio = Trio::new(67);
    send_placements(&mut trio);
    let (shard, leader) = (ShardId(2), replica(1, 1));
    let word = |term, keys: Option<u64>| {
        let led =
            LedGroup { group: GroupId::of_shard(shard).0, from: leader.0, term, keys, bytes: keys };
        Frame { led_groups: vec![led], ..Frame::default() }
    };
    let leads = |term| LeaderHint { leader: Some(leader), term: Term(term) };
    for keys in [None, Some(5)] {
        let now = trio.now;
        trio.node(0).worker().handle_frame(now, leader.node(), word(7, keys));
        trio.pass(Duration::from_secs(2));
        let size = keys.map(|keys| StoreSize { keys, bytes: keys });
        assert_eq!(lead(&trio, 0, shard), ShardLead { shard, hint: leads(7), size });
    }
    let now = trio.now;
    trio.node(0).worker().handle_frame(now, leader.node(), word(6, Some(1)));
    assert_eq!(lead(&trio, 0, shard).hint, leads(7), "an older term's leader is believed");
    trio.pass(Duration::from_secs(1));
    let no_leader = LeaderHint { leader: None, term: Term(7) };
    assert_eq!(lead(&trio, 0, shard), ShardLead { shard, hint: no_leader, size: None });
    let now = trio.now;
    trio.node(0).worker().handle_frame(now, leader.node(), word(8, None));
    assert_eq!(lead(&trio, 0, shard).hint, leads(8));
}

/// The node's own replica is quarantined, so it learns nothing from the group although it is a member.
#[test]
fn a_node_with_a_quarantined_replica_learns_the_leader_and_the_size() {
    let mut trio = with_damage(68, Damage::Quarantined);
    trio.start(DAMAGED);
    let leader = trio.elect(SHARD);
    let nothing = lead(&trio, DAMAGED, SHARD);
    assert_eq!((nothing.hint.leader, nothing.size), (None, None));
    let map = Arc::new(map_with_damage(2, replica(1, DAMAGED)));
    for node in 0..3 {
        trio.node(node).worker().handle_map(&map);
    }
    trio.until("it learns the leader", |trio| lead(trio, DAMAGED, SHARD).hint.leader.is_some());
    assert_eq!(lead(&trio, DAMAGED, SHARD), lead(&trio, leader, SHARD));
    assert!(lead(&trio, DAMAGED, SHARD).size.is_some_and(|size| size.keys > 0));
}
