//! Deletes of ranges.

use anyhow::{Context, Result, ensure};
use ringfort_testkit::http::{HttpClient, Request, Response};
use ringfort_testkit::{Router, ServerOptions, wait_until};
use serde_json::{Value, json};

use super::{count, keys, put_all};
use crate::server::auth::routed::Routed;
use crate::server::auth::support::{TIMEOUT, add_user_with, basic, client, send};
use crate::server::{mixed_cluster, mixed_cluster_with};

fn part(client: &mut HttpClient, range: &Value, identity: &str) -> Result<Response> {
    let headers = &[("Content-Type", "application/json"), ("Idempotency-Key", identity)];
    let body = range.to_string();
    Ok(client.send(&Request {
        method: "POST",
        target: "/v1/delete",
        headers,
        body: body.as_bytes(),
    })?)
}

/// Deletes all parts with a function that sends one. Returns their sum.
fn all_parts(
    mut range: Value,
    mut send: impl FnMut(&Value, usize) -> Result<Response>,
) -> Result<u64> {
    let (mut sum, mut parts) = (0, 0);
    while parts == 0 || range["cursor"].is_string() {
        let answer = send(&range, parts)?;
        sum += answer.json()["deleted"].as_u64().with_context(|| answer.text())?;
        (range["cursor"], parts) = (answer.json()["next_cursor"].clone(), parts + 1);
    }
    Ok(sum)
}

fn delete(client: &mut HttpClient, range: Value) -> Result<u64> {
    all_parts(range, |range, _| send(client, "POST", "/v1/delete", range))
}

#[test]
fn a_node_and_a_router_delete_exactly_the_range() -> Result<()> {
    let cluster = mixed_cluster()?;
    let router = Router::start(&cluster.ports(), |options| options)?;
    for mut client in [cluster.node(1).client(), router.client()] {
        put_all(&mut client, (0..10_500).map(|n| format!("a/{n}")))?;
        put_all(&mut client, (0..1100).map(|n| format!("{{t}}{n}")))?;
        put_all(&mut client, ["a", "a0", "b", "c", "d"].into_iter().map(str::to_owned))?;
        ensure!(client.put("a/%FF", &vec![0; 1 << 20])?.status == 200);
        for wrong in [
            json!({}),
            json!({"prefix": ""}),
            json!({"start": "a", "end": ""}),
            json!({"start": "a", "end": null}),
            json!({"start": "", "end": "b"}),
            json!({"prefix": "", "start": "a"}),
            json!({"prefix_b64": null, "end": "b"}),
            json!({"prefix": "a", "dry_run": null}),
            json!({"prefix": "a", "all": true}),
            json!({"prefix": "a", "dryrun": true}),
            json!({"prefix": "a", "cursor": "x"}),
        ] {
            let refused = send(&mut client, "POST", "/v1/delete", &wrong)?;
            assert_eq!(
                (refused.status, &refused.json()["outcome"]),
                (400, &json!("not_applied")),
                "{wrong}"
            );
        }
        assert_eq!(delete(&mut client, json!({"prefix": "a/", "dry_run": true}))?, 10_501);
        assert_eq!(delete(&mut client, json!({"prefix": "a/"}))?, 10_501);
        assert_eq!(delete(&mut client, json!({"prefix": "{t}"}))?, 1100);
        assert_eq!(delete(&mut client, json!({"start": "b", "end_b64": "ZA"}))?, 2);
        assert_eq!(delete(&mut client, json!({"start": "z", "end": "a"}))?, 0);
        assert_eq!(keys(&mut client, "reverse=true")?, ["d", "a0", "a"]);
        assert_eq!(delete(&mut client, json!({"all": true}))?, 3);
    }
    Ok(())
}

