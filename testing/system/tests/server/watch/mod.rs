//! Watches and channels through nodes and routers.

mod library;
mod limits;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::http::{HttpClient, Request};
use ringfort_testkit::{Router, ServerOptions};
use serde_json::{Value, json};

use crate::server::auth::routed::Routed;
use crate::server::auth::support::{TIMEOUT, add_user, basic, client, manage, send};
use crate::server::{mixed_cluster, mixed_cluster_with};

/// The answer to a watch.
struct Lines {
    head: Vec<String>,
    rest: Box<dyn Iterator<Item = std::io::Result<String>> + Send>,
}

impl Lines {
    fn open(client: HttpClient, target: &str) -> Result<Self> {
        let mut rest = client
            .with_timeout(TIMEOUT)
            .with_header("Ringfort-Timeout-Ms", "60000")
            .lines(target)?;
        let head = rest
            .by_ref()
            .take_while(|line| line.as_ref().is_ok_and(|line| !line.is_empty()))
            .collect::<Result<Vec<_>, _>>()?;
        ensure!(
            head.first().is_some_and(|status| status.contains(" 200 ")),
            "{head:?} {:?}",
            rest.next()
        );
        Ok(Self { head, rest })
    }

    fn next(&mut self) -> Result<Value> {
        Ok(serde_json::from_str(&self.rest.next().context("the watch has ended")??)?)
    }

    /// The next line that is no progress.
    fn change(&mut self) -> Result<Value> {
        for _ in 0..20 {
            let line = self.next()?;
            if line["type"] != "progress" {
                return Ok(line);
            }
        }
        anyhow::bail!("only progress comes")
    }

    /// Requires these members of it, and returns it.
    fn expect(&mut self, members: &Value) -> Result<Value> {
        let line = self.change()?;
        ensure!(
            members.as_object().unwrap().iter().all(|(name, value)| line[name] == *value),
            "{line:.300} lacks {members:.300}"
        );
        Ok(line)
    }
}

fn token(line: &Value) -> &str {
    line["token"].as_str().unwrap()
}

pub(crate) fn post(client: &mut HttpClient, target: &str, body: &[u8]) -> Result<Value> {
    let response = client.send(&Request { method: "POST", target, body, ..Request::default() })?;
    ensure!(response.status == 200, "{target}: {}", response.text());
    Ok(response.json())
}

#[test]
fn each_kind_of_change_appears_and_each_token_resumes_at_any_node() -> Result<()> {
    let cluster = mixed_cluster()?;
    let router = Router::start(&cluster.ports(), |options| options)?;
    for (prefix, server) in [("n/", cluster.node(1)), ("r/", &*router)] {
        let (mut client, key) = (server.client().with_timeout(TIMEOUT), format!("{prefix}a"));
        let mut watch = Lines::open(server.client(), &format!("/v1/watch?prefix={prefix}"))?;
        ensure!(
            watch.head.contains(&"content-type: application/x-ndjson".to_owned()),
            "{:?}",
            watch.head
        );
        let mut lines = vec![watch.next()?];
        client.put("other", b"")?;
        let version = client.put(&key, b"1")?.json()["version"].clone();
        lines.push(watch.expect(&json!({"type": "put", "key": key, "value": "1", "version": version, "ttl_ms": null, "txn": null}))?);
        post(&mut client, &format!("/v1/increment/{key}"), b"")?;
        client.call("DELETE", &format!("/v1/kv/{key}"))?;
        client.put(&key, &[255; 1 << 20])?;
        post(&mut client, &format!("/v1/expire/{key}?ttl=50ms"), b"")?;
        for members in [
            json!({"value": "2"}),
            json!({"type": "delete", "value": null}),
            json!({"value": null}),
            json!({"type": "put"}),
            json!({"type": "expire"}),
        ] {
            lines.push(watch.expect(&members)?);
        }
        ensure!(
            lines[5]["value_b64"] == lines[4]["value_b64"]
                && lines[5]["ttl_ms"].as_u64().is_some_and(|ms| ms <= 50)
        );
        let ops =
            [&key[..], "x", "y", "z"].map(|key| json!({"op": "put", "key": key, "value": "t"}));
        send(&mut client, "POST", "/v1/txn", &json!({"ops": ops}))?;
        lines.push(watch.expect(&json!({"value": "t"}))?);
        ensure!(lines[7]["txn"].is_string());
        send(&mut client, "POST", "/v1/delete", &json!({"prefix": prefix}))?;
        lines.push(watch.expect(&json!({"type": "delete", "key": key}))?);
        // A line may have the token of an earlier one.
        for (at, line) in lines.iter().enumerate().take(8) {
            let mut resumed = Lines::open(
                cluster.node(at % 3).client(),
                &format!("/v1/watch?prefix={prefix}&keys_only=true&from={}", token(line)),
            )?;
            while resumed.change()?["version"] != lines[at + 1]["version"] {}
            lines[at + 2..].iter().try_for_each(|line| {
                resumed.expect(&json!({"version": line["version"], "value": null})).map(drop)
            })?;
        }
    }
    Ok(())
}

