//! `storage.when_full = "evict"`: a full node makes room instead of refusing puts, in memory and on disk, as leader and as follower.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use ringfort_testkit::http::{HttpClient, Response};
use ringfort_testkit::{Cluster, Random, Server, ServerOptions, ShimOptions, Tmpfs, wait_until};
use serde_json::json;

use crate::server::auth::support::send;
use crate::server::with_small_segments;

const TIMEOUT: Duration = Duration::from_secs(60);
const MIB: u64 = 1 << 20;
/// Keys without a time to live.
const PERMANENT: Range<u64> = 0..20;
const DISK_BYTES: u64 = 32 * MIB;

/// Writes keys whose deadlines rise with their numbers.
struct Writer {
    http: HttpClient,
    value_bytes: usize,
}

impl Writer {
    fn new(server: &Server, value_bytes: usize) -> Self {
        Self { http: server.client().with_header("Ringfort-Timeout-Ms", "20000"), value_bytes }
    }

    /// It cannot be compressed.
    fn value(&self, number: u64) -> Vec<u8> {
        let mut random = Random::new(number);
        (0..self.value_bytes / 8).flat_map(|_| random.below(u64::MAX).to_le_bytes()).collect()
    }

    fn put(&mut self, key: &str, number: u64) -> Result<Response> {
        let value = self.value(number);
        wait_until("a leader to answer", TIMEOUT, || {
            let response = self.http.put(key, &value)?;
            Ok((response.status != 503).then_some(response))
        })
    }

    fn expect_put(&mut self, key: &str, number: u64) -> Result<()> {
        let response = self.put(key, number)?;
        ensure!(response.status == 200, "{key}: {} {}", response.status, response.text());
        Ok(())
    }

    fn put_permanent(&mut self) -> Result<()> {
        PERMANENT
            .into_iter()
            .try_for_each(|number| self.expect_put(&format!("kept/{number}"), number))
    }

    /// No put may be refused.
    fn put_expiring(&mut self, numbers: Range<u64>) -> Result<()> {
        numbers.into_iter().try_for_each(|number| {
            self.expect_put(&format!("cache/{number}?ttl={}m", 60 + number), number)
        })
    }

    fn numbers(&mut self, prefix: &str) -> Result<BTreeSet<u64>> {
        let target = format!("/v1/kv?prefix={prefix}&keys_only=true&limit=10000");
        let page = wait_until("a listing", TIMEOUT, || {
            let response = self.http.get(&target)?;
            Ok((response.status == 200).then(|| response.json()))
        })?;
        let items = page["items"].as_array().context("no items")?.iter();
        items
            .map(|item| Ok(item["key"].as_str().context("no key")?[prefix.len()..].parse()?))
            .collect()
    }

    /// Waits until the keys with the latest deadlines are left, without a gap, and all permanent ones. Returns the first number.
    fn expect_latest(&mut self, end: u64) -> Result<u64> {
        let first = wait_until("all earlier deadlines to be evicted", TIMEOUT, || {
            let left = self.numbers("cache/")?;
            let first = *left.first().context("all keys were evicted")?;
            Ok(left.into_iter().eq(first..end).then_some(first))
        })?;
        self.expect_permanent()?;
        Ok(first)
    }

    /// Checks the keys after a crash, and returns their number. The crash may have interrupted a last eviction in some shards, so the
    /// earliest ones can have gaps. The simulator's `eviction_scenarios` check the exact keys.
    fn expect_after_crash(&mut self, before: Range<u64>) -> Result<u64> {
        let left = self.numbers("cache/")?;
        ensure!(left.iter().all(|number| before.contains(number)), "evicted keys are back");
        let mut later = before.start.midpoint(before.end)..before.end;
        ensure!(later.all(|number| left.contains(&number)), "of {before:?}, {left:?} are left");
        self.expect_permanent()?;
        Ok(left.len() as u64)
    }

    fn expect_permanent(&mut self) -> Result<()> {
        for number in PERMANENT {
            let response = wait_until("a leader to answer", TIMEOUT, || {
                let response = self.http.get(&format!("/v1/kv/kept/{number}"))?;
                Ok((response.status != 503).then_some(response))
            })?;
            ensure!(response.body == self.value(number), "kept/{number}: {}", response.status);
        }
        Ok(())
    }

