//! The calls that keep ordinary programs from going wrong, and the options of a client.

use anyhow::{Context, Result};
use ringfort_testkit::proxy::{Fault, Proxy};
use ringfort_testkit::{binary, free_ports, wait_until};
use serde_json::{Value, json};

use super::watches::{interrupt, lose_history, next};
use crate::language::Language;
use crate::scene::{Client, Scene, TIMEOUT, column, increment, url, verdict};

/// In Rust, only the message of an error has the key.
#[track_caller]
fn assert_names(scene: &Scene<'_>, error: &Value, key: &str) {
    let is_named = match scene.language {
        Language::Rust => error["message"].as_str().is_some_and(|message| message.contains(key)),
        _ => error["key"] == key,
    };
    assert!(is_named, "{error} does not name {key}");
}

/// The condition also holds a write back if the get has found no key.
pub(super) fn safe_condition(scene: &Scene<'_>) -> Result<()> {
    let (client, [key, fresh]) = (scene.client()?, ["a", "fresh"].map(|name| scene.key(name)));
    let put = json!({"op": "put", "key": key, "value": "other"});
    let delete = json!({"op": "delete", "key": key});
    for between in [&put, &put, &delete] {
        let command =
            json!({"do": "put_unchanged", "key": key, "value": "own", "between": between});
        let error = client.error(command)?;
        assert_eq!(verdict(&error), "precondition_failed not_applied");
        assert_names(scene, &error, &key);
    }
    for value in ["created", "replaced"] {
        client.ok(json!({"do": "put_unchanged", "key": fresh, "value": value}))?;
        assert_eq!(client.value(&fresh)?, value);
    }
    Ok(())
}

/// There are more keys than a batch takes.
pub(super) fn many_keys(scene: &Scene<'_>) -> Result<()> {
    let (proxy, client) = scene.proxied("30s")?;
    let item = |number: u32| json!({"key": scene.key(number), "value": number.to_string()});
    let items: Value = (0..1500).map(item).collect();
    client.ok(json!({"do": "put_many", "items": items, "ttl_ms": 600_000}))?;
    let keys: Value = (0..=1500).rev().map(|number| json!({"key": scene.key(number)})).collect();
    let found = client.ok(json!({"do": "get_many", "items": keys}))?;
    let values = (0..=1500).rev().map(|number| json!((number < 1500).then(|| number.to_string())));
    assert!(column(&found, "value") == values.collect::<Value>(), "{:.300}", found.to_string());
    assert!(found[1]["ttl_ms"].is_u64(), "{}", found[1]);
    proxy.set(|_| Fault::refusal(403, "permission_denied"));
    let refused = client.error(json!({"do": "put_many", "items": [item(1), item(2)]}))?;
    assert_eq!(refused["code"], "permission_denied");
    let refused = client.error(json!({"do": "get_many", "items": [{"key": scene.key(1)}]}))?;
    assert_eq!(refused["code"], "permission_denied");
    Ok(())
}

pub(super) fn pages(scene: &Scene<'_>) -> Result<()> {
    let client = scene.client()?;
    client
        .all((1..=5).map(|n| json!({"op": "put", "key": scene.key(n), "value": n.to_string()})))?;
    for (reverse, expected) in [
        (false, json!([["1", "2"], ["3", "4"], ["5"]])),
        (true, json!([["5", "4"], ["3", "2"], ["1"]])),
    ] {
        let (mut pages, mut cursor) = (Vec::new(), Value::Null);
        for _ in 0..3 {
            let command = json!({"do": "scan_page", "prefix": scene.prefix, "limit": 2, "cursor": cursor, "reverse": reverse});
            let mut page = client.ok(command)?;
            pages.push(column(&page["items"], "value"));
            cursor = page["cursor"].take();
        }
        assert_eq!([json!(pages), cursor], [expected, Value::Null]);
    }
    Ok(())
}

