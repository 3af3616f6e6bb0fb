//! The only worker of a single node syncs the log by itself, while the disk is fast and no client reads.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::{Server, ServerOptions, wait_until};
use tempfile::TempDir;

/// A node whose data directory is in memory, so that its syncs are fast on any machine.
fn start(workers: &str) -> Result<(TempDir, Server)> {
    let directory = TempDir::new_in("/dev/shm")?;
    let options = ServerOptions::new().data_dir(directory.path()).set("server.workers", workers);
    let server = options.start()?;
    Ok((directory, server))
}

fn worker_syncs(client: &mut HttpClient) -> Result<u64> {
    let text = client.get("/metrics")?.text();
    let count = text.lines().find_map(|it| it.strip_prefix("ringfort_log_worker_syncs_total "));
    Ok(count.context("the metric is missing")?.parse()?)
}

fn put(client: &mut HttpClient, number: usize) -> Result<()> {
    let answer = client.put(&format!("key-{number}"), b"value")?;
    ensure!(answer.status == 200, "{}", answer.text());
    Ok(())
}

#[test]
fn a_write_that_the_worker_has_synced_survives_kill_9() -> Result<()> {
    let (_directory, mut server) = start("1")?;
    let (mut client, mut written) = (server.client(), 0);
    wait_until("the worker to sync 100 times", Duration::from_secs(120), || {
        (written..written + 200).try_for_each(|number| put(&mut client, number))?;
        written += 200;
        Ok((worker_syncs(&mut client)? >= 100).then_some(()))
    })?;
    server.kill()?;
    server.restart()?;
    let mut client = server.client();
    for number in 0..written {
        let answer = client.get(&format!("/v1/kv/key-{number}"))?;
        ensure!(answer.status == 200, "key {number} of {written}: {}", answer.text());
    }
    Ok(())
}

#[test]
fn no_worker_syncs_beside_a_reader_or_another_worker() -> Result<()> {
    for (workers, reads) in [("1", true), ("2", false)] {
        let (_directory, server) = start(workers)?;
        let mut client = server.client();
        let before = worker_syncs(&mut client)?;
        for number in 0..500 {
            if reads {
                client.get("/v1/kv/absent")?;
            }
            put(&mut client, number)?;
        }
        ensure!(worker_syncs(&mut client)? == before, "{workers} workers");
    }
    Ok(())
}
