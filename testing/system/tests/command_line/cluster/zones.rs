//! Changes that would give up the tolerance of a zone's loss.

use ringfort_testkit::Router;
use ringfort_testkit::command_line::executable;
use serde_json::json;

use crate::command_line::backup::support::{Shell, cluster, until};

#[test]
fn a_change_that_gives_up_the_tolerance_needs_its_flag_on_every_node_and_through_a_router() {
    let home = tempfile::tempdir().unwrap();
    let mut nodes =
        cluster(4, |node, options| options.set("node.zone", ["x", "y", "z", "x"][node]));
    let router = Router::start(&nodes.ports(), |options| options.binary(executable())).unwrap();
    let ports = [nodes.ports(), vec![router.port()]].concat();
    let shells = Vec::from_iter(ports.into_iter().map(|port| Shell::new(home.path(), vec![port])));
    for shell in &shells {
        let refused = shell.post("/v1/cluster/nodes/n1/drain", &json!({})).json();
        assert_eq!(
            json!([refused["status"], refused["cause"], refused["outcome"]]),
            json!([409, "needs_confirmation", "not_applied"])
        );
        shell.ok("cluster drain n1 --dry-run --accept-zone-risk").says("nothing was changed");
    }
    let shell = &shells[4];
    for risky in
        ["drain n1", "set-node n1 --zone x", "set replication_factor=2", "set replication_factor=4"]
    {
        for flag in ["--yes", "--dry-run"] {
            shell.run(&format!("cluster {risky} {flag}")).exits(3).says("--accept-zone-risk");
        }
        let plan = shell.ok(&format!("cluster {risky} --dry-run --accept-zone-risk"));
        assert!(plan.text().contains("no longer survives the loss"), "{plan:?}");
    }
    for safe in ["drain n3", "set-node n3 --zone y", "set-node n1 --zone w --capacity 0.01"] {
        assert!(!shell.ok(&format!("cluster {safe} --dry-run")).text().contains("survives"));
    }

    nodes.kill(1).unwrap();
    let (shell, remove) = (&shells[0], "cluster remove n1 --yes");
    until("the refusal", || shell.run(remove).stderr.contains("node in the zone y"));
    // Without a spare node, the removal only makes way for a successor.
    shell.ok("cluster drain n3");
    shell.ok("cluster remove n1 --dry-run");
    shell.ok("cluster drain n3 --cancel");
    shell.ok(&format!("{remove} --accept-zone-risk"));
}
