//! Retries, and what an error says about its write.

use std::iter::{once, repeat_with};
use std::time::Instant;

use anyhow::Result;
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::proxy::{Fault, Proxy};
use ringfort_testkit::{free_ports, wait_until};
use serde_json::{Value, json};

use crate::scene::{Scene, TIMEOUT, column, increment, verdict};

/// Each kind of write is applied once, and returns its first result.
pub(super) fn lost_answers(scene: &Scene<'_>) -> Result<()> {
    let ((proxy, client), [n, a, b]) =
        (scene.proxied("30s")?, ["n", "a", "b/"].map(|name| scene.key(name)));
    let lossy = |command| {
        // A browser repeats the first one by itself.
        proxy.disturb_writes([Fault::LoseAnswer, Fault::LoseAnswer]);
        client.ok(command)
    };
    assert_eq!(lossy(increment(&n))?["number"], "1");
    assert_eq!(
        lossy(json!({"do": "txn", "checks": [], "ops": [increment(&n), increment(&b)]}))?[0]["number"],
        "2"
    );
    let batch = lossy(
        json!({"do": "batch", "ops": [increment(&n), increment(&n), increment(&b)], "atomic": false}),
    )?;
    assert_eq!(column(&batch, "number"), json!(["3", "4", "2"]));
    assert_eq!(lossy(json!({"do": "transfer", "from": n, "to": b, "amount": 4}))?, true);
    assert_eq!([client.value(&n)?, client.value(&b)?], ["0", "6"]);
    lossy(json!({"op": "put", "key": a, "value": "x", "if_exists": false}))?;
    assert_eq!(lossy(json!({"do": "update", "key": a, "suffix": "y"}))?, "xy");
    assert_eq!(lossy(json!({"op": "append", "key": a, "value": "x"}))?["id"], 1);
    assert_eq!(lossy(json!({"do": "delete_prefix", "prefix": b}))?, 1);
    assert_eq!(lossy(json!({"op": "delete", "key": a}))?["deleted"], true);
    assert_eq!(proxy.faults(), 18);
    // A repeated get must not show the write that follows it.
    proxy.disturb_writes([Fault::LoseAnswer, Fault::LoseAnswer]);
    let ops = json!([{"op": "get", "key": n}, increment(&n)]);
    let sent = client.send(json!({"do": "batch", "ops": ops, "atomic": false}))?;
    match scene.driver.answer(sent)? {
        Ok(results) => assert_eq!(results[0]["value"], "0"),
        Err(error) => assert_eq!(error["results"][0]["error"]["code"], "unavailable", "{error}"),
    }
    // A remembered refusal ends the doubt.
    proxy.disturb_writes([Fault::LoseAnswer, Fault::LoseAnswer]);
    let refused = json!({"op": "put", "key": n, "value": "x", "if_exists": false});
    assert_eq!(client.fails(refused)?, "precondition_failed not_applied");
    Ok(())
}

/// Each kind of write names the cause, and a refused write is not repeated.
pub(super) fn full_quota(scene: &Scene<'_>) -> Result<()> {
    let ((proxy, client), mut admin) = (scene.proxied("30s")?, HttpClient::new(scene.ports[0]));
    let path = format!("/v1/quotas/{}", scene.prefix.replace(|it: char| !it.is_alphanumeric(), ""));
    let quota = json!({"prefix": scene.prefix, "limit_bytes": 1024, "when_full": "refuse"});
    let set = admin.send_json("PUT", &path, &quota.to_string())?;
    assert_eq!(set.status, 200, "{}", set.text());
    wait_until("all shards to know the quota", TIMEOUT, || {
        let listed = admin.get("/v1/quotas")?.json();
        let mut quotas = listed["quotas"].as_array().into_iter().flatten();
        Ok(quotas.any(|it| it["prefix"] == scene.prefix && it["state"] == "active").then_some(()))
    })?;
    let put = json!({"op": "put", "key": scene.key("a"), "value": "x".repeat(2000)});
    let batch = client.error(json!({"do": "batch", "ops": [put], "atomic": false}))?;
    let transaction = client.error(json!({"do": "txn", "checks": [], "ops": [put]}))?;
    // A second attempt would get another code.
    proxy.disturb_writes([Fault::None, Fault::refusal(403, "permission_denied")]);
    for error in [&batch, &batch["results"][0]["error"], &transaction, &client.error(put)?] {
        assert_eq!(verdict(error), "storage_full not_applied");
        assert_eq!(error["cause_name"], "quota_exceeded");
    }
    Ok(())
}

