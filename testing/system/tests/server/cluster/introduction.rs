//! A node that knows none of the other members finds back into its cluster.

use std::time::Duration;

use anyhow::{Result, ensure};
use ringfort_testkit::{Cluster, free_ports, wait_until};

use super::membership::{await_placed, change};

const DEADLINE: Duration = Duration::from_secs(60);

/// Without `catalog.bin`, a single founder knows only itself, and refuses the connections of the node that has taken over.
#[test]
fn a_founder_without_its_copy_of_the_catalog_learns_of_later_members() -> Result<()> {
    let mut cluster = Cluster::prepare_growing(2, 1, |_, options| options.for_failover())?;
    for node in 0..2 {
        cluster.spawn(node)?;
        cluster.await_ready(node)?;
    }
    ensure!(cluster.node(0).client().put("key", b"value")?.status == 200);
    let (status, answer) = change(&cluster, 1, "POST", "/v1/cluster/nodes/n0/drain", "{}")?;
    ensure!(status == 202, "{answer}");
    await_placed(&cluster, 1, &[1])?;
    wait_until("the founder to hold nothing", DEADLINE, || {
        let tasks = cluster.document(1, "/v1/cluster")?["tasks"].take();
        let mut tasks = tasks.as_array().into_iter().flatten();
        Ok(tasks.any(|task| task["kind"] == "drain" && task["state"] == "done").then_some(()))
    })?;
    cluster.kill(0)?;
    await_return(&mut cluster)?;
    // The founder knows no member to tell its new address. The other node finds it among its seeds.
    cluster.kill_all()?;
    let port = free_ports(1)?[0];
    let seed = format!("127.0.0.1:{port}");
    cluster.node_mut(0).set_options(|options| options.peer_port(port));
    cluster.node_mut(1).set_options(|options| options.set("cluster.seeds", &seed));
    cluster.spawn(1)?;
    await_return(&mut cluster)
}

/// Starts the founder without its copy of the catalog, and waits until it serves.
fn await_return(cluster: &mut Cluster) -> Result<()> {
    let catalog = cluster.node(0).data_dir().join("catalog.bin");
    // It may not have been written again yet.
    if catalog.exists() {
        std::fs::remove_file(catalog)?;
    }
    cluster.spawn(0)?;
    wait_until("a read through the founder", DEADLINE, || {
        let found = cluster.node(0).client().get("/v1/kv/key").ok();
        Ok(found.filter(|found| found.status == 200 && found.body == b"value").map(drop))
    })
}
