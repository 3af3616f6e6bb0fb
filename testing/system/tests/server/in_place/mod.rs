//! Increment, expire, `ttl=keep` and the conditions of batches over HTTP.

use anyhow::{Result, ensure};
use ringfort_testkit::http::{HttpClient, Request};
use ringfort_testkit::{Cluster, Router, wait_until};
use serde_json::{Value, json};

use crate::server::auth::routed::Routed;
use crate::server::auth::support::{TIMEOUT, add_user_with, basic, client, send};
use crate::server::mixed_cluster;

/// Sends a request, and compares its status and the members of its answer that are given.
#[track_caller]
fn expect(
    client: &mut HttpClient,
    line: &str,
    headers: &[(&str, &str)],
    status: u16,
    members: &Value,
) {
    let (method, target) = line.split_once(' ').unwrap();
    let body: &[u8] = if method == "PUT" { b"text" } else { b"" };
    let response = client.send(&Request { method, target, headers, body }).unwrap();
    assert_eq!(response.status, status, "{line}: {}", response.text());
    for (name, value) in members.as_object().unwrap() {
        assert_eq!(&response.json()[name], value, "{line}: {}", response.text());
    }
}

fn ttl_seconds(client: &mut HttpClient, key: &str) -> Result<Option<u64>> {
    let response = client.get(&format!("/v1/kv/{key}"))?;
    ensure!(response.status == 200);
    let ttl_ms = response.header("ringfort-ttl-ms").map(str::parse::<u64>).transpose()?;
    Ok(ttl_ms.map(|ms| (ms + 500_000) / 1_000_000 * 1000))
}

fn single_requests(client: &mut HttpClient, key: &str) -> Result<()> {
    let (increment, expire) =
        (format!("POST /v1/increment/{key}"), format!("POST /v1/expire/{key}"));
    let (none, once) = (json!({}), [("Idempotency-Key", "once")]);
    let absent = json!({"code": "key_not_found", "outcome": "not_applied"});
    expect(client, &format!("{expire}?ttl=1s"), &[], 404, &absent);
    for _ in 0..2 {
        expect(client, &format!("{increment}?ttl=1000s"), &once, 200, &json!({"value": "1"}));
    }
    expect(client, &format!("{increment}?by=2"), &once, 422, &none);
    let query = "by=-3&min=-2&max=&ttl=5000s";
    expect(client, &format!("{increment}?{query}"), &[], 200, &json!({"value": "-2"}));
    expect(client, &format!("{increment}?{query}"), &[], 412, &none);
    expect(client, &increment, &[("If-None-Match", "*")], 412, &none);
    let conflict = json!({"code": "conflict", "outcome": "not_applied"});
    expect(client, &format!("{increment}?by={}", i64::MIN), &[], 409, &conflict);
    for wrong in ["by=", "by=1.5", "by=9223372036854775808", "min=2&max=1", "ttl=keep", "ttl=0s"] {
        expect(client, &format!("{increment}?{wrong}"), &[], 400, &none);
    }
    expect(client, &format!("PUT /v1/kv/{key}?ttl=keep"), &[], 200, &none);
    assert_eq!(ttl_seconds(client, key)?, Some(1000));
    let (target, headers) = (&format!("/v1/increment/{key}"), &[("Idempotency-Key", "text")]);
    for replayed in [None, Some("true")] {
        let response = client.send(&Request { method: "POST", target, headers, body: b"" })?;
        assert_eq!((response.status, response.header("ringfort-replayed")), (409, replayed));
    }
    expect(client, &expire, &[], 400, &none);
    for line in [&increment, &format!("{expire}?ttl=1ms")] {
        expect(client, line, &[("Origin", "https://other.example")], 415, &none);
    }
    for (ttl, seconds) in [("3000s", Some(3000)), ("none", None)] {
        expect(client, &format!("{expire}?ttl={ttl}"), &[("If-Match", "*")], 200, &none);
        assert_eq!(ttl_seconds(client, key)?, seconds);
    }
    assert_eq!(client.get(&format!("/v1/kv/{key}"))?.text(), "text");
    Ok(())
}

