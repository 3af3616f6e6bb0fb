//! Single keys, and listings.

use anyhow::Result;
use ringfort_testkit::wait_until;
use serde_json::{Value, json};

use crate::scene::{Scene, TIMEOUT, column, increment, verdict};

pub(super) fn reads_and_writes(scene: &Scene<'_>) -> Result<()> {
    let (client, key) = (scene.client()?, scene.key("a"));
    let (get, delete) = (json!({"op": "get", "key": key}), json!({"op": "delete", "key": key}));
    assert_eq!(client.ok(get.clone())?, Value::Null);
    let first = client.put(&key, "")?;
    assert_eq!(client.ok(get.clone())?, json!({"value": "", "version": first}));
    let second = client.put(&key, "two")?;
    assert!(second.as_u64() > first.as_u64());
    wait_until("a stale read to show the value", TIMEOUT, || {
        let item = client.ok(json!({"do": "call", "op": get, "stale": true}))?;
        Ok((item == json!({"value": "two", "version": second})).then_some(()))
    })?;
    assert_eq!(client.ok(delete.clone())?, json!({"deleted": true}));
    assert_eq!(client.ok(delete)?, json!({"deleted": false}));
    assert_eq!(client.ok(get)?, Value::Null);
    let absent = json!({"op": "get", "key": scene.key("absent")});
    assert_eq!(client.ok(json!({"do": "call", "op": absent, "stale": true}))?, Value::Null);
    Ok(())
}

pub(super) fn conditions(scene: &Scene<'_>) -> Result<()> {
    let (client, key) = (scene.client()?, scene.key("a"));
    let put = |condition: &str, wanted: Value| json!({"op": "put", "key": key, "value": "new", condition: wanted});
    let error = client.error(put("if_exists", true.into()))?;
    assert_eq!(
        (verdict(&error).as_str(), &error["current_version"]),
        ("precondition_failed not_applied", &json!(0))
    );
    let version = client.ok(put("if_version", 0.into()))?["version"].take();
    for failing in
        [put("if_version", 0.into()), put("if_exists", false.into()), put("if_value", "".into())]
    {
        let error = client.error(failing)?;
        assert_eq!(
            (verdict(&error).as_str(), &error["current_version"]),
            ("precondition_failed not_applied", &version)
        );
    }
    client.ok(put("if_version", version.clone()))?;
    client.ok(put("if_value", "new".into()))?;
    let outdated = json!({"op": "delete", "key": key, "if_version": version});
    assert_eq!(client.fails(outdated)?, "precondition_failed not_applied");
    assert_eq!(client.ok(json!({"op": "delete", "key": key, "if_value": "new"}))?["deleted"], true);
    client.ok(put("if_exists", false.into()))?;
    Ok(())
}

pub(super) fn times_to_live(scene: &Scene<'_>) -> Result<()> {
    let (client, key) = (scene.client()?, scene.key("a"));
    let minutes = || -> Result<_> {
        Ok(client.ok(json!({"op": "get", "key": key}))?["ttl_ms"]
            .as_f64()
            .map(|ms| (ms / 60e3).round()))
    };
    assert_eq!(
        client.fails(json!({"op": "expire", "key": key, "ttl_ms": 1}))?,
        "key_not_found not_applied"
    );
    client.ok(json!({"op": "put", "key": key, "value": "1", "ttl_ms": 600_000}))?;
    client.ok(json!({"op": "put", "key": key, "value": "2", "keep_ttl": true}))?;
    client.ok(json!({"do": "update", "key": key, "suffix": "3"}))?;
    assert_eq!((minutes()?, client.value(&key)?), (Some(10.0), "23".into()));
    client.ok(json!({"op": "expire", "key": key, "ttl_ms": 100 * 86_400_000_u64}))?;
    assert_eq!(minutes()?, Some(144_000.0));
    client.ok(json!({"op": "expire", "key": key}))?;
    assert_eq!(minutes()?, None);
    let never = json!({"op": "put", "key": key, "value": "", "ttl_ms": 0});
    assert_eq!(client.fails(never)?, "invalid_argument not_applied");
    client.ok(json!({"op": "put", "key": key, "value": "4", "ttl_ms": 1}))?;
    wait_until("the key to expire", TIMEOUT, || Ok(client.value(&key)?.is_null().then_some(())))
}

pub(super) fn counters(scene: &Scene<'_>) -> Result<()> {
    let (client, key) = (scene.client()?, scene.key("n"));
    let add = |by: i64| json!({"op": "increment", "key": key, "by": by.to_string()});
    assert_eq!(client.ok(add(0))?["number"], "0");
    assert_eq!(client.ok(add(i64::MAX - 1))?["number"], "9223372036854775806");
    let mut bounded = add(1);
    bounded["max"] = "9223372036854775806".into();
    assert_eq!(client.fails(bounded)?, "precondition_failed not_applied");
    assert_eq!(client.ok(add(1))?["number"], "9223372036854775807");
    assert_eq!(client.fails(add(1))?, "conflict not_applied");
    assert_eq!(client.ok(add(i64::MIN))?["number"], "-1");
    assert_eq!(client.ok(add(-i64::MAX))?["number"], "-9223372036854775808");
    let other = scene.key("m");
    let below = json!({"op": "increment", "key": other, "by": "-1", "min": "0"});
    assert_eq!(client.fails(below)?, "precondition_failed not_applied");
    let once = json!({"do": "call", "op": increment(&other), "idempotency_key": "visit-1"});
    assert_eq!(
        [client.ok(once.clone())?, client.ok(once)?].map(|mut it| it["number"].take()),
        ["1", "1"]
    );
    let window = scene.key("window");
    client.ok(json!({"op": "increment", "key": window, "by": "1", "ttl_ms": 600_000}))?;
    assert!(client.ok(json!({"op": "get", "key": window}))?["ttl_ms"].is_number());
    Ok(())
}

pub(super) fn listings(scene: &Scene<'_>) -> Result<()> {
    let (client, prefix) = (scene.client()?, scene.key("list/"));
    let keys: Vec<_> = (0..250).map(|number| format!("{prefix}{number:03}")).collect();
    client.all(keys.iter().map(|key| json!({"op": "put", "key": key, "value": key})))?;
    client.put(&scene.key("list0"), "stays")?;
    let all = client.ok(json!({"do": "scan", "prefix": prefix, "page_size": 17}))?;
    assert_eq!([column(&all, "key"), column(&all, "value")], [json!(keys), json!(keys)]);
    let part = json!({"do": "scan", "start": keys[10], "end": keys[20], "reverse": true, "keys_only": true, "page_size": 3});
    assert_eq!(
        column(&client.ok(part)?, "key"),
        keys[10..20].iter().rev().cloned().collect::<Value>()
    );
    assert_eq!(client.ok(json!({"do": "scan", "prefix": scene.key("none")}))?, json!([]));
    assert_eq!(client.ok(json!({"do": "count", "prefix": prefix}))?, 250);
    assert_eq!(
        client.fails(json!({"do": "delete_prefix", "prefix": ""}))?,
        "invalid_argument not_applied"
    );
    assert_eq!(client.ok(json!({"do": "delete_prefix", "prefix": prefix}))?, 250);
    assert_eq!(client.ok(json!({"do": "count", "prefix": scene.key("list")}))?, 1);
    Ok(())
}
