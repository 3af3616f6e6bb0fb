//! Measures how long a new node takes to receive a copy of all data, which is how replicas move between nodes.

use std::time::{Duration, Instant};

use anyhow::ensure;
use ringfort_testkit::{Server, wait_until_every};
use serde_json::Value;

use super::measure::Lab;

/// The interval at which the progress is read.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The maximum time until the copy is complete.
const COPY_TIMEOUT: Duration = Duration::from_secs(600);

/// Lets a new node with the same engine join, asks for a second copy of all shards, and returns the time until it is complete.
pub(super) fn copy_to_new_node(lab: &Lab<'_>, source: &Server) -> anyhow::Result<f64> {
    let seed = format!("127.0.0.1:{}", source.peer_port());
    let mut target = lab.node().set("node.id", "copy").set("cluster.seeds", &seed).start()?;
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

/// A replica that is not complete yet has another role.
fn has_two_copies(shard: &Value) -> bool {
    let is_complete = |replica: &&Value| {
        let role = replica.get("role").and_then(Value::as_str);
        matches!(role, Some("leader" | "follower"))
    };
    list(shard, "replicas").iter().filter(is_complete).count() == 2
}

fn list<'a>(document: &'a Value, name: &str) -> &'a [Value] {
    document.get(name).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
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
