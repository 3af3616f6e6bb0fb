//! What nodes say of shards that they have no replica of: five nodes, three replicas of each shard.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::{Cluster, node_id, wait_until};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Enough for every shard to have some: of eight shards, 40 keys miss none.
const KEYS: u64 = 40;

fn shards(cluster: &Cluster, at: usize) -> Result<Vec<Value>> {
    let document = cluster.document(at, "/v1/cluster/shards")?;
    document["shards"].as_array().cloned().context("a map without shards")
}

/// The numbers of the nodes that have a replica of a shard, its leader's first.
fn holders(shard: &Value) -> Vec<usize> {
    let replicas = shard["replicas"].as_array().into_iter().flatten();
    let nodes = replicas.filter_map(|replica| replica["node"].as_str());
    let mut nodes: Vec<_> =
        (0..5).filter(|node| nodes.clone().any(|held| held == node_id(*node))).collect();
    nodes.sort_by_key(|node| shard["leader"] != node_id(*node).as_str());
    nodes
}

/// If two of the three nodes with a shard die, the third one steps down. No other node may go on reporting it as the leader.
#[test]
fn every_node_knows_how_much_there_is_and_which_shard_has_lost_its_majority() -> Result<()> {
    let mut cluster = Cluster::start(5, 3, |_, options| options.for_failover())?;
    cluster.await_agreement()?;
    let mut http = cluster.node(0).client();
    for number in 0..KEYS {
        let response = http.put(&format!("key-{number}"), b"value")?;
        ensure!(response.status == 200, "key-{number}: {}", response.text());
    }
    for at in 0..5 {
        wait_until("a node to know of every key", TIMEOUT, || {
            let shards = shards(&cluster, at)?;
            let keys: Option<u64> = shards.iter().map(|shard| shard["keys"].as_u64()).sum();
            Ok((keys == Some(KEYS)).then_some(()))
        })?;
    }
    cluster.await_agreement()?;
    let lost = shards(&cluster, 0)?.swap_remove(0);
    let [leader, followers @ ..] = &holders(&lost)[..] else { anyhow::bail!("{lost}") };
    for node in followers {
        cluster.kill(*node)?;
    }
    let mut seen = Vec::new();
    let all_say_so = wait_until("every node to see no leader", TIMEOUT, || {
        seen = cluster
            .live()
            .into_iter()
            .map(|at| Ok((at, shards(&cluster, at)?.swap_remove(0))))
            .collect::<Result<_>>()?;
        // Only who has a replica knows what is in it.
        let is_true = |(at, shard): &(usize, Value)| {
            shard["state"] == "no_leader" && shard["keys"].is_u64() == (at == leader)
        };
        Ok(seen.iter().all(is_true).then_some(()))
    });
    all_say_so.with_context(|| format!("{seen:#?}"))?;
    // A shard with its majority is served through every node.
    cluster.await_agreement()?;
    Ok(())
}
