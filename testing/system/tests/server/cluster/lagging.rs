//! A node that returns and needs snapshots is named by all nodes until it has them, and does not count as caught up.

use std::time::Duration;

use anyhow::{Result, ensure};
use ringfort_client::Cluster as Report;
use ringfort_client::status::WarningKind;
use ringfort_testkit::http::Request;
use ringfort_testkit::{Cluster, node_id, wait_until};

use crate::server::with_small_segments;

const TIMEOUT: Duration = Duration::from_secs(60);
const PACE: &str = "limits.snapshot_bytes_per_second";

/// Waits until each running node warns of exactly these nodes.
fn await_lagging(cluster: &Cluster, expected: &[String]) -> Result<()> {
    cluster.live().into_iter().try_for_each(|by| {
        wait_until(&format!("node {by} to name {expected:?} as lagging"), TIMEOUT, || {
            let report: Report = serde_json::from_value(cluster.document(by, "/v1/cluster")?)?;
            Ok(report.warned_nodes(WarningKind::Lagging).into_iter().eq(expected).then_some(()))
        })
    })
}

/// Waits until `/readyz?caught_up=true` has this status and contains this text.
fn await_caught_up(cluster: &Cluster, node: usize, status: u16, text: &str) -> Result<()> {
    wait_until(&format!("{status} with {text:?} from node {node}"), TIMEOUT, || {
        let answer = cluster.node(node).client().get("/readyz?caught_up=true")?;
        Ok((answer.status == status && answer.text().contains(text)).then_some(()))
    })
}

#[test]
fn a_new_node_has_not_caught_up_before_it_has_its_share() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| options)?;
    cluster.await_feature_level()?;
    let set = |cluster: &Cluster, body: &str| {
        wait_until("the setting", TIMEOUT, || {
            let answer = cluster.node(0).client().send(&Request {
                method: "PATCH",
                target: "/v1/cluster/settings",
                headers: &[("Content-Type", "application/json")],
                body: body.as_bytes(),
            })?;
            Ok((answer.status < 300).then_some(()))
        })
    };
    set(&cluster, r#"{"balancer":"paused"}"#)?;
    let new = cluster.add(|options| options)?;
    cluster.start_node(new)?;
    await_caught_up(&cluster, new, 503, "has not received its share")?;
    set(&cluster, r#"{"balancer":"on"}"#)?;
    (0..=new).try_for_each(|node| await_caught_up(&cluster, node, 200, "up to date"))
}

#[test]
fn a_node_that_waits_for_snapshots_is_named_until_it_has_them() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| {
        with_small_segments(options.for_failover()).set("cluster.shards", "4").set(PACE, "64KiB")
    })?;
    cluster.await_agreement()?;
    cluster.kill(2)?;
    let mut client = cluster.node(0).client();
    // Overwrites make the log longer than the data, so every shard is flushed.
    for number in 0..150 {
        wait_until("a put", TIMEOUT, || {
            Ok((client.put(&format!("k{}", number % 75), &vec![b'.'; 100_000])?.status == 200)
                .then_some(()))
        })?;
    }
    // It is shown as down, which says more.
    await_lagging(&cluster, &[])?;
    await_caught_up(&cluster, 0, 200, "up to date")?;
    cluster.start_node(2)?;
    // It is ready, but a rolling restart must not go on: not even at the first moment.
    wait_until("the check to fail alone", TIMEOUT, || {
        let answer = cluster.node(2).client().get("/readyz?caught_up=true")?;
        ensure!(answer.status == 503, "{}", answer.text());
        Ok(answer.text().contains("not ready: caught_up").then_some(()))
    })?;
    await_lagging(&cluster, &[node_id(2)])?;
    ensure!(cluster.node(2).client().get("/readyz?caught_up=true")?.status == 503);

    cluster.kill_all()?;
    (0..3).for_each(|node| cluster.node_mut(node).set_options(|options| options.unset(PACE)));
    cluster.start_all()?;
    let mut client = cluster.node(2).client();
    wait_until("the node to have all keys", TIMEOUT, || {
        Ok(client.get("/metrics")?.text().contains("\nringfort_keys 75\n").then_some(()))
    })?;
    await_lagging(&cluster, &[])?;
    await_caught_up(&cluster, 2, 200, "up to date")?;
    ensure!(client.get("/v1/kv/k74")?.status == 200);
    Ok(())
}
