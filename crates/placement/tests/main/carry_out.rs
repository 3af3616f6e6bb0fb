//! Carries out steps in random order, and checks what holds for every step.

use std::collections::BTreeSet;

use ringfort_placement::{
    DesiredNodes, MemberState, Members, NextStep, Replica, ShardPlacement, Step, next_step, plan,
};
use ringfort_types::random::Random;
use ringfort_types::{ReplicaId, ShardId};

use crate::support::World;

/// Applies a step and checks the invariants of every step.
fn take(world: &mut World, shard: ShardId, step: &Step) {
    world.next_id += 1;
    let next_id = ReplicaId(world.next_id);
    let before = world.placement.shard(shard).unwrap().clone();
    let mut after = before.clone();
    after.apply(step, next_id).unwrap();
    check_step(&world.members, &before, &after);
    *world.placement.shard_mut(shard).unwrap() = after;
}

pub(crate) fn check_step(members: &Members, before: &ShardPlacement, after: &ShardPlacement) {
    let what = || format!("{before:?}\n{after:?}\n{members:?}");
    let alive = |replica: &&Replica| {
        let member = members.get(&replica.node);
        !replica.quarantined && member.is_some_and(|member| member.state != MemberState::Down)
    };
    let living = |shard: &ShardPlacement| shard.voters().filter(alive).count();
    for shard in [before, after] {
        assert!(2 * living(shard) > shard.voters().count(), "no majority: {}", what());
    }
    let desired = before.desired().nodes().len();
    assert!(living(after) >= living(before).min(desired), "fewer copies: {}", what());
    let ids =
        |shard: &ShardPlacement| shard.voters().map(|voter| voter.id).collect::<BTreeSet<_>>();
    let (old, new) = (ids(before), ids(after));
    let (gone, come) = (old.difference(&new).count(), new.difference(&old).count());
    match (old.len(), new.len()) {
        (1, 3) => assert!(desired > 2 && gone == 0, "{}", what()),
        (3, 1) => assert!(desired == 1 && come == 0, "{}", what()),
        _ => assert!(gone <= 1 && come <= 1, "{}", what()),
    }
    assert!(new.len() != 2 || old.len() == 2 || desired == 2, "an unintended pair: {}", what());
    assert!(new.len() <= old.len().max(desired), "{}", what());
    let count = |shard: &ShardPlacement| shard.replicas().len();
    assert!(count(after) <= count(before).max(desired + 1), "too many members: {}", what());
}

/// Takes up to `steps_max` steps, each of a random shard; returns the number of steps and of new replicas.
pub(crate) fn run(world: &mut World, random: &mut Random, steps_max: usize) -> (usize, usize) {
    let (mut taken, mut copies) = (0, 0);
    loop {
        let moves_max = 1 + random.index(8);
        let steps = plan(&world.placement, &world.members, moves_max);
        if steps.is_empty() || taken >= steps_max {
            return (taken, copies);
        }
        for (shard, step, _) in steps {
            if random.index(3) > 0 {
                take(world, shard, &step);
                taken += 1;
                copies += usize::from(matches!(step, Step::AddLearner { .. }));
            }
        }
    }
}

pub(crate) fn check_settled(world: &mut World) {
    for (number, shard) in world.placement.shards().iter().enumerate() {
        let step = next_step(shard, &world.members);
        assert_eq!(step, NextStep::Settled, "shard {number}: {shard:?}");
        let held = DesiredNodes::new(shard.replicas().iter().map(|replica| replica.node.clone()));
        assert_eq!(held, *shard.desired());
        assert_eq!(held.nodes().len(), shard.replicas().len());
        assert!(shard.replicas().iter().all(|replica| replica.is_voter() && !replica.quarantined));
    }
    world.check_spread();
    assert_eq!(world.placement.rebalance(&world.members, world.factor), []);
}