    /// Writes permanent keys until one is refused. Returns their number and the refusal.
    fn fill_permanently(&mut self) -> Result<(u64, String)> {
        let mut number = PERMANENT.end;
        wait_until("the node to be full", TIMEOUT, || {
            loop {
                let response = self.put(&format!("kept/{number}"), number)?;
                match response.status {
                    200 => number += 1,
                    507 => return Ok(Some((number, response.text()))),
                    // Without eviction, puts do not wait for the next measurement.
                    429 => return Ok(None),
                    status => bail!("{status} {}", response.text()),
                }
                ensure!(number < 5000, "the node is never full");
            }
        })
    }
}

pub(crate) fn metric(server: &Server, name: &str) -> Result<u64> {
    let text = server.client().get("/metrics")?.text();
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    Ok(value.with_context(|| format!("no metric {name}"))?.parse()?)
}

fn evicting(options: ServerOptions) -> ServerOptions {
    options.set("storage.when_full", "evict")
}

/// Writes `count` keys, which is more than fit, then crashes, then fills the node with permanent keys.
fn run(server: &mut Server, value_bytes: usize, count: u64) -> Result<()> {
    let mut writer = Writer::new(server, value_bytes);
    writer.put_permanent()?;
    writer.put_expiring(0..count)?;
    let first = wait_until("the metric to count each evicted key", TIMEOUT, || {
        let first = writer.expect_latest(count)?;
        Ok((metric(server, "ringfort_keys_evicted_total")? == first).then_some(first))
    })?;
    ensure!(first > 0, "nothing was evicted");

    server.kill()?;
    server.restart()?;
    let mut writer = Writer::new(server, value_bytes);
    writer.expect_after_crash(first..count)?;
    let (fit, refusal) = writer.fill_permanently()?;
    ensure!(refusal.contains("a time to live"), "{refusal}");
    ensure!(writer.numbers("cache/")?.is_empty());
    let held = count - first + PERMANENT.end;
    println!("{held} keys were held after {count} puts, and {fit} fit");
    ensure!(held * 2 > fit, "too much was evicted: {held} keys were held, and {fit} fit");
    Ok(())
}

fn with_log(server: &mut Server, value_bytes: usize, count: u64) -> Result<()> {
    run(server, value_bytes, count).with_context(|| format!("the log:\n{}", server.log_text()))
}

#[test]
fn full_memory_evicts_the_earliest_deadlines_of_all_workers() -> Result<()> {
    let options = evicting(ServerOptions::new()).set("cluster.shards", "16");
    let options = options.set("limits.memory_bytes", "112MiB").set("server.workers", "2");
    with_log(&mut options.start()?, 100_000, 1000)
}

fn on_a_small_disk(engine: &str) -> Result<()> {
    let home = tempfile::tempdir()?;
    let disk = Tmpfs::mount(home.path(), DISK_BYTES)?;
    let data_dir = disk.path().join("data");
    fs::create_dir(&data_dir)?;
    let options = evicting(with_small_segments(ServerOptions::new())).data_dir(&data_dir);
    let mut server = options.set("storage.engine", engine).set("cluster.shards", "16").start()?;
    with_log(&mut server, 40_000, 1000)
}

#[test]
#[ignore = "needs root, to mount a tmpfs"]
fn a_full_disk_evicts_with_the_engine_in_memory() -> Result<()> {
    on_a_small_disk("memory")
}

/// Not with `rocksdb`, with which this fails in most runs. The manual names that limit.
#[test]
#[ignore = "needs root, to mount a tmpfs"]
fn a_full_disk_evicts_with_an_engine_on_disk() -> Result<()> {
    on_a_small_disk("lsm")
}

/// A prepare needs room for two copies of its values, and waits for all of it.
#[test]
fn transactions_wait_for_room_like_puts() -> Result<()> {
    let options = evicting(ServerOptions::new()).set("limits.memory_bytes", "112MiB");
    let server = options.set("cluster.shards", "16").start()?;
    let mut writer = Writer::new(&server, 0);
    let value = "v".repeat(100_000);
    for round in 0..250 {
        let put =
            |n| json!({"op": "put", "key": format!("{round}/{n}"), "value": value, "ttl": "1h"});
        let ops: Vec<_> = (0..4).map(put).collect();
        let response = wait_until("an answer other than 429", TIMEOUT, || {
            let response = send(&mut writer.http, "POST", "/v1/txn", &json!({"ops": ops}))?;
            Ok((response.status != 429).then_some(response))
        })?;
        ensure!(response.status == 200, "round {round}: {}", response.text());
    }
    ensure!(metric(&server, "ringfort_keys_evicted_total")? > 0);
    Ok(())
}

