//! The next step of a shard in every kind of state.

use ringfort_placement::{
    Blocker, DesiredNodes, Fit, NextStep, Priority, Replica, Role, ShardPlacement, Step, next_step,
    next_step_with_room, plan,
};
use ringfort_types::{ReplicaId, ShardId};

use crate::support::{World, id, members};

/// A replica from a text: `a1` is a voter, `a1x` a damaged one, `d9>` a learner, `d9>3` one that replaces 3.
fn replica(text: &str) -> Replica {
    let (text, quarantined) = text.strip_suffix('x').map_or((text, false), |text| (text, true));
    let (name, replaces) = text.split_once('>').map_or((text, None), |(name, id)| (name, Some(id)));
    let number = |text: &str| ReplicaId(text.parse().unwrap());
    let learner = |id: &str| Role::Learner { replaces: (!id.is_empty()).then(|| number(id)) };
    let role = replaces.map_or(Role::Voter, learner);
    Replica { id: number(&name[1..]), node: id(&name[..1]), role, quarantined }
}

fn shard(replicas: &str, desired: &str) -> ShardPlacement {
    let desired = DesiredNodes::new(desired.split_whitespace().map(id));
    ShardPlacement::new(replicas.split_whitespace().map(replica).collect(), desired)
}

fn list(replicas: &[ReplicaId]) -> String {
    replicas.iter().map(|id| format!(" {id}")).collect()
}

fn describe(step: NextStep) -> String {
    match step {
        NextStep::Settled => "settled".to_owned(),
        NextStep::Take(Step::AddLearner { node, replaces: None }) => format!("add {node}"),
        NextStep::Take(Step::AddLearner { node, replaces: Some(id) }) => {
            format!("add {node} for {id}")
        }
        NextStep::Take(Step::Promote { learners }) => format!("promote{}", list(&learners)),
        NextStep::Take(Step::Remove { replicas }) => format!("remove{}", list(&replicas)),
        NextStep::Blocked(Blocker::Quorum) => "waits for a majority".to_owned(),
        NextStep::Blocked(Blocker::Node(node)) => format!("waits for {node}"),
    }
}

#[test]
fn decisions() {
    let all = "a b c d e";
    for (title, replicas, desired, nodes, expected) in [
        ("nothing to do", "a1 b2 c3", "a b c", all, "settled"),
        ("a move begins with a learner", "a1 b2 c3", "a b d", all, "add d for 3"),
        ("then it is swapped in", "a1 b2 c3 d4>3", "a b d", all, "promote 4"),
        ("and that was it", "a1 b2 d4", "a b d", all, "settled"),
        ("one move after the other", "a1 b2 c3", "a d e", all, "add d for 2"),
        ("a missing voter is one more", "a1 b2", "a b c", all, "add c"),
        ("while all live, more come before one goes", "a1 b2", "a c d", all, "add c"),
        ("but a dead one is swapped first", "a1 b2 c3", "a b d e", "a b d e", "add d for 3"),
        ("too many: one goes", "a1 b2 c3 d4", "a b c", all, "remove 4"),
        ("too many: the dead go first", "a1 b2 c3 d4 e5", "a b c", "a b c d e!", "remove 5"),
        ("too many: damage goes before all", "a1 b2x c3", "a b", all, "remove 2"),
        ("damage is repaired in place", "a1 b2x c3", "a b c", all, "add b for 2"),
        ("and swapped in place", "a1 b2x c3 b4>2", "a b c", all, "promote 4"),
        ("damage before other moves", "a1 b2 c3x", "a c d", all, "add c for 3"),
        ("damage on a node that loses it anyway", "a1 b2x c3", "a c d", all, "add d for 2"),
        ("a damaged learner goes", "a1 b2 c3 d4>3x", "a b d", all, "remove 4"),
        ("a learner that is no longer desired goes", "a1 b2 c3 d4>3", "a b c", all, "remove 4"),
        ("a learner that replaces one who stays goes", "a1 b2 c3 d4>3", "a c d", all, "remove 4"),
        ("a learner on a node that is gone goes", "a1 b2 c3 d4>3", "a b d", "a b c", "remove 4"),
        ("a learner without a voter to replace goes", "a1 b2 d4>3", "a b d", all, "remove 4"),
        ("a learner too many goes", "a1 b2 c3 d4>", "a b d", all, "remove 4"),
        (
            "a learner that is down is waited for",
            "a1 b2 c3 d4>3",
            "a b d",
            "a b c d!",
            "waits for d",
        ),
        ("a node that is down gets nothing", "a1 b2 c3", "a b d", "a b c d!", "waits for d"),
        ("another goes on meanwhile", "a1 b2 c3", "a d e", "a b c d! e", "add e for 2"),
        ("a node that is down keeps its replica", "a1 b2 c3", "a b c", "a b c!", "settled"),
        ("draining", "a1 b2 c3", "a b d", "a b c- d", "add d for 3"),
        ("a draining node still votes", "a1 b2", "b d", "a- b d", "add d for 1"),
        ("no majority, no step", "a1 b2 c3", "a d e", "a d e", "waits for a majority"),
        ("nor with damage", "a1 b2x c3x", "a b c", all, "waits for a majority"),
        ("a group of one stays closed", "a1x", "a", all, "waits for a majority"),
        ("no step that leaves no majority", "a1 b2 c3", "a c", "a b c!", "waits for c"),
        ("a group of one moves", "a1", "b", all, "add b for 1"),
        ("and ends there", "a1 b2>1", "b", all, "promote 2"),
        ("exactly two", "a1", "a b", all, "add b"),
        ("exactly two, promoted alone", "a1 b2>", "a b", all, "promote 2"),
        ("three become exactly two", "a1 b2 c3", "a b", all, "remove 3"),
        ("two become one", "a1 b2", "b", all, "remove 1"),
    ] {
        let next = describe(next_step(&shard(replicas, desired), &members(nodes)));
        assert_eq!(next, expected, "{title}: {replicas}, desired {desired}, of {nodes}");
    }
}

