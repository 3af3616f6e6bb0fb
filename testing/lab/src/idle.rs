//! `cargo xtask idle`: measures the CPU time of idle nodes with many shards, and their memory with the default number of shards and no data.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use ringfort_testkit::Cluster;
use serde_json::json;

use crate::launcher::{Launcher, NODES, running};
use crate::options::{Executable, Output};
use crate::usage;
use crate::verdict::{self, Limit, Verdict};

/// The number of shards for the measurement of CPU time.
const SHARDS: u32 = 1024;
/// How long to wait until all groups are quiesced.
const SETTLING: Duration = Duration::from_secs(30);
/// How long CPU time is measured.
const COUNTED: Duration = Duration::from_secs(20);
/// The maximum CPU time in percent of a core.
const CPU_PERCENT_MAX: f64 = 2.0;
const RESIDENT_MIB_MAX: f64 = 64.0;

#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(flatten)]
    executable: Executable,
    /// The format of the result
    #[arg(short, long, default_value = "table")]
    output: Output,
}

/// Sleeps, because CPU time is measured over a fixed period.
pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    let launcher = Launcher::new(root, options.executable.resolve(root)?)?;
    let cluster =
        launcher.cluster_with(NODES, |node| node.set("cluster.shards", &SHARDS.to_string()))?;
    eprintln!("  {SHARDS} shards: settling for {} s", SETTLING.as_secs());
    thread::sleep(SETTLING);
    let used =
        || -> anyhow::Result<Vec<Duration>> { running(&cluster).map(usage::cpu_time).collect() };
    let (began, before) = (Instant::now(), used()?);
    thread::sleep(COUNTED);
    let (elapsed, after) = (began.elapsed(), used()?);
    let percent: Vec<f64> = before
        .iter()
        .zip(&after)
        .map(|(before, after)| {
            100.0 * after.saturating_sub(*before).as_secs_f64() / elapsed.as_secs_f64()
        })
        .collect();
    let resident_many = resident_mib(&cluster)?;
    drop(cluster);
    let cluster = launcher.cluster()?;
    eprintln!("  64 shards: settling for {} s", SETTLING.as_secs());
    thread::sleep(SETTLING);
    let resident = resident_mib(&cluster)?;
    let verdicts = [
        Verdict::new(
            format!("CPU of the busiest node, {SHARDS} shards, no load"),
            largest(&percent),
            "% core",
            Limit::AtMost(CPU_PERCENT_MAX),
        ),
        Verdict::new(
            "resident memory of the largest, 64 shards, no data",
            largest(&resident),
            "MiB",
            Limit::AtMost(RESIDENT_MIB_MAX),
        ),
    ];
    let listed = |figures: &[f64]| {
        let figures: Vec<String> = figures.iter().map(|figure| format!("{figure:.2}")).collect();
        figures.join(", ")
    };
    let table = format!(
        "idle nodes\n  CPU, {SHARDS} shards: {} % of a core\n  resident, {SHARDS} shards: {} MiB\n  resident, 64 shards: {} MiB\n{}",
        listed(&percent),
        listed(&resident_many),
        listed(&resident),
        verdict::lines(&verdicts)
    );
    let json = json!({
        "cpu_percent": percent,
        "cpu_shards": SHARDS,
        "cpu_shards_resident_mib": resident_many,
        "resident_mib": resident,
        "targets": verdict::json(&verdicts),
    });
    options.output.print(&table, &json);
    Ok(())
}

fn resident_mib(cluster: &Cluster) -> anyhow::Result<Vec<f64>> {
    running(cluster).map(usage::resident_mib).collect()
}

fn largest(figures: &[f64]) -> f64 {
    figures.iter().copied().fold(f64::NAN, f64::max)
}
