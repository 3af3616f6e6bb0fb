//! `ringfort cluster retire` of a node that runs.

use ringfort_testkit::Process;

use crate::command_line::backup::support::{Shell, cluster, until};

/// Waits for something that a command causes. If the command ends instead, the failure shows its output.
fn until_running(what: &str, command: &mut Process, mut holds: impl FnMut(&str) -> bool) {
    until(what, || {
        let (ended, log) = (command.poll().unwrap(), command.log_text());
        assert!(ended.is_none(), "the command has ended with {ended:?} before {what}: {log}");
        holds(&log)
    });
}

#[test]
fn an_interrupted_retirement_continues_even_through_the_retired_node() {
    let home = tempfile::tempdir().unwrap();
    let mut nodes = cluster(4, |_, options| options.set("cluster.shards", "4"));
    let [other, own] = [0, 1].map(|node| Shell::new(home.path(), vec![nodes.node(node).port()]));
    let state = || other.ok("cluster nodes -o json").json()["nodes"][1]["state"].clone();
    other.ok("kv put k v");
    own.run("cluster retire n9 --yes").exits(3).says("no node n9");
    own.run("cluster retire n1").exits(2).says("--yes");
    own.ok("cluster retire n1 --dry-run").says("nothing was changed");
    assert_ne!(state(), "draining");

    let mut first = own.spawn("cluster retire n1 --yes");
    until_running("the drain", &mut first, |_| state() == "draining");
    first.kill().unwrap();
    let mut second = own.spawn("cluster retire n1 --yes");
    until_running("the request to stop", &mut second, |log| {
        other.ok("kv put busy v");
        log.contains("stop the node")
    });
    other.ok("cluster drain n1 --cancel");
    until("the cancellation", || {
        let cluster = nodes.document(0, "/v1/cluster").unwrap();
        let is_active = cluster["nodes"][1]["state"] == "active";
        let is_done = cluster["tasks"].as_array().unwrap().iter().any(|it| it["state"] == "done");
        assert!(!(is_active && is_done), "{cluster}");
        is_active
    });
    until_running("the end of that request", &mut second, |log| log.contains("no longer drained"));
    other.ok("cluster drain n1 --wait --timeout 90s");
    nodes.kill(1).unwrap();
    let ended = second.wait(std::time::Duration::from_secs(90));
    let log = second.log_text();
    assert!(
        ended.is_ok_and(|it| it.success()) && log.contains("from cluster.seeds of n0, n2, n3,"),
        "{log}"
    );
    assert!(other.ok("cluster retire n1").text().contains("Node n1 is retired"));
    other.ok("health --wait --timeout 90s");
    assert_eq!(other.ok("kv get k").text(), "v");
}

#[test]
fn backups_do_not_stop_unnoticed_with_the_last_node_that_has_a_target() {
    let home = tempfile::tempdir().unwrap();
    let target = home.path().join("b");
    let mut nodes = cluster(4, |node, options| match (node, options.set("cluster.shards", "2")) {
        (3, options) => options.set("backup.target", target.to_str().unwrap()),
        (_, options) => options,
    });
    let shell = Shell::new(home.path(), vec![nodes.node(0).port()]);
    let schedule = || shell.ok("backup schedule -o json").json();
    shell.ok("backup schedule --on --continuous");
    until("a continuous backup", || {
        let record = schedule();
        record["last_scheduled"]["node"] == "n3" && record["run"]["ended_unix_ms"].is_null()
    });
    until("the refusal", || {
        shell.run("cluster retire n3 --dry-run").stderr.contains("only node n3 has backup.target")
    });

    nodes.kill(3).unwrap();
    shell.ok("cluster remove n3 --yes");
    let warning = "no node has the setting backup.target";
    until("the warning", || shell.run("cluster status").text().contains(warning));
    assert!(schedule()["run"]["ended_unix_ms"].is_u64());
    let restore = shell.run("backup restore --dry-run").exits(2);
    assert!(!restore.stderr.contains("does not answer"), "{restore:?}");
    restore.says("Node n3 has stored the newest scheduled backup as");
}
