//! How much of a small disk is for data: the log's segments are as large as on any other, and take their part.
//!
//! The disk has as many segments as one of 1 GiB with the default settings.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::{Server, ServerOptions, Tmpfs, wait_until};
use ringfort_types::random::Random;

use super::full::{expect_full, take_the_rest};
use crate::server::with_small_segments;

const SEGMENTS: u64 = 16;
const DISK_BYTES: u64 = SEGMENTS << 20;
const VALUE_BYTES: usize = 20_000;
/// So many hundredths of the disk hold values. Two segments in use, two ready, and one and a quarter free leave 67; the rest is for
/// snapshots that stand beside their predecessors.
const SHARE: u64 = 56;
/// More than there are segments ready.
const STARTS: usize = 5;
const TIMEOUT: Duration = Duration::from_secs(60);

fn key(number: u64) -> String {
    format!("small/{number}")
}

fn value(number: u64) -> Vec<u8> {
    let mut bytes = format!("value {number} ").into_bytes();
    bytes.resize(VALUE_BYTES, b'.');
    bytes
}

fn expect_values(client: &mut HttpClient, numbers: std::ops::Range<u64>) -> Result<()> {
    for number in numbers {
        let response = client.get(&format!("/v1/kv/{}", key(number)))?;
        let served = response.status == 200 && response.body == value(number);
        ensure!(served, "key {number}: {}", response.status);
    }
    Ok(())
}

fn run(server: &mut Server, disk: &Path) -> Result<()> {
    let mut client = server.client();
    let wanted = DISK_BYTES * SHARE / 100 / VALUE_BYTES as u64;
    let mut stored = 0;
    let filled = wait_until("the disk to take its share of values", TIMEOUT, || {
        let response = client.put(&key(stored), &value(stored))?;
        if response.status == 200 {
            stored += 1;
            return Ok((stored == wanted).then_some(()));
        }
        // Flushes make the log shorter meanwhile.
        expect_full(&response)?;
        Ok(None)
    });
    filled.with_context(|| format!("{stored} of {wanted} values"))?;
    // To the last one: then nothing is left but what the node needs.
    let mut full = 0;
    while full < 50 {
        let response = client.put(&key(stored), &value(stored))?;
        let is_stored = response.status == 200;
        if !is_stored {
            expect_full(&response)?;
        }
        (stored, full) = if is_stored { (stored + 1, 0) } else { (stored, full + 1) };
    }
    println!("{stored} values of {VALUE_BYTES} bytes on {DISK_BYTES}");
    // Another program takes the rest. The node starts all the same, as often as it has to: each start needs a segment.
    let ballast = disk.join("ballast");
    take_the_rest(&ballast)?;
    for start in 1..=STARTS {
        server.kill()?;
        server.restart().with_context(|| format!("start {start} on a disk without a byte left"))?;
        // A start may have removed old segments and snapshots, and has their space then.
        let response = server.client().put("small/more", &value(0))?;
        if response.status != 200 {
            expect_full(&response)?;
        }
    }
    let mut client = server.client();
    expect_values(&mut client, 0..stored)?;
    fs::remove_file(ballast)?;
    // Each start began with a short segment, which may be used up: deletes wait for the next one, and alone heal the disk then.
    wait_until("deletes to be accepted again", TIMEOUT, || {
        let deleted = client.call("DELETE", "/v1/kv/small/none")?;
        if deleted.status != 200 {
            expect_full(&deleted)?;
        }
        Ok((deleted.status == 200).then_some(()))
    })?;
    for number in 0..stored / 2 {
        // The log may have to wait for its next segment once more.
        wait_until("a key to be deleted", TIMEOUT, || {
            let deleted = client.call("DELETE", &format!("/v1/kv/{}", key(number)))?;
            if deleted.status != 200 {
                expect_full(&deleted)?;
            }
            Ok((deleted.status == 200).then_some(()))
        })?;
    }
    wait_until("puts to be accepted again", TIMEOUT, || {
        let response = client.put(&key(stored), &value(stored))?;
        Ok((response.status == 200).then_some(()))
    })?;
    expect_values(&mut client, stored / 2..stored + 1)?;
    ensure!(server.terminate()?.success());
    Ok(())
}

#[test]
#[ignore = "needs root, to mount a tmpfs"]
fn most_of_a_small_disk_is_for_data() -> Result<()> {
    let home = tempfile::tempdir()?;
    let disk = Tmpfs::mount(home.path(), DISK_BYTES)?;
    fs::create_dir(disk.path().join("data"))?;
    let options = with_small_segments(ServerOptions::new()).data_dir(&disk.path().join("data"));
    let mut server = options.set("cluster.shards", "32").start()?;
    let result = run(&mut server, disk.path());
    result.with_context(|| format!("the server's log:\n{}", server.log_text()))
}

#[test]
#[ignore = "needs root, to mount a tmpfs"]
fn one_shard_of_lsm_fills_more_than_half_of_a_disk() -> Result<()> {
    let home = tempfile::tempdir()?;
    let disk = Tmpfs::mount(home.path(), 64 << 20)?;
    fs::create_dir(disk.path().join("data"))?;
    let options = with_small_segments(ServerOptions::new()).data_dir(&disk.path().join("data"));
    let options = options.set("storage.engine", "lsm").set("storage.cache_bytes", "16MiB");
    let server = options.set("cluster.shards", "1").start()?;
    let (mut client, mut random) = (server.client(), Random::new(1));
    // These values take 55% of the disk, and cannot be compressed.
    for number in 0..370 {
        wait_until(&format!("value {number} to be stored"), TIMEOUT, || {
            let response = client.put(&key(number * 7919 % 10007), &random.bytes(100_000))?;
            if response.status != 200 {
                expect_full(&response)?;
            }
            Ok((response.status == 200).then_some(()))
        })?;
    }
    Ok(())
}
