//! Which replicas move when nodes join and leave.

use std::collections::BTreeSet;

use ringfort_placement::{DesiredNodes, Member, MemberState, Members, ShardPlacement};
use ringfort_types::NodeId;
use ringfort_types::random::Random;

use crate::carry_out::{check_settled, run};
use crate::support::{World, for_seeds, id, member, members};

/// The replicas that move: desired nodes that were removed, and those that were added.
struct Moves {
    lost: Vec<NodeId>,
    got: Vec<NodeId>,
}

fn moves(before: &[DesiredNodes], after: &[DesiredNodes]) -> Moves {
    let missing = |from: &[DesiredNodes], other: &[DesiredNodes]| {
        let pairs = from.iter().zip(other);
        let of = |(from, other): (&DesiredNodes, &DesiredNodes)| {
            let missing = from.nodes().iter().filter(|node| !other.contains(node)).cloned();
            missing.collect::<Vec<_>>()
        };
        pairs.flat_map(of).collect()
    };
    Moves { lost: missing(before, after), got: missing(after, before) }
}

/// The sum of a series of joins or leaves.
#[derive(Default)]
struct Figures {
    events: usize,
    moved: u64,
    ideal: f64,
    /// Moves between nodes that neither came nor went.
    others: usize,
    events_with_others: usize,
    over_bound: usize,
}

impl Figures {
    fn add(&mut self, moved: usize, ideal: u64, others: usize, world: &World) {
        let equal = |member: &Member| (member.zone.clone(), member.capacity);
        let kinds: BTreeSet<_> = world.nodes().iter().map(equal).collect();
        assert!(others == 0 || kinds.len() > 1, "{others} moves between others");
        self.events += 1;
        self.moved += moved as u64;
        self.ideal += ideal as f64 / (1_u64 << 32) as f64;
        self.others += others;
        self.events_with_others += usize::from(others > 0);
        self.over_bound += usize::from(!world.over_bound().is_empty());
    }

    /// Among equal nodes of one zone nothing moves between others ([`Self::add`]). Zones and capacities may force it, as no
    /// node may stay above its bound: seldom.
    fn check(&self, what: &str) {
        println!(
            "{what}: {} events, {} replicas moved, ideal {:.1} ({:.4}); {} between others in {} events; {} with a node \
             above its bound",
            self.events,
            self.moved,
            self.ideal,
            self.moved as f64 / self.ideal,
            self.others,
            self.events_with_others,
            self.over_bound,
        );
        assert_eq!(self.over_bound, 0);
        assert!((0.97..1.02).contains(&(self.moved as f64 / self.ideal)));
        assert!(200 * self.others as u64 <= self.moved + 200, "{} of {}", self.others, self.moved);
    }
}

#[test]
fn a_join_moves_replicas_to_the_newcomer_alone() {
    let mut figures = Figures::default();
    for_seeds(60, |mut random| {
        let mut world = World::random(&mut random, 2048);
        for _ in 0..4 {
            world.settle();
            let before = world.desired();
            let grows = world.able().len() < world.factor.get();
            let empty: Vec<_> =
                world.counts().into_iter().filter(|(_, count)| *count == 0).collect();
            let newcomer = world.join(&mut random);
            world.check_spread();
            let moves = moves(&before, &world.desired());
            let share = world.shares()[&newcomer];
            // An existing node without replicas counts as a new one.
            let is_new =
                |node: &NodeId| *node == newcomer || empty.iter().any(|(id, _)| id == node);
            let others = moves.got.iter().filter(|node| !is_new(node)).count();
            let got = world.counts()[&newcomer];
            assert!(got <= share.bound(), "{got} of {share:?}");
            assert!(grows || moves.lost.len() == moves.got.len());
            figures.add(moves.got.len(), share.mean(), others, &world);
        }
    });
    figures.check("joins");
}

