//! No process of the command runs without the lock.

use ringfort_testkit::command_line::{Target, executable};
use ringfort_testkit::{Router, Signal, wait_until};

use super::{Holder, TIMEOUT};

/// A shell that notes SIGTERM, and a child that ignores it. Both run until they are killed, or until the file `end` exists.
const STUBBORN: &str = r#"trap '' TERM; sleep 600 &
    trap 'echo terminated' TERM; echo "id $RINGFORT_LOCK_ID"; echo "processes $$ $!"
    until [ -e end ]; do sleep 0.1; done"#;

fn runs(process: &str) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{process}/status"));
    status.is_ok_and(|status| !status.contains("State:\tZ"))
}

/// Returns when the command runs.
fn stubborn(port: u16, flags: &str) -> Holder {
    let holder = Holder::start(port, flags, STUBBORN);
    assert!(holder.await_line("processes ").split(' ').all(runs));
    holder
}

fn is_gone(holder: &Holder) -> bool {
    !holder.await_line("processes ").split(' ').any(runs)
}

/// Waits for the end of the command, and finds its lock still there.
#[track_caller]
fn assert_gone_before_expiry(holder: &Holder, target: &Target) {
    wait_until("the end of the command", TIMEOUT, || Ok(is_gone(holder).then_some(()))).unwrap();
    let key = target.server.client().get("/v1/kv/k").unwrap();
    assert_eq!(key.text(), holder.await_line("id "));
}

#[test]
fn the_command_is_gone_before_the_lock_expires_if_the_cluster_is_unreachable() {
    let target = Target::start();
    let mut router =
        Router::start(&[target.server.port()], |options| options.binary(executable())).unwrap();
    let mut holder = stubborn(router.port(), "--ttl 10s");
    router.pause().unwrap();
    assert_gone_before_expiry(&holder, &target);
    let output = holder.exits(3);
    assert!(output.contains("terminated") && output.contains("not renewed in time"), "{output}");
}

#[test]
fn the_command_is_gone_before_the_lock_expires_if_its_holder_is_paused() {
    let target = Target::start();
    let mut holder = stubborn(target.server.port(), "--ttl 10s");
    holder.process.signal(Signal::STOP).unwrap();
    assert_gone_before_expiry(&holder, &target);

    let mut next = stubborn(target.server.port(), "--grace 0s");
    holder.process.signal(Signal::CONT).unwrap();
    assert!(holder.exits(3).contains("not renewed in time"));
    std::fs::write(next.home.path().join("end"), "").unwrap();
    next.exits(0);
}

#[test]
fn the_command_is_gone_before_the_lock_expires_if_its_holder_is_killed() {
    let target = Target::start();
    let mut holder = stubborn(target.server.port(), "--ttl 1h --grace 2s");
    holder.process.kill().unwrap();
    assert_gone_before_expiry(&holder, &target);
    holder.await_line("terminated");
}

#[test]
fn the_command_is_guarded_from_its_first_instruction() {
    let target = Target::start();
    let script = "kill -KILL $PPID; exec sh -c 'sleep 60; echo survived'";
    // The pipes of the output close when the command ends.
    let ran = super::run(target.server.port(), "--ttl 1h", script).exits(-1);
    assert_eq!(ran.text(), "");
    target.run(&["kv", "get", "k"]).exits(0);
}

#[test]
fn a_deleted_lock_stops_the_command_and_the_next_value_stays() {
    let target = Target::start();
    let mut holder = stubborn(target.server.port(), "--ttl 10s");
    target.run(&["kv", "del", "k"]).exits(0);
    target.run(&["kv", "put", "k", "other", "--if-absent"]).exits(0);
    let output = holder.exits(3);
    assert!(output.contains("terminated") && output.contains("deleted or overwritten"), "{output}");
    assert!(is_gone(&holder));
    assert_eq!(target.run(&["kv", "get", "k"]).exits(0).text(), "other");
}

#[test]
fn processes_that_the_command_leaves_behind_end_before_the_release() {
    let target = Target::start();
    let mut holder = stubborn(target.server.port(), "--grace 1s");
    std::fs::write(holder.home.path().join("end"), "").unwrap();
    let is_released = || Ok((target.server.client().get("/v1/kv/k")?.status == 404).then_some(()));
    wait_until("the release", TIMEOUT, is_released).unwrap();
    assert!(is_gone(&holder));
    holder.exits(0);
}

#[test]
fn a_restart_of_the_node_ends_neither_the_command_nor_the_wait() {
    let mut target = Target::start();
    let mut holder = stubborn(target.server.port(), "--grace 0s");
    let mut next = Holder::start(target.server.port(), "", "true");
    next.await_line("waiting");
    // The contender polls many times until the next renewal.
    let version = target.run(&["kv", "get", "k", "-o", "json"]).exits(0).json()["version"].clone();
    let is_renewed = || {
        let key = target.server.client().get("/v1/kv/k")?;
        Ok((key.header("etag") != Some(&format!("\"{version}\""))).then_some(()))
    };
    wait_until("a renewal", TIMEOUT, is_renewed).unwrap();
    target.server.kill().unwrap();
    target.server.restart().unwrap();
    std::fs::write(holder.home.path().join("end"), "").unwrap();
    assert!(!holder.exits(0).contains("terminated"));
    next.exits(0);
}
