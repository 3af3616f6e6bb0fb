//! A mirror whose primary has a slow node.

use ringfort_testkit::{ShimFaults, ShimOptions};

use super::support::url;
use crate::command_line::backup::support::{Shell, cluster, single, until};

/// Counts the successful requests that a node files under the operation `other`, such as the calls of a mirror.
fn other_requests(node: &Shell<'_>) -> u64 {
    let metrics = node.http().get("/metrics").unwrap().text();
    let name = r#"ringfort_requests_total{operation="other",status="200"} "#;
    metrics.lines().find_map(|line| line.strip_prefix(name)?.parse().ok()).unwrap_or(0)
}

#[test]
fn a_mirror_leaves_a_node_that_finds_itself_slow() {
    let home = tempfile::tempdir().unwrap();
    let (nodes, mirror) = (cluster(3, |_, options| options.shim(ShimOptions::default())), single());
    let (ports, west) = (nodes.ports(), Shell::new(home.path(), mirror.ports()));
    let [second, third] = [1, 2].map(|node| Shell::new(home.path(), vec![ports[node]]));
    west.ok(&format!("mirror start --from {},{}", url(ports[0]), url(ports[1])));
    west.becomes("following");
    let mut unrelated = other_requests(&second);
    let slow_disk = ShimFaults { sync_delay_us: 400_000, ..ShimFaults::default() };
    nodes.node(0).shim().unwrap().inject(slow_disk).unwrap();
    until("calls of the mirror at the second node", || {
        third.http().put("key", b"value").unwrap();
        unrelated += 1;
        other_requests(&second) > unrelated + 20
    });
    west.catches_up();
}