/// A join to N nodes moves at most 1.1 / (N + 1) of the replicas, and only to the new node. The nodes are spread
/// evenly over the zones, as an uneven spread can require more.
#[test]
fn a_join_to_3_to_50_nodes_moves_at_most_the_share_of_the_new_node() {
    for (zones, copies, shards) in [(1, 3, 256), (3, 3, 256), (5, 3, 100), (1, 5, 64), (1, 1, 30)] {
        let node = |number: usize| member(&format!("n{number}/z{}", number % zones));
        let first = Members::new((0..3.max(zones)).map(node)).unwrap();
        let mut world = World::new(first, copies, shards);
        for joining in world.nodes().len()..=50 {
            world.settle();
            let before = world.desired();
            let replicas: usize = before.iter().map(|desired| desired.nodes().len()).sum();
            let mut nodes = world.nodes();
            nodes.push(node(joining));
            world.set_members(nodes);
            let moves = moves(&before, &world.desired());
            let newcomer = id(format!("n{joining}"));
            assert!(moves.got.iter().all(|node| *node == newcomer), "{:?}", moves.got);
            // A cluster with fewer nodes than copies gets another copy of each shard. Nothing moves.
            let moved = moves.lost.len();
            assert!(10 * moved * (joining + 1) <= 11 * replicas, "{moved} of {replicas}");
            assert!(joining < copies || moves.got.len() == moved);
        }
    }
}

/// One node goes, by draining or at once.
fn leave(random: &mut Random, world: &mut World) -> Member {
    let mut nodes = world.nodes();
    let gone = nodes.remove(random.index(nodes.len()));
    if random.index(2) == 0 {
        nodes.push(Member { state: MemberState::Draining, ..gone.clone() });
    }
    world.set_members(nodes);
    gone
}

#[test]
fn a_leave_moves_what_the_leaver_had_alone() {
    let mut figures = Figures::default();
    for_seeds(60, |mut random| {
        let mut world = World::random(&mut random, 2048);
        for _ in 0..4 {
            if world.able().len() < 2 {
                break;
            }
            world.settle();
            let before = world.desired();
            // A node without replicas may receive some at any time.
            let empty = world.counts().values().any(|count| *count == 0);
            let leaver = leave(&mut random, &mut world);
            world.check_spread();
            let after = world.desired();
            assert!(after.iter().all(|desired| !desired.contains(&leaver.id)));
            let moves = moves(&before, &after);
            if empty {
                continue;
            }
            let others = moves.lost.iter().filter(|node| **node != leaver.id).count();
            let had = moves.lost.iter().filter(|node| **node == leaver.id).count() as u64;
            let refilled = if world.able().len() < world.factor.get() { 0 } else { had };
            figures.add(moves.got.len(), refilled << 32, others, &world);
        }
    });
    figures.check("leaves");
}

#[test]
fn a_node_that_joins_and_leaves_at_once_moves_nothing() {
    let (mut in_all, mut shards) = (0, 0);
    for_seeds(60, |mut random| {
        let mut world = World::random(&mut random, 512);
        let (nodes, before) = (world.nodes(), world.desired());
        world.join(&mut random);
        world.set_members(nodes);
        // Where the bound forced moves between others, they may stay.
        let moves = moves(&before, &world.desired()).got.len();
        assert!(moves <= before.len() / 50 + 1, "{moves}");
        in_all += moves;
        shards += before.len();
    });
    println!("{in_all} replicas moved of {shards} shards");
    assert!(1000 * in_all <= shards);
}

#[test]
fn a_node_that_is_drained_and_taken_back_at_once_keeps_most_of_what_it_has() {
    let (mut moved, mut held) = (0, 0);
    for_seeds(60, |mut random| {
        let mut world = World::random(&mut random, 512);
        let (mut nodes, before) = (world.nodes(), world.desired());
        let drained = random.index(nodes.len());
        let name = nodes[drained].id.clone();
        let had = world.counts()[&name];
        nodes[drained].state = MemberState::Draining;
        world.set_members(nodes.clone());
        nodes[drained].state = MemberState::Active;
        world.set_members(nodes);
        let got = moves(&before, &world.desired()).got;
        (moved, held) = (moved + got.len() as u64, held + had);
    });
    println!("{moved} replicas moved of {held}");
    assert!(10 * moved <= held);
}

