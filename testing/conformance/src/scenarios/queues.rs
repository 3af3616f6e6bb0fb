//! The methods of a stream that make it a job queue.

use anyhow::Result;
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::wait_until;
use serde_json::{Value, json};

use crate::scene::{Client, Scene, TIMEOUT, column};

/// A stream and one of its groups, and a client that reaches it without a proxy.
pub(super) struct Queue<'a> {
    client: Client<'a>,
    stream: String,
    group: &'static str,
}

impl<'a> Queue<'a> {
    /// Appends this many jobs. Their ids begin at 1.
    pub(super) fn with_jobs(scene: &'a Scene<'_>, count: u64) -> Result<Self> {
        let queue = Self { client: scene.client()?, stream: scene.key("jobs"), group: "workers" };
        (0..count).try_for_each(|_| queue.append())?;
        Ok(queue)
    }

    pub(super) fn with_group(self, group: &'static str) -> Self {
        Self { group, ..self }
    }

    pub(super) fn append(&self) -> Result<()> {
        self.client.ok(json!({"op": "append", "key": self.stream, "value": "job"})).map(drop)
    }

    /// Completes a command with the stream and the group.
    pub(super) fn command(&self, name: &str, mut members: Value) -> Value {
        members["do"] = name.into();
        (members["stream"], members["group"]) = (self.stream.as_str().into(), self.group.into());
        members
    }

    pub(super) fn call(&self, name: &str, members: Value) -> Result<Value> {
        self.client.ok(self.command(name, members))
    }

    pub(super) fn claim(&self, limit: u64) -> Result<Value> {
        self.call("claim", json!({"limit": limit, "lease_ms": 60_000}))
    }

    /// Waits until the group has these numbers: backlog, pending, waiting and dead.
    pub(super) fn reaches(&self, expected: [u64; 4]) -> Result<()> {
        wait_until(&format!("the group to have the numbers {expected:?}"), TIMEOUT, || {
            let info = self.call("info", json!({}))?;
            let mut groups = info["groups"].as_array().into_iter().flatten();
            let group = groups.find(|group| group["name"] == self.group).unwrap_or(&Value::Null);
            let counts = ["backlog", "pending", "waiting", "dead"].map(|member| &group[member]);
            Ok((json!(counts) == json!(expected)).then_some(()))
        })
    }
}

pub(super) fn deliveries(scene: &Scene<'_>) -> Result<()> {
    let queue = Queue::with_jobs(scene, 4)?;
    let configure = json!({"start": 2, "max_deliveries": 2, "backoff_ms": 600_000});
    assert_eq!(queue.call("configure_group", configure.clone())?, true);
    assert_eq!(queue.call("configure_group", configure)?, false);
    let claimed = queue.claim(3)?;
    assert_eq!(column(&claimed, "id"), json!([2, 3, 4]));
    assert_eq!(column(&queue.call("pending", json!({}))?, "id"), json!([2, 3, 4]));
    let [two, three, four] = [0, 1, 2].map(|position| &claimed[position]["receipt"]);
    assert_eq!(queue.call("ack", json!({"receipts": [four]}))?, json!([true]));
    let extend = json!({"receipts": [two, four], "lease_ms": 90_000});
    assert_eq!(queue.call("extend", extend)?, json!([true, false]));
    // Without a delay, the backoff applies. A delay of zero is not the same.
    assert_eq!(queue.call("release", json!({"receipts": [three]}))?, json!([true]));
    assert_eq!(queue.call("release", json!({"receipts": [two], "delay_ms": 0}))?, json!([true]));
    let again = queue.claim(3)?;
    assert_eq!([column(&again, "id"), column(&again, "deliveries")], [json!([2]), json!([2])]);
    let release = json!({"receipts": [two, again[0]["receipt"]]});
    assert_eq!(queue.call("release", release)?, json!([false, true]));
    queue.reaches([0, 0, 1, 1])?;
    assert_eq!(queue.call("dead", json!({}))?, json!([{"id": 2, "deliveries": 2}]));
    assert_eq!(queue.call("retry", json!({"ids": [2, 4]}))?, json!([true, false]));
    assert_eq!(column(&queue.claim(3)?, "deliveries"), json!([1]));
    assert_eq!(queue.call("discard", json!({"ids": [2, 3, 4]}))?, json!([true, true, false]));
    let info = queue.call("info", json!({}))?;
    let settings = ["name", "max_deliveries", "backoff_ms"].map(|it| &info["groups"][0][it]);
    assert_eq!(json!(settings), json!(["workers", 2, 600_000]));
    queue.reaches([0; 4])
}

pub(super) fn retention(scene: &Scene<'_>) -> Result<()> {
    let queue = Queue::with_jobs(scene, 2)?;
    queue.call("configure_group", json!({"start": "end"}))?;
    (0..3).try_for_each(|_| queue.append())?;
    assert_eq!(queue.call("trim", json!({"before": 2}))?, 1);
    assert_eq!(queue.call("trim", json!({"keep": 2}))?, 2);
    queue.call("set_retention", json!({"retain": "unacknowledged"}))?;
    let claimed = queue.claim(1)?;
    assert_eq!(claimed[0]["id"], 4);
    queue.call("ack", json!({"receipts": [claimed[0]["receipt"]]}))?;
    let info = wait_until("the removal of a finished message", TIMEOUT, || {
        Ok(Some(queue.call("info", json!({}))?).filter(|info| info["messages"] == 1))
    })?;
    let members = [&info["retain"], &info["last_id"], &info["groups"][0]["missed"]];
    assert_eq!(json!(members), json!(["unacknowledged", 5, 1]));
    assert_eq!(queue.call("trim", json!({"keep": 0}))?, 1);
    Ok(())
}

pub(super) fn delays_and_generations(scene: &Scene<'_>) -> Result<()> {
    let queue = Queue::with_jobs(scene, 0)?;
    let delayed =
        json!({"op": "append", "key": queue.stream, "value": "later", "delay_ms": 600_000});
    queue.client.ok(delayed.clone())?;
    queue.client.ok(json!({"do": "txn", "checks": [], "ops": [delayed]}))?;
    queue.append()?;
    assert_eq!(column(&queue.claim(3)?, "id"), json!([3]));
    let info = queue.call("info", json!({}))?;
    assert_eq!(info["delayed"], 2);
    let read = json!({"after": 0, "limit": 1, "wait_ms": 0, "generation": info["generation"]});
    assert_eq!(queue.call("read", read.clone())?, json!([{"id": 1, "value": "later"}]));
    let target = format!("/v1/streams/{}", queue.stream.replace('/', "%2F"));
    assert_eq!(HttpClient::new(scene.ports[0]).call("DELETE", &target)?.json()["deleted"], true);
    queue.append()?;
    assert_eq!(queue.client.error(queue.command("read", read))?["code"], "history_gone");
    Ok(())
}
