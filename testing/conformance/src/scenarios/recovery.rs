//! A client recovers from broken connections, and leaves nothing behind after a failed call.

use std::collections::HashSet;
use std::sync::mpsc;
use std::thread;

use anyhow::Result;
use ringfort_testkit::proxy::{Fault, Message};
use ringfort_testkit::wait_until;
use serde_json::{Value, json};

use crate::scene::{Scene, TIMEOUT, increment, verdict};

/// What all attempts of one write have in common.
fn identity(request: &Message) -> Option<String> {
    let number = request.header("ringfort-session").and_then(|it| Some(it.rsplit_once(',')?.0));
    number.or(request.header("idempotency-key")).map(str::to_owned)
}

/// A firewall forgets all open connections without a reset. New connections work.
pub(super) fn silent_connections(scene: &Scene<'_>) -> Result<()> {
    let (proxy, client) = scene.proxied("5s")?;
    // The proxy has one thread for each connection.
    let (sender, connections) = mpsc::channel();
    proxy.set(move |_| {
        sender.send(thread::current().id()).map_or(Fault::LoseRequest, |()| Fault::None)
    });
    let read =
        json!({"do": "read", "stream": scene.key("empty"), "after": 0, "limit": 1, "wait_ms": 500});
    client.all(vec![read; 12])?;
    let forgotten: HashSet<_> = connections.try_iter().collect();
    proxy.set(move |_| match forgotten.contains(&thread::current().id()) {
        true => Fault::Hang,
        false => Fault::None,
    });
    let key = scene.key("a");
    client.value(&key).or_else(|_| client.value(&key)).map(drop)
}

/// A batch is in doubt, and its retry is refused as a whole. No call may take that refusal for its own.
pub(super) fn refusal_of_another_call(scene: &Scene<'_>) -> Result<()> {
    let (proxy, client) = scene.proxied("30s")?;
    let mut seen = HashSet::new();
    proxy.set(move |request| match request.json()["ops"].as_array().map_or(0, Vec::len) {
        0 | 1 => Fault::None,
        _ if seen.insert(identity(request)) => Fault::page(502),
        _ => Fault::refusal(403, "permission_denied"),
    });
    let ids = (0..200).map(|call| client.send(increment(&scene.key(call))));
    for id in ids.collect::<Result<Vec<_>>>()? {
        if let Err(error) = scene.driver.answer(id)? {
            assert_eq!(verdict(&error), "unavailable unknown");
        }
    }
    assert!(proxy.faults() >= 2, "no calls were gathered");
    Ok(())
}

pub(super) fn repeated_release(scene: &Scene<'_>) -> Result<()> {
    let ((proxy, client), key) = (scene.proxied("30s")?, scene.key("lock"));
    let (lock, _) = client.open(json!({"do": "lock", "key": key, "ttl_ms": 600_000}))?;
    proxy.set(|_| Fault::refusal(507, "storage_full"));
    assert_eq!(client.error(json!({"do": "stop", "handle": lock}))?["code"], "storage_full");
    proxy.set(|_| Fault::None);
    client.stop(&lock)?;
    assert_eq!(client.value(&key)?, Value::Null);
    Ok(())
}

/// The acquiring put is applied, and none of its attempts gets an answer.
pub(super) fn cancelled_acquisition(scene: &Scene<'_>) -> Result<()> {
    let (other, (proxy, client), key) = (scene.client()?, scene.proxied("30s")?, scene.key("lock"));
    let mut put = None;
    proxy.set(move |request| match identity(request) {
        Some(write) if put.is_none() => {
            put = Some(write);
            Fault::LoseAnswer
        }
        Some(write) if put.as_ref() == Some(&write) => Fault::Hang,
        _ => Fault::None,
    });
    let handle = scene.key("handle");
    let lock =
        json!({"do": "lock", "handle": handle, "key": key, "ttl_ms": 600_000, "cancel_ms": 1500});
    match scene.driver.answer(client.send(lock)?)? {
        // A client that cannot cancel a call finds out that it has the lock.
        Ok(_) => client.stop(&handle)?,
        Err(error) => assert_eq!(error["code"], "cancelled"),
    }
    wait_until("the key to be deleted", TIMEOUT, || Ok(other.value(&key)?.is_null().then_some(())))
}