/// Two voters are no intermediate state.
#[test]
fn one_becomes_three_and_three_become_one() {
    let all = "a b c d e";
    for (title, replicas, desired, nodes, expected) in [
        ("the first learner", "a1", "a b c", all, "add b"),
        ("the second one", "a1 b2>", "a b c", all, "add c"),
        ("both at once", "a1 b2> c3>", "a b c", all, "promote 2 3"),
        ("then one after the other", "a1 b2 c3", "a b c d e", all, "add d"),
        ("also to four", "a1 b2 c3 d4>", "a b c d e", all, "promote 4"),
        ("a node that is down is left out", "a1", "a b c d e", "a b! c d e", "add c"),
        ("and so is its learner", "a1 b2> c3>", "a b c d e", "a b! c d e", "add d"),
        ("two others suffice", "a1 b2> c3> d4>", "a b c d e", "a b! c d e", "promote 3 4"),
        ("no others: one learner waits", "a1 b2>", "a b c", "a b c!", "waits for c"),
        ("as does one whose node is down", "a1 b2> c3>", "a b c", "a b! c", "waits for b"),
        ("a third learner is not needed", "a1 b2> c3> d4>", "a b c", all, "remove 4"),
        ("nor is a second one on a node", "a1 b2> b3>", "a b c", all, "remove 3"),
        ("one learner is damaged", "a1 b2>x c3>", "a b c", all, "remove 2"),
        ("one node left again", "a1 b2> c3>", "a b d", "a b d", "remove 3"),
        ("all left again", "a1 b2> c3>", "a", "a", "remove 2 3"),
        ("the first node drains", "a1", "b c d", "a- b c d", "add b"),
        ("it helps until the others vote", "a1 b2> c3>", "b c d", "a- b c d", "promote 2 3"),
        ("and is swapped out last", "a1 b2 c3", "b c d", "a- b c d", "add d for 1"),
        ("a begun swap ends first", "a1 b2>1", "b c d", all, "promote 2"),
        ("two founders and a third", "a1 b2", "a b c", all, "add c"),
        ("damage closes a group of one", "a1x b2> c3>", "a b c", all, "waits for a majority"),
        ("three become one", "a1 b2 c3", "b", all, "remove 1 3"),
        ("the only voter can be a new one", "a1 b2 c3", "d", all, "remove 1 2"),
        ("the live one stays", "a1 b2 c3", "d", "a b c! d", "remove 3 1"),
        ("the sound one stays", "a1 b2 c3x", "c", all, "remove 3 1"),
        ("the one that stays has to live", "a1 b2 c3", "c", "a b c!", "waits for c"),
        ("five become one", "a1 b2 c3 d4 e5", "a", all, "remove 2"),
        ("by way of three", "a1 c3 d4 e5", "a", all, "remove 3"),
        ("back to five on the way", "a1 d4 e5", "a b c d e", all, "add b"),
        ("a learner goes before voters do", "a1 b2 c3 d4>", "a", all, "remove 4"),
    ] {
        let next = describe(next_step(&shard(replicas, desired), &members(nodes)));
        assert_eq!(next, expected, "{title}: {replicas}, desired {desired}, of {nodes}");
    }
}

fn promote(learners: &[u64]) -> Step {
    Step::Promote { learners: learners.iter().copied().map(ReplicaId).collect() }
}

fn remove(replicas: &[u64]) -> Step {
    Step::Remove { replicas: replicas.iter().copied().map(ReplicaId).collect() }
}