#[test]
fn the_state_and_the_changes_during_its_copy_leave_no_gap() -> Result<()> {
    let cluster = mixed_cluster_with(ServerOptions::with_production_sizes)?;
    let mut client = cluster.node(0).client().with_timeout(TIMEOUT);
    let mut write = |op: &str, value: Option<String>, step| {
        let ops: Vec<_> = (0..1000)
            .step_by(step)
            .map(|n| json!({"op": op, "key": format!("k{n}"), "value": value}))
            .collect();
        send(&mut client, "POST", "/v1/batch", &json!({"ops": ops}))
            .map(|answer| assert_eq!(answer.status, 200))
    };
    write("put", Some("x".repeat(3000)), 1)?;
    let mut watch = Lines::open(cluster.node(1).client(), "/v1/watch?prefix=k&from=state")?;
    write("put", Some("new".into()), 1)?;
    write("delete", None, 2)?;
    let (mut held, mut is_current) = (std::collections::BTreeMap::new(), false);
    while !is_current || held.len() != 500 || held.values().any(|value| value != "new") {
        let line = watch.change()?;
        is_current |= line["type"] == "current";
        ensure!(is_current != (token(&line) == "state"), "{line}");
        match line["type"].as_str() {
            Some("put") => drop(held.insert(line["key"].to_string(), line["value"].clone())),
            _ => drop(held.remove(&line["key"].to_string())),
        }
    }
    Ok(())
}

#[test]
fn a_stop_ends_events_at_once_and_a_browser_resumes_after_the_restart() -> Result<()> {
    let mut server =
        ServerOptions::new().set("storage.engine", crate::server::disk_engine()).start()?;
    let events = |server: &ringfort_testkit::Server, id: &str| {
        Lines::open(
            server
                .client()
                .with_header("Accept", "text/event-stream")
                .with_header("Last-Event-ID", id),
            "/v1/watch?key=a&from=now",
        )
    };
    let next = |lines: &mut Lines, kind: &str| loop {
        let [data, id, empty] = [(); 3].map(|()| lines.rest.next().unwrap().unwrap());
        let line: Value = serde_json::from_str(data.strip_prefix("data: ").unwrap()).unwrap();
        assert_eq!((id, empty), (format!("id: {}", token(&line)), String::new()));
        if line["type"] == kind {
            return line;
        }
    };
    let mut first = events(&server, "")?;
    ensure!(first.head.iter().any(|line| line.starts_with("content-type: text/event-stream")));
    ensure!(server.terminate()?.success());
    let end = next(&mut first, "end");
    assert_eq!(end["code"], "unavailable");
    server.spawn()?;
    server.await_ready()?;
    server.client().put("ab", b"other")?;
    server.client().put("a", b"two\nlines")?;
    assert_eq!(next(&mut events(&server, token(&end))?, "put")["value"], "two\nlines");
    // The token of another cluster is outdated.
    let other = ServerOptions::new().start()?;
    let gone = next(&mut events(&other, token(&end))?, "end");
    assert_eq!((&gone["code"], token(&gone)), (&json!("history_gone"), "state"));
    Ok(())
}

