//! Locks and elections.

use anyhow::Result;
use ringfort_testkit::proxy::Fault;
use ringfort_testkit::wait_until;
use serde_json::{Value, json};

use crate::scene::{Scene, TIMEOUT};

pub(super) fn exclusion(scene: &Scene<'_>) -> Result<()> {
    let (client, [key, report]) = (scene.client()?, ["lock", "report"].map(|name| scene.key(name)));
    let (first, acquired) = client.open(json!({"do": "lock", "key": key, "ttl_ms": 6000}))?;
    let successor = scene.key("successor");
    let waiting =
        client.send(json!({"do": "lock", "handle": successor, "key": key, "ttl_ms": 60_000}))?;
    for wait_ms in [0, 200] {
        let contender = json!({"do": "lock", "handle": "refused", "key": key, "ttl_ms": 6000, "wait_ms": wait_ms});
        assert_eq!(client.error(contender)?["code"], "lock_held");
    }
    let id = client.value(&key)?;
    wait_until("a renewal", TIMEOUT, || {
        let item = client.ok(json!({"op": "get", "key": key}))?;
        assert_eq!(item["value"], id);
        Ok((item["version"] != acquired["fencing_number"]).then_some(()))
    })?;
    client.ok(json!({"do": "fenced_put", "handle": first, "key": report, "value": "1"}))?;
    client.stop(&first)?;
    assert!(
        client.result(waiting)?["fencing_number"].as_u64() > acquired["fencing_number"].as_u64()
    );
    client.stop(&successor)?;
    assert_eq!([client.value(&key)?, client.value(&report)?], [Value::Null, "1".into()]);
    Ok(())
}

pub(super) fn loss(scene: &Scene<'_>) -> Result<()> {
    let (other, (proxy, client)) = (scene.client()?, scene.proxied("30s")?);
    let [taken, cut_off, report] = ["taken", "cut-off", "report"].map(|name| scene.key(name));
    // The answer to the acquiring put is lost.
    proxy.disturb_writes([Fault::LoseAnswer]);
    let (lock, _) = client.open(json!({"do": "lock", "key": taken, "ttl_ms": 4000}))?;
    other.put(&taken, "another holder")?;
    let late = json!({"do": "fenced_put", "handle": lock, "key": report, "value": "late"});
    assert_eq!(client.fails(late)?, "precondition_failed not_applied");
    assert_eq!(scene.driver.event(&lock)?["type"], "lost");
    assert_eq!(client.error(json!({"do": "stop", "handle": lock}))?["code"], "lock_lost");
    assert_eq!(
        [other.value(&taken)?, other.value(&report)?],
        ["another holder".into(), Value::Null]
    );

    let (lock, _) = client.open(json!({"do": "lock", "key": cut_off, "ttl_ms": 3000}))?;
    proxy.set(|_| Fault::Hang);
    assert_eq!(scene.driver.event(&lock)?["type"], "lost");
    assert_eq!(client.error(json!({"do": "stop", "handle": lock}))?["code"], "lock_lost");
    let (successor, _) = other.open(json!({"do": "lock", "key": cut_off, "ttl_ms": 60_000}))?;
    other.stop(&successor)
}

pub(super) fn election(scene: &Scene<'_>) -> Result<()> {
    let (client, key) = (scene.client()?, scene.key("leader"));
    let leader = || client.ok(json!({"do": "leader", "key": key}));
    assert_eq!(leader()?, Value::Null);
    let (first, _) = client
        .open(json!({"do": "lock", "key": key, "ttl_ms": 60_000, "value": "host a\u{ff}"}))?;
    let second = scene.key("second");
    let waiting = client.send(
        json!({"do": "lock", "handle": second, "key": key, "ttl_ms": 60_000, "value": "b"}),
    )?;
    assert_eq!(leader()?, "host a\u{ff}");
    // Candidates in other languages rely on this form.
    assert_eq!(
        client.value(&key)?.as_str().and_then(|value| value.get(32..)),
        Some(" host a\u{ff}")
    );
    client
        .ok(json!({"do": "fenced_put", "handle": first, "key": scene.key("plan"), "value": "1"}))?;
    client.stop(&first)?;
    client.result(waiting)?;
    assert_eq!(leader()?, "b");
    client.stop(&second)?;
    assert_eq!(leader()?, Value::Null);
    Ok(())
}
