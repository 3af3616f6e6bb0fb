//! Steps lead to the desired nodes, from any state of a cluster.

use ringfort_placement::{MemberState, Replica, ShardPlacement};
use ringfort_types::ShardId;
use ringfort_types::random::Random;

use crate::carry_out::{check_settled, run};
use crate::support::{World, for_seeds};

#[test]
fn steps_lead_to_the_desired_nodes_in_any_order() {
    let (mut moved, mut steps) = (0, 0);
    for_seeds(60, |mut random| {
        let mut world = World::random(&mut random, 128);
        let before = world.desired();
        world.join(&mut random);
        let target = world.desired();
        let new = before
            .iter()
            .zip(&target)
            .map(|(old, new)| new.nodes().iter().filter(|node| !old.contains(node)).count());
        let new = new.sum::<usize>();
        let (taken, copies) = run(&mut world, &mut random, usize::MAX);
        assert_eq!(copies, new, "each replica is copied once");
        assert_eq!(world.desired(), target);
        check_settled(&mut world);
        (moved, steps) = (moved + new, steps + taken);
    });
    println!("{moved} replicas moved by {steps} steps");
}

/// Whether every shard keeps a majority of sound voters without this member.
fn can_lose(world: &World, lost: usize, number: Option<usize>) -> bool {
    let gone = &world.members.as_slice()[lost].id;
    let only = |place: usize| number.is_none_or(|number| number == place);
    world.placement.shards().iter().enumerate().filter(|(place, _)| only(*place)).all(
        |(_, shard)| {
            let sound = |voter: &&Replica| {
                !voter.quarantined
                    && voter.node != *gone
                    && world.members.get(&voter.node).is_some()
            };
            2 * shard.voters().filter(sound).count() > shard.voters().count()
        },
    )
}

/// Changes one thing in the cluster. Returns what it was.
fn disturb(world: &mut World, random: &mut Random) -> &'static str {
    let mut nodes = world.nodes();
    let chosen = random.index(nodes.len());
    match random.index(8) {
        0 | 1 => {
            world.join(random);
            return "join";
        }
        2 if nodes.len() > 1 && can_lose(world, chosen, None) => {
            nodes.remove(chosen);
            world.set_members(nodes);
            return "loss";
        }
        3 if nodes.len() > 1 => nodes[chosen].state = MemberState::Draining,
        4 => nodes[chosen].state = MemberState::Down,
        5 => nodes.iter_mut().for_each(|node| node.state = MemberState::Active),
        6 => {
            world.factor = crate::support::factor(random.pick(&[1, 2, 3, 5]));
            world.set_members(nodes);
            return "replication factor";
        }
        _ => {
            let number = random.index(world.placement.shards().len());
            let voters: Vec<_> = world.placement.shards()[number].replicas().to_vec();
            let replica = random.pick(&voters);
            let holder = nodes.iter().position(|node| node.id == replica.node);
            if holder.is_none_or(|holder| !can_lose(world, holder, Some(number))) {
                return "nothing";
            }
            let shard = ShardId(u32::try_from(number).unwrap());
            world.placement.shard_mut(shard).unwrap().quarantine(replica.id);
            return "damage";
        }
    }
    world.set_members(nodes);
    "state"
}

#[test]
fn steps_end_from_any_state_that_changes_of_members_leave() {
    let mut happened = std::collections::BTreeMap::new();
    let mut half_done = 0;
    for_seeds(100, |mut random| {
        let mut world = World::random(&mut random, 48);
        for _ in 0..12 {
            *happened.entry(disturb(&mut world, &mut random)).or_insert(0) += 1;
            let steps = random.index(40);
            run(&mut world, &mut random, steps);
            let moving = |shard: &&ShardPlacement| shard.learners().next().is_some();
            half_done += world.placement.shards().iter().filter(moving).count();
        }
        let mut nodes = world.nodes();
        nodes
            .iter_mut()
            .filter(|node| node.state == MemberState::Down)
            .for_each(|node| node.state = MemberState::Active);
        if nodes.iter().all(|node| node.state == MemberState::Draining) {
            nodes[0].state = MemberState::Active;
        }
        world.set_members(nodes);
        let most = world.placement.shards().len() * 4 * (9 + 5);
        let (taken, _) = run(&mut world, &mut random, most);
        assert!(taken < most, "{taken} steps and no end");
        check_settled(&mut world);
        assert_eq!(world.over_bound(), []);
    });
    println!("{happened:?}; {half_done} moves were half done when something happened");
}