#[test]
fn a_step_that_was_made_from_another_placement_changes_nothing() {
    for (replicas, step, next) in [
        ("a1 b2 c3", Step::AddLearner { node: id("d"), replaces: Some(ReplicaId(4)) }, 9),
        ("a1 b2 c3", Step::AddLearner { node: id("d"), replaces: None }, 3),
        ("a1 b2 c3 d4>3", Step::AddLearner { node: id("e"), replaces: Some(ReplicaId(3)) }, 9),
        ("a1 b2 c3 d4>3", Step::AddLearner { node: id("e"), replaces: Some(ReplicaId(4)) }, 9),
        ("a1 b2 c3", promote(&[3]), 9),
        ("a1 b2 d4>3", promote(&[4]), 9),
        ("a1 b2 c3", remove(&[4]), 9),
        ("a1 d4>1", remove(&[1]), 9),
        ("a1 b2 c3", remove(&[2, 4]), 9),
        ("a1 b2 c3", remove(&[2, 2]), 9),
        ("a1 b2 c3", remove(&[1, 2, 3]), 9),
        ("a1 b2> c3>", promote(&[2, 4]), 9),
        ("a1 b2> c3>", promote(&[2, 2]), 9),
        ("a1 b2> c3>1", promote(&[2, 3]), 9),
    ] {
        let mut placement = shard(replicas, "a b c");
        let before = placement.clone();
        assert!(placement.apply(&step, ReplicaId(next)).is_err(), "{replicas}: {step:?}");
        assert_eq!(placement, before);
    }
}

#[test]
fn a_plan_puts_repair_first_and_keeps_to_its_bound() {
    let mut world = World::new(members("a b c d"), 3, 4);
    for (number, (replicas, desired)) in [
        ("a1 b2 c3", "a b d"),
        ("b4 c5 d6", "a b d"),
        ("a7 b8x d9", "a b d"),
        ("a10 b11 c12 d13>12", "a b d"),
    ]
    .into_iter()
    .enumerate()
    {
        let shard_id = ShardId(u32::try_from(number).unwrap());
        *world.placement.shard_mut(shard_id).unwrap() = shard(replicas, desired);
    }
    let planned = |moves_max| {
        let steps = plan(&world.placement, &members("a b c- d"), moves_max);
        steps.iter().map(|(shard, _, priority)| (shard.0, *priority)).collect::<Vec<_>>()
    };
    let all =
        [(3, Priority::Finish), (2, Priority::Repair), (0, Priority::Drain), (1, Priority::Drain)];
    assert_eq!(planned(9), all);
    assert_eq!(planned(2), all[..2], "one has begun, so one may begin");
    assert_eq!(planned(0), all[..1], "what has begun goes on");
}

/// Node `x` lacks room, `u` has not announced any, and later letters have more than earlier ones. A node that is down is marked in `living`.
#[test]
fn decisions_when_a_node_lacks_room() {
    let (gone, spare) = ("a b c- x", "a b c- d e x");
    let zones = "a/1 b/2 c/3- d/3 e/1 x/3";
    for (title, replicas, desired, stored, living, expected) in [
        ("an active node keeps its replica", "a1 b2 c3", "a b x", "a b c d x", "", "settled"),
        ("also while it restarts", "a1 b2 c3", "a b x", "a b c d x", "a b c! d x", "settled"),
        ("no other node", "a1 b2 c3", "a b x", gone, "", "waits for x"),
        ("or none whose room is known", "a1 b2 c3", "a b x", "a b c- u x", "", "waits for x"),
        ("a move stops", "a1 b2 c3 x4>3", "a b x", gone, "", "remove 4"),
        ("before another one begins", "a1 b2 c3 x4>3", "a b x", spare, "", "remove 4"),
        ("the node with most room stands in", "a1 b2 c3", "a b x", spare, "", "add e for 3"),
        ("unless it is down", "a1 b2 c3", "a b x", spare, "a b c- d e! x", "add d for 3"),
        ("or in a zone with a replica", "a1 b2 c3", "a b x", zones, "", "add d for 3"),
        ("one that has begun goes on", "a1 b2 c3 d4>3", "a b x", spare, "", "promote 4"),
        ("and keeps the replica", "a1 b2 d4", "a b x", spare, "", "settled"),
        ("other moves do not wait", "a1 b2 c3", "a x y", "a b- c- x y", "", "add y for 2"),
        ("a repair in place needs no room", "a1 b2 x3x", "a b x", spare, "", "add x for 3"),
    ] {
        let shard = shard(replicas, desired);
        let fit = |node: &ringfort_types::NodeId| match node.as_str() {
            "x" => Fit::Lacks,
            "u" => Fit::Unknown,
            _ if shard.learners().any(|learner| learner.node == *node) => Fit::Begun,
            name => Fit::Room(name.as_bytes()[0].into()),
        };
        let living = members(if living.is_empty() { stored } else { living });
        let step = next_step_with_room(&shard, &members(stored), &living, fit);
        assert_eq!(describe(step), expected, "{title}");
    }
}
