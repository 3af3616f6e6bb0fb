//! Nodes that come back at other addresses.

use std::time::Duration;

use anyhow::{Result, ensure};
use ringfort_testkit::{Cluster, free_ports, node_id, wait_until};

/// The longest for a node to be ready and known where it is, on a shared machine.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Where a node is, as another one has it.
pub(super) fn peer_of(cluster: &Cluster, at: usize, node: usize) -> Result<String> {
    let document = cluster.document(at, "/v1/cluster/nodes")?;
    let nodes = document["nodes"].as_array().into_iter().flatten();
    let found = nodes.into_iter().find(|known| known["id"] == node_id(node).as_str());
    Ok(found.and_then(|known| known["peer"].as_str()).unwrap_or_default().to_owned())
}

/// Every live node knows it there.
fn await_known(cluster: &Cluster, node: usize) -> Result<()> {
    let peer = format!("127.0.0.1:{}", cluster.node(node).peer_port());
    for at in cluster.live() {
        wait_until(&format!("{} to know {peer}", node_id(at)), TIMEOUT, || {
            Ok((peer_of(cluster, at, node)? == peer).then_some(()))
        })?;
    }
    Ok(())
}

/// The catalog has the new address, too: its leader records it once no process has answered at the old one for a while.
fn await_recorded(cluster: &Cluster) -> Result<()> {
    let epoch = |at| anyhow::Ok(cluster.document(at, "/v1/cluster")?["epoch"].as_u64());
    let before = epoch(0)?;
    for at in cluster.live() {
        wait_until("a newer catalog", TIMEOUT, || Ok((epoch(at)? > before).then_some(())))?;
    }
    Ok(())
}

fn come_back_elsewhere(cluster: &mut Cluster, node: usize) -> Result<()> {
    let port = free_ports(1)?[0];
    cluster.node_mut(node).set_options(|options| options.peer_port(port));
    cluster.spawn(node)
}

#[test]
fn a_node_at_another_address_is_ready_again_and_everybody_learns_where() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| options.for_failover())?;
    cluster.await_agreement()?;
    // From here on, only the new address changes the catalog.
    cluster.await_feature_level()?;
    cluster.kill(1)?;
    come_back_elsewhere(&mut cluster, 1)?;
    cluster.await_ready(1)?;
    await_known(&cluster, 1)?;
    await_recorded(&cluster)?;
    cluster.await_agreement()?;
    // A node that was away learns it from the catalog, and so does one that starts without having met it.
    cluster.kill(0)?;
    cluster.kill(1)?;
    cluster.spawn(0)?;
    cluster.await_ready(0)?;
    await_known(&cluster, 1)?;
    cluster.start_all()?;
    cluster.await_agreement()?;
    Ok(())
}

/// The only majority there is needs the node that moved: the catalog gets no leader before it is reached where it is.
#[test]
fn a_node_that_moved_makes_the_majority() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| options.for_failover())?;
    cluster.await_agreement()?;
    cluster.kill(2)?;
    cluster.kill(1)?;
    come_back_elsewhere(&mut cluster, 1)?;
    cluster.await_ready(1)?;
    await_known(&cluster, 1)?;
    cluster.await_agreement()?;
    let mut http = cluster.node(0).client();
    wait_until("a write to be acknowledged", TIMEOUT, || {
        let response = http.put("key", b"value")?;
        ensure!(matches!(response.status, 200 | 503 | 504), "{}", response.text());
        Ok((response.status == 200).then_some(()))
    })
}

/// A cluster is its data directories: all nodes come back elsewhere, with the seeds that they are told now.
#[test]
fn a_whole_cluster_comes_back_at_other_addresses() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| options.for_failover())?;
    cluster.await_agreement()?;
    ensure!(cluster.node(0).client().put("key", b"value")?.status == 200);
    for node in 0..3 {
        cluster.kill(node)?;
    }
    let ports = free_ports(3)?;
    let seeds: Vec<_> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let seeds = seeds.join(",");
    for (node, port) in ports.into_iter().enumerate() {
        cluster
            .node_mut(node)
            .set_options(|options| options.peer_port(port).set("cluster.seeds", &seeds));
        cluster.spawn(node)?;
    }
    for node in 0..3 {
        cluster.await_ready(node)?;
        await_known(&cluster, node)?;
    }
    cluster.await_agreement()?;
    let response = cluster.node(1).client().get("/v1/kv/key")?;
    ensure!(response.status == 200 && response.body == b"value", "{}", response.text());
    Ok(())
}
