//! An upgrade that is held: all nodes get the new version, return to the earlier version, and get the new version again. Only then is the
//! upgrade finished. The first time, the [`mirror`] gets the new version before its primary, as the manual says. The second time, it keeps
//! the earlier version.
//!
//! If both versions have the same feature level, the steps are the same, but no node holds anything and the finish changes nothing.

use anyhow::ensure;
use ringfort_testkit::{Cluster, node_id, retry};
use serde_json::{Value, json};

use super::traffic::Traffic;
use super::{NOTICE_TIMEOUT, mirror, newest_level, replace, step};
use crate::launcher::{Launcher, NODES, running};

const FINISH: &str = "/v1/cluster/upgrade/finish";

/// Upgrades both clusters with a held feature level, and returns them to the earlier version.
pub(super) fn go_back(
    cluster: &mut Cluster,
    mirror: &mut Cluster,
    traffic: &Traffic,
    old: &Launcher,
    new: &Launcher,
) -> anyhow::Result<()> {
    await_patch(cluster, "/v1/cluster/settings", r#"{"repair_after_ms":900000}"#)?;
    let earlier_level = newest_level(cluster)?;
    step("upgrade the mirror, and hold the upgrade");
    mirror::replace(mirror, new, true)?;
    upgrade_and_hold(cluster, traffic, new, earlier_level)?;
    mirror::await_following(mirror)?;
    step("change the cluster while the upgrade is held");
    await_patch(cluster, "/v1/cluster/settings", r#"{"moves_max":7}"#)?;
    await_patch(cluster, &format!("/v1/cluster/nodes/{}", node_id(0)), r#"{"capacity":1.01}"#)?;
    for node in 0..NODES {
        step(&format!("return node {} to the earlier version", node_id(node)));
        replace(cluster, traffic, node, old, false)?;
    }
    await_all(cluster, "the earlier version to serve all shards with the changes", |document| {
        let mut shards = document["shards"].as_array().into_iter().flatten();
        document["settings"]["moves_max"] == 7
            && document["nodes"][0]["capacity"] == 1.01
            && shards.all(|shard| shard["state"] == "serving" && shard["under_replicated"] == false)
    })?;
    await_patch(cluster, "/v1/cluster/settings", r#"{"moves_max":4}"#)?;
    step("return the mirror to the earlier version");
    mirror::replace(mirror, old, false)
}

/// Upgrades the primary with a held feature level, and finishes the upgrade.
pub(super) fn go_forward(
    cluster: &mut Cluster,
    mirror: &Cluster,
    traffic: &Traffic,
    new: &Launcher,
) -> anyhow::Result<()> {
    let earlier_level = newest_level(cluster)?;
    upgrade_and_hold(cluster, traffic, new, earlier_level)?;
    mirror::await_following(mirror)?;
    finish(cluster, earlier_level)?;
    traffic.await_progress()
}

/// Upgrades all nodes. An upgrade to a higher level cannot be finished before the last node has the new version.
fn upgrade_and_hold(
    cluster: &mut Cluster,
    traffic: &Traffic,
    new: &Launcher,
    earlier_level: u64,
) -> anyhow::Result<()> {
    let all: Vec<_> = (0..NODES).map(node_id).collect();
    for node in 0..NODES {
        step(&format!("upgrade node {}, and hold the upgrade", all[node]));
        replace(cluster, traffic, node, new, true)?;
        let is_same_level = newest_level(cluster)? == earlier_level;
        let earlier = if is_same_level { &all[..0] } else { &all[node + 1..] };
        let what = format!("a dry run of the finish to agree that {earlier:?} lack the level");
        retry(&what, NOTICE_TIMEOUT, || {
            let target = format!("{FINISH}?dry_run=true");
            let answer = cluster.node(0).client().send_json("POST", &target, "{}")?;
            let is_expected = if earlier.is_empty() {
                answer.status == 200
            } else {
                answer.status == 409 && names_one_of(&answer.text(), earlier)
            };
            ensure!(is_expected, "{}, {}", answer.status, answer.text());
            Ok(())
        })?;
    }
    let holders = if newest_level(cluster)? == earlier_level { Vec::new() } else { all };
    await_all(cluster, &format!("the upgrade to be held by {holders:?}"), |document| {
        document["upgrade"]["held_by"] == json!(holders)
            && document["upgrade"]["waits_for"] == json!([])
    })
}

/// Whether a text gives the earlier version of one of the nodes as the reason.
fn names_one_of(text: &str, nodes: &[String]) -> bool {
    nodes.iter().any(|node| text.contains(&format!("node {node} runs version")))
}

fn finish(cluster: &Cluster, earlier_level: u64) -> anyhow::Result<()> {
    step("finish the upgrade");
    // The earlier version may have logged the same words when it formed the cluster.
    let notices = || running(cluster).map(|node| node.log_text().matches("no way back").count());
    let before: Vec<_> = notices().collect();
    let answer = cluster.node(0).client().send_json("POST", FINISH, "{}")?;
    ensure!(answer.status == 200, "the upgrade was not finished: {}", answer.text());
    cluster.await_feature_level()?;
    if newest_level(cluster)? == earlier_level {
        return Ok(());
    }
    retry("every node to log that the way back is closed", NOTICE_TIMEOUT, || {
        let silent = notices().zip(&before).filter(|(now, before)| now == *before).count();
        ensure!(silent == 0, "{silent} nodes have not logged it");
        Ok(())
    })
}

/// Repeats a change until the first node confirms it.
fn await_patch(cluster: &Cluster, path: &str, body: &str) -> anyhow::Result<()> {
    retry(&format!("{path} to accept {body}"), NOTICE_TIMEOUT, || {
        let answer = cluster.node(0).client().send_json("PATCH", path, body)?;
        ensure!(answer.status == 200, "{}", answer.text());
        Ok(())
    })
}

/// Waits until the cluster meets a condition as each node sees it.
fn await_all(cluster: &Cluster, what: &str, holds: impl Fn(&Value) -> bool) -> anyhow::Result<()> {
    (0..NODES).try_for_each(|node| {
        retry(what, NOTICE_TIMEOUT, || {
            let document = cluster.document(node, "/v1/cluster")?;
            ensure!(holds(&document), "node {} sees {document}", node_id(node));
            Ok(())
        })
    })
}
