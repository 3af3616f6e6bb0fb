//! Channels, streams and consumers.

use anyhow::Result;
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::proxy::Fault;
use ringfort_testkit::wait_until;
use serde_json::json;

use super::watches::{interrupt, next};
use crate::scene::{Scene, TIMEOUT};

pub(super) fn channels(scene: &Scene<'_>) -> Result<()> {
    let (writer, (proxy, client)) = (scene.client()?, scene.proxied("30s")?);
    let publish = |name: &str, value: &str| {
        writer.ok(json!({"op": "publish", "key": scene.key(name), "value": value}))
    };
    let (one, _) = client.open(json!({"do": "watch", "channel": scene.key("news")}))?;
    let (all, _) = client.open(json!({"do": "watch", "channel_prefix": scene.prefix}))?;
    publish("news2", "other")?;
    assert_eq!(next(scene, &all)?, "message news2 other");
    publish("news", "first")?;
    assert_eq!([next(scene, &one)?, next(scene, &all)?], ["message news first"; 2]);
    interrupt(&proxy);
    publish("news", "second")?;
    proxy.set(|_| Fault::None);
    assert_eq!([next(scene, &one)?, next(scene, &all)?], ["message news second"; 2]);
    client.stop(&one)?;
    client.stop(&all)
}

pub(super) fn streams(scene: &Scene<'_>) -> Result<()> {
    let (client, stream) = (scene.client()?, scene.key("jobs"));
    let read = |after: u64, wait_ms: u64| json!({"do": "read", "stream": stream, "after": after, "limit": 1, "wait_ms": wait_ms});
    assert_eq!(client.ok(read(0, 0))?, json!([]));
    let append = |id| json!({"op": "append", "key": stream, "value": format!("job {id}")});
    assert_eq!(client.ok(append(1))?["id"], 1);
    let waiting = client.send(read(1, 50_000))?;
    for id in 2..=3 {
        assert_eq!(client.ok(append(id))?["id"], id);
    }
    assert_eq!(client.result(waiting)?, json!([{"id": 2, "value": "job 2"}]));
    // The wait does not count towards the timeout.
    assert_eq!(scene.behind(&scene.ports, "2s")?.ok(read(3, 2500))?, json!([]));
    Ok(())
}

pub(super) fn consumers(scene: &Scene<'_>) -> Result<()> {
    let (writer, (proxy, client), stream) =
        (scene.client()?, scene.proxied("3s")?, scene.key("jobs"));
    writer.ok(json!({"op": "append", "key": stream, "value": "job"}))?;
    // It begins during an outage.
    proxy.set(
        |request| if request.target.contains("/claim") { Fault::LoseRequest } else { Fault::None },
    );
    let consume = json!({"do": "consume", "stream": stream, "group": "a/b c", "lease_ms": 1000, "fail_first": true});
    let (consumer, _) = client.open(consume)?;
    wait_until("failed claims", TIMEOUT, || Ok((proxy.faults() >= 6).then_some(())))?;
    proxy.set(|_| Fault::None);
    for deliveries in 1..=2 {
        let event = scene.driver.event(&consumer)?;
        assert_eq!(
            event,
            json!({"type": "delivery", "id": 1, "value": "job", "deliveries": deliveries})
        );
    }
    let info = format!("/v1/streams/{}/info", stream.replace('/', "%2F"));
    wait_until("the acknowledgement", TIMEOUT, || {
        let groups = HttpClient::new(scene.ports[0]).get(&info)?.json()["groups"].take();
        let state = ["name", "pending", "backlog"].map(|member| &groups[0][member]);
        Ok((json!(state) == json!(["a/b c", 0, 0])).then_some(()))
    })?;
    client.stop(&consumer)
}
