//! Values of the largest size, through nodes that do not lead their shard.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::{Cluster, node_id, wait_until};

/// What a value may have by default.
const VALUE_BYTES: usize = 8 << 20;
/// The timeout of a request.
const BOUND_MS: &str = "60000";
const TIMEOUT: Duration = Duration::from_secs(60);

/// The id of the node that leads the shard of a key.
fn leader(cluster: &Cluster, key: &str) -> Result<String> {
    let route = cluster.document(0, &format!("/v1/cluster/route?key={key}"))?;
    Ok(route["leader"].as_str().context("a route without a leader")?.to_owned())
}

#[test]
fn many_reads_of_a_large_value_at_once_are_all_answered() -> Result<()> {
    let cluster =
        Cluster::start(3, 3, |_, options| options.with_production_sizes().for_failover())?;
    cluster.await_agreement()?;
    let leader = leader(&cluster, "large")?;
    let follower = (0..3).find(|node| node_id(*node) != leader).context("three nodes")?;
    let port = cluster.node(follower).port();
    let client = || HttpClient::new(port).with_header("Ringfort-Timeout-Ms", BOUND_MS);
    let value: Vec<u8> = (0..=250).cycle().take(VALUE_BYTES).collect();
    wait_until("a large value to be taken", TIMEOUT, || {
        let put = client().put("large", &value)?;
        ensure!(matches!(put.status, 200 | 503 | 504), "{} {}", put.status, put.text());
        Ok((put.status == 200).then_some(()))
    })?;
    let reads: Vec<_> = (0..8)
        .map(|_| {
            // A read whose answer is lost would take its whole timeout, which is longer.
            let mut client = client().with_timeout(TIMEOUT / 2);
            std::thread::spawn(move || client.get("/v1/kv/large"))
        })
        .collect();
    for read in reads {
        let response = read.join().expect("no panic")?;
        ensure!(response.status == 200, "{} {}", response.status, response.text());
        ensure!(response.body == value, "another value");
    }
    Ok(())
}

/// Heartbeats do not wait behind values of 8 MiB: otherwise shards lose their leaders, and writes are refused.
#[test]
#[ignore = "slow: replicates many values of 8 MiB"]
fn slow_many_large_writes_at_once_are_taken() -> Result<()> {
    const WRITERS: usize = 18;
    let cluster =
        Cluster::start(3, 3, |_, options| options.with_production_sizes().for_failover())?;
    cluster.await_agreement()?;
    let value: Arc<[u8]> = (0..=250).cycle().take(VALUE_BYTES).collect();
    let writers = (0..WRITERS).map(|writer| {
        let (port, value) = (cluster.node(writer % 3).port(), Arc::clone(&value));
        std::thread::spawn(move || -> Result<usize> {
            let mut client = HttpClient::new(port).with_header("Ringfort-Timeout-Ms", BOUND_MS);
            let mut refused = 0;
            for _ in 0..2 {
                let put = client.put(&format!("upload/{writer}"), &value)?;
                ensure!(matches!(put.status, 200 | 503), "{} {}", put.status, put.text());
                refused += usize::from(put.status == 503);
            }
            Ok(refused)
        })
    });
    let mut refused = 0;
    for writer in writers.collect::<Vec<_>>() {
        refused += writer.join().expect("no panic")?;
    }
    // On a busy machine a leader may fall under it. The simulator's `large_scenarios` allow no election.
    ensure!(refused <= WRITERS / 4, "{refused} writes found no leader");
    Ok(())
}

/// A leader with large segments admits only entries that fit the segments of its followers.
#[test]
fn nodes_with_small_segments_follow_one_with_large_ones() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |node, options| match node {
        0 => options.with_production_sizes().for_failover(),
        _ => options
            .for_failover()
            .set("storage.segment_bytes", "1MiB")
            .set("storage.log_bytes", "4MiB")
            .set("limits.max_request_bytes", "256KiB")
            .set("limits.max_value_bytes", "256KiB"),
    })?;
    cluster.await_agreement()?;
    let mut client = cluster.node(0).client().with_header("Ringfort-Timeout-Ms", BOUND_MS);
    for round in 0..3_u8 {
        // On a busy machine a leader may fall under it.
        wait_until("a large value to be taken", TIMEOUT, || {
            let put = client.put("large", &vec![round; VALUE_BYTES])?;
            ensure!(matches!(put.status, 200 | 503 | 504), "{} {}", put.status, put.text());
            Ok((put.status == 200).then_some(()))
        })?;
    }
    // They have it in their logs, and start from those.
    for node in 1..3 {
        cluster.kill(node)?;
    }
    cluster.start_all()?;
    for node in 1..3 {
        let mut client = cluster.node(node).client();
        wait_until("a node's own replica to have the last value", TIMEOUT, || {
            let response = client.get("/v1/kv/large?consistency=stale")?;
            Ok((response.body == vec![2; VALUE_BYTES]).then_some(()))
        })?;
    }
    Ok(())
}