pub(super) fn outcomes(scene: &Scene<'_>) -> Result<()> {
    let ((proxy, client), key) = (scene.proxied("2s")?, scene.key("n"));
    let closed = scene.behind(&free_ports(1)?, "300ms")?;
    // A write without a session is not repeated, so it is known not to have happened.
    assert_eq!(closed.error(increment(&key))?["outcome"], "not_applied");
    assert_eq!(closed.error(json!({"op": "get", "key": key}))?["outcome"], Value::Null);
    client.put(&key, "0")?;
    proxy.disturb_writes([Fault::refusal(507, "storage_full")]);
    assert_eq!(client.fails(increment(&key))?, "storage_full not_applied");
    proxy.disturb_writes([Fault::refusal(503, "unavailable"), Fault::page(502)]);
    assert_eq!(client.ok(increment(&key))?["number"], "1");
    // A refusal of the second attempt says nothing about the first one.
    proxy.disturb_writes([Fault::page(502), Fault::refusal(507, "storage_full")]);
    assert_eq!(client.fails(increment(&key))?, "storage_full unknown");
    for fault in [(|| Fault::LoseAnswer) as fn() -> Fault, || Fault::Hang] {
        // A write with more time than its client's 2 s would pass, and the call would succeed.
        proxy.set(move |request| {
            let timeout_ms = request.header("ringfort-timeout-ms").and_then(|it| it.parse().ok());
            match timeout_ms {
                Some(..=2000_u64) if request.is_write() => fault(),
                _ => Fault::None,
            }
        });
        assert_eq!(client.error(increment(&key))?["outcome"], "unknown");
    }
    assert_eq!(scene.client()?.value(&key)?, "2");
    Ok(())
}

pub(super) fn expired_sessions(scene: &Scene<'_>) -> Result<()> {
    let ((proxy, client), key) = (scene.proxied("30s")?, scene.key("n"));
    proxy.disturb_writes([Fault::refusal(409, "session_expired")]);
    assert_eq!(client.ok(increment(&key))?["number"], "1");
    let expired = repeat_with(|| Fault::refusal(409, "session_expired"));
    proxy.disturb_writes([Fault::LoseAnswer, Fault::LoseAnswer].into_iter().chain(expired.take(1)));
    assert_eq!(client.fails(increment(&key))?, "unavailable unknown");
    assert_eq!(client.ok(increment(&key))?["number"], "3");
    Ok(())
}

pub(super) fn foreign_answers(scene: &Scene<'_>) -> Result<()> {
    let ((proxy, client), key) = (scene.proxied("30s")?, scene.key("n"));
    let elsewhere = Proxy::start(scene.ports[0])?;
    elsewhere.set(|request| if request.is_write() { Fault::page(500) } else { Fault::None });
    let location = format!("location: http://127.0.0.1:{}/v1/batch\r\n", elsewhere.port());
    let json =
        |body: &str| Fault::Reply(200, "content-type: application/json\r\n".into(), body.into());
    for fault in [
        Fault::page(200),
        json("{}"),
        json(r#"{"results":[]}"#),
        json(r#"{"results":[{"status":200}]}"#),
        json("null"),
    ] {
        proxy.disturb_writes(once(fault));
        assert_eq!(client.fails(increment(&key))?, "invalid_response unknown");
    }
    proxy.disturb_writes([Fault::Reply(307, location, String::new())]);
    // The client may fail, or try its own endpoint again.
    let answer = scene.driver.answer(client.send(increment(&key))?)?;
    assert!(
        answer.as_ref().err().is_none_or(|error| error["code"] == "invalid_response"),
        "{answer:?}"
    );
    assert_eq!(elsewhere.faults(), 0, "the client has followed a redirect");
    // This is no absent key.
    proxy.set(|_| Fault::page(404));
    for is_stale in [false, true] {
        let get = json!({"do": "call", "op": {"op": "get", "key": key}, "stale": is_stale});
        assert_eq!(client.fails(get)?, "invalid_response");
    }
    Ok(())
}

/// Each endpoint in turn is the only one that works.
pub(super) fn failover(scene: &Scene<'_>) -> Result<()> {
    let (proxies, key) =
        ([Proxy::start(scene.ports[0])?, Proxy::start(scene.ports[1])?], scene.key("n"));
    let client = scene.behind(&[proxies[0].port(), free_ports(1)?[0], proxies[1].port()], "20s")?;
    let faults: [fn() -> Fault; 4] = [
        || Fault::LoseRequest,
        || Fault::refusal(503, "unavailable"),
        || Fault::Hang,
        || Fault::page(502),
    ];
    for (round, fault) in faults.into_iter().enumerate() {
        proxies[round % 2].set(move |_| fault());
        proxies[1 - round % 2].set(|_| Fault::None);
        assert_eq!(client.ok(increment(&key))?["number"], (round + 1).to_string());
    }
    Ok(())
}

pub(super) fn budget(scene: &Scene<'_>) -> Result<()> {
    const CALLS: u64 = 100;
    let (proxy, client) = scene.proxied("3s")?;
    proxy.set(
        |request| if request.is_write() { Fault::refusal(503, "unavailable") } else { Fault::None },
    );
    let began = Instant::now();
    let alone = |call| json!({"do": "call", "op": increment(&scene.key("n")), "idempotency_key": format!("k{call}")});
    for id in (0..CALLS).map(|call| client.send(alone(call))).collect::<Result<Vec<_>>>()? {
        assert!(scene.driver.answer(id)?.is_err());
    }
    let allowed = CALLS + 256 + CALLS / 5 + 10 * (began.elapsed().as_secs() + 1);
    assert!(
        (CALLS + 1..=allowed).contains(&proxy.faults()),
        "{} requests, of {allowed}",
        proxy.faults()
    );
    Ok(())
}
