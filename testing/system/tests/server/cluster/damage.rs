//! Damage on one disk of three: the cluster mends it without a hand.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::{Cluster, node_id, wait_until};
use serde_json::Value;

use crate::server::with_small_segments;

/// The longest until everything is replaced, on a shared machine.
const TIMEOUT: Duration = Duration::from_secs(60);
const HURT: usize = 2;

fn put_all(http: &mut HttpClient, keys: std::ops::Range<u32>) -> Result<()> {
    for key in keys {
        // Elections may take several rounds.
        wait_until("a write to be acknowledged", TIMEOUT, || {
            let response = http.put(&format!("key-{key}"), key.to_string().as_bytes())?;
            ensure!(matches!(response.status, 200 | 503 | 504), "key-{key}: {response:?}");
            Ok((response.status == 200).then_some(()))
        })?;
    }
    Ok(())
}

/// The hurt node's replicas, as a node's map has them: shards and ids.
fn replicas(cluster: &Cluster, at: usize) -> Result<BTreeSet<(u64, u64)>> {
    let document = cluster.document(at, "/v1/cluster/shards")?;
    let shards = document["shards"].as_array().context("a map without shards")?;
    let hurt = node_id(HURT);
    let mine = |shard: &Value| {
        let mut replicas = shard["replicas"].as_array()?.iter();
        let mine = replicas.find(|replica| replica["node"] == hurt.as_str())?;
        Some((shard["shard"].as_u64()?, mine["id"].as_u64()?))
    };
    Ok(shards.iter().filter_map(mine).collect())
}

/// Loses what a node's log has between its first and its last pages.
fn lose_most_of_the_log(cluster: &Cluster) -> Result<()> {
    let mut hit = 0;
    for file in fs::read_dir(cluster.node(HURT).data_dir())? {
        let path: PathBuf = file?.path();
        let is_segment = path.extension().is_some_and(|extension| extension == "seg");
        let mut content = if is_segment { fs::read(&path)? } else { continue };
        let end = content.iter().rposition(|byte| *byte != 0).unwrap_or(0);
        if end > 64 << 10 {
            content[16 << 10..end - (16 << 10)].fill(0xa5);
            fs::write(&path, content)?;
            hit += 1;
        }
    }
    ensure!(hit > 0, "there is no log to be damaged");
    Ok(())
}

/// Waits until no replica is damaged, and the hurt node has others than before.
fn await_replacement(cluster: &Cluster, before: &BTreeSet<(u64, u64)>) -> Result<()> {
    wait_until("every damaged replica to be replaced", TIMEOUT, || {
        for at in cluster.live() {
            let status = cluster.document(at, "/v1/cluster")?;
            let shards = status["shards"].as_array().context("a map without shards")?;
            let whole = shards.iter().all(|shard| shard["under_replicated"] == false);
            let warnings = status["warnings"].as_array().is_none_or(Vec::is_empty);
            if !whole || !warnings || replicas(cluster, at)? == *before {
                return Ok(None);
            }
        }
        Ok(Some(()))
    })
    .with_context(|| cluster.node(HURT).log_text())
}

#[test]
fn a_node_whose_log_is_damaged_gets_everything_again() -> Result<()> {
    let mut cluster =
        Cluster::start(3, 3, |_, options| options.for_failover().set("cluster.shards", "8"))?;
    cluster.await_agreement()?;
    put_all(&mut cluster.node(0).client(), 0..150)?;
    let before = replicas(&cluster, 0)?;
    cluster.kill(HURT)?;
    lose_most_of_the_log(&cluster)?;
    put_all(&mut cluster.node(0).client(), 150..200)?;
    cluster.spawn(HURT)?;
    await_replacement(&cluster, &before)?;
    let log = cluster.node(HURT).log_text();
    ensure!(log.contains("quarantined"), "its own log says nothing of it: {log}");
    cluster.await_agreement()?;
    // It counts: with it and one other the cluster goes on, and nothing is missing.
    cluster.kill(0)?;
    cluster.await_agreement()?;
    let mut http = cluster.node(HURT).client();
    for key in 0..200 {
        let response = http.get(&format!("/v1/kv/key-{key}"))?;
        ensure!(response.body == key.to_string().as_bytes(), "key-{key}: {response:?}");
    }
    Ok(())
}

/// The hurt node's snapshots of at least so many bytes. That of the catalog is small.
fn snapshots(cluster: &Cluster, bytes_min: u64) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(cluster.node(HURT).data_dir())? {
        let path = entry?.path();
        let is_snapshot = path.extension().is_some_and(|extension| extension == "snap");
        // A running node may have removed it meanwhile.
        if is_snapshot && path.metadata().is_ok_and(|file| file.len() >= bytes_min) {
            found.push(path);
        }
    }
    Ok(found)
}

/// The group in the name of a snapshot.
fn group_of(snapshot: &Path) -> Option<&str> {
    snapshot.file_name()?.to_str()?.split('-').nth(1)
}

#[test]
fn a_node_that_changes_its_engine_gets_only_damaged_shards_from_others() -> Result<()> {
    const KEYS: u32 = 60;
    const VALUE_BYTES: u64 = 200 << 10;
    let small = |_, options| with_small_segments(options).for_failover().set("cluster.shards", "4");
    let mut cluster = Cluster::start(3, 3, small)?;
    cluster.await_agreement()?;
    let value = |key: u32| vec![u8::try_from(key).unwrap(); usize::try_from(VALUE_BYTES).unwrap()];
    let mut http = cluster.node(0).client();
    let mut put = |key: u32| -> Result<()> {
        let response = http.put(&format!("key-{key}"), &value(key))?;
        ensure!(response.status == 200, "key-{key}: {response:?}");
        Ok(())
    };
    (0..KEYS).try_for_each(&mut put)?;
    // A file counts once the log has recorded it, and a kill may come before that. The end of its predecessor proves the record.
    let mut seen = BTreeSet::new();
    let superseded = wait_until("snapshots of all shards, and a second one", TIMEOUT, || {
        (0..8).try_for_each(&mut put)?;
        seen.extend(snapshots(&cluster, VALUE_BYTES)?);
        let shards: BTreeSet<_> = seen.iter().map(|file| group_of(file)).collect();
        Ok(seen.iter().find(|file| shards.len() == 4 && !file.exists()).cloned())
    })?;
    let before = replicas(&cluster, 0)?;
    cluster.kill(HURT)?;
    let mut damaged = snapshots(&cluster, VALUE_BYTES)?;
    damaged.retain(|file| group_of(file) == group_of(&superseded));
    ensure!(!damaged.is_empty(), "{} has no successor", superseded.display());
    for file in damaged {
        let mut content = fs::read(&file)?;
        let middle = content.len() / 2;
        content[middle] ^= 1;
        fs::write(&file, content)?;
    }
    cluster.node_mut(HURT).set_options(|options| options.set("storage.engine", "lsm"));
    cluster.spawn(HURT)?;
    await_replacement(&cluster, &before)?;
    let after = replicas(&cluster, 0)?;
    ensure!(before.intersection(&after).count() == 3, "{before:?}, {after:?}");
    cluster.await_agreement()?;
    ensure!(snapshots(&cluster, 0)?.is_empty(), "old copies are still there");
    cluster.kill(0)?;
    cluster.await_agreement()?;
    let mut http = cluster.node(HURT).client();
    for key in 0..KEYS {
        let response = http.get(&format!("/v1/kv/key-{key}"))?;
        ensure!(response.body == value(key), "key-{key}: {}", response.status);
    }
    Ok(())
}
