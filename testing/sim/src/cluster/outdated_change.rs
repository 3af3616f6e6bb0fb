//! A script in which a membership change arrives after its group has changed. Random faults hardly ever delay a change for that long.

use ringfort_cluster::control::{Command, MembershipChange};
use ringfort_raft::{Change, Configuration};
use ringfort_types::{GroupId, ShardId};

use super::mix::SECOND;
use super::script::{id, usual_cluster};
use super::{Mutant, Run, Violation, number};

const SHARD: ShardId = ShardId(0);

/// Moves a replica, and then asks for the removal of a voter from the configuration before the move.
pub(super) fn play(seed: u64, mutant: Option<Mutant>) -> Result<(), Violation> {
    let mut run = usual_cluster(seed, 3, 1, |formed| formed);
    run.options.mutant = mutant;
    run.pass(10 * SECOND);
    let (_, outdated) = leader_and_configuration(&run);
    run.join_as(3, None).expect("a fourth node may join");
    run.command(Command::Drain(id(0))).expect("one of four nodes may be drained");
    run.until(|run| match run.holders(SHARD).any(|node| node == 0) {
        true => Err("the replica has not moved".into()),
        false => Ok(()),
    });
    run.pass(5 * SECOND);

    let (leader, current) = leader_and_configuration(&run);
    let mut followers = current.voters().iter().filter(|voter| voter.node() != number(leader));
    let kept = *followers.find(|voter| outdated.is_voter(**voter)).expect("two founders remain");
    let changes = vec![Change::Remove(kept)];
    let change =
        MembershipChange { group: GroupId::of_shard(SHARD), configuration: outdated, changes };
    run.machines[leader].process.as_mut().expect("the leader runs").handle_change(&change);
    run.plan_turns(leader);
    let end = run.now + 2 * SECOND;
    while run.now < end {
        run.step()?;
    }
    let (_, after) = leader_and_configuration(&run);
    if after != current {
        let what = format!("an outdated change has turned {current:?} into {after:?}");
        return Err(Violation { name: "changes_are_conditional", what });
    }
    Ok(())
}

fn leader_and_configuration(run: &Run) -> (usize, Configuration) {
    let leader = run.leader_of(SHARD).expect("the shard has a leader");
    let process = run.machines[leader].process.as_ref().expect("the leader runs");
    (
        leader,
        process.configuration(GroupId::of_shard(SHARD)).expect("the leader has a replica").clone(),
    )
}

#[cfg(test)]
mod tests {
    use ringfort_node::NodeGuard;

    use super::*;

    #[test]
    fn an_outdated_change_is_made_only_without_its_guard() {
        for seed in 0..3 {
            play(seed, None).unwrap();
            let mutant = Mutant::WithoutNode(NodeGuard::ChangeIsConditional);
            let name = play(seed, Some(mutant)).unwrap_err().name;
            // The simulator's own check of the copies may notice the missing voter first.
            assert!(matches!(name, "changes_are_conditional" | "changes_keep_copies"), "{name}");
        }
    }
}