/// Only the small node is set to evict. The others lead most shards, and have memory to spare.
#[test]
#[ignore = "slow: fills the memory of a node in a cluster"]
fn slow_a_full_follower_has_its_leaders_evict_and_the_replicas_agree_after_a_crash() -> Result<()> {
    const COUNT: u64 = 500;
    let mut cluster = Cluster::start(3, 3, |node, options| match node {
        1 => evicting(options.for_failover()).set("limits.memory_bytes", "128MiB"),
        _ => options.for_failover(),
    })?;
    cluster.await_agreement()?;
    cluster.await_feature_level()?;
    let mut writer = Writer::new(cluster.node(0), 200_000);
    writer.put_permanent()?;
    writer.put_expiring(0..COUNT)?;
    let first = writer.expect_latest(COUNT)?;
    println!("{first} of {COUNT} keys were evicted");
    ensure!((1..COUNT - 100).contains(&first), "{first} of {COUNT} keys were evicted");
    let evicted = |node| metric(cluster.node(node), "ringfort_keys_evicted_total");
    ensure!(evicted(0)? + evicted(2)? > 0, "the other leaders have evicted nothing");

    cluster.kill_all()?;
    cluster
        .node_mut(1)
        .set_options(|options| options.unset("storage.when_full").unset("limits.memory_bytes"));
    cluster.start_all()?;
    let mut writer = Writer::new(cluster.node(2), 200_000);
    let left = writer.expect_after_crash(first..COUNT)?;
    for node in 0..3 {
        wait_until("each replica to have the same keys", TIMEOUT, || {
            let keys = metric(cluster.node(node), "ringfort_keys")?;
            Ok((keys == left + PERMANENT.end).then_some(()))
        })?;
        let stale = format!("/v1/kv/cache/{}?consistency=stale", first - 1);
        wait_until("each replica to lack the last evicted key", TIMEOUT, || {
            Ok((cluster.node(node).client().get(&stale)?.status == 404).then_some(()))
        })?;
    }
    Ok(())
}

/// The simulated quota does not count bytes, so it ends when the test says so.
#[test]
fn puts_wait_for_a_quota_while_only_the_margin_is_evicted() -> Result<()> {
    /// The keys in one segment.
    const MARGIN: u64 = 27;
    let options = evicting(with_small_segments(ServerOptions::new()));
    let server = options.shim(ShimOptions::default()).set("cluster.shards", "4").start()?;
    let mut writer = Writer::new(&server, 40_000);
    writer.put_permanent()?;
    writer.put_expiring(0..100)?;
    server.set_quota_reached(true)?;
    let mut with_short_timeout = server.client().with_header("Ringfort-Timeout-Ms", "3000");
    let (mut count, mut most) = (100, 100);
    let refusal = wait_until("a put to be refused", TIMEOUT, || {
        let key = format!("cache/{count}?ttl={}m", 60 + count);
        let response = with_short_timeout.put(&key, &writer.value(count))?;
        count += u64::from(response.status == 200);
        most = most.max(count - metric(&server, "ringfort_keys_evicted_total")?);
        // On a slow disk, the request's time can end before the log has noticed the quota.
        Ok((!matches!(response.status, 200 | 504)).then(|| response.json()))
    })?;
    ensure!(refusal["code"] == "overloaded" && refusal["outcome"] == "not_applied", "{refusal}");
    ensure!(refusal["detail"].to_string().contains("eviction"), "{refusal}");
    server.set_quota_reached(false)?;
    writer.put_expiring(count..count + 10)?;
    let first = writer.expect_latest(count + 10)?;
    // Recycled segments let further puts in, and each displaces a key. A second margin may go once the shards are written again.
    let left = count + 10 - first;
    ensure!(first > 0 && left + 2 * MARGIN >= most, "{left} of {most} keys are left");
    Ok(())
}

#[test]
fn nothing_is_evicted_by_default() -> Result<()> {
    let server = ServerOptions::new().set("limits.memory_bytes", "96MiB").start()?;
    let mut writer = Writer::new(&server, 200_000);
    writer.put_expiring(0..10)?;
    let (_, refusal) = writer.fill_permanently()?;
    ensure!(!refusal.contains("evict"), "{refusal}");
    ensure!(writer.numbers("cache/")?.len() == 10);
    ensure!(metric(&server, "ringfort_keys_evicted_total")? == 0);
    Ok(())
}