fn batches(client: &mut HttpClient, key: &str) -> Result<()> {
    let mut batch = |atomic: bool, mut ops: Value| {
        ops.as_array_mut().unwrap().iter_mut().for_each(|op| op["key"] = key.into());
        send(client, "POST", "/v1/batch", &json!({"atomic": atomic, "ops": ops}))
    };
    let answer = batch(
        false,
        json!([
            {"op": "put", "value": "1", "if_exists": true},
            {"op": "expire", "ttl_ms": 1000},
            {"op": "increment", "by": i64::MAX.to_string(), "if_exists": false, "ttl": "1h"},
            {"op": "increment", "by": -1, "max": 5},
            {"op": "put", "value_b64": "/w", "ttl": "keep", "if_value": i64::MAX.to_string()},
            {"op": "expire", "ttl": "none", "if_value_b64": "/w"},
            {"op": "increment"},
            {"op": "delete", "if_value": "other"},
        ]),
    )?
    .json();
    let statuses: Vec<_> = (0..8).map(|at| &answer["results"][at]["status"]).collect();
    assert_eq!(statuses, [412, 404, 200, 412, 200, 200, 409, 412], "{answer}");
    assert_eq!(answer["results"][2]["value"], i64::MAX.to_string());
    let failed = batch(true, json!([{"op": "delete"}, {"op": "expire", "ttl": "1s"}]))?;
    assert_eq!((failed.status, &failed.json()["failed_op"]), (404, &json!(1)));
    for wrong in [
        json!({"op": "expire"}),
        json!({"op": "get", "if_exists": true}),
        json!({"op": "put", "value": "1", "by": 1}),
        json!({"op": "increment", "by": 1.5}),
        json!({"op": "delete", "if_exists": true, "if_version": 1}),
    ] {
        assert_eq!(batch(false, json!([wrong]))?.status, 400);
    }
    assert_eq!(client.get(&format!("/v1/kv/{key}"))?.body[..], [255]);
    Ok(())
}

fn keeping_creates_no_key(client: &mut HttpClient, key: &str) -> Result<()> {
    let put = json!({"op": "put", "key": key, "value": "1", "ttl": "keep"});
    let target = &format!("/v1/kv/{key}?ttl=keep");
    let other = json!({"key": "other", "if_exists": false});
    for refused in [
        client.send(&Request { method: "PUT", target, headers: &[], body: b"1" })?.json(),
        send(client, "POST", "/v1/batch", &json!({"ops": [put]}))?.json()["results"][0].take(),
        send(client, "POST", "/v1/batch", &json!({"ops": [put], "atomic": true}))?.json(),
        send(client, "POST", "/v1/txn", &json!({"checks": [other], "ops": [put]}))?.json(),
    ] {
        assert_eq!([&refused["status"], &refused["current_version"]], [404, 0], "{refused}");
        assert!(refused["detail"].to_string().contains("To create the key"), "{refused}");
    }
    let checked = json!({"checks": [{"key": key, "if_version": 0}], "ops": [put]});
    assert_eq!(send(client, "POST", "/v1/txn", &checked)?.status, 200);
    Ok(())
}

#[test]
fn each_node_and_a_router_answer_as_the_contract_says() -> Result<()> {
    let cluster = mixed_cluster()?;
    let router = Router::start(&cluster.ports(), |options| options)?;
    for (number, server) in (0..3).map(|node| cluster.node(node)).chain([&*router]).enumerate() {
        single_requests(&mut server.client(), &format!("single/{number}"))?;
        batches(&mut server.client(), &format!("batch/{number}"))?;
        keeping_creates_no_key(&mut server.client(), &format!("absent{number}"))?;
    }
    Ok(())
}

#[test]
fn an_expire_beyond_the_limit_of_a_batch_is_not_applied_on_any_node() -> Result<()> {
    let cluster = Cluster::start(3, 3, |_, options| options.with_production_sizes())?;
    cluster.await_feature_level()?;
    let mut client = cluster.node(0).client();
    let put = || Ok((client.put("large", &vec![0; 6 << 20])?.status == 200).then_some(()));
    wait_until("the put", TIMEOUT, put)?;
    let ops = vec![json!({"op": "expire", "key": "large", "ttl": "1h"}); 3];
    for node in 0..3 {
        let refused = wait_until("the refusal", TIMEOUT, || {
            let answer =
                send(&mut cluster.node(node).client(), "POST", "/v1/batch", &json!({"ops": ops}))?;
            Ok(Some(answer.json()["results"][2].take()).filter(|last| last["status"] == 413))
        })?;
        assert_eq!(refused["outcome"], "not_applied", "node {node}");
    }
    Ok(())
}

#[test]
fn a_write_that_tells_something_about_the_value_needs_read_too() -> Result<()> {
    let routed = Routed::start(|options| options)?;
    let grants = json!([{"prefix": "", "allow": ["write"]}, {"prefix": "both", "allow": ["read"]}]);
    add_user_with(&routed.node, "app", &grants)?;
    for server in [&routed.node, &*routed.router()?] {
        let mut app = client(server, &basic("app"));
        for (key, status) in [("both", 200), ("other", 403)] {
            assert_eq!(app.call("POST", &format!("/v1/increment/{key}"))?.status, status);
            for op in [
                json!({"op": "increment", "key": key}),
                json!({"op": "delete", "key": key, "if_value": ""}),
            ] {
                assert_eq!(
                    send(&mut app, "POST", "/v1/batch", &json!({"ops": [op]}))?.status,
                    status
                );
            }
        }
    }
    Ok(())
}
