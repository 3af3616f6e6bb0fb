//! Transactions through nodes and routers.

mod isolation;
mod library;
mod sizes;
mod stuck;
mod transfers;

use anyhow::{Result, ensure};
use ringfort_testkit::client::{Client, Endpoint};
use ringfort_testkit::http::{HttpClient, Request, Response};
use ringfort_testkit::{Router, ServerOptions};
use ringfort_types::Key;
use serde_json::{Value, json};

use crate::server::auth::routed::Routed;
use crate::server::auth::support::{TIMEOUT, add_user_with, basic, client, send};
use crate::server::{mixed_cluster, mixed_cluster_with};

fn txn(client: &mut HttpClient, body: &Value) -> Result<Response> {
    send(client, "POST", "/v1/txn", body)
}

fn txn_with(client: &mut HttpClient, header: (&str, &str), body: &Value) -> Result<Response> {
    let (headers, body) = (&[("Content-Type", "application/json"), header], body.to_string());
    Ok(client.send(&Request {
        method: "POST",
        target: "/v1/txn",
        headers,
        body: body.as_bytes(),
    })?)
}

/// Requires these members of a refusal, and that nothing was applied.
fn assert_refused(response: &Response, members: &Value) {
    let problem = response.json();
    let mut expected = members.as_object().unwrap().iter();
    assert!(expected.all(|(name, value)| problem[name] == *value), "{problem} lacks {members}");
    assert_eq!(problem["outcome"], "not_applied", "{problem}");
}

fn put(key: &str, value: &str) -> Value {
    json!({"op": "put", "key": key, "value": value})
}

pub(crate) fn key(text: &str) -> Key {
    Key::new(text.to_owned()).unwrap()
}

pub(crate) fn library(ports: &[u16]) -> Result<Client> {
    library_with(ports, TIMEOUT)
}

fn library_with(ports: &[u16], timeout: std::time::Duration) -> Result<Client> {
    let endpoints: Vec<_> = ports.iter().map(|port| Endpoint::new("127.0.0.1", *port)).collect();
    Ok(Client::builder(&endpoints).timeout(timeout).build()?)
}

pub(crate) fn block_on<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(future)
}

#[test]
fn all_takes_effect_or_nothing_and_a_refusal_names_its_part() -> Result<()> {
    let cluster = mixed_cluster()?;
    let router = Router::start(&cluster.ports(), |options| options)?;
    for (name, mut client) in [("n", cluster.node(1).client()), ("r", router.client())] {
        let keys: Vec<_> = (0..100).map(|n| format!("{name}{n}")).collect();
        let puts: Vec<_> = keys.iter().map(|key| put(key, "7")).collect();
        let written = txn(&mut client, &json!({"ops": puts}))?.json();
        let gets: Vec<_> = keys.iter().map(|key| json!({"op": "get", "key": key})).collect();
        let version = |at: usize| written["results"][at]["version"].clone();
        let holds = json!({"key": keys[0], "if_version": version(0)});
        // Whichever shard has the failure.
        for at in 1..20 {
            let checks = json!([holds, {"key": keys[at], "if_value": "8"}]);
            let refused = txn(&mut client, &json!({"checks": checks, "ops": puts[..20]}))?;
            assert_refused(
                &refused,
                &json!({"status": 412, "failed_check": 1, "failed_op": null, "key": keys[at], "current_version": version(at)}),
            );
            let mut ops = puts[..20].to_vec();
            ops[at] = json!({"op": "increment", "key": keys[at], "by": -8, "min": 0});
            let refused = txn_with(
                &mut client,
                ("Idempotency-Key", &keys[at]),
                &json!({"checks": [holds], "ops": ops}),
            )?;
            assert_refused(&refused, &json!({"status": 412, "failed_op": at, "key": keys[at]}));
        }
        let extra = json!({"key_b64": "/w", "if_exists": true});
        assert_refused(
            &txn(&mut client, &json!({"checks": [extra]}))?,
            &json!({"key_b64": "/w==", "current_version": 0}),
        );
        for (wrong, word) in [
            (json!({}), "neither"),
            (json!({"checks": [extra], "ops": puts}), "at most 100 keys"),
            (json!({"ops": [puts[0], gets[0]]}), "ops[1]"),
            (json!({"checks": [{"key": "a"}]}), "checks[0]"),
            (json!({"checks": [gets[0]]}), "has no op"),
            (json!({"checks": [{"key": "a", "if_exists": true, "value": "v"}]}), "no meaning"),
            (json!({"ops": puts, "atomic": true}), "atomic"),
        ] {
            let refused = txn(&mut client, &wrong)?;
            assert_refused(&refused, &json!({"status": 400}));
            ensure!(refused.text().contains(word), "{}", refused.text());
        }
        let read = txn(&mut client, &json!({"checks": [holds], "ops": gets}))?.json();
        let expected =
            (0..100).map(|at| json!({"status": 200, "version": version(at), "value": "7"}));
        assert_eq!(read["results"], Value::from_iter(expected));
    }
    Ok(())
}

