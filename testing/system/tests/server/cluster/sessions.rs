//! Sessions over HTTP.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::http::{HttpClient, Request, Response};
use ringfort_testkit::{Cluster, ServerOptions, wait_until};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Opens a session, as soon as a new cluster has raised its feature level.
pub(crate) fn open(client: &mut HttpClient) -> Result<String> {
    let opened = wait_until("a session", TIMEOUT, || {
        let response = client.call("POST", "/v1/sessions")?;
        Ok((response.status != 409).then(|| response.json()))
    })?;
    ensure!(opened["expires_in"] == 600, "{opened}");
    Ok(opened["session"].as_str().context("no id")?.to_owned())
}

pub(crate) fn put(client: &mut HttpClient, key: &str, place: &str) -> Result<Response> {
    let (target, headers) = (&format!("/v1/kv/{key}"), &[("Ringfort-Session", place)]);
    Ok(client.send(&Request { method: "PUT", target, headers, body: b"1" })?)
}

fn batch(client: &mut HttpClient, batch: &Value, place: &str) -> Result<Response> {
    let headers = &[("Ringfort-Session", place), ("Content-Type", "application/json")];
    let body = &serde_json::to_vec(batch)?;
    Ok(client.send(&Request { method: "POST", target: "/v1/batch", headers, body })?)
}

#[test]
fn a_batch_is_applied_once_across_leader_changes_and_restarts() -> Result<()> {
    let engine = |node| if node == 0 { "memory" } else { crate::server::disk_engine() };
    let mut cluster = Cluster::start(3, 3, |node, options| {
        options.for_failover().set("storage.engine", engine(node))
    })?;
    let place = format!("{}, 1, 1", open(&mut cluster.node(0).client())?);
    let puts = (0..30).map(|at| json!({"op": "put", "key": format!("k{}", at % 20), "value": "1"}));
    let puts = json!({"ops": puts.collect::<Vec<_>>()});
    let versions = |cluster: &Cluster, node| {
        wait_until("all versions", TIMEOUT, || {
            let answer = batch(&mut cluster.node(node).client(), &puts, &place)?.json();
            Ok((0..30)
                .map(|at| answer["results"][at]["version"].as_u64())
                .collect::<Option<Vec<_>>>())
        })
    };
    let first = versions(&cluster, 1)?;
    ensure!(first[20] > first[0], "equal operations at two positions are two writes");
    ensure!(cluster.node_mut(0).terminate()?.success());
    cluster.stopped(0);
    assert_eq!(versions(&cluster, 2)?, first);
    cluster.kill_all()?;
    cluster.start_all()?;
    assert_eq!(versions(&cluster, 0)?, first);
    Ok(())
}

#[test]
fn sessions_work_without_the_other_shards_and_the_catalog() -> Result<()> {
    let mut cluster = Cluster::start(3, 1, |_, options| options.for_failover())?;
    let mut client = cluster.node(2).client();
    let (foreign, _) = (open(&mut cluster.node(0).client())?, open(&mut client)?);
    let is_own = |key: &String| {
        cluster.document(2, &format!("/v1/cluster/route?key={key}")).unwrap()["leader"] == "n2"
    };
    let key = (0..100).map(|number| format!("k{number}")).find(is_own).context("no key")?;
    cluster.kill(0)?;
    cluster.kill(1)?;
    for id in [foreign, open(&mut client)?] {
        assert_eq!(put(&mut client, &key, &format!("{id}, 1, 1"))?.status, 200);
    }
    Ok(())
}

#[test]
fn wrong_sessions_and_numbers_are_not_executed() -> Result<()> {
    let server = ServerOptions::new().start()?;
    let mut client = server.client();
    let id = open(&mut client)?;
    let version = put(&mut client, "a", &format!("{id},5,5"))?.json()["version"].to_string();
    for (code, places) in [
        ("session_expired", &["0, 1, 1", "123, 1, 1", "ID, 4, 4", "ID, 6, 7"][..]),
        ("overloaded", &["ID, 1029, 5"]),
        (
            "invalid_argument",
            &["", "ID, 6", "ID, 6, 6, 6", "ID, +6, 6", "ID, 0, 0", "ID, 9007199254740992, 6"],
        ),
    ] {
        for place in places {
            let problem = put(&mut client, "a", &place.replace("ID", &id))?.json();
            ensure!(
                problem["code"] == code && problem["outcome"] == "not_applied",
                "{place}: {problem}"
            );
        }
    }
    let next = format!("{id}, 6, 6");
    for (name, value) in [("Idempotency-Key", "k"), ("Ringfort-Session", &next)] {
        assert_eq!(put(&mut server.client().with_header(name, value), "a", &next)?.status, 400);
    }
    assert_eq!(server.client().with_header("Ringfort-Session", &next).get("/v1/kv/a")?.status, 400);
    assert_eq!(client.get("/v1/kv/a")?.header("etag"), Some(&*format!("\"{version}\"")));
    Ok(())
}

#[test]
fn full_memory_refuses_only_large_answers_until_earlier_ones_are_closed() -> Result<()> {
    let server = ServerOptions::new().with_production_sizes().start()?;
    let mut client =
        server.client().with_header("Ringfort-Timeout-Ms", "60000").with_timeout(TIMEOUT);
    let id = open(&mut client)?;
    assert_eq!(client.put("%7Bt%7Dlarge", &vec![b'x'; 6 << 20])?.status, 200);
    let read = json!({"atomic": true, "ops": [{"op": "get", "key": "{t}large"}]});
    for (numbers, status) in
        [("1, 1", 200), ("2, 1", 200), ("3, 1", 200), ("4, 1", 429), ("3, 1", 200), ("4, 2", 200)]
    {
        assert_eq!(
            batch(&mut client, &read, &format!("{id}, {numbers}"))?.status,
            status,
            "{numbers}"
        );
    }
    let other = format!("{}, 1, 1", open(&mut client)?);
    assert_eq!(put(&mut client, "%7Bt%7Da", &other)?.status, 200);
    assert_eq!(client.with_header("Idempotency-Key", "k").put("%7Bt%7Da", b"1")?.status, 200);
    Ok(())
}
