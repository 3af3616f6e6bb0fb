//! Clusters in which nothing is wrong with any member: no node reports a problem, and leaders stay.

use ringfort_cluster::control::Addresses;
use ringfort_node::MemberInput;
use ringfort_types::BootId;

use super::Run;
use super::mix::{MILLI, SECOND};
use super::script::usual_cluster;

/// Lets time pass, during which no node may show a problem of any node.
fn pass_without_problems(run: &mut Run, time: u64) {
    let until = run.now + time;
    while run.now < until {
        run.pass(50 * MILLI);
        for shown in run.running().flat_map(|node| run.conditions(node)) {
            assert!(shown.problems.is_empty(), "seed {}: {shown:?}", run.options.seed);
        }
    }
}

#[test]
fn a_healthy_cluster_shows_no_problem_from_its_start_and_keeps_its_leaders() {
    for seed in 1..=4 {
        let mut run = usual_cluster(seed, 3, 8, |formed| formed);
        pass_without_problems(&mut run, 15 * SECOND);
        let terms = run.terms();
        pass_without_problems(&mut run, 30 * SECOND);
        assert_eq!(run.terms(), terms, "seed {seed}");
    }
}

/// The transport refuses their connections. What still reaches the members is a request to join, and answers to a search for nodes.
#[test]
fn a_second_node_of_the_same_id_and_a_copy_change_no_address_and_no_term() {
    let mut run = usual_cluster(5, 3, 8, |formed| formed);
    pass_without_problems(&mut run, 15 * SECOND);
    let terms = run.terms();
    let refused = run.join_as(0, None).unwrap_err();
    assert!(refused.contains("--replace n0"), "{refused}");
    let (second, copy) = (run.new_node(0).name, run.machines[0].info.name.clone());
    for name in [second, copy] {
        for machine in &mut run.machines {
            let addresses = Addresses { peer: "other:7401".into(), client: "other:7400".into() };
            let found = MemberInput::Discovered(name.clone(), BootId(1), addresses);
            machine.process.as_mut().unwrap().handle_member(machine.clock.at(run.now), found);
        }
        for _ in 0..100 {
            assert!((0..3).all(|node| run.has_address(node, 0)), "{name:?} is taken for the node");
            pass_without_problems(&mut run, 50 * MILLI);
        }
    }
    assert_eq!(run.terms(), terms);
    run.check();
}
