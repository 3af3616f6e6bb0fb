//! Large values in many shards, under a limit on memory.

use anyhow::{Context, Result};
use ringfort_testkit::{Cluster, wait_until};
use serde_json::{Value, json};

use super::{TIMEOUT, put, txn};
use crate::server::auth::support::send;

fn peak_mib(cluster: &Cluster) -> Result<u64> {
    Ok(crate::server::memory::highest_use(cluster.node(0))? >> 20)
}

#[test]
fn a_transaction_reads_up_to_its_limit_and_is_refused_beyond_it_without_reading_everything()
-> Result<()> {
    let mut cluster = Cluster::start(1, 1, |_, options| {
        options
            .set("cluster.shards", "64")
            .set("storage.engine", "lsm")
            .set("limits.memory_bytes", "256MiB")
    })?;
    cluster.await_feature_level()?;
    let (mut http, value) = (cluster.node(0).client(), "v".repeat(2 << 20));
    for number in 0..100 {
        wait_until("a put", TIMEOUT, || {
            Ok((http.put(&format!("k{number}"), value.as_bytes())?.status == 200).then_some(()))
        })?;
    }
    cluster.node_mut(0).terminate()?;
    cluster.start_node(0)?;
    let mut http = cluster.node(0).client().with_header("Ringfort-Timeout-Ms", "60000");
    let reading = |keys, writes: &[Value]| {
        let gets = (0..keys).map(|number| json!({"op": "get", "key": format!("k{number}")}));
        json!({"ops": Vec::from_iter(gets.chain(writes.iter().cloned()))})
    };
    let before = peak_mib(&cluster)?;
    assert_eq!(txn(&mut http, &reading(100, &[]))?.status, 413);
    assert!(peak_mib(&cluster)? < before + 80, "from {before} to {} MiB", peak_mib(&cluster)?);
    assert_eq!(txn(&mut http, &reading(99, &[put("w", "")]))?.status, 413);
    let many = Vec::from_iter((0..30).map(|number| put(&format!("w{number}"), "")));
    let absent =
        Vec::from_iter((0..30).map(|number| json!({"op": "get", "key": format!("a{number}")})));
    for (path, body) in [
        ("/v1/txn", reading(8, &[])),
        ("/v1/batch", reading(8, &[])),
        ("/v1/txn", reading(2, &many)),
        ("/v1/txn", reading(2, &absent)),
    ] {
        let answer = send(&mut http, "POST", path, &body)?.json();
        let results = answer["results"].as_array().with_context(|| format!("{path}: {answer}"))?;
        assert!(
            results[0]["value"] == value && results.iter().all(|result| result["status"] != 429),
            "{path}: {body}"
        );
    }
    Ok(())
}

/// A node with little memory and `count` values of 1 MiB.
fn filled(count: usize) -> Result<(Cluster, String)> {
    let cluster = Cluster::start(1, 1, |_, options| {
        options.set("cluster.shards", "64").set("limits.memory_bytes", "256MiB")
    })?;
    cluster.await_feature_level()?;
    let (mut http, value) = (cluster.node(0).client(), "v".repeat(1 << 20));
    for number in 0..count {
        wait_until("a put", TIMEOUT, || {
            Ok((http.put(&format!("k{number}"), value.as_bytes())?.status == 200).then_some(()))
        })?;
    }
    Ok((cluster, value))
}

#[test]
fn a_large_body_leaves_room_for_its_own_answer() -> Result<()> {
    let (cluster, value) = filled(10)?;
    let mut http = cluster.node(0).client().with_header("Ringfort-Timeout-Ms", "60000");
    let gets = (0..10).map(|number| json!({"op": "get", "key": format!("k{number}")}));
    let puts = (0..8).map(|number| put(&format!("w{number}"), &value));
    let body = json!({"ops": Vec::from_iter(gets.chain(puts))});
    for path in ["/v1/txn", "/v1/batch"] {
        let answer = send(&mut http, "POST", path, &body)?.json();
        let results = answer["results"].as_array().with_context(|| format!("{path}: {answer}"))?;
        assert!(results[..10].iter().all(|result| result["value"] == value), "{path}");
    }
    Ok(())
}

#[test]
fn new_deadlines_need_room_for_their_values() -> Result<()> {
    let (cluster, _) = filled(90)?;
    let mut http = cluster.node(0).client().with_header("Ringfort-Timeout-Ms", "60000");
    let expiring = |count| {
        let expire =
            |number| json!({"op": "expire", "key": format!("k{number}"), "ttl_ms": 3_600_000});
        json!({"ops": Vec::from_iter((0..count).map(expire))})
    };
    let refusal = txn(&mut http, &expiring(90))?;
    assert!(matches!(refusal.status, 429 | 507), "{}", refusal.text());
    assert!(peak_mib(&cluster)? < 256, "{} MiB", peak_mib(&cluster)?);
    for count in [101, 5000] {
        let refusal = txn(&mut http, &expiring(count))?.text();
        assert!(refusal.contains("more than 100 operations"), "{refusal}");
    }
    wait_until("a few to fit", TIMEOUT, || {
        Ok((txn(&mut http, &expiring(2))?.status == 200).then_some(()))
    })
}
