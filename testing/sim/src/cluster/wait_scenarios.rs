//! Scripted waits for the catalog and for other nodes, as changes of accounts and of the cluster make them.

use ringfort_cluster::control::{Command, SettingsChange};
use ringfort_node::{Wait, WaitResult, Waited};
use ringfort_request::Code;
use ringfort_types::Epoch;

use super::Run;
use super::mix::{MILLI, SECOND};
use super::script::{id, usual_cluster};

fn three() -> Run {
    let mut run = usual_cluster(1, 3, 2, |formed| formed);
    run.until(Run::is_upgraded);
    run.pass(3 * SECOND);
    run
}

/// Waits on the first node. Returns the result, and how long it took.
fn wait(run: &mut Run, wait: Wait, seconds: u64) -> (WaitResult, u64) {
    let (began, machine) = (run.now, &mut run.machines[0]);
    let (now, deadline) = (machine.clock.at(began), machine.clock.at(began + seconds * SECOND));
    machine.process.as_mut().unwrap().wait(now, wait, deadline);
    loop {
        assert!(run.now - began < seconds * SECOND + 100 * MILLI, "the wait is late");
        run.must_step();
        if let Some(result) = run.machines[0].process.as_mut().unwrap().waited.take() {
            return (result, run.now - began);
        }
    }
}

fn epoch(run: &Run, node: usize) -> Epoch {
    run.machines[node].process.as_ref().unwrap().map().epoch()
}

#[test]
fn a_revocation_waits_for_a_node_until_it_has_the_epoch_or_is_silent() {
    let mut run = three();
    let next = Epoch(epoch(&run, 0).0 + 1);
    let (result, took) = wait(&mut run, Wait::Enforced(next), 4);
    let unreachable = vec![id(1), id(2)];
    assert_eq!(result, Ok(Waited::Enforced { enforced: vec![id(0)], unreachable }));
    assert!(took >= 4 * SECOND, "nodes that run are awaited until the deadline");
    run.power_off(2);
    let change = SettingsChange { moves_max: Some(1), ..SettingsChange::default() };
    let began = run.now;
    run.command(Command::Set(change)).unwrap();
    let (result, _) = wait(&mut run, Wait::Enforced(next), 30);
    let enforced = vec![id(0), id(1)];
    assert_eq!(result, Ok(Waited::Enforced { enforced, unreachable: vec![id(2)] }));
    assert!(epoch(&run, 1) >= next);
    assert!((SECOND..10 * SECOND).contains(&(run.now - began)), "{}", run.now - began);
}

#[test]
fn a_change_is_visible_on_all_nodes_after_its_wait() {
    let mut run = three();
    let next = Epoch(epoch(&run, 0).0 + 1);
    let change = SettingsChange { moves_max: Some(1), ..SettingsChange::default() };
    run.command(Command::Set(change)).unwrap();
    let (result, took) = wait(&mut run, Wait::Visible, 5);
    assert_eq!(result, Ok(Waited::Done));
    assert!(took < SECOND && (0..3).all(|node| epoch(&run, node) >= next));
}

#[test]
fn a_wait_names_what_it_lacks() {
    let mut run = three();
    assert_eq!(wait(&mut run, Wait::AllNodes, 30).0, Ok(Waited::Done));
    (1..3).for_each(|node| run.power_off(node));
    run.pass(3 * SECOND);
    let (result, took) = wait(&mut run, Wait::AllNodes, 30);
    assert!(result.unwrap_err().detail.ends_with("start or remove n1 and n2") && took < 6 * SECOND);
    assert_eq!(wait(&mut run, Wait::Confirmed, 2).0.unwrap_err().code, Code::Unavailable);
}
