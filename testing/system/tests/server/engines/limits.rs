//! The engine `lsm` at the limits of the system, and the space of its deleted data.

use std::ffi::OsString;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::{Random, Server, ServerOptions, wait_until};

use super::DEADLINE;
use crate::server::with_small_segments;

/// A value that cannot be compressed.
fn value(number: u64, bytes: usize) -> Vec<u8> {
    let mut random = Random::new(number);
    (0..bytes / 8).flat_map(|_| random.next().to_le_bytes()).collect()
}

/// Each worker flushes at 1 MiB of changes.
fn options(shards: &str) -> ServerOptions {
    let options = with_small_segments(ServerOptions::new()).set("storage.engine", "lsm");
    let options = options.set("storage.cache_bytes", "16MiB").set("server.workers", "4");
    options.set("cluster.shards", shards)
}

/// Starts a server with these arguments of `prlimit`.
fn start_limited(shards: &str, limits: &[&str]) -> Result<Server> {
    let wrapper: Vec<OsString> = ["prlimit"].iter().chain(limits).map(Into::into).collect();
    options(shards).under(&wrapper).start()
}

/// The sum of all metrics whose name begins like this.
fn metric(server: &Server, name: &str) -> Result<u64> {
    let metrics = server.client().get("/metrics")?.text();
    let lines = metrics.lines().filter(|line| line.starts_with(name));
    lines.map(|line| Ok(line.rsplit(' ').next().context("a value")?.parse::<u64>()?)).sum()
}

#[test]
#[ignore = "needs prlimit"]
fn there_may_be_more_tables_than_descriptors() -> Result<()> {
    let server = start_limited("256", &["--nofile=256"])?;
    let (mut client, mut stored) = (server.client(), 0);
    wait_until("more files than may be open", DEADLINE, || {
        for number in stored..stored + 100 {
            let response = client.put(&format!("key-{number}"), &value(number, 10_000))?;
            ensure!(response.status == 200, "{}", response.text());
        }
        stored += 100;
        Ok((metric(&server, "ringfort_engine_table_files{")? > 300).then_some(()))
    })?;
    for number in 0..stored {
        ensure!(client.get(&format!("/v1/kv/key-{number}"))?.body == value(number, 10_000));
    }
    let open = metric(&server, "process_open_fds")?;
    ensure!(open <= 128, "{open} files are open, and connections may need half of the limit");
    Ok(())
}

#[test]
#[ignore = "needs prlimit"]
fn failing_compactions_refuse_puts_show_in_the_status_and_heal() -> Result<()> {
    // Flushes fit into this size, and the files of compactions do not. The few descriptors allow few unmerged files.
    let limits = ["--nofile=256", "--fsize=4194304:"];
    let server = start_limited("1", &limits)?;
    let (mut client, mut stored) = (server.client(), 0);
    let refusal = wait_until("a put to be refused", DEADLINE, || {
        let response = client.put(&format!("key-{stored}"), &value(stored, 100_000))?;
        stored += u64::from(response.status == 200);
        Ok((response.status == 507).then(|| response.text()))
    })?;
    ensure!(refusal.contains("cannot be merged"), "{refusal}");
    ensure!(client.call("DELETE", "/v1/kv/key-1")?.status == 200);
    let await_warning = |is_expected: bool| {
        wait_until("the warning to change", DEADLINE, || {
            let status = server.client().get("/v1/cluster")?.text();
            Ok((status.contains("shard 0 cannot be merged") == is_expected).then_some(()))
        })
    };
    await_warning(true)?;
    ensure!(metric(&server, "ringfort_engine_compactions_failed_total")? > 0);

    let id = server.id()?.to_string();
    ensure!(Command::new("prlimit").args(["--pid", &id, "--fsize=unlimited:"]).status()?.success());
    await_warning(false)?;
    ensure!(server.log_text().contains("shard 0 cannot be merged"));
    let mut client = server.client();
    ensure!(client.put("more", b"1")?.status == 200);
    ensure!(client.get("/v1/kv/key-0")?.body == value(0, 100_000));
    Ok(())
}

#[test]
fn the_space_of_deleted_values_returns_also_after_a_restart() -> Result<()> {
    let mut server = options("1").start()?;
    let mut client = server.client();
    // With these, the deleted keys are a small part of all keys.
    for number in 0..300 {
        ensure!(client.put(&format!("small-{number}"), b"1")?.status == 200);
    }
    for number in 0..40 {
        ensure!(client.put(&format!("large-{number}"), &value(number, 100_000))?.status == 200);
    }
    let await_bytes = |server: &Server, range: std::ops::Range<u64>| {
        wait_until("the size of the tables to change", DEADLINE, || {
            Ok(range.contains(&metric(server, "ringfort_engine_table_bytes")?).then_some(()))
        })
    };
    await_bytes(&server, 2_000_000..u64::MAX)?;
    for number in 0..40 {
        ensure!(client.call("DELETE", &format!("/v1/kv/large-{number}"))?.status == 200);
    }
    server.kill()?;
    server.restart()?;
    await_bytes(&server, 1..100_000)
}
