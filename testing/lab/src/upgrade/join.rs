//! A fourth node that joins the upgraded cluster, and gets its share of the replicas.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use ringfort_testkit::{Cluster, node_id, retry};
use serde_json::Value;

use super::{Rows, millis, step};
use crate::launcher::{Launcher, NODES, running};

/// The maximum time from the last upgrade until the fourth node has its share.
const SHARE_TIMEOUT: Duration = Duration::from_secs(300);
/// The greatest difference between the share of the fourth node and an equal share.
const SHARE_TOLERANCE: f64 = 0.1;

/// Starts the fourth node, waits until it has its share of the replicas, and checks that a node could be drained.
pub(super) fn add_node(cluster: &mut Cluster, launcher: &Launcher) -> anyhow::Result<Rows> {
    step("let a fourth node join");
    let begun = Instant::now();
    let node = cluster.add(|options| launcher.configure(options))?;
    cluster.start_node(node)?;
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
    let drain = format!("/v1/cluster/nodes/{}/drain?dry_run=true", node_id(0));
    for node in running(cluster) {
        let answer = node.client().send_json("POST", &drain, "{}")?;
        ensure!(answer.status == 200, "the dry run of a drain failed: {}", answer.text());
    }
    Ok(vec![
        ("last upgrade until the fourth node served", millis(serves_after)),
        ("last upgrade until it had its share", millis(share_after)),
        ("replicas of the fourth node", format!("{own} of {all}")),
    ])
}
