//! Puts of new keys, and the check of all values.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use ringfort_testkit::http::Request;
use serde_json::json;

use super::nodes::{Change, Nodes};

/// The number of keys that one batch reads.
const BATCH_KEYS: usize = 1_000;

/// Writes a new key.
pub(super) fn put(nodes: &Nodes, client: usize, number: usize) -> anyhow::Result<Change> {
    let key = format!("client-{client}-{number}");
    let value = format!("value {number} of client {client}");
    let target = &format!("/v1/kv/{key}");
    let answer =
        nodes.send(&Request { method: "PUT", target, headers: &[], body: value.as_bytes() })?;
    let version = answer["version"].as_u64().with_context(|| format!("no version in {answer}"))?;
    Ok(Change { key, version, value })
}

/// The last acknowledged change of each key.
fn latest(changes: &[Change]) -> Vec<&Change> {
    let mut latest = BTreeMap::new();
    for change in changes {
        let known = latest.entry(&change.key).or_insert(change);
        if change.version > known.version {
            *known = change;
        }
    }
    latest.into_values().collect()
}

/// Checks that each key has the value of its last acknowledged change.
pub(super) fn check_values(nodes: &Nodes, changes: &[Change]) -> anyhow::Result<()> {
    for some in latest(changes).chunks(BATCH_KEYS) {
        let gets: Vec<_> =
            some.iter().map(|change| json!({"op": "get", "key": change.key})).collect();
        for (change, result) in some.iter().zip(nodes.post("/v1/batch", &gets, None)?) {
            ensure!(
                result["value"] == change.value,
                "the acknowledged {change:?} is lost: {result}"
            );
        }
    }
    Ok(())
}