#[test]
fn channels_deliver_in_order_and_store_no_key() -> Result<()> {
    let cluster = mixed_cluster()?;
    let router = Router::start(&cluster.ports(), |options| options)?;
    let mut client = router.client();
    post(&mut client, "/v1/channels/news/a", b"unheard")?;
    let mut listeners = [
        Lines::open(router.client(), "/v1/channels/news/a")?,
        Lines::open(cluster.node(2).client(), "/v1/channels?prefix=news/")?,
    ];
    let mut keys = Lines::open(router.client(), "/v1/watch?prefix=news")?;
    let version = post(&mut client, "/v1/channels/news/a", b"1")?["version"].clone();
    let ops = |name| json!([{"op": "publish", "key": "news/a", "value": name}, {"op": "put", "key": "news/b", "value": name}]);
    assert_eq!(
        send(
            &mut client,
            "POST",
            "/v1/txn",
            &json!({"checks": [{"key": "k", "if_exists": true}], "ops": ops("lost")})
        )?
        .status,
        412
    );
    assert_eq!(send(&mut client, "POST", "/v1/txn", &json!({"ops": ops("2")}))?.status, 200);
    for listener in &mut listeners {
        listener.expect(
            &json!({"type": "message", "channel": "news/a", "value": "1", "version": version}),
        )?;
        listener.expect(&json!({"channel": "news/a", "value": "2"}))?;
    }
    keys.expect(&json!({"key": "news/b", "value": "2"}))?;
    assert_eq!(client.get("/v1/count")?.json()["count"], 1);
    Ok(())
}

#[test]
fn a_watch_needs_read_and_ends_with_it_while_others_go_on() -> Result<()> {
    let routed = Routed::start(|options| options)?;
    for server in [&routed.node, &*routed.router()?] {
        ["a", "b"].into_iter().try_for_each(|name| add_user(&routed.node, name).map(drop))?;
        ringfort_testkit::wait_until("the users", TIMEOUT, || {
            Ok((client(server, &basic("b")).put("b", b"")?.status == 200).then_some(()))
        })?;
        for target in [
            "watch",
            "watch?key=b",
            "channels/b",
            "channels?prefix=",
            "streams/b",
            "streams/b/info",
        ] {
            assert_eq!(
                client(server, &basic("a")).get(&format!("/v1/{target}"))?.status,
                403,
                "{target}"
            );
        }
        let [mut a, mut b] = ["a", "b"].map(|name| {
            Lines::open(client(server, &basic(name)), &format!("/v1/watch?prefix={name}")).unwrap()
        });
        manage(
            &routed.node,
            "PUT",
            "roles/a",
            &json!({"grants": [{"prefix": "a", "allow": ["write"]}]}),
        )?;
        a.expect(&json!({"type": "end", "code": "permission_denied"}))?;
        post(&mut client(server, &basic("a")), "/v1/streams/a", b"")?;
        assert_eq!(
            client(server, &basic("a")).call("POST", "/v1/streams/a/groups/g/claim")?.status,
            403
        );
        client(server, &basic("b")).put("b", b"1")?;
        b.expect(&json!({"value": "1"}))?;
        manage(&routed.node, "DELETE", "users/b", &Value::Null)?;
        b.expect(&json!({"type": "end", "code": "unauthenticated"}))?;
    }
    Ok(())
}

#[test]
fn wrong_requests_are_refused() -> Result<()> {
    let server = ServerOptions::new().start()?;
    let of_key = Lines::open(server.client(), "/v1/watch?key=a")?.next()?;
    let wrong = [
        "watch?key=a&prefix=b",
        "watch?key=",
        "watch?from=yesterday",
        &format!("watch?from={}", token(&of_key)),
        "channels/a?prefix=b",
        "streams/a?wait=61s",
        "streams/a?limit=0",
        "streams/%00marks",
    ];
    let router = Router::start(&[server.port()], |options| options)?;
    for target in wrong {
        for server in [&server, &*router] {
            assert_eq!(server.client().get(&format!("/v1/{target}"))?.status, 400, "{target}");
        }
    }
    Ok(())
}
