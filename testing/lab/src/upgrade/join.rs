//! A fourth node that joins the upgraded cluster, and gets its share of the replicas.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use ringfort_testkit::http::Response;
use ringfort_testkit::{Cluster, Server, node_id, retry};
use serde_json::Value;

use super::{Rows, millis, step};
use crate::launcher::{Launcher, NODES, running};

/// The maximum time from the last upgrade until the fourth node has its share.
const SHARE_TIMEOUT: Duration = Duration::from_secs(300);
/// The greatest difference between the share of the fourth node and an equal share.
const SHARE_TOLERANCE: f64 = 0.1;

/// Starts the fourth node, without waiting until it serves.
pub(super) fn start(cluster: &mut Cluster, launcher: &Launcher) -> anyhow::Result<()> {
    step("start a fourth node");
    let node = cluster.add(|options| launcher.configure(options))?;
    cluster.spawn(node)
}

/// Waits until the fourth node has its share of the replicas, and checks that a node could be drained.
pub(super) fn await_share(cluster: &mut Cluster) -> anyhow::Result<Rows> {
    step("wait until the fourth node has joined");
    let begun = Instant::now();
    cluster.await_ready(NODES)?;
    let serves_after = begun.elapsed();
    let replicas = |node: &Value| node["replicas"].as_u64().unwrap_or_default();
    let (own, all) = retry("the fourth node to receive its share", SHARE_TIMEOUT, || {
        let document = cluster.document(0, "/v1/cluster/nodes")?;
        let nodes = document["nodes"].as_array().context("the answer has no nodes")?;
        let is_fourth = |node: &&Value| node["id"] == node_id(NODES) && node["state"] == "active";
        let fourth = nodes.iter().find(is_fourth).with_context(|| document.to_string())?;
        Ok((replicas(fourth), nodes.iter().map(replicas).sum::<u64>()))
    })?;
    let share_after = begun.elapsed();
    let share = own as f64 * (NODES + 1) as f64 / all as f64;
    ensure!((share - 1.0).abs() <= SHARE_TOLERANCE, "the fourth node has {own} of {all} replicas");
    for node in running(cluster) {
        let answer = drain(node, "?dry_run=true")?;
        ensure!(answer.status == 200, "the dry run of a drain failed: {}", answer.text());
    }
    Ok(vec![
        ("last upgrade until the fourth node served", millis(serves_after)),
        ("last upgrade until it had its share", millis(share_after)),
        ("replicas of the fourth node", format!("{own} of {all}")),
    ])
}

/// Asks a node to drain the first node.
pub(super) fn drain(node: &Server, query: &str) -> anyhow::Result<Response> {
    let path = format!("/v1/cluster/nodes/{}/drain{query}", node_id(0));
    Ok(node.client().send_json("POST", &path, "{}")?)
}
