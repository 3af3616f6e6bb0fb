//! A lock whose home has no majority: what clients and operators see, and how it ends.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::{Cluster, binary, node_id, wait_until};
use serde_json::json;

use super::{assert_refused, put, txn};
use crate::server::auth::support::TIMEOUT;

/// Returns the standard output.
fn ringfort(arguments: &[&str]) -> Result<String> {
    let output = Command::new(binary::ringfort()?).args(arguments).output()?;
    println!("{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

fn locks(cluster: &Cluster) -> Result<u64> {
    cluster.document(0, "/v1/diagnostics")?["locks"]["count"].as_u64().context("no count")
}

/// Each shard has one replica. The first node has a lock on the key that is returned, and the third, which decides, is killed.
fn with_stuck_lock() -> Result<(Cluster, String)> {
    let mut cluster =
        Cluster::start(3, 1, |_, options| options.for_failover().set("cluster.shards", "64"))?;
    cluster.await_feature_level()?;
    let mut routes = Vec::new();
    for key in (0..100).map(|n| format!("k{n}")) {
        let route = cluster.document(0, &format!("/v1/cluster/route?key={key}"))?;
        routes.push((route["shard"].as_u64(), route["leader"].clone(), key));
    }
    routes.sort_by_key(|route| route.0);
    let led_by =
        |node| routes.iter().filter(move |it| it.1 == node_id(node)).map(|it| it.2.clone());
    let keys = [led_by(0).next(), led_by(1).next(), led_by(2).next_back()].map(Option::unwrap);
    let body = json!({"ops": keys.each_ref().map(|key| put(key, "half"))});
    // The transaction waits for the second node, and gives its lock up after a while. So its home has to be killed in time.
    cluster.node_mut(1).pause()?;
    wait_until("a lock that stays", TIMEOUT, || {
        let mut client = cluster.node(2).client();
        std::thread::scope(|scope| {
            let asking =
                scope.spawn(|| println!("{:?}", txn(&mut client, &body).map(|it| it.text())));
            let ends = || Ok((asking.is_finished() || locks(&cluster)? > 0).then_some(()));
            wait_until("a lock", TIMEOUT, ends).and_then(|()| cluster.kill(2))
        })?;
        let age_ms = wait_until("the lock to age or end", TIMEOUT, || {
            let oldest = &cluster.document(0, "/v1/diagnostics")?["locks"]["oldest"][0];
            Ok(Some(oldest["age_ms"].as_u64()).filter(|age| age.is_none_or(|age| age > 2500)))
        })?;
        if age_ms.is_none() {
            cluster.spawn(2)?;
            wait_until("its start", TIMEOUT, || Ok(cluster.document(2, "/version").ok()))?;
        }
        Ok(age_ms)
    })?;
    cluster.node_mut(1).resume()?;
    Ok((cluster, keys[0].clone()))
}

fn await_abort(cluster: &Cluster, key: &str) -> Result<()> {
    wait_until("the end of the lock", TIMEOUT, || Ok((locks(cluster)? == 0).then_some(())))?;
    assert_eq!(cluster.node(0).client().get(&format!("/v1/kv/{key}"))?.status, 404);
    Ok(())
}

#[test]
fn a_lock_is_shown_and_blocks_its_key_until_its_home_returns() -> Result<()> {
    let (mut cluster, key) = with_stuck_lock()?;
    let mut client = cluster.node(0).client().with_header("Ringfort-Timeout-Ms", "2000");
    for op in [put(&key, "v"), json!({"op": "get", "key": key})] {
        let refused = txn(&mut client, &json!({"ops": [op]}))?;
        assert_refused(&refused, &json!({"status": 409, "code": "conflict", "key": key}));
    }
    assert_refused(&client.put(&key, b"v")?, &json!({"status": 504}));
    assert_eq!(client.get(&format!("/v1/kv/{key}"))?.status, 504);
    let stale = client.get(&format!("/v1/kv/{key}?consistency=stale"))?;
    let age: u64 = stale.header("ringfort-staleness-ms").context("no age")?.parse()?;
    ensure!(stale.status == 404 && age > 8000, "{age}");
    assert_eq!(client.get("/v1/kv?prefix=k")?.status / 100, 5);
    ensure!(client.get("/metrics")?.text().contains("ringfort_txn_locks 1\n"));
    let endpoint = format!("--endpoint=http://127.0.0.1:{}", cluster.node(0).port());
    ensure!(ringfort(&["cluster", "locks", &endpoint])?.contains(&key));
    wait_until("the doctor's finding", TIMEOUT, || {
        Ok(ringfort(&["doctor", &endpoint])?.contains("start the nodes of shard").then_some(()))
    })?;
    cluster.start_all()?;
    await_abort(&cluster, &key)
}

#[test]
fn a_recovery_without_its_home_ends_a_lock() -> Result<()> {
    let (mut cluster, key) = with_stuck_lock()?;
    cluster.kill_all()?;
    let [a, b] =
        [0, 1].map(|node| format!("--data-dir={}", cluster.node(node).data_dir().display()));
    ensure!(ringfort(&["cluster", "recover", "--yes", &a, &b])?.contains("transaction"));
    (0..2).try_for_each(|node| cluster.spawn(node))?;
    (0..2).try_for_each(|node| cluster.await_ready(node))?;
    await_abort(&cluster, &key)
}
