//! Moves replicas to a new node, and waits until the moves have ended.

use std::time::{Duration, Instant};

use anyhow::ensure;
use ringfort_testkit::{Cluster, Server, ServerOptions, node_id, wait_until_every};
use serde_json::Value;

/// The interval at which the progress is read.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The maximum time until the copy is complete.
const COPY_TIMEOUT: Duration = Duration::from_secs(1_800);

/// Lets a new node join a single node, asks for a second copy of all shards, and returns the time until it is complete.
pub(crate) fn copy_to_new_node(options: ServerOptions, source: &Server) -> anyhow::Result<f64> {
    let seed = format!("127.0.0.1:{}", source.peer_port());
    let mut target = options.set("node.id", "copy").set("cluster.seeds", &seed).start()?;
    let mut client = source.client();
    wait_until_every(LOOK_EVERY, "the new node to join", COPY_TIMEOUT, || {
        Ok((list(&client.get("/v1/cluster/nodes")?.json(), "nodes").len() == 2).then_some(()))
    })?;

    let began = Instant::now();
    let change = r#"{"replication_factor":2,"moves_max":16}"#;
    let answer = client.send_json("PATCH", "/v1/cluster/settings", change)?;
    ensure!(answer.status == 200, "the new node gets no copy: {}", answer.text());
    wait_until_every(LOOK_EVERY, "two copies of every shard", COPY_TIMEOUT, || {
        target.require_running()?;
        let answer = client.get("/v1/cluster/shards")?;
        ensure!(answer.status == 200, "the shards are unknown: {}", answer.text());
        Ok(list(&answer.json(), "shards").iter().all(has_two_copies).then_some(()))
    })?;
    Ok(began.elapsed().as_secs_f64())
}

/// Waits until a node that has joined a cluster has its share of the replicas.
pub(crate) fn await_join(cluster: &Cluster, node: usize) -> anyhow::Result<()> {
    // The document of a large cluster is costly.
    wait_until_every(LOOK_EVERY * 10, "the end of the join", COPY_TIMEOUT, || {
        let document = cluster.document(0, "/v1/cluster")?;
        let is_active = |known: &Value| known["id"] == node_id(node) && known["state"] == "active";
        let is_done = list(&document, "tasks").iter().all(|task| task["state"] == "done");
        Ok((is_done && list(&document, "nodes").iter().any(is_active)).then_some(()))
    })
}

/// A replica that is not complete yet has another role.
fn has_two_copies(shard: &Value) -> bool {
    let is_complete = |replica: &&Value| {
        let role = replica.get("role").and_then(Value::as_str);
        matches!(role, Some("leader" | "follower"))
    };
    list(shard, "replicas").iter().filter(is_complete).count() == 2
}

fn list<'a>(document: &'a Value, name: &str) -> &'a [Value] {
    document.get(name).and_then(Value::as_array).map_or_default(Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn learners_are_not_copies() {
        let shard = |roles: &[&str]| {
            let replicas: Vec<_> = roles.iter().map(|role| json!({ "role": role })).collect();
            json!({ "replicas": replicas })
        };
        assert!(has_two_copies(&shard(&["leader", "follower"])));
        for roles in [&["leader"][..], &["leader", "learner"], &[]] {
            assert!(!has_two_copies(&shard(roles)), "{roles:?}");
        }
    }
}