pub(super) fn json_and_kept_deadline(scene: &Scene<'_>) -> Result<()> {
    let (client, [a, b]) = (scene.client()?, ["a", "b"].map(|name| scene.key(name)));
    for value in [json!({"user": "ada", "visits": [1, true]}), json!("5")] {
        client.ok(json!({"do": "put_json", "key": a, "json": value}))?;
        let stored = client.value(&a)?;
        assert_eq!(serde_json::from_str::<Value>(stored.as_str().context("no value")?)?, value);
    }
    client.all(
        [&a, &b].map(|key| json!({"op": "put", "key": key, "value": "5", "ttl_ms": 600_000})),
    )?;
    client.ok(json!({"do": "transfer", "from": a, "to": b, "amount": 1, "keep_ttl": true}))?;
    let item = client.ok(json!({"op": "get", "key": b}))?;
    assert!(item["value"] == "6" && item["ttl_ms"].is_u64(), "{item}");
    Ok(())
}

pub(super) fn client_prefix(scene: &Scene<'_>) -> Result<()> {
    let (plain, prefix) = (scene.client()?, scene.key("m/"));
    let full = |name: &str| format!("{prefix}{name}");
    let settings = json!({"url": url(&scene.ports, "30s"), "prefix": prefix});
    let client = Client::connect(scene.driver, &settings)?;
    for outside in ["a", "z"].map(|name| scene.key(name)) {
        plain.put(&outside, "outside")?;
        plain.ok(json!({"op": "append", "key": outside, "value": "outside"}))?;
    }
    let (watch, _) = client.open(json!({"do": "watch", "prefix": "k"}))?;
    let (news, _) = client.open(json!({"do": "watch", "channel": "news"}))?;
    client.put("k1", "1")?;
    assert_eq!(next(scene, &watch)?, "put k1 1");
    let ops = json!([increment("k2"), {"op": "append", "key": "jobs", "value": "job"}, {"op": "publish", "key": "news", "value": "hi"}]);
    client.ok(json!({"do": "txn", "checks": [{"key": "k1", "if_value": "1"}], "ops": ops}))?;
    assert_eq!(next(scene, &news)?, "message news hi");
    assert_eq!(plain.value(&full("k2"))?, "1");
    let keys = |command| anyhow::Ok(column(&client.ok(command)?, "key"));
    assert_eq!(keys(json!({"do": "scan"}))?, json!(["k1", "k2"]));
    assert_eq!(keys(json!({"do": "scan", "start": "k2"}))?, json!(["k2"]));
    assert_eq!(keys(json!({"do": "scan", "end": "k2", "reverse": true}))?, json!(["k1"]));
    assert_eq!(keys(json!({"do": "streams"}))?, json!(["jobs"]));
    for (reader, stream) in [(&client, "jobs".to_owned()), (&plain, full("jobs"))] {
        let read = json!({"do": "read", "stream": stream, "after": 0, "limit": 9, "wait_ms": 0});
        assert_eq!(reader.ok(read)?, json!([{"id": 1, "value": "job"}]));
    }
    let (copy, _) = client.open(json!({"do": "copy", "prefix": "k"}))?;
    assert_eq!(keys(json!({"do": "copied", "handle": copy}))?, json!(["k1", "k2"]));
    let taken = json!({"op": "put", "key": "k1", "value": "", "if_exists": false});
    assert_names(scene, &client.error(taken)?, "k1");
    let (lock, _) = client.open(json!({"do": "lock", "key": "lock", "ttl_ms": 60_000}))?;
    assert!(plain.value(&full("lock"))?.is_string());
    client.ok(json!({"do": "fenced_put", "handle": lock, "key": "k3", "value": "3"}))?;
    assert_eq!(client.ok(json!({"do": "transfer", "from": "k3", "to": "k1", "amount": 1}))?, true);
    [watch, news, copy, lock].iter().try_for_each(|handle| client.stop(handle))?;
    assert_eq!(client.ok(json!({"do": "count", "prefix": "k"}))?, 3);
    assert_eq!(client.ok(json!({"do": "delete_prefix", "prefix": "k"}))?, 3);
    assert_eq!(plain.ok(json!({"do": "count", "prefix": scene.prefix}))?, 2);
    Ok(())
}

