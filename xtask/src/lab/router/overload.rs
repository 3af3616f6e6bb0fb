//! An open loop at twice the sustainable rate, and the return to normal.
//!
//! A connection has one open request, so the load generator falls behind if the router delays requests instead of refusing them. The
//! output therefore has the rate that was really sent.

use std::time::{Duration, Instant};

use anyhow::Context;

use super::setup::{NORMAL_SHARE, Setup, puts};
use crate::lab::cluster::get_json;
use crate::lab::cluster::verdict::{Limit, Verdict};
use crate::lab::load::{Load, LoadResult, Until, WARMUP};
use crate::lab::process::Guarded;

const SAMPLES_PER_SECOND: u32 = 5;
/// The wait for normal latencies ends after this time.
const SETTLING_MAX: Duration = Duration::from_secs(60);

/// Measures, and prints the details.
pub(super) fn measure(
    setup: &Setup,
    peak: f64,
    connections: u64,
    seconds: u64,
) -> anyhow::Result<Vec<Verdict>> {
    let (executable, target) = (&setup.executable, &setup.router.target);
    let normal = puts(Until::Seconds(seconds), Some(NORMAL_SHARE * peak));
    let before = normal.run(executable, target)?;
    let (terms_before, mut memory) = (terms(setup)?, vec![most_mib(setup, 1)?]);
    let overload = Load { connections, ..puts(Until::Stopped, Some(2.0 * peak)) };
    let (running, begun) = (overload.start(executable, target)?, Instant::now());
    std::thread::sleep(WARMUP);
    for _quarter in 0..4 {
        memory.push(most_mib(setup, seconds)?);
    }
    let ended = Instant::now();
    let during = running.stop()?;
    let failed = during.errors as f64 / begun.elapsed().as_secs_f64();
    let settling =
        await_normal(setup, &Load { until: Until::Seconds(1), ..normal }, &before, ended);
    let elections = terms(setup)?.saturating_sub(terms_before);
    memory.push(most_mib(setup, 1)?);
    let succeeded = during.per_second;
    println!(
        "overload, puts/s: {:.0} due, {:.0} sent, {succeeded:.0} successful",
        2.0 * peak,
        succeeded + failed
    );
    let mut verdicts = vec![
        Verdict::new(
            "successful puts, of the peak",
            100.0 * succeeded / peak,
            "%",
            Limit::AtLeast(60.0),
        ),
        Verdict::new("leaders lost", elections as f64, "terms", Limit::AtMost(0.0)),
        Verdict::new("time until normal", settling, "s", Limit::AtMost(30.0)),
    ];
    for (at, name) in ["router", "nodes"].into_iter().enumerate() {
        let mib: Vec<_> = memory.iter().map(|sample| sample[at]).collect();
        println!("MiB of the {name} before, in each quarter, and after: {mib:.0?}");
        let growth = mib[3].max(mib[4]) / mib[1].max(mib[2]);
        let what = format!("memory of the {name}, second half to first");
        verdicts.push(Verdict::new(what, growth, "x", Limit::AtMost(1.1)));
    }
    println!();
    Ok(verdicts)
}

/// Seconds until a normal load has ended without an error and with at most 1.5 times its earlier median.
fn await_normal(setup: &Setup, probe: &Load, before: &LoadResult, since: Instant) -> f64 {
    while since.elapsed() < SETTLING_MAX {
        match probe.run(&setup.executable, &setup.router.target) {
            Ok(now) if now.p50_us <= 1.5 * before.p50_us => return since.elapsed().as_secs_f64(),
            Ok(now) => eprintln!("p50 is {:.0} µs, and was {:.0}", now.p50_us, before.p50_us),
            Err(error) => eprintln!("not normal yet: {error:#}"),
        }
    }
    f64::INFINITY
}

/// The most resident memory of the router, and of all nodes together, in the next seconds.
fn most_mib(setup: &Setup, seconds: u64) -> anyhow::Result<[f64; 2]> {
    let (mut router, mut nodes) = (0, 0);
    for _ in 0..seconds * u64::from(SAMPLES_PER_SECOND) {
        std::thread::sleep(Duration::from_secs(1) / SAMPLES_PER_SECOND);
        router = setup.router.process.resident_bytes()?.max(router);
        let each = setup.cluster.processes().map(Guarded::resident_bytes);
        nodes = each.sum::<anyhow::Result<u64>>()?.max(nodes);
    }
    Ok([router, nodes].map(|bytes| bytes as f64 / f64::from(1 << 20)))
}

/// The sum of the terms of all shards. Every change of a leader raises it.
fn terms(setup: &Setup) -> anyhow::Result<u64> {
    let map = get_json(setup.cluster.address(0), "/v1/cluster/shards")?;
    let shards = map["shards"].as_array().context("a map without shards")?;
    shards.iter().map(|shard| shard["term"].as_u64().context("a shard without a term")).sum()
}
