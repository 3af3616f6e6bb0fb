//! `cargo xtask jobs`: measures a job queue on one node beside Valkey or Redis, and on three nodes beside NATS JetStream.
//!
//! All systems get the same [`drive`]r, which reaches each system through a small [`Connection`]. The systems take turns, and each
//! measurement starts new servers.

mod drive;
mod lines;
mod nats;
mod ringfort;
mod valkey;

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use serde_json::json;

use self::drive::{Measured, Workload};
use crate::launcher::{Launcher, NODES};
use crate::load::median;
use crate::options::{Executable, Output, up_to};
use crate::peers::{Peer, redis_family};
use crate::programs::require;
use crate::verdict::{self, Limit, Verdict};

/// How long a claim waits for a job.
const CLAIM_WAIT: Duration = Duration::from_millis(200);

#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(flatten)]
    executable: Executable,
    /// The number of rounds, in each of which every system is measured once
    #[arg(long, default_value_t = 3, value_parser = up_to(100))]
    rounds: u64,
    /// The length of a measurement, after one second of warm-up
    #[arg(long, default_value_t = 5, value_parser = up_to(600))]
    seconds: u64,
    /// The number of producers, and also of consumers. Each has its own connection
    #[arg(long, default_value_t = 8, value_parser = up_to(256))]
    connections: u64,
    /// The numbers of jobs in one append, claim and acknowledgement
    #[arg(long, default_value = "1,100", value_delimiter = ',', value_parser = up_to(1000))]
    batches: Vec<u64>,
    /// Jobs a second while the delay from append to handler is measured
    #[arg(long, default_value_t = 500, value_parser = up_to(1_000_000))]
    rate: u64,
    /// The format of the result
    #[arg(short, long, default_value = "table")]
    output: Output,
}

/// A job that a consumer has claimed.
struct Claimed {
    receipt: String,
    value: String,
}

/// One connection to a queue with one group of consumers. Each method makes one round trip, and waits for the server's confirmation.
trait Connection: Send {
    /// Creates the queue and its group. The queue removes acknowledged jobs.
    fn create(&mut self) -> anyhow::Result<()>;
    fn append(&mut self, values: &[String]) -> anyhow::Result<()>;
    /// Returns as soon as there is a job, and otherwise after [`CLAIM_WAIT`].
    fn claim(&mut self, limit: u64) -> anyhow::Result<Vec<Claimed>>;
    fn acknowledge(&mut self, jobs: &[Claimed]) -> anyhow::Result<()>;
}

#[derive(Clone, Copy, Debug)]
enum Side {
    OneNode,
    Valkey,
    ThreeNodes,
    Nats,
}

impl Side {
    const ALL: [Self; 4] = [Self::OneNode, Self::Valkey, Self::ThreeNodes, Self::Nats];

    fn name(self) -> String {
        match self {
            Self::OneNode => "ringfort, one node".to_owned(),
            Self::Valkey => format!("{}, appendfsync always", redis_family()),
            Self::ThreeNodes => "ringfort, three nodes".to_owned(),
            Self::Nats => "nats, three nodes, periodic sync".to_owned(),
        }
    }

    fn measure(self, launcher: &Launcher, workload: Workload) -> anyhow::Result<Measured> {
        match self {
            Self::OneNode => {
                let node = launcher.node().start()?;
                drive::run(workload, &[node.port()], ringfort::connect)
            }
            Self::Valkey => {
                let peer = Peer::redis(&launcher.directory)?;
                drive::run(workload, &peer.ports(), valkey::connect)
            }
            Self::ThreeNodes => {
                let cluster = launcher.cluster()?;
                drive::run(workload, &cluster.ports(), ringfort::connect)
            }
            Self::Nats => {
                let peer = Peer::nats(NODES, &launcher.directory)?;
                drive::run(workload, &peer.ports(), nats::connect)
            }
        }
    }
}

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    require(&format!("{}-server", redis_family()))?;
    require("nats-server")?;
    let launcher = Launcher::new(root, options.executable.resolve(root)?)?;
    let (connections, length) = (options.connections, Duration::from_secs(options.seconds));
    let loads = options.batches.iter().map(|batch| (*batch, None)).chain([(1, Some(options.rate))]);
    let mut table = "| load | system | jobs a second | p50 | p99 |\n".to_owned();
    table += "| --- | --- | --- | --- | --- |\n";
    let (mut rows, mut verdicts) = (Vec::new(), Vec::new());
    for (batch, rate) in loads {
        let workload = Workload { connections, batch, rate, length };
        let load =
            rate.map_or(format!("batches of {batch}"), |rate| format!("{rate} jobs a second"));
        let medians = measure_all(&launcher, workload, options.rounds, &load)?;
        for (side, Measured { jobs_per_second, p50_ms, p99_ms }) in Side::ALL.iter().zip(medians) {
            let name = side.name();
            table += &format!(
                "| {load} | {name} | {jobs_per_second:.0} | {p50_ms:.2} ms | {p99_ms:.2} ms |\n"
            );
            rows.push(json!({
                "system": name, "batch": batch, "rate": rate,
                "jobs_per_second": jobs_per_second, "p50_ms": p50_ms, "p99_ms": p99_ms,
            }));
        }
        let ([own, peer, ..], family) = (medians, redis_family());
        let (what, ratio, limit) = match rate {
            None => ("throughput", own.jobs_per_second / peer.jobs_per_second, Limit::AtLeast(1.0)),
            Some(_) => ("p50", own.p50_ms / peer.p50_ms, Limit::AtMost(1.0)),
        };
        verdicts.push(Verdict::new(
            format!("{what} beside {family}, {load}"),
            ratio,
            "times",
            limit,
        ));
    }
    let json =
        json!({ "connections": connections, "rows": rows, "targets": verdict::json(&verdicts) });
    options.output.print(&format!("{table}\n{}", verdict::lines(&verdicts)), &json);
    Ok(())
}

/// Returns the medians of the rounds, in the order of [`Side::ALL`].
fn measure_all(
    launcher: &Launcher,
    workload: Workload,
    rounds: u64,
    load: &str,
) -> anyhow::Result<[Measured; 4]> {
    let mut all: [Vec<Measured>; 4] = Default::default();
    for round in 1..=rounds {
        for (side, results) in Side::ALL.iter().zip(&mut all) {
            let measured = side.measure(launcher, workload).with_context(|| side.name())?;
            let rate = measured.jobs_per_second;
            eprintln!("  {load}, round {round}, {}: {rate:.0} jobs a second", side.name());
            results.push(measured);
        }
    }
    Ok(all.map(|rounds| Measured {
        jobs_per_second: median(&rounds, |round| Some(round.jobs_per_second)),
        p50_ms: median(&rounds, |round| Some(round.p50_ms)),
        p99_ms: median(&rounds, |round| Some(round.p99_ms)),
    }))
}
