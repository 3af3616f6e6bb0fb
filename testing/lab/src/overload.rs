//! `cargo xtask overload`: offers a router in front of three nodes twice its sustainable rate, and measures the return to normal.
//!
//! A connection has one open request, so the load generator falls behind if the router delays requests instead of refusing them. The
//! output therefore has the rate that was really sent.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::Args;
use ringfort_testkit::{Cluster, Router};

use crate::launcher::{Launcher, running};
use crate::load::{Load, LoadResult, Target, Until, WARMUP};
use crate::options::{Executable, up_to};
use crate::programs::raise_file_limit;
use crate::usage::resident_mib;
use crate::verdict::{self, Limit, Verdict};

const KEYS: u64 = 10_000;
/// The normal load as a share of the sustainable rate.
const NORMAL_SHARE: f64 = 0.3;
const SAMPLES_PER_SECOND: u32 = 5;
/// The wait for normal latencies ends after this time.
const SETTLING_MAX: Duration = Duration::from_secs(60);

#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(flatten)]
    executable: Executable,
    /// The duration of each normal load. The overload lasts four times as long
    #[arg(long, default_value_t = 5, value_parser = up_to(600))]
    seconds: u64,
    /// The number of connections during the overload
    #[arg(long, default_value_t = 4096, value_parser = up_to(10_000))]
    connections: u64,
}

/// The running servers.
struct Setup {
    router: Router,
    cluster: Cluster,
    launcher: Launcher,
    target: Target,
}

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    raise_file_limit()?;
    let launcher = Launcher::new(root, options.executable.resolve(root)?)?;
    let cluster = launcher.cluster()?;
    Load::of_all(KEYS).run(&launcher.executable, &Target::of(running(&cluster))?)?;
    let router = launcher.router(&cluster)?;
    let setup = Setup { target: Target::of([&*router])?, router, cluster, launcher };
    let peak = sustainable_rate(&setup, options.seconds)?;
    println!("sustainable rate through the router: {peak:.0} puts/s\n");
    print!("{}", verdict::lines(&measure(&setup, peak, options.connections, options.seconds)?));
    Ok(())
}

/// Puts of existing keys over 64 connections.
fn puts(until: Until, rate: Option<f64>) -> Load<'static> {
    Load { workload: "put", until, rate, ..Load::of_all(KEYS) }
}

/// The most puts per second of closed loops through the router, without an error.
fn sustainable_rate(setup: &Setup, seconds: u64) -> anyhow::Result<f64> {
    [64, 256].into_iter().try_fold(0.0, |peak, connections| {
        let load = Load { connections, ..puts(Until::Seconds(seconds), None) };
        Ok(load.run(&setup.launcher.executable, &setup.target)?.per_second.max(peak))
    })
}

/// Measures, and prints the details.
fn measure(
    setup: &Setup,
    peak: f64,
    connections: u64,
    seconds: u64,
) -> anyhow::Result<Vec<Verdict>> {
    let (executable, target) = (&setup.launcher.executable, &setup.target);
    let normal = puts(Until::Seconds(seconds), Some(NORMAL_SHARE * peak));
    let before = normal.run(executable, target)?;
    let (terms_before, mut memory) = (terms(setup)?, vec![most_mib(setup, 1)?]);
    let overload = Load { connections, ..puts(Until::Stopped, Some(2.0 * peak)) };
    let (load, begun) = (overload.start(executable, target)?, Instant::now());
    std::thread::sleep(WARMUP);
    for _quarter in 0..4 {
        memory.push(most_mib(setup, seconds)?);
    }
    let ended = Instant::now();
    let during = load.stop()?;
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
            Limit::AtLeast(70.0),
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
fn await_normal(setup: &Setup, probe: &Load<'_>, before: &LoadResult, since: Instant) -> f64 {
    while since.elapsed() < SETTLING_MAX {
        match probe.run(&setup.launcher.executable, &setup.target) {
            Ok(now) if now.p50_us <= 1.5 * before.p50_us => return since.elapsed().as_secs_f64(),
            Ok(now) => eprintln!("p50 is {:.0} µs, and was {:.0}", now.p50_us, before.p50_us),
            Err(error) => eprintln!("not normal yet: {error:#}"),
        }
    }
    f64::INFINITY
}

/// The most resident memory of the router, and of all nodes together, in the next seconds.
fn most_mib(setup: &Setup, seconds: u64) -> anyhow::Result<[f64; 2]> {
    let (mut router, mut nodes) = (0.0, 0.0);
    for _ in 0..seconds * u64::from(SAMPLES_PER_SECOND) {
        std::thread::sleep(Duration::from_secs(1) / SAMPLES_PER_SECOND);
        router = resident_mib(&setup.router)?.max(router);
        let each = running(&setup.cluster).map(resident_mib);
        nodes = each.sum::<anyhow::Result<f64>>()?.max(nodes);
    }
    Ok([router, nodes])
}

/// The sum of the terms of all shards. Every change of a leader raises it.
fn terms(setup: &Setup) -> anyhow::Result<u64> {
    let map = setup.cluster.document(0, "/v1/cluster/shards")?;
    let shards = map["shards"].as_array().context("a map without shards")?;
    shards.iter().map(|shard| shard["term"].as_u64().context("a shard without a term")).sum()
}
