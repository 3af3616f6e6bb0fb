//! A consumer says why it gets no jobs, and goes on when the cause has passed.

use std::time::{Duration, Instant};

use anyhow::Result;
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::proxy::Fault;
use ringfort_testkit::wait_until;
use serde_json::json;

use super::held::{Consumer, record};
use crate::queue::Queue;
use crate::scene::{Scene, TIMEOUT};

/// An acknowledgement and a release are repeated for longer than the client's timeout, while a third handler goes on.
pub(super) fn failing_requests(scene: &Scene<'_>) -> Result<()> {
    let (queue, (proxy, client)) = (Queue::with_one_delivery(scene, 3)?, scene.proxied("5s")?);
    let options = json!({"lease_ms": 600_000, "concurrency": 3});
    let consumer = Consumer::start(scene, &client, &queue, options)?;
    consumer.expect(&["delivery 1 1", "delivery 2 1", "delivery 3 1"])?;
    let mut began = None;
    proxy.set(move |_| match began.get_or_insert_with(Instant::now).elapsed().as_secs() {
        0..3 => Fault::LoseRequest,
        3..7 => Fault::refusal(503, "unavailable"),
        _ => Fault::None,
    });
    consumer.succeed(1)?;
    consumer.fail(2)?;
    consumer.expect_outage()?;
    queue.reaches([0, 1, 0, 1])?;
    queue.expect_dead(&[(2, "job 2 fails")])?;
    consumer.succeed(3)?;
    queue.append()?;
    consumer.expect(&["delivery 4 1"])?;
    consumer.succeed(4)?;
    queue.reaches([0, 0, 0, 1])?;
    consumer.stop()
}

/// No claim has ever had an answer. The warning comes long before the client's timeout.
pub(super) fn silence_from_the_start(scene: &Scene<'_>) -> Result<()> {
    let (queue, (proxy, client)) = (Queue::with_jobs(scene, 1)?, scene.proxied("60s")?);
    proxy.set(|request| if request.target.contains("/claim") { Fault::Hang } else { Fault::None });
    let consumer = Consumer::start(scene, &client, &queue, json!({"lease_ms": 600_000}))?;
    let began = Instant::now();
    consumer.expect_outage()?;
    assert!(began.elapsed() < Duration::from_secs(35), "the warning took {:?}", began.elapsed());
    // The cut spares the wait for the attempt that still hangs.
    proxy.cut();
    proxy.set(|_| Fault::None);
    proxy.mend();
    consumer.expect(&["delivery 1 1"])?;
    consumer.succeed(1)?;
    queue.reaches([0; 4])?;
    consumer.stop()
}

/// The group is deleted under a running handler, and then the stream under the handler of a second consumer.
pub(super) fn deletions(scene: &Scene<'_>) -> Result<()> {
    let (queue, client) = (Queue::with_jobs(scene, 1)?, scene.client()?);
    for suffix in ["/groups/workers", ""] {
        let consumer = Consumer::start(scene, &client, &queue, json!({"lease_ms": 6000}))?;
        consumer.expect(&["delivery 1 1"])?;
        let answer = HttpClient::new(scene.ports[0]).call("DELETE", &(queue.path() + suffix))?;
        assert_eq!(answer.json()["deleted"], true);
        queue.append()?;
        consumer.expect(&["lease_lost 1"])?;
        let end = consumer.expect_end()?;
        assert!(end["error"].to_string().contains("deleted"), "{end}");
        assert_eq!(queue.numbers()?, None);
    }
    Ok(())
}

/// The stream is deleted, and its group is configured again before the consumer's next claim.
pub(super) fn replaced_stream(scene: &Scene<'_>) -> Result<()> {
    let (queue, client) = (Queue::with_jobs(scene, 1)?, scene.client()?);
    let consumer = Consumer::start(scene, &client, &queue, json!({"lease_ms": 600_000}))?;
    consumer.expect(&["delivery 1 1"])?;
    let answer = HttpClient::new(scene.ports[0]).call("DELETE", &queue.path())?;
    assert_eq!(answer.json()["deleted"], true);
    queue.call("configure_group", json!({}))?;
    queue.append()?;
    consumer.succeed(1)?;
    consumer.expect(&["ack_refused 1", "stream_replaced", "delivery 1 1"])?;
    consumer.succeed(1)?;
    queue.reaches([0; 4])?;
    consumer.stop()
}

/// Other consumers hold 1,000 jobs. Several claims find the group full, and give one warning.
pub(super) fn full_group(scene: &Scene<'_>) -> Result<()> {
    let (queue, (proxy, client)) = (Queue::with_jobs(scene, 1)?, scene.proxied("30s")?);
    for _ in 0..10 {
        queue.client.result(queue.send_appends(["job"; 100])?)?;
        queue.call("claim", json!({"limit": 100, "lease_ms": 600_000}))?;
    }
    let claims = record(&proxy, "/claim");
    let consumer = Consumer::start(scene, &client, &queue, json!({"lease_ms": 600_000}))?;
    consumer.expect(&["group_full"])?;
    for _ in 0..3 {
        claims.recv_timeout(TIMEOUT)?;
    }
    queue.call("discard", json!({"ids": [1]}))?;
    consumer.expect(&["delivery 1001 1"])?;
    consumer.succeed(1001)?;
    consumer.stop()
}

/// A claim without permission ends the consumer, after its running job.
pub(super) fn lasting_refusal(scene: &Scene<'_>) -> Result<()> {
    let (queue, (proxy, client)) = (Queue::with_jobs(scene, 1)?, scene.proxied("30s")?);
    let options = json!({"lease_ms": 600_000, "concurrency": 2});
    let consumer = Consumer::start(scene, &client, &queue, options)?;
    consumer.expect(&["delivery 1 1"])?;
    proxy.set(|request| match request.target.contains("/claim") {
        true => Fault::refusal(403, "permission_denied"),
        false => Fault::None,
    });
    wait_until("a refused claim", TIMEOUT, || Ok((proxy.faults() > 0).then_some(())))?;
    queue.reaches([0, 1, 0, 0])?;
    consumer.succeed(1)?;
    let end = consumer.expect_end()?;
    assert!(end["error"].to_string().contains("permission_denied"), "{end}");
    assert_eq!(queue.numbers()?, Some([0; 4]));
    Ok(())
}
