//! A node that returns and needs snapshots is named by all nodes until it has them.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::{Cluster, node_id, wait_until};
use ringfort_types::Lagging;

use crate::with_small_segments;

const PATIENCE: Duration = Duration::from_secs(60);
const PACE: &str = "limits.snapshot_bytes_per_second";

/// Waits until each running node warns of exactly these nodes.
fn await_lagging(cluster: &Cluster, expected: &[String]) -> Result<()> {
    cluster.live().into_iter().try_for_each(|by| {
        wait_until(&format!("node {by} to name {expected:?} as lagging"), PATIENCE, || {
            let document = cluster.document(by, "/v1/cluster")?;
            let warnings = document["warnings"].as_array().context("no warnings")?;
            let named = warnings.iter().filter_map(|warning| Lagging::parse(warning.as_str()?));
            Ok(named.map(|lagging| lagging.node).eq(expected).then_some(()))
        })
    })
}

#[test]
fn a_node_that_waits_for_snapshots_is_named_until_it_has_them() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| {
        with_small_segments(options).set("cluster.shards", "4").set(PACE, "64KiB")
    })?;
    cluster.await_agreement()?;
    cluster.kill(2)?;
    let mut client = cluster.node(0).client();
    // Overwrites make the log longer than the data, so every shard is flushed.
    for number in 0..150 {
        wait_until("a put", PATIENCE, || {
            Ok((client.put(&format!("k{}", number % 75), &vec![b'.'; 100_000])?.status == 200)
                .then_some(()))
        })?;
    }
    // It is shown as down, which says more.
    await_lagging(&cluster, &[])?;
    cluster.start_node(2)?;
    await_lagging(&cluster, &[node_id(2)])?;

    cluster.kill_all()?;
    (0..3).for_each(|node| cluster.node_mut(node).set_options(|options| options.unset(PACE)));
    cluster.start_all()?;
    let mut client = cluster.node(2).client();
    wait_until("the node to have all keys", PATIENCE, || {
        Ok(client.get("/metrics")?.text().contains("\nringfort_keys 75\n").then_some(()))
    })?;
    await_lagging(&cluster, &[])?;
    ensure!(client.get("/v1/kv/k74")?.status == 200);
    Ok(())
}
