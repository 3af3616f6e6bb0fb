//! `ringfort cluster retire` of a node that runs.

use crate::command_line::backup::support::{Shell, cluster, until};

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
    until("the drain", || state() == "draining");
    first.kill().unwrap();
    let mut second = own.spawn("cluster retire n1 --yes");
    until("the request to stop", || {
        other.ok("kv put busy v");
        second.log_text().contains("stop the node")
    });
    other.ok("cluster drain n1 --cancel");
    until("the cancellation", || {
        let cluster = nodes.document(0, "/v1/cluster").unwrap();
        let is_active = cluster["nodes"][1]["state"] == "active";
        let is_done = cluster["tasks"].as_array().unwrap().iter().any(|it| it["state"] == "done");
        assert!(!(is_active && is_done), "{cluster}");
        is_active
    });
    until("the end of that request", || second.log_text().contains("no longer drained"));
    other.ok("cluster drain n1 --wait --timeout 90s");
    nodes.kill(1).unwrap();
    let ended = second.wait(std::time::Duration::from_secs(90)).unwrap();
    let log = second.log_text();
    assert!(ended.success() && log.contains("from cluster.seeds of n0, n2, n3,"), "{log}");
    assert!(other.ok("cluster retire n1").text().contains("Node n1 is retired"));
    other.ok("health --wait --timeout 90s");
    assert_eq!(other.ok("kv get k").text(), "v");
}
