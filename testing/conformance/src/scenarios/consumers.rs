//! What a consumer does by itself in ordinary operation.

use anyhow::{Result, ensure};
use ringfort_testkit::proxy::Fault;
use serde_json::json;

use super::held::{Consumer, record};
use crate::queue::Queue;
use crate::scene::{Scene, TIMEOUT};

/// A job outlasts its lease, while a free handler of the same consumer would take it again.
pub(super) fn long_jobs(scene: &Scene<'_>) -> Result<()> {
    let (queue, (proxy, client)) = (Queue::with_jobs(scene, 1)?, scene.proxied("30s")?);
    let extensions = record(&proxy, "/extend");
    let options = json!({"lease_ms": 4500, "concurrency": 2});
    let consumer = Consumer::start(scene, &client, &queue, options)?;
    consumer.expect(&["delivery 1 1"])?;
    for _ in 0..4 {
        extensions.recv_timeout(TIMEOUT)?;
    }
    consumer.succeed(1)?;
    queue.reaches([0; 4])?;
    queue.append()?;
    consumer.expect(&["delivery 2 1"])?;
    consumer.succeed(2)?;
    consumer.stop()
}

/// A consumer claims only as many jobs as it has free handlers.
pub(super) fn concurrency(scene: &Scene<'_>) -> Result<()> {
    let (queue, client) = (Queue::with_jobs(scene, 5)?, scene.client()?);
    let options = json!({"lease_ms": 60_000, "concurrency": 3});
    let consumer = Consumer::start(scene, &client, &queue, options)?;
    consumer.expect(&["delivery 1 1", "delivery 2 1", "delivery 3 1"])?;
    queue.reaches([2, 3, 0, 0])?;
    consumer.succeed(2)?;
    consumer.expect(&["delivery 4 1"])?;
    queue.reaches([1, 3, 0, 0])?;
    [1, 3, 4].into_iter().try_for_each(|id| consumer.succeed(id))?;
    consumer.expect(&["delivery 5 1"])?;
    consumer.succeed(5)?;
    queue.reaches([0; 4])?;
    consumer.stop()
}

pub(super) fn failed_jobs(scene: &Scene<'_>) -> Result<()> {
    let (queue, (proxy, client)) = (Queue::with_jobs(scene, 1)?, scene.proxied("30s")?);
    for _ in 0..2 {
        queue
            .call("release", json!({"receipts": [queue.claim(1)?[0]["receipt"]], "delay_ms": 0}))?;
    }
    let releases = record(&proxy, "/release");
    let consumer = Consumer::start(scene, &client, &queue, json!({"lease_ms": 61_000}))?;
    consumer.expect(&["delivery 1 3"])?;
    consumer.fail(1)?;
    // In a group without a backoff, the lease has doubled twice.
    let release = releases.recv_timeout(TIMEOUT)?;
    let is_doubled = matches!(release["delay"].as_str(), Some("244000ms" | "244s" | "4m4s"));
    ensure!(is_doubled, "the release is {release}");
    queue.reaches([0, 0, 1, 0])?;

    queue.call("configure_group", json!({"max_deliveries": 4, "backoff_ms": 10}))?;
    queue.append()?;
    for deliveries in 1..=4 {
        consumer.expect(&[&format!("delivery 2 {deliveries}")])?;
        consumer.fail(2)?;
    }
    queue.reaches([0, 0, 1, 1])?;
    consumer.stop()
}

pub(super) fn refusals(scene: &Scene<'_>) -> Result<()> {
    let (queue, (proxy, client)) = (Queue::with_jobs(scene, 4)?, scene.proxied("30s")?);
    queue.call("configure_group", json!({}))?;
    queue.call("trim", json!({"before": 2}))?;
    let consumer = Consumer::start(scene, &client, &queue, json!({"lease_ms": 600_000}))?;
    consumer.expect(&["missed 1", "delivery 2 1"])?;
    queue.call("discard", json!({"ids": [2]}))?;
    consumer.succeed(2)?;
    consumer.expect(&["ack_refused 2", "delivery 3 1"])?;
    // The retry of an applied acknowledgement gets 412 too, which is no reason for a warning. A browser repeats the first one by itself.
    let mut lost = [Fault::LoseAnswer, Fault::LoseAnswer].into_iter();
    proxy.set(move |request| {
        request.target.contains("/ack").then(|| lost.next()).flatten().unwrap_or(Fault::None)
    });
    consumer.succeed(3)?;
    consumer.expect(&["delivery 4 1"])?;
    consumer.succeed(4)?;
    queue.reaches([0; 4])?;
    queue.append()?;
    consumer.expect(&["delivery 5 1"])?;
    consumer.succeed(5)?;
    consumer.stop()
}

/// A lost lease is reported, and the loop goes on.
pub(super) fn interruptions(scene: &Scene<'_>) -> Result<()> {
    let (queue, client) = (Queue::with_jobs(scene, 1)?, scene.client()?);
    queue.call("configure_group", json!({"max_deliveries": 2, "backoff_ms": 10}))?;
    let consumer = Consumer::start(scene, &client, &queue, json!({"lease_ms": 4500}))?;
    consumer.expect(&["delivery 1 1"])?;
    queue.call("discard", json!({"ids": [1]}))?;
    consumer.expect(&["lease_lost 1"])?;
    consumer.fail(1)?;
    queue.append()?;
    consumer.expect(&["delivery 2 1"])?;
    consumer.succeed(2)?;
    queue.reaches([0; 4])?;
    consumer.stop()
}
