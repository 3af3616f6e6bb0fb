//! `cargo xtask perf`: measures the CPU time of a durable put by kind of work, on a single node or with `--cluster` on three.
//!
//! The same load with 64 connections runs twice. The first run measures the total CPU time without disturbance, and the second
//! one is sampled to divide this total. Sampling uses the clock, so no hardware counters are needed.

mod allocations;
mod cluster;
mod counters;
mod one_node;
mod sides;
mod stacks;
mod work;

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use ringfort_testkit::Process;

use self::stacks::Attribution;
use self::work::Work;
use crate::launcher::Launcher;
use crate::load::{Load, LoadResult, Target, Until, WARMUP};
use crate::options::{Executable, Output, up_to};
use crate::programs::{require, tethered};

/// The sampling frequency for each running thread, in Hz.
const SAMPLES_PER_SECOND: &str = "997";
/// How stacks are recorded: `perf` copies this many bytes of each, and unwinds them later. Frame pointers are not sufficient,
/// because the socket functions of the C library do not keep them.
const CALL_GRAPH: &str = "dwarf,4096";
/// The number of keys.
const KEYS: u64 = 100_000;
/// The number of functions shown in each row.
const NAMED: usize = 3;

#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(flatten)]
    executable: Executable,
    /// The duration of each of the two loads
    #[arg(long, default_value_t = 8, value_parser = up_to(600))]
    seconds: u64,
    /// Measure three nodes, and divide the time between the leader and the followers
    #[arg(long)]
    cluster: bool,
    /// The format of the result [default: table]
    #[arg(short, long, requires = "cluster")]
    output: Option<Output>,
}

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    require("perf")?;
    let launcher = Launcher::new(root, options.executable.resolve(root)?)?;
    let lab = Lab { launcher, seconds: options.seconds };
    if options.cluster {
        cluster::measure(&lab, options.output.unwrap_or(Output::Table))
    } else {
        one_node::measure(&lab)
    }
}

/// The parameters of a measurement.
struct Lab {
    /// Its executable is also the load generator.
    launcher: Launcher,
    seconds: u64,
}

/// The CPU time of a put, and its samples.
struct Measured {
    cost: LoadResult,
    /// The CPU time of all servers per put, in microseconds.
    cpu_us: f64,
    attribution: Attribution,
}

impl Measured {
    /// Runs the load without and then with sampling. `between` runs between them.
    fn of<T>(
        lab: &Lab,
        target: &Target,
        between: impl FnOnce() -> anyhow::Result<T>,
    ) -> anyhow::Result<(Self, T)> {
        eprintln!("measuring for {} s", lab.seconds);
        let cost = puts(Until::Seconds(lab.seconds)).run(&lab.launcher.executable, target)?;
        let cpu_us = cost.cpu_us.context("the CPU time of the servers is unknown")?;
        let wanted = between()?;
        eprintln!("sampling for {} s", lab.seconds);
        let attribution = Attribution::read(&sample(lab, target)?);
        if attribution.samples == 0 {
            bail!("perf recorded no samples");
        }
        Ok((Self { cost, cpu_us, attribution }, wanted))
    }

    /// The CPU time of some kinds of work per put, in microseconds.
    fn us(&self, works: &[Work]) -> f64 {
        works.iter().map(|work| self.attribution.share(*work)).sum::<f64>() * self.cpu_us
    }

    /// The functions with the most CPU time for some kinds of work, in microseconds per put.
    fn top(&self, works: &[Work]) -> String {
        let named: Vec<String> = self
            .attribution
            .top(works, NAMED)
            .into_iter()
            .map(|(symbol, share)| format!("{} {:.2}", shorten(symbol), share * self.cpu_us))
            .collect();
        named.join(", ")
    }
}

/// The measured load.
fn puts(until: Until) -> Load<'static> {
    Load { workload: "put", connections: 64, channels: 1, keys: KEYS, until, rate: None }
}

/// Runs the load and samples it. Returns the output of `perf script`.
fn sample(lab: &Lab, target: &Target) -> anyhow::Result<String> {
    let data = lab.launcher.directory.file("perf.data");
    let pids: Vec<String> = target.pids.iter().map(u32::to_string).collect();
    let mut record = tethered("perf");
    record.args(["record", "--event", "cpu-clock", "--freq", SAMPLES_PER_SECOND]);
    record.args(["--call-graph", CALL_GRAPH, "--output"]).arg(&data);
    record.args(["--pid", &pids.join(",")]);
    // Sampling starts after the warm-up and ends before the load.
    record.args(["--delay", &WARMUP.as_millis().to_string()]);
    record.args(["--", "sleep", &(WARMUP.as_secs() + lab.seconds).to_string()]);
    let mut recorder = Process::start(record, &lab.launcher.directory.file("perf.log"))?;
    puts(Until::Seconds(lab.seconds + 1)).run(&lab.launcher.executable, target)?;
    let status = recorder.wait(Duration::from_secs(60))?;
    ensure!(status.success(), "perf record ended with {status}: {}", recorder.log_tail());
    let output = Command::new("perf")
        .args(["script", "--no-inline", "--fields", "comm,tid,ip,sym", "--input"])
        .arg(&data)
        .stderr(Stdio::null())
        .output()
        .context("cannot run perf script")?;
    if !output.status.success() {
        bail!("perf script ended with {}", output.status);
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Shortens a symbol with long generic arguments.
fn shorten(symbol: &str) -> String {
    const CHARACTERS_MAX: usize = 60;
    let plain = symbol.split("+0x").next().unwrap_or(symbol);
    if plain.chars().count() <= CHARACTERS_MAX {
        plain.to_owned()
    } else {
        let head: String = plain.chars().take(CHARACTERS_MAX).collect();
        format!("{head}…")
    }
}