#[test]
fn a_retry_gets_the_first_answer_and_spares_new_keys_also_through_kills() -> Result<()> {
    let mut cluster = mixed_cluster_with(ServerOptions::for_failover)?;
    let router = Router::start(&cluster.ports(), |options| options)?;
    let (mut client, range) = (router.client(), json!({"prefix": "a/"}));
    put_all(&mut client, (0..20_000).map(|n| format!("a/{n}")))?;
    let answered = |client: &mut HttpClient, range: &Value, number: usize| {
        let attempt =
            || Ok(Some(part(client, range, &number.to_string())?).filter(|it| it.status < 500));
        wait_until("an answer", TIMEOUT, attempt)
    };
    let mut first = None;
    let sum = all_parts(range.clone(), |range, number| {
        let answer = std::thread::scope(|scope| {
            let asking = scope.spawn(|| answered(&mut client, range, number));
            cluster.kill(number % 3)?;
            asking.join().unwrap()
        })?;
        cluster.spawn(number % 3)?;
        cluster.await_ready(number % 3)?;
        first.get_or_insert(answer.json());
        Ok(answer)
    })?;
    assert_eq!((sum, count(&mut client, "prefix=a/")?), (20_000, 0));
    put_all(&mut client, (0..100).map(|n| format!("a/{n}")))?;
    let again = answered(&mut cluster.node(0).client(), &range, 0)?;
    assert_eq!((Some(again.json()), again.header("ringfort-replayed")), (first, Some("true")));
    assert_eq!(answered(&mut client, &json!({"prefix": "a"}), 0)?.status, 422);
    assert_eq!(count(&mut client, "prefix=a/")?, 100);
    Ok(())
}

#[test]
fn it_needs_write_on_the_whole_range() -> Result<()> {
    let routed = Routed::start(|options| options)?;
    let grants = json!([{"prefix": "a/", "allow": ["write"]}, {"prefix": "", "allow": ["read"]}]);
    add_user_with(&routed.node, "app", &grants)?;
    for server in [&routed.node, &*routed.router()?] {
        let mut app = client(server, &basic("app"));
        for (range, status) in [
            (json!({"prefix": "a/"}), 200),
            (json!({"start": "a/", "end": "a0"}), 200),
            (json!({"start": "a/", "end": "a1"}), 403),
            (json!({"start": "a/"}), 403),
            (json!({"prefix": "a", "dry_run": true}), 403),
            (json!({"all": true}), 403),
        ] {
            assert_eq!(send(&mut app, "POST", "/v1/delete", &range)?.status, status, "{range}");
        }
    }
    Ok(())
}

#[test]
fn a_dry_run_also_needs_read_on_the_whole_range() -> Result<()> {
    let routed = Routed::start(|options| options)?;
    let grants =
        json!([{"prefix": "a/", "allow": ["write"]}, {"prefix": "a/b/", "allow": ["read"]}]);
    add_user_with(&routed.node, "app", &grants)?;
    for server in [&routed.node, &*routed.router()?] {
        let mut app = client(server, &basic("app"));
        for (range, status) in [
            (json!({"prefix": "a/", "dry_run": true}), 403),
            (json!({"start": "a/b/", "end": "a/c", "dry_run": true}), 403),
            (json!({"prefix": "a/b/", "dry_run": true}), 200),
            (json!({"prefix": "a/"}), 200),
        ] {
            assert_eq!(send(&mut app, "POST", "/v1/delete", &range)?.status, status, "{range}");
        }
    }
    Ok(())
}

#[test]
fn large_values_on_a_disk_make_the_parts_small() -> Result<()> {
    let options = ServerOptions::new().set("storage.engine", crate::server::disk_engine());
    let server = options.set("cluster.shards", "2").start()?;
    let mut client = server.client();
    for n in 0..12 {
        ensure!(client.put(&format!("a/{n}"), &vec![0; 1 << 20])?.status == 200);
    }
    let first = send(&mut client, "POST", "/v1/delete", &json!({"prefix": "a/"}))?.json();
    assert_eq!(first["deleted"], 2, "one in each shard: {first}");
    assert_eq!(delete(&mut client, json!({"prefix": "a/", "cursor": first["next_cursor"]}))?, 10);
    Ok(())
}