#[test]
fn large_values_are_written_and_read_together_and_a_retry_gets_the_first_answer() -> Result<()> {
    let cluster = mixed_cluster_with(ServerOptions::with_production_sizes)?;
    let router = Router::start(&cluster.ports(), |options| options)?;
    let mut client = router.client().with_header("Ringfort-Timeout-Ms", "60000");
    let large = "x".repeat(1 << 20);
    let mut ops: Vec<_> = (0..4).map(|n| put(&format!("k{n}"), &large)).collect();
    ops.push(json!({"op": "increment", "key": "count"}));
    let body = json!({"checks": [{"key": "k0", "if_version": 0}], "ops": ops});
    let first = txn_with(&mut client, ("Idempotency-Key", "once"), &body)?;
    let again = txn_with(&mut cluster.node(2).client(), ("Idempotency-Key", "once"), &body)?;
    assert_eq!((first.status, again.header("ringfort-replayed")), (200, Some("true")));
    assert_eq!(again.text().replace(r#","replayed":true"#, ""), first.text());
    let other = txn_with(&mut client, ("Idempotency-Key", "once"), &json!({"ops": ops}))?;
    assert_refused(&other, &json!({"status": 422}));
    let gets = ["k0", "k3", "count", "none"].map(|key| json!({"op": "get", "key": key}));
    let read = txn(&mut client, &json!({"ops": gets}))?.json();
    let values = [0, 1, 2, 3].map(|at| read["results"][at]["value"].as_str());
    ensure!(values == [Some(&*large), Some(&*large), Some("1"), None]);
    Ok(())
}

#[test]
fn values_that_are_read_count_towards_the_size_in_whichever_shard() -> Result<()> {
    let server = crate::server::with_small_segments(ServerOptions::new())
        .set("cluster.shards", "8")
        .start()?;
    let (mut client, large) = (server.client(), "x".repeat(150 << 10));
    for key in ["a", "b"] {
        ensure!(client.put(key, large.as_bytes())?.status == 200);
    }
    let get = |key| json!({"op": "get", "key": key});
    assert_refused(
        &txn(&mut client, &json!({"ops": [get("a"), get("b")]}))?,
        &json!({"status": 413}),
    );
    for key in (0..10).map(|n| n.to_string()) {
        let refused = txn(&mut client, &json!({"ops": [get("a"), get("b"), put(&key, "")]}))?;
        assert_refused(&refused, &json!({"status": 413}));
    }
    // The shard of `k7` decides.
    let both = json!({"ops": [get("k4"), put("k7", &large)]});
    ensure!(client.put("k4", large.as_bytes())?.status == 200);
    assert_refused(
        &txn_with(&mut client, ("Idempotency-Key", "k"), &both)?,
        &json!({"status": 413}),
    );
    Ok(())
}

#[test]
fn a_check_needs_read_and_a_write_needs_write() -> Result<()> {
    let routed = Routed::start(|options| options)?;
    let grants = json!([{"prefix": "w", "allow": ["write"]}, {"prefix": "r", "allow": ["read"]}]);
    add_user_with(&routed.node, "app", &grants)?;
    for server in [&routed.node, &*routed.router()?] {
        let mut app = client(server, &basic("app"));
        let mut ask = |check, write| {
            txn(
                &mut app,
                &json!({"checks": [{"key": check, "if_version": 0}], "ops": [put(write, "v")]}),
            )
        };
        assert_refused(&ask("w", "w")?, &json!({"status": 403, "failed_check": 0, "key": "w"}));
        assert_refused(&ask("r", "r")?, &json!({"status": 403, "failed_op": 0, "key": "r"}));
        assert_eq!(ask("r", "w")?.status, 200);
    }
    Ok(())
}