pub(super) fn hook_and_ping(scene: &Scene<'_>) -> Result<()> {
    let (proxy, [hook, key]) =
        (Proxy::start(scene.ports[0])?, ["hook", "n"].map(|it| scene.key(it)));
    let settings = json!({"url": url(&[proxy.port()], "30s"), "is_proxied": true, "handle": hook});
    let client = Client::connect(scene.driver, &settings)?;
    proxy.disturb_writes([Fault::refusal(503, "unavailable"), Fault::refusal(503, "unavailable")]);
    client.ok(increment(&key))?;
    let call = scene.driver.event(&hook)?;
    assert_eq!([&call["operation"], &call["code"]], [&json!("increment"), &Value::Null]);
    assert!(call["attempts"].as_u64() >= Some(3) && call["latency_ms"].is_number(), "{call}");
    proxy.disturb_writes([Fault::refusal(507, "storage_full")]);
    assert_names(scene, &client.error(json!({"op": "put", "key": key, "value": ""}))?, &key);
    let call = scene.driver.event(&hook)?;
    let members = ["operation", "code", "attempts"].map(|member| &call[member]);
    assert_eq!(json!(members), json!(["put", "storage_full", 1]));

    client.ok(json!({"do": "ping"}))?;
    proxy.set(|_| Fault::page(404));
    client.error(json!({"do": "ping"}))?;
    scene.behind(&free_ports(1)?, "300ms")?.error(json!({"do": "ping"})).map(drop)
}

pub(super) fn changes_of_a_copy(scene: &Scene<'_>) -> Result<()> {
    let (writer, (proxy, client)) = (scene.client()?, scene.proxied("30s")?);
    let [a, b, c] = ["a", "b", "c"].map(|name| scene.key(name));
    writer.put(&a, "1")?;
    let (copy, _) =
        client.open(json!({"do": "copy", "prefix": scene.prefix, "on_change": true}))?;
    writer.put(&b, "2")?;
    assert_eq!(next(scene, &copy)?, "change b 2");
    interrupt(&proxy);
    writer.ok(json!({"op": "delete", "key": b}))?;
    writer.put(&c, "3")?;
    lose_history(&proxy);
    let mut differences = [next(scene, &copy)?, next(scene, &copy)?];
    differences.sort();
    assert_eq!(differences, ["change b", "change c 3"]);
    writer.ok(json!({"op": "delete", "key": a}))?;
    assert_eq!(next(scene, &copy)?, "change a");
    client.stop(&copy)
}

pub(super) fn kept_keys(scene: &Scene<'_>) -> Result<()> {
    let (client, key) = (scene.client()?, scene.key("service"));
    let get = || client.ok(json!({"op": "get", "key": key}));
    let (kept, _) =
        client.open(json!({"do": "keep_alive", "key": key, "value": "here", "ttl_ms": 3000}))?;
    let first = get()?;
    assert!(first["value"] == "here" && first["ttl_ms"].is_u64(), "{first}");
    wait_until("a renewal", TIMEOUT, || {
        Ok((get()?["version"].as_u64() > first["version"].as_u64()).then_some(()))
    })?;
    client.ok(json!({"op": "delete", "key": key}))?;
    wait_until("the key to return", TIMEOUT, || Ok((get()?["value"] == "here").then_some(())))?;
    client.stop(&kept)?;
    assert_eq!(get()?, Value::Null);

    // Another owner's value stays. The expiry of a second key shows that renewals were due.
    let (kept, _) =
        client.open(json!({"do": "keep_alive", "key": key, "value": "old", "ttl_ms": 1500}))?;
    client.put(&key, "new")?;
    let timer = scene.key("timer");
    client.ok(json!({"op": "put", "key": timer, "value": "", "ttl_ms": 1200}))?;
    wait_until("the timer", TIMEOUT, || Ok(client.value(&timer)?.is_null().then_some(())))?;
    client.stop(&kept)?;
    assert_eq!(client.value(&key)?, "new");
    Ok(())
}

pub(super) fn test_server(scene: &Scene<'_>) -> Result<()> {
    let owner = scene.client()?;
    let (server, started) =
        owner.open(json!({"do": "test_server", "binary": binary::ringfort()?}))?;
    let client = Client::connect(scene.driver, &json!({"url": started["url"]}))?;
    assert_eq!(client.ok(json!({"do": "scan"}))?, json!([]));
    client.put("a", "1")?;
    // Job queues need the newest feature level, which must be active when the server is handed out.
    client.ok(json!({"do": "configure_group", "stream": "jobs", "group": "workers"}))?;
    owner.stop(&server)?;
    let url = started["url"].as_str().context("the server has no URL")?;
    let address = url.split(['/', '?']).nth(2).context("the URL has no host")?;
    assert!(std::net::TcpStream::connect(address).is_err(), "{address} still listens");
    Ok(())
}
