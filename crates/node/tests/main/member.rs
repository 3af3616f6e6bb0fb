//! Tests of a node's membership in its cluster.

use std::sync::Arc;
use std::time::Duration;

use ringfort_cluster::control::{ControlPlane, CreatedGroups, FormationRecord, InitialGroup};
use ringfort_node::{Member, MemberEffect};
use ringfort_proto::peer::{Frame, Gossip};
use ringfort_raft::Configuration;
use ringfort_sim_disk::SimDisk;
use ringfort_sim_node::SimNode;
use ringfort_types::{BootId, GroupId, Monotonic, NodeNumber, ReplicaId};

use super::control::formation;
use crate::support::options;

fn member(record: FormationRecord) -> Member {
    let control = ControlPlane::new(NodeNumber(0), record, None).unwrap();
    Member::new(NodeNumber(0), control, BootId(1), "1.0.0")
}

/// Runs the member and its node until a condition holds. Panics if it never does.
fn run(
    node: &mut SimNode,
    member: &mut Member,
    mut is_over: impl FnMut(&mut SimNode, &Member) -> bool,
) {
    for _ in 0..200 {
        node.pass(Duration::from_millis(50)).unwrap();
        let now = node.now;
        member.handle_tick(now);
        member.poll(now, node.worker());
        node.settle().unwrap();
        member.poll(node.now, node.worker());
        if is_over(node, member) {
            return;
        }
    }
    panic!("it never happens");
}

/// Invalid records must stop the catalog's replica. If they were skipped, the node's copy of the catalog would claim an epoch but
/// lack some of its records.
#[test]
fn invalid_catalog_records_stop_the_replica() {
    let catalog = ReplicaId::new(1, NodeNumber(0));
    let initial =
        InitialGroup { replica: catalog, configuration: Configuration::initial([catalog]) };
    let mut options = options(CreatedGroups::None);
    options.initial_groups = Arc::new([(GroupId(0), initial)].into_iter().collect());
    let started = SimNode::start(SimDisk::new(1), options, Monotonic(1_000_000));
    let mut node = started.unwrap();
    node.settle().unwrap();
    let mut first = member(formation(1));
    run(&mut node, &mut first, |_, member| member.map().epoch().0 > 1);
    let is_open = |node: &SimNode| node.look().applied_state(GroupId(0)).is_some();
    assert!(is_open(&node));
    // A node with another number of shards than its catalog.
    let mut other = formation(1);
    other.settings.shards = 5;
    let mut second = member(other);
    let mut said = Vec::new();
    run(&mut node, &mut second, |node, _| {
        said.extend(std::iter::from_fn(|| node.poll_message()));
        !is_open(node)
    });
    assert!(said.iter().any(|line| line.contains("invalid records")), "{said:?}");
    assert_eq!(second.map().epoch().0, 1, "no record was applied");
    for effect in std::iter::from_fn(|| second.poll_effect()) {
        assert!(!matches!(effect, MemberEffect::Map(map) if map.epoch().0 > 1));
    }
}

/// Warnings of other nodes are untrusted input.
#[test]
fn warnings_go_to_other_nodes_and_are_bounded_where_they_arrive() {
    let now = Monotonic(1_000_000);
    let disk = SimDisk::new(1);
    let mut node = SimNode::start(disk, options(CreatedGroups::None), now).unwrap();
    let mut first = member(formation(3));
    first.set_warnings(&["raft.reads is configured as \"x\"".to_owned()]);
    first.set_engine("lsm");
    first.handle_tick(now);
    first.poll(now, node.worker());
    let frames = std::iter::from_fn(|| first.poll_frame());
    let words: Vec<Gossip> = frames.filter_map(|(_, frame)| frame.gossip).collect();
    assert_eq!(words.len(), 2);
    assert!(words.iter().all(|word| word.warnings == ["raft.reads is configured as \"x\""]));
    assert!(words.iter().all(|word| word.engine == "lsm"));
    let mut hear = |word: Gossip| {
        let mut frame = Frame { gossip: Some(word), ..Frame::default() };
        assert_eq!(first.handle_frame(now, NodeNumber(2), &mut frame), 0);
        first.peer_status(NodeNumber(2)).unwrap().warnings.clone()
    };
    let word = words[0].clone();
    assert_eq!(hear(word.clone()), word.warnings);
    let lines = vec![format!("\u{1b}[2J\nn1: {}", "ä".repeat(10_000)); 1000];
    let heard = hear(Gossip { warnings: lines, ..word.clone() });
    assert_eq!(heard.len(), 16);
    assert!(heard.iter().all(|line| line.starts_with("[2Jn1: ä") && line.chars().count() == 600));
    let engine = format!("\u{1b}[2J {}", "x".repeat(10_000));
    assert_eq!(hear(Gossip { warnings: Vec::new(), engine, ..word }), Vec::<String>::new());
    let engine = first.engine_of(NodeNumber(2));
    assert!(engine.starts_with("[2Jxx") && engine.len() < 100, "{engine}");
    assert_eq!(first.engine_of(NodeNumber(1)), "");
}
