//! Btrfs writes changed blocks to new places, unless a file says otherwise. Another program fills such a disk: the node goes on, as on
//! any other. Where its files were made without the attribute it warns, for there it would end.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::{Btrfs, Server, ServerOptions, wait_until};

use super::full::expect_full;
use crate::server::with_small_segments;

const DISK_BYTES: u64 = 256 << 20;
static VALUE: [u8; 20_000] = [b'.'; 20_000];
const TIMEOUT: Duration = Duration::from_secs(60);

/// Another program takes every block.
fn fill(path: &Path) -> Result<()> {
    let mut file = fs::File::create(path)?;
    for len in [1 << 20, 1 << 16, 4096] {
        while file.write_all(&vec![1; len]).is_ok() {}
    }
    // What it could not write of its own is no matter here.
    let _full = file.sync_all();
    Ok(())
}

fn warnings(client: &mut HttpClient) -> Result<Vec<String>> {
    let warnings = client.get("/v1/cluster")?.json()["warnings"].clone();
    Ok(serde_json::from_value(warnings)?)
}

fn run(server: &mut Server, disk: &Path) -> Result<()> {
    let mut client = server.client();
    let is_cow = |warnings: &[String]| warnings.iter().any(|line| line.contains("in place"));
    ensure!(!is_cow(&warnings(&mut client)?), "new data is written in place");
    for number in 0..100 {
        let response = client.put(&format!("before/{number}"), &VALUE)?;
        ensure!(response.status == 200, "{}", response.text());
    }
    let ballast = disk.join("ballast");
    fill(&ballast)?;
    wait_until("puts to be refused", TIMEOUT, || {
        let response = client.put("during", &VALUE)?;
        if response.status == 200 {
            return Ok(None);
        }
        expect_full(&response).map(Some)
    })?;
    // More than what was written with zeros since the last sync of the disk's own.
    for number in 0..50 {
        let deleted = client.call("DELETE", &format!("/v1/kv/before/{number}"))?;
        ensure!(deleted.status == 200, "{} {}", deleted.status, deleted.text());
    }
    server.kill()?;
    server.restart().context("on a disk without a free block")?;
    let mut client = server.client();
    let kept = client.get("/v1/kv/before/99")?;
    ensure!(kept.status == 200 && kept.body == VALUE, "{}", kept.status);
    ensure!(client.get("/v1/kv/before/0")?.status == 404);
    fs::remove_file(ballast)?;
    wait_until("puts to be accepted again", TIMEOUT, || {
        let response = client.put("after", &VALUE)?;
        Ok((response.status == 200).then_some(()))
    })?;
    ensure!(server.terminate()?.success());

    // The same data without the attribute, as an older executable or a plain copy leaves it.
    let data = server.data_dir().to_owned();
    let moved = disk.join("moved");
    fs::rename(&data, &moved)?;
    fs::create_dir(&data)?;
    let copied = Command::new("cp").arg("-a").arg(moved.join(".")).arg(&data).status()?;
    ensure!(copied.success(), "cp: {copied}");
    server.restart()?;
    let mut client = server.client();
    let warnings = warnings(&mut client)?;
    ensure!(is_cow(&warnings), "{warnings:?}");
    wait_until("the log to say what helps", TIMEOUT, || {
        Ok(server.log_text().contains("chattr +C").then_some(()))
    })?;
    ensure!(server.terminate()?.success());
    Ok(())
}

#[test]
#[ignore = "needs root, mkfs.btrfs and a kernel with btrfs"]
fn a_full_btrfs_is_as_any_other_full_disk() -> Result<()> {
    let home = tempfile::tempdir()?;
    let disk = Btrfs::mount(home.path(), DISK_BYTES)?;
    let data = disk.path().join("data");
    let options = with_small_segments(ServerOptions::new()).data_dir(&data);
    fs::create_dir(&data)?;
    let mut server = options.start()?;
    let result = run(&mut server, disk.path());
    result.with_context(|| format!("the server's log:\n{}", server.log_text()))
}
