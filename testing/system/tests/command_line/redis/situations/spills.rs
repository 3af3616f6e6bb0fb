//! A snapshot beside more writes than its leader keeps in memory.

use std::time::Duration;

use anyhow::Result;
use ringfort_testkit::{Proxy, Server, free_ports};

use super::probes::Probes;
use super::start;
use crate::command_line::backup::support::{Shell, until};
use crate::command_line::mirror::support::Pair;
use crate::command_line::redis::support::{listening, metric};

/// The new node gets the Redis probes and the restore only from the spill. Its data is all that the recovery has.
#[test]
fn a_spill_beside_a_mirror_carries_a_restore_through_a_proxy_to_the_survivor_of_a_recovery()
-> Result<()> {
    let (mut nodes, [first]) = start(|_, options| options)?;
    let (mirror_nodes, [mirror]) = start(|_, options| options)?;
    let (home, redis_port) = (tempfile::tempdir()?, free_ports(1)?[0]);
    let pair = Pair::start(home.path(), &nodes, &mirror_nodes);
    pair.east.fill("bulk/", 4, 1_000_000);
    pair.east.ok("backup create b.rfb");
    // At the lowest rate, the snapshot would take minutes.
    pair.east.fill("ballast/", 8, 1_000_000);
    let new = nodes.add(|options| listening(options, redis_port).set("cluster.shards", "1"))?;
    let proxy = Proxy::delaying(nodes.node(new).peer_port(), Duration::ZERO)?;
    nodes.node_mut(new).set_options(|it| it.set("listen.advertise_peer", &proxy.address()));
    pair.east.ok("cluster set move_rate=64KiB --yes");
    nodes.start_node(new)?;
    pair.east.ok("cluster set replication_factor=2 --yes");
    let sent = r#"ringfort_peer_sent_bytes_total{peer="n1",channel="snapshots"}"#;
    until("the snapshot", || metric(nodes.node(0), sent).is_ok_and(|bytes| bytes > 32 << 10));

    first.store()?;
    pair.east.ok("kv put bulk/000000 undone");
    pair.east.ok("backup restore b.rfb --prefix bulk/ --replace --yes");
    until("a spill with all of those writes", || {
        assert_eq!(pair.east.http().put("ballast", &vec![1; 2_000_000]).unwrap().status, 200);
        spill_bytes(nodes.node(0)) > 6 << 20
    });
    let snapshots = metric(nodes.node(0), "ringfort_raft_snapshots_begun_total")?;
    proxy.cut();
    proxy.mend();
    pair.east.ok("cluster set move_rate=auto --yes");
    until("the second voter", || {
        let replicas = &nodes.document(0, "/v1/cluster/shards").unwrap()["shards"][0]["replicas"];
        (0..2).all(|at| matches!(replicas[at]["role"].as_str(), Some("leader" | "follower")))
    });
    assert_eq!(metric(nodes.node(0), "ringfort_raft_snapshots_begun_total")?, snapshots);
    // This write needs both nodes.
    pair.east.ok("kv put bulk/last 1");
    pair.west.catches_up();
    let expected = pair.east.values("bulk/");

    nodes.kill_all()?;
    let survivor = Shell::new(home.path(), vec![nodes.node(new).port()]);
    let directory = nodes.node(new).data_dir().display();
    survivor.ok(&format!("cluster recover --yes --data-dir {directory}"));
    nodes.start_node(new)?;
    Probes { http_port: survivor.ports[0], redis_port }.check()?;
    assert!(survivor.values("bulk/") == expected);
    pair.west.ok("mirror promote --accept-loss");
    assert!(pair.west.values("bulk/") == expected);
    mirror.check()
}

fn spill_bytes(node: &Server) -> u64 {
    let files = std::fs::read_dir(node.data_dir()).unwrap().map(Result::unwrap);
    let spills = files.filter(|file| file.file_name().to_string_lossy().starts_with("spill-"));
    spills.map(|file| file.metadata().unwrap().len()).sum()
}
