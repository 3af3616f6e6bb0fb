//! The methods of a stream that make it a job queue.

use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::wait_until;
use serde_json::json;

use crate::queue::Queue;
use crate::scene::{Scene, TIMEOUT, column};

pub(super) fn deliveries(scene: &Scene<'_>) -> Result<()> {
    let queue = Queue::with_jobs(scene, 4)?;
    let configure = json!({"start": 2, "max_deliveries": 2, "backoff_ms": 600_000});
    assert_eq!(queue.call("configure_group", configure.clone())?["created"], true);
    assert_eq!(queue.call("configure_group", configure)?["created"], false);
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
    assert_eq!(
        HttpClient::new(scene.ports[0]).call("DELETE", &queue.path())?.json()["deleted"],
        true
    );
    queue.append()?;
    assert_eq!(queue.client.error(queue.command("read", read))?["code"], "history_gone");
    Ok(())
}

/// Each state has a listing, and a delayed job can be cancelled.
pub(super) fn listings(scene: &Scene<'_>) -> Result<()> {
    let queue = Queue::with_jobs(scene, 2)?;
    queue.call("configure_group", json!({"backoff_ms": 600_000, "jitter": true}))?;
    for delay_ms in [900_000, 600_000] {
        queue.client.ok(
            json!({"op": "append", "key": queue.stream, "value": "later", "delay_ms": delay_ms}),
        )?;
    }
    queue.call(
        "release",
        json!({"receipts": [queue.claim(1)?[0]["receipt"]], "error": "no paper"}),
    )?;
    let group = queue.call("info", json!({}))?["groups"][0].take();
    assert_eq!(json!([group["jitter"], group["delayed"]]), json!([true, 2]));
    assert_eq!(queue.call("backlog", json!({}))?, json!([{"id": 2, "deliveries": 0}]));
    let waiting = queue.call("waiting", json!({"details": true}))?;
    assert_eq!(
        [column(&waiting, "id"), column(&waiting, "error")],
        [json!([1]), json!(["no paper"])]
    );
    let delayed = queue.call("delayed", json!({"details": true}))?;
    assert_eq!(column(&delayed, "id"), json!([4, 3]));
    for job in [&waiting[0], &delayed[0]] {
        assert!(matches!(job["delay_ms"].as_u64(), Some(200_000..700_000)), "{job}");
    }
    assert_eq!(queue.call("discard", json!({"ids": [4]}))?, json!([true]));
    assert_eq!(column(&queue.call("delayed", json!({}))?, "id"), json!([3]));
    Ok(())
}

/// Dead jobs have their last error and its time, and are retried or discarded all at once.
pub(super) fn dead_jobs(scene: &Scene<'_>) -> Result<()> {
    let queue = Queue::with_one_delivery(scene, 2)?;
    let fail_all = |error: &str| {
        queue.call(
            "release",
            json!({"receipts": column(&queue.claim(2)?, "receipt"), "error": error}),
        )
    };
    fail_all("no paper")?;
    queue.expect_dead(&[(1, "no paper"), (2, "no paper")])?;
    let failed_at = queue.call("dead", json!({"details": true}))?[0]["failed_at_ms"].as_u64();
    let failed_at = Duration::from_millis(failed_at.context("a dead job has no time")?);
    assert!(SystemTime::UNIX_EPOCH.elapsed()?.abs_diff(failed_at) < 10 * TIMEOUT, "{failed_at:?}");
    assert_eq!(queue.call("retry_all", json!({}))?, 2);
    // The limit of 1,024 bytes falls inside a character.
    fail_all(&"€".repeat(1000))?;
    assert_eq!(queue.errors()?, [1, 2].map(|id| (id, "€".repeat(341))));
    assert_eq!(queue.call("discard_all", json!({}))?, 2);
    assert_eq!(queue.call("retry_all", json!({}))?, 0);
    queue.reaches([0; 4])
}
