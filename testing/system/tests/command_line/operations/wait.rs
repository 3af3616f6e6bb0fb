//! `ringfort health --wait`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use ringfort_testkit::Signal;
use ringfort_testkit::command_line::{Target, run, scripted};
use serde_json::json;

use crate::command_line::backup::support::{Shell, cluster, until};

#[test]
fn a_node_that_was_just_stopped_is_waited_for() {
    let home = tempfile::tempdir().unwrap();
    let mut nodes = cluster(3, |_, options| options.set("cluster.shards", "2"));
    let shell = Shell::new(home.path(), vec![nodes.node(0).port()]);
    assert_eq!(shell.ok("health --wait --timeout 90s -o json").json()["survives_stop"], true);
    nodes.node_mut(2).signal(Signal::STOP).unwrap();
    let frozen = shell.run("health --wait --timeout 3s").exits(3);
    assert!(!frozen.stderr.contains("no node has answered"), "{frozen:?}");
    nodes.kill(2).unwrap();
    shell.run("health --wait --timeout 300ms").exits(3).says("not done after 300ms");
    let mut waiting = shell.spawn("health --wait");
    until("the reason", || waiting.log_text().contains("n2"));
    assert!(waiting.poll().unwrap().is_none());
    nodes.spawn(2).unwrap();
    assert!(waiting.wait(Duration::from_secs(90)).unwrap().success());
    assert!(nodes.node(2).client().is_ok("/readyz?caught_up=true"));
}

#[test]
fn a_cluster_that_has_lost_its_third_node_needs_the_flag() {
    let home = tempfile::tempdir().unwrap();
    let mut nodes = cluster(3, |_, options| options.set("cluster.shards", "2"));
    let shell = Shell::new(home.path(), vec![nodes.node(0).port()]);
    shell.ok("health --wait --timeout 90s");
    shell.run("cluster remove n2 --yes").exits(3).says("runs, and holds replicas");
    nodes.kill(2).unwrap();
    shell.ok("cluster remove n2 --yes");
    let accepted = shell.ok("health --wait --accept-downtime --timeout 90s -o json");
    assert_eq!(accepted.json()["survives_stop"], false);
    shell.run("health --wait --timeout 2s").exits(3).says("pass --accept-downtime");
}

#[test]
fn a_healthy_report_is_not_enough_and_one_copy_is_not_called_safe() {
    let target = Target::start();
    target.run(&["health", "--wait", "--timeout", "90s"]).exits(3).says("pass --accept-downtime");
    let ran = target.run(&["health", "--wait", "--accept-downtime", "--timeout", "90s"]).exits(0);
    assert!(ran.text().contains("stopping a node interrupts"), "{ran:?}");

    let is_current = Arc::new(AtomicBool::new(false));
    let answer = Arc::clone(&is_current);
    let node = scripted(move |_| {
        let ok = answer.load(SeqCst);
        let checks = json!({"checks": [{"name": "caught_up", "ok": ok, "detail": "3 behind"}]});
        (if ok { "200 OK" } else { "503 Service Unavailable" }, checks.to_string())
    });
    let mut report = target.server.client().get("/v1/cluster").unwrap().json();
    report["nodes"][0]["client"] = json!(node.trim_start_matches("http://"));
    let (mut shared, mut twin) = (report.clone(), report["nodes"][0].clone());
    twin["id"] = json!("twin");
    shared["nodes"].as_array_mut().unwrap().push(twin);
    let shared = scripted(move |_| ("200 OK", shared.to_string()));
    let endpoint = scripted(move |_| ("200 OK", report.to_string()));
    let wait = |time| {
        run(&["health", "--wait", "--accept-downtime", "--timeout", time, "--endpoint", &endpoint])
    };
    wait("1s").exits(3).says("3 behind");
    is_current.store(true, SeqCst);
    wait("90s").exits(0);
    run(&["health", "--wait", "--timeout", "1s", "--endpoint", &shared])
        .exits(3)
        .says("both advertise");
}
