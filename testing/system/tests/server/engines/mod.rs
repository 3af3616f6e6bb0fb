//! Changes the storage engine of a server with data.

mod failures;
mod limits;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ringfort_check::check;
use ringfort_testkit::load::{LoadOptions, Recorder};
use ringfort_testkit::{Server, ServerOptions, ShimOptions, fixed_seed, wait_until};

use crate::server::with_small_segments;

const DEADLINE: Duration = Duration::from_secs(60);

/// The number of copies of stores that an engine has on disk.
fn copies(data_dir: &Path, engine: &str) -> usize {
    let (directory, prefix) = match engine {
        "lsm" => (data_dir.join("tables"), ""),
        _ => (data_dir.to_owned(), "snap-"),
    };
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix)).count()
}

/// Starts the server with an engine, and kills it when the engine has written its first copies, or when it serves.
fn kill_while_it_converts(server: &mut Server, engine: &str, wanted: usize) -> Result<()> {
    server.set_options(|options| options.set("storage.engine", engine));
    server.spawn()?;
    let (data_dir, mut client) = (server.data_dir().to_owned(), server.client());
    wait_until("the conversion to begin", DEADLINE, || {
        let serves = client.get("/readyz").is_ok_and(|response| response.status == 200);
        Ok((copies(&data_dir, engine) >= wanted || serves).then_some(()))
    })?;
    server.kill()
}

#[test]
#[ignore = "slow: a campaign with each engine"]
fn slow_nothing_is_lost_when_the_engine_changes_and_the_server_is_killed() -> Result<()> {
    let load_options = LoadOptions { seed: fixed_seed()?, ..LoadOptions::default() };
    let mut recorder = Recorder::default();
    let options = with_small_segments(ServerOptions::new()).shim(ShimOptions::default());
    let mut server = options.set("cluster.shards", "8").start()?;
    let engines = ["lsm", "memory", "lsm", "memory"];
    for (cycle, engine) in engines.into_iter().enumerate() {
        let load = recorder.start_load(server.port(), &load_options);
        // Enough for stores to be flushed.
        load.await_acknowledged(3000, DEADLINE)?;
        server.kill()?;
        recorder.stop_load(load)?;
        kill_while_it_converts(&mut server, engine, 1 + cycle)?;
        if cycle % 2 == 1 {
            // The engine that was in use before has the data as well.
            kill_while_it_converts(&mut server, engines[cycle - 1], 2)?;
        }
        server.restart_with(|options| options.set("storage.engine", engine))?;
        recorder.read_all(server.port(), &load_options)?;
        let other = if engine == "lsm" { "memory" } else { "lsm" };
        ensure!(copies(server.data_dir(), other) == 0, "the old copies are still there");
    }
    let report = check(&recorder.history());
    ensure!(report.is_clean(), "{report}\n{}", server.log_text());
    ensure!(server.log_text().contains("the data was converted"), "{}", server.log_text());
    println!("{report}");
    Ok(())
}

/// Expects that status and metrics show the engine, and whether it has tables.
fn expect_shown(server: &Server, engine: &str) -> Result<()> {
    let mut client = server.client();
    let engines = client.get("/v1/cluster")?.json()["engines"].clone();
    let engines: Vec<_> = engines.as_object().context("no engines")?.values().collect();
    ensure!(engines == [engine], "{engines:?}");
    let metrics = client.get("/metrics")?.text();
    ensure!(metrics.contains(&format!("\nringfort_engine_info{{engine=\"{engine}\"}} 1\n")));
    let lines = metrics.lines().filter(|line| line.starts_with("ringfort_engine_table_files{"));
    let files = lines.map(|line| Ok(line.rsplit(' ').next().context("a value")?.parse::<u64>()?));
    let files: u64 = files.sum::<Result<_>>()?;
    ensure!((files > 0) == (engine != "memory"), "{files} files of tables with {engine}");
    Ok(())
}

#[test]
fn versions_times_to_live_and_remembered_answers_survive_a_change() -> Result<()> {
    const TTL: Duration = Duration::from_secs(8);
    // With one worker, a second file proves that the log has recorded the first.
    let options = with_small_segments(ServerOptions::new()).set("server.workers", "1");
    let options = options.set("cluster.shards", "2");
    let mut server = options.start()?;
    let mut once = server.client().with_header("idempotency-key", "\"only-once\"");
    let first = once.put("once", b"1")?;
    ensure!(first.status == 200, "{}", first.text());
    let expires = Instant::now();
    ensure!(server.client().call("PUT", "/v1/kv/session?ttl=8s")?.status == 200);
    let mut client = server.client();
    // Until every store has been flushed, the log has all of it.
    let value = vec![7; 100 << 10];
    wait_until("snapshots of all stores", DEADLINE, || {
        for number in 0..8 {
            ensure!(client.put(&format!("key-{number}"), &value)?.status == 200);
        }
        Ok((copies(server.data_dir(), "memory") >= 2).then_some(()))
    })?;
    let version = |server: &Server| -> Result<String> {
        let response = server.client().get("/v1/kv/key-3")?;
        ensure!(response.body == value, "the value has changed");
        Ok(response.header("etag").context("a version")?.to_owned())
    };
    let before = version(&server)?;
    for engine in [crate::server::disk_engine(), "lsm", crate::server::disk_engine(), "memory"] {
        ensure!(server.terminate()?.success());
        server.restart_with(|options| options.set("storage.engine", engine))?;
        ensure!(version(&server)? == before, "the version has changed");
        expect_shown(&server, engine)?;
        let again =
            server.client().with_header("idempotency-key", "\"only-once\"").put("once", b"1")?;
        ensure!((again.status, &again.body) == (200, &first.body), "{}", again.text());
    }
    wait_until("the key to expire", TTL * 2, || {
        Ok((server.client().get("/v1/kv/session")?.status == 404).then_some(()))
    })?;
    ensure!(expires.elapsed() >= TTL, "it has expired after {:?}", expires.elapsed());
    Ok(())
}

#[test]
fn a_listing_finds_the_keys_between_many_deleted_ones() -> Result<()> {
    let options = ServerOptions::new().set("storage.engine", crate::server::disk_engine());
    let server = options.set("cluster.shards", "1").start()?;
    let mut client = server.client().with_header("Ringfort-Timeout-Ms", "60000");
    for round in 0..3 {
        for op in [r#""put","value":"v""#, r#""delete""#] {
            let ops = (0..1000).map(|number| format!(r#"{{"op":{op},"key":"{round}/{number}"}}"#));
            let body = format!(r#"{{"ops":[{}]}}"#, ops.collect::<Vec<_>>().join(","));
            let headers = &[("Content-Type", "application/json")];
            let (method, target, body) = ("POST", "/v1/batch", body.as_bytes());
            let request = ringfort_testkit::http::Request { method, target, headers, body };
            ensure!(client.send(&request)?.status == 200);
        }
    }
    for key in ["1/kept", "2/kept"] {
        ensure!(client.put(key, b"v")?.status == 200);
    }
    for (limit, has_more) in [(1, true), (2, false)] {
        let page = client.get(&format!("/v1/kv?limit={limit}"))?.json();
        ensure!(page["items"][limit - 1]["key"] == format!("{limit}/kept"), "{page}");
        ensure!(page["next_cursor"].is_string() == has_more, "{page}");
    }
    Ok(())
}