/// Each replica is copied once, except those that had begun to move to the second node before its drain.
#[test]
fn a_second_drain_takes_the_first_one_into_account() {
    for_seeds(30, |mut random| {
        let mut world = World::new(members("a b c d e f g"), 3, 64);
        let held = |world: &World| {
            let desired = world.desired();
            let on = |node| desired.iter().filter(|desired| desired.contains(&id(node))).count();
            on("a") + on("b")
        };
        let drained = held(&world);
        let newest = world.next_id;
        world.set_members(members("a- b c d e f g").as_slice().to_vec());
        let steps = random.index(80);
        let (_, first) = run(&mut world, &mut random, steps);
        let replicas = world.placement.shards().iter().flat_map(ShardPlacement::replicas);
        let on_b = replicas.filter(|replica| replica.node == id("b") && replica.id.0 > newest);
        let twice = on_b.count();
        world.set_members(members("a- b- c d e f g").as_slice().to_vec());
        assert_eq!(held(&world), 0);
        let (_, second) = run(&mut world, &mut random, usize::MAX);
        check_settled(&mut world);
        assert_eq!(first + second, drained + twice);
    });
}

#[test]
fn a_node_that_is_down_keeps_what_it_has_and_gets_nothing() {
    for_seeds(60, |mut random| {
        let mut world = World::random(&mut random, 512);
        let mut nodes = world.nodes();
        if nodes.len() < 3 {
            return;
        }
        let before = world.desired();
        nodes[0].state = MemberState::Down;
        let down = nodes[0].id.clone();
        world.set_members(nodes.clone());
        assert_eq!(world.desired(), before, "nothing moves because a node is down");
        nodes.remove(1);
        world.set_members(nodes);
        for (old, new) in before.iter().zip(world.desired()) {
            assert!(old.contains(&down) || !new.contains(&down));
        }
    });
}

/// If z gives shards 0 and 1 to the newcomer, y remains above its bound, and the newcomer already has all
/// shards of y. Then z takes one of them back; none moves to e, although e has room.
#[test]
fn a_newcomer_takes_rather_than_one_that_was_there() {
    let shards = ["y z", "y z", "e z", "e z"];
    for newcomer in 0..60 {
        let mut world = World::new(members("e*300 y z"), 2, 1);
        world.set_replicas(&shards);
        let before = world.desired();
        let newcomer = format!("n{newcomer}");
        world.set_members(members(&format!("e*300 {newcomer}*900 y z")).as_slice().to_vec());
        assert_eq!(world.over_bound(), []);
        let got = moves(&before, &world.desired()).got;
        assert!(got.iter().all(|node| node.as_str() == newcomer), "{got:?}");
    }
}

#[test]
fn a_draining_node_keeps_replicas_that_no_other_node_can_take_yet() {
    let mut world = World::new(members("a b c"), 3, 8);
    let before = world.desired();
    world.set_members(members("a b c- d!").as_slice().to_vec());
    assert_eq!(world.desired(), before, "d will take it once it is up");
    world.set_members(members("a b c- d").as_slice().to_vec());
    assert!(
        world
            .desired()
            .iter()
            .all(|desired| desired.contains(&id("d")) && !desired.contains(&id("c")))
    );
    world.set_members(members("a b c-").as_slice().to_vec());
    assert!(
        world.desired().iter().all(|desired| desired.nodes().len() == 2),
        "three nodes, one to be emptied"
    );
}

#[test]
fn a_new_zone_is_used_and_its_node_takes_what_it_must() {
    let mut world = World::new(members("a/x b/x c/y d/y"), 3, 64);
    world.set_members(members("a/x b/x c/y d/y e/z").as_slice().to_vec());
    world.check_spread();
    assert_eq!(world.counts().values().copied().collect::<Vec<_>>()[4], 64);
}
