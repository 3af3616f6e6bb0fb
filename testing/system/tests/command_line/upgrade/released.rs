//! Whole data directories that version 0.2.0 wrote at feature level 5, with authentication on.
//!
//! The user `app` made the same writes twice: the `flushed` writes are in the engine's files, and the `logged` writes are only in the log.
//! Then the node was killed. Each archive lacks the files of the clocks, so no time has passed for its shards. The archive's `answers.json`
//! has what the client got from that version.

use std::time::Duration;

use anyhow::Result;
use ringfort_testkit::ServerOptions;
use ringfort_testkit::http::HttpClient;
use serde_json::{Value, json};

const MEMORY: &[u8] = include_bytes!("../../../../testkit/fixtures/data-level5-memory.tar.gz");
const LSM: &[u8] = include_bytes!("../../../../testkit/fixtures/data-level5-lsm.tar.gz");
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn a_directory_of_level_5_in_memory_keeps_everything_through_the_upgrade() -> Result<()> {
    upgrade(MEMORY, "memory")
}

#[test]
fn a_directory_of_level_5_in_tables_keeps_everything_through_the_upgrade() -> Result<()> {
    upgrade(LSM, "lsm")
}

fn upgrade(archive: &'static [u8], engine: &str) -> Result<()> {
    let mut server =
        ServerOptions::new().on_archive(archive).set("storage.engine", engine).start()?;
    let old: Value =
        serde_json::from_slice(&std::fs::read(server.data_dir().join("answers.json"))?)?;
    let port = server.port();
    let app = || {
        let client = HttpClient::new(port).with_timeout(TIMEOUT);
        client.with_header("Authorization", text(&old["authorization"]))
    };
    check(app, &old)?;

    // The extension makes the stream a job queue.
    let receipts = json!({"receipts": old["receipts"]});
    let extension = json!({"receipts": old["receipts"], "lease": "1h"});
    let step = |name, body: &Value| {
        app().send_json("POST", &format!("/v1/streams/app.jobs/groups/g/{name}"), &body.to_string())
    };
    assert_eq!(step("extend", &extension)?.status, 200);
    server.kill()?;
    server.spawn()?;
    server.await_ready()?;
    check(app, &old)?;
    let claimed = app().call("POST", "/v1/streams/app.jobs/groups/g/claim?limit=9")?.json();
    assert_eq!(values(&claimed), ["unclaimed"]);
    assert_eq!(
        step("ack", &receipts)?.json()["results"],
        json!([{"status": 200}, {"status": 200}])
    );
    Ok(())
}

/// Checks the keys, the grants, the remembered answers, the stream and the history. Nothing is changed.
fn check(app: impl Fn() -> HttpClient, old: &Value) -> Result<()> {
    let (mut client, items) = (app(), old["items"].as_array().unwrap());
    assert_eq!(client.get("/v1/kv?prefix=app.keys.")?.json()["items"], old["items"]);
    let rest =
        client.get(&format!("/v1/kv?prefix=app.keys.&limit=3&cursor={}", text(&old["cursor"])))?;
    assert_eq!(rest.json()["items"], json!(items[3..6]));
    assert_eq!(client.get("/v1/kv/other")?.status, 403);

    let leases = client.get("/v1/kv?prefix=app.lease.")?.json();
    for (number, part) in [(1_usize, "flushed"), (2, "logged")] {
        assert!(leases["items"][number - 1]["ttl_ms"].as_u64() > Some(6 * 86_400_000), "{leases}");
        let session = format!("{}, {number}, 1", text(&old["session"]));
        for (name, identity, count) in [
            ("Idempotency-Key", part, 2 * number - 1),
            ("Ringfort-Session", session.as_str(), 2 * number),
        ] {
            let retry =
                app().with_header(name, identity).call("POST", "/v1/increment/app.count")?;
            assert_eq!(retry.json()["value"], count.to_string(), "{}", retry.text());
        }
    }

    let read = client.get(&format!("/v1/streams/app.jobs?generation={}", old["generation"]))?;
    assert_eq!(values(&read.json()), ["flushed", "logged", "unclaimed"]);

    let lines =
        client.lines(&format!("/v1/watch?prefix=app.keys.&from={}", text(&old["token"])))?;
    // A watch that lacks a change would send its progress forever.
    let events =
        lines.take(50).filter_map(|line| serde_json::from_str::<Value>(&line.unwrap()).ok());
    let item =
        |put: Value| json!({"key": put["key"], "value": put["value"], "version": put["version"]});
    let mut puts =
        Vec::from_iter(events.filter(|it| it["type"] == "put").take(items.len()).map(item));
    puts.sort_by_key(|put| put["key"].to_string());
    assert_eq!(&puts, items);
    Ok(())
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn values(page: &Value) -> Vec<&str> {
    page["items"].as_array().into_iter().flatten().map(|item| text(&item["value"])).collect()
}
