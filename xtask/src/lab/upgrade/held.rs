//! An upgrade that is held: all nodes get the new version, return to the earlier one, and get the new one for good.

use std::path::Path;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::{NOTICE_PATIENCE, POLL, names_one_of, step};
use crate::lab::cluster::{Cluster, MEMBERS, get_json, member_name};
use crate::lab::http;
use crate::lab::process::wait_looking_every;

const HOLD: &str = "cluster.hold_upgrade=true";
const FINISH: &str = "/v1/cluster/upgrade/finish";

/// Takes the cluster there, back, and there again.
pub(super) fn go_back_and_finish(
    cluster: &mut Cluster,
    old: &Path,
    new: &Path,
) -> anyhow::Result<()> {
    // A new cluster accepts this once it has the level of its version.
    await_patch(cluster, "/v1/cluster/settings", r#"{"repair_after_ms":900000}"#)?;
    upgrade_and_hold(cluster, new)?;
    step("change the cluster while the upgrade is held");
    await_patch(cluster, "/v1/cluster/settings", r#"{"moves_max":7}"#)?;
    await_patch(cluster, &format!("/v1/cluster/nodes/{}", member_name(0)), r#"{"capacity":1.01}"#)?;
    for position in 0..MEMBERS {
        step(&format!("return node {} to the earlier version", member_name(position)));
        cluster.upgrade(position, old, &[])?;
    }
    await_all(cluster, "the earlier version to serve all shards with the changes", |document| {
        let mut shards = document["shards"].as_array().into_iter().flatten();
        document["settings"]["moves_max"] == 7
            && document["nodes"][0]["capacity"] == 1.01
            && shards.all(|shard| shard["state"] == "serving" && shard["under_replicated"] == false)
    })?;
    await_patch(cluster, "/v1/cluster/settings", r#"{"moves_max":4}"#)?;

    upgrade_and_hold(cluster, new)?;
    step("finish the upgrade");
    let (status, body) = http::post(cluster.address(0), FINISH, "{}")?;
    ensure!(status == 200, "the upgrade was not finished: {}", String::from_utf8_lossy(&body));
    await_all(cluster, "the newest feature level", |document| {
        document["upgrade"]["feature_level"] == document["upgrade"]["newest_feature_level"]
    })?;
    let logged = wait_looking_every(POLL, NOTICE_PATIENCE, || {
        let logs = (0..MEMBERS).map(|position| cluster.log(position));
        Ok(logs.collect::<anyhow::Result<Vec<_>>>()?.iter().all(|log| log.contains("no way back")))
    });
    logged.context("not every node has logged that the way back is closed")
}

/// Upgrades all nodes. Until the last one, the upgrade cannot be finished.
fn upgrade_and_hold(cluster: &mut Cluster, new: &Path) -> anyhow::Result<()> {
    let all: Vec<_> = (0..MEMBERS).map(member_name).collect();
    for position in 0..MEMBERS {
        step(&format!("upgrade node {}, and hold the upgrade", all[position]));
        cluster.upgrade(position, new, &[HOLD])?;
        let earlier = &all[position + 1..];
        let mut last = String::new();
        let refused = wait_looking_every(POLL, NOTICE_PATIENCE, || {
            let (status, body) =
                http::post(cluster.address(0), &format!("{FINISH}?dry_run=true"), "{}")?;
            last = format!("{status}, {}", String::from_utf8_lossy(&body));
            Ok(if earlier.is_empty() {
                status == 200
            } else {
                status == 409 && names_one_of(&last, earlier)
            })
        });
        refused.with_context(|| {
            format!("with the earlier nodes {earlier:?}, a dry run of the end got {last}")
        })?;
    }
    await_all(cluster, "the upgrade to be held by all", |document| {
        document["upgrade"]["held_by"] == json!(all)
            && document["upgrade"]["waits_for"] == json!([])
    })
}

/// Repeats a change until the first node confirms it.
fn await_patch(cluster: &Cluster, path: &str, body: &str) -> anyhow::Result<()> {
    let mut last = Vec::new();
    let accepted = wait_looking_every(POLL, NOTICE_PATIENCE, || {
        let status;
        (status, last) = http::patch(cluster.address(0), path, body)?;
        Ok(status == 200)
    });
    accepted.with_context(|| format!("{path} refuses {body}: {}", String::from_utf8_lossy(&last)))
}

/// Waits until the cluster meets a condition as each node sees it.
fn await_all(cluster: &Cluster, what: &str, holds: impl Fn(&Value) -> bool) -> anyhow::Result<()> {
    (0..MEMBERS).try_for_each(|position| {
        let mut last = Value::Null;
        let met = wait_looking_every(POLL, NOTICE_PATIENCE, || {
            last = get_json(cluster.address(position), "/v1/cluster")?;
            Ok(holds(&last))
        });
        met.with_context(|| format!("node {} waits for {what}: {last}", member_name(position)))
    })
}
