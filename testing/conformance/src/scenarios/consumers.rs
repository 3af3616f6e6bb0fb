//! What a consumer does by itself while its handlers run, fail or hang.

use std::sync::mpsc;

use anyhow::{Result, ensure};
use ringfort_testkit::proxy::{Fault, Proxy};
use ringfort_testkit::wait_until;
use serde_json::{Value, json};

use super::queues::Queue;
use crate::scene::{Client, Scene, TIMEOUT};

/// A consumer whose handlers wait until the scenario ends them.
struct Consumer<'a> {
    scene: &'a Scene<'a>,
    client: &'a Client<'a>,
    handle: String,
}

impl<'a> Consumer<'a> {
    fn start(
        scene: &'a Scene<'a>,
        client: &'a Client<'a>,
        queue: &Queue<'_>,
        mut options: Value,
    ) -> Result<Self> {
        options["is_held"] = true.into();
        Ok(Self { scene, client, handle: client.open(queue.command("consume", options))?.0 })
    }

    /// Expects these events next, in any order. An event is written as `delivery ID DELIVERIES`, `KIND ID` or `missed TOTAL`.
    #[track_caller]
    fn expect(&self, expected: &[&str]) -> Result<()> {
        let mut events = Vec::new();
        for _ in expected {
            let event = self.scene.driver.event(&self.handle)?;
            events.push(match event["kind"].as_str() {
                None => format!("delivery {} {}", event["id"], event["deliveries"]),
                Some("missed") => format!("missed {}", event["missed"]),
                Some(kind) => format!("{kind} {}", event["id"]),
            });
        }
        let has_all = expected.iter().all(|wanted| events.iter().any(|event| event == wanted));
        assert!(has_all, "the events are {events:?}, and not {expected:?}");
        Ok(())
    }

    fn succeed(&self, id: u64) -> Result<()> {
        self.client.ok(json!({"do": "finish", "handle": self.handle, "message": id})).map(drop)
    }

    fn fail(&self, id: u64) -> Result<()> {
        let finish = json!({"do": "finish", "handle": self.handle, "message": id, "fails": true});
        self.client.ok(finish).map(drop)
    }

    fn stop(self) -> Result<()> {
        self.client.stop(&self.handle)
    }
}

/// Returns the bodies of the further requests for this route.
fn record(proxy: &Proxy, route: &'static str) -> mpsc::Receiver<Value> {
    let (sender, bodies) = mpsc::channel();
    proxy.set(move |request| {
        if request.target.contains(route) {
            // After the end of the scenario, the body is of no interest.
            drop(sender.send(request.json()));
        }
        Fault::None
    });
    bodies
}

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

/// A lost lease and a timeout are reported, and the loop goes on.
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
    consumer.stop()?;

    // A claim of the stopped consumer may still wait in the server, so another group follows.
    let queue = queue.with_group("hasty");
    queue.call("configure_group", json!({"start": 2, "max_deliveries": 1}))?;
    let options = json!({"lease_ms": 600_000, "timeout_ms": 300});
    let consumer = Consumer::start(scene, &client, &queue, options)?;
    consumer.expect(&["delivery 2 1", "timeout 2"])?;
    consumer.fail(2)?;
    queue.reaches([0, 0, 0, 1])?;
    consumer.stop()
}

/// A router of version 0.2.0 knows neither extensions nor releases. A failed job then returns after its lease, without a warning.
pub(super) fn old_router(scene: &Scene<'_>) -> Result<()> {
    let (queue, (proxy, client)) = (Queue::with_jobs(scene, 1)?, scene.proxied("30s")?);
    proxy.set(|request| {
        match ["/extend", "/release"].iter().any(|it| request.target.contains(it)) {
            true => Fault::refusal(404, "route_not_found"),
            false => Fault::None,
        }
    });
    let consumer = Consumer::start(scene, &client, &queue, json!({"lease_ms": 1000}))?;
    consumer.expect(&["delivery 1 1"])?;
    wait_until("an extension", TIMEOUT, || Ok((proxy.faults() > 0).then_some(())))?;
    consumer.fail(1)?;
    consumer.expect(&["delivery 1 2"])?;
    consumer.succeed(1)?;
    queue.reaches([0; 4])?;
    consumer.stop()
}
