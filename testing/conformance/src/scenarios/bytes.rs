//! Bytes stay bytes.

use anyhow::Result;
use ringfort_testkit::wait_until;
use serde_json::{Value, json};

use crate::scene::{Scene, TIMEOUT, column};

/// Among them are UTF-8, a byte-order mark, a surrogate, and bytes that are no UTF-8.
const ODD: [&str; 16] = [
    "%",
    "%2F",
    "+",
    " ",
    "{a}",
    "/",
    "//",
    "/../",
    "?a=b&c#d",
    "\\\"",
    "\0\r\n",
    "\u{ff}\u{fe}",
    "\u{c3}\u{a4}",
    "\u{ef}\u{bb}\u{bf}",
    "\u{ed}\u{a0}\u{80}",
    "__proto__",
];

pub(super) fn any_key(scene: &Scene<'_>) -> Result<()> {
    let client = scene.client()?;
    let stale = |key: &str, value: &str| {
        wait_until("a stale read to show the value", TIMEOUT, || {
            let item =
                client.ok(json!({"do": "call", "op": {"op": "get", "key": key}, "stale": true}))?;
            Ok((item["value"] == value).then_some(()))
        })
    };
    for (number, odd) in ODD.into_iter().enumerate() {
        let key = scene.key(format!("{number}{odd}"));
        let (watch, _) = client.open(json!({"do": "watch", "key": key}))?;
        client.put(&key, odd)?;
        assert_eq!(client.value(&key)?, odd);
        stale(&key, odd)?;
        let event = scene.driver.event(&watch)?;
        assert_eq!((&event["key"], &event["value"]), (&json!(key), &json!(odd)));
        client.stop(&watch)?;
        assert_eq!(column(&client.ok(json!({"do": "scan", "prefix": key}))?, "key"), json!([key]));
        client.ok(json!({"op": "append", "key": key, "value": odd}))?;
        let read = json!({"do": "read", "stream": key, "after": 0, "limit": 9, "wait_ms": 0});
        assert_eq!(client.ok(read)?, json!([{"id": 1, "value": odd}]));
        assert_eq!(client.ok(json!({"do": "delete_prefix", "prefix": key}))?, 1);
    }
    // All scenes share these keys, and write the same value.
    let all: String = ('\0'..='\u{ff}').collect();
    for key in [".", "..", &"\u{ff}".repeat(4096)] {
        client.put(key, &format!("{key}{all}"))?;
        assert_eq!(client.value(key)?, format!("{key}{all}"));
        stale(key, &format!("{key}{all}"))?;
    }
    let (channel, _) = client.open(json!({"do": "watch", "channel": "."}))?;
    for name in ["..", "."] {
        client.ok(json!({"op": "publish", "key": name, "value": name}))?;
    }
    assert_eq!(scene.driver.event(&channel)?["value"], ".");
    client.stop(&channel)?;
    for key in [String::new(), "k".repeat(4097)] {
        let verdict = client.fails(json!({"op": "put", "key": key, "value": ""}))?;
        assert!(
            ["invalid_argument not_applied", "too_large not_applied"].contains(&verdict.as_str()),
            "{verdict}"
        );
    }
    Ok(())
}

pub(super) fn large_values(scene: &Scene<'_>) -> Result<()> {
    let (client, key) = (scene.client()?, scene.key("large"));
    let largest = "8".repeat(8 << 20);
    client.put(&key, &largest)?;
    assert!(client.value(&key)? == largest);
    assert_eq!(
        client.fails(json!({"op": "put", "key": key, "value": largest + "!"}))?,
        "too_large not_applied"
    );
    let (watch, _) = client.open(json!({"do": "watch", "key": key}))?;
    let large = "1".repeat(1 << 20);
    client.put(&key, &large)?;
    assert!(scene.driver.event(&watch)?["value"] == large);
    client.stop(&watch)?;
    // Together they are more than one batch may read.
    let items = client.all(vec![json!({"op": "get", "key": key}); 24])?;
    assert!(items.iter().all(|item: &Value| item["value"] == large));
    client.ok(json!({"op": "delete", "key": key})).map(drop)
}
