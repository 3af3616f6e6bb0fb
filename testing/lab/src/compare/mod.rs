//! `cargo xtask compare`: compares one node and three with etcd and with Valkey or Redis, and writes the result to the page of benchmarks.
//!
//! All servers run from the beginning, with the same keys. One at a time is under load, and each round measures every case on each of them.

mod report;

use std::path::Path;
use std::process::Command;

use anyhow::Context;
use clap::Args;

use crate::launcher::{Launcher, NODES, running};
use crate::load::{Load, LoadResult, Target, Until, median};
use crate::options::{Executable, up_to};
use crate::peers::{Peer, newer_etcd, redis_family};
use crate::programs::{raise_file_limit, require};

/// The number of keys.
const KEYS: u64 = 100_000;
/// The load at which latencies are compared, as a share of what etcd does with 64 callers.
const EQUAL_SHARE: f64 = 0.7;
/// The commands that a pipelining client of Valkey or Redis sends at once.
const PIPELINE: u64 = 16;

/// A way to call a server: a column of the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Way {
    Client,
    Http,
    Grpc,
    Router,
    Etcd,
    Redis,
    Pipelined,
}

/// A measured workload: a row of the result.
#[derive(Clone, Copy, Debug)]
struct Case {
    nodes: usize,
    workload: &'static str,
    callers: u64,
    /// It runs at a fixed rate, and its latency counts.
    is_equal_load: bool,
    ways: &'static [Way],
}

const fn case(nodes: usize, workload: &'static str, callers: u64, ways: &'static [Way]) -> Case {
    Case { nodes, workload, callers, is_equal_load: false, ways }
}

const CLUSTER: &[Way] = &[Way::Client, Way::Http, Way::Grpc, Way::Router, Way::Etcd];
const DIRECT: &[Way] = &[Way::Client, Way::Http, Way::Etcd];
const SINGLE: &[Way] = &[Way::Client, Way::Http, Way::Etcd, Way::Redis];

/// The first case sets the rate of the one at equal load.
const CASES: [Case; 9] = [
    case(3, "put", 64, CLUSTER),
    case(3, "put", 1000, CLUSTER),
    case(3, "get", 64, CLUSTER),
    Case { is_equal_load: true, ..case(3, "put", 256, DIRECT) },
    case(1, "put", 1, SINGLE),
    case(1, "put", 64, SINGLE),
    case(1, "put", 1000, &[Way::Client, Way::Http, Way::Etcd, Way::Redis, Way::Pipelined]),
    case(1, "get", 64, SINGLE),
    case(1, "get", 1000, &[Way::Client, Way::Http, Way::Etcd, Way::Redis, Way::Pipelined]),
];

/// One way to run a case, with its results so far. etcd has several, of which the best counts.
struct Series {
    case: usize,
    way: Way,
    target: Target,
    /// The number of gRPC connections to etcd.
    channels: u64,
    rounds: Vec<LoadResult>,
}

#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(flatten)]
    executable: Executable,
    /// The number of rounds [default: 3]
    #[arg(long, value_parser = up_to(100))]
    rounds: Option<u64>,
    /// The duration of each load [default: 2]
    #[arg(long, value_parser = up_to(600))]
    seconds: Option<u64>,
    /// Run one short round, and only print the result
    #[arg(long)]
    quick: bool,
}

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    let quick = options.quick;
    let rounds = options.rounds.unwrap_or(if quick { 1 } else { 3 });
    let seconds = options.seconds.unwrap_or(if quick { 1 } else { 2 });
    require("etcd")?;
    require(&format!("{}-server", redis_family()))?;
    let newer = newer_etcd().context("etcd 3.5 is missing: run cargo xtask peers")?;
    raise_file_limit()?;
    let launcher = Launcher::new(root, options.executable.resolve(root)?)?;
    let Launcher { executable, directory } = &launcher;
    let (cluster, node) = (launcher.cluster()?, launcher.node().start()?);
    let router = launcher.router(&cluster)?;
    let peers = [
        Peer::etcd("etcd", NODES, directory)?,
        Peer::etcd(&newer.to_string_lossy(), NODES, directory)?,
        Peer::etcd("etcd", 1, directory)?,
        Peer::redis(directory)?,
    ];
    let [older_etcd, newer_etcd, one_etcd, redis] = peers.each_ref().map(Peer::target);
    let (three, one) = (Target::of(running(&cluster))?, Target::of([&node])?);
    let through_router = Target::of([&*router])?;
    for target in [&older_etcd, &newer_etcd, &three, &one, &one_etcd, &redis] {
        Load { connections: 512, channels: 3, ..Load::of_all(KEYS) }.run(executable, target)?;
    }
    let targets = |nodes, way| match (nodes, way) {
        (1, Way::Etcd) => vec![one_etcd.clone()],
        (_, Way::Redis | Way::Pipelined) => vec![redis.clone()],
        (1, _) => vec![one.clone()],
        (_, Way::Etcd) => vec![older_etcd.clone(), newer_etcd.clone()],
        (_, Way::Router) => vec![through_router.clone()],
        _ => vec![three.clone()],
    };
    let mut all = all_series(targets);
    for round in 1..=rounds {
        eprintln!("round {round} of {rounds}");
        for position in 0..all.len() {
            let rate = best(&all, 0, Way::Etcd).map(|rounds| EQUAL_SHARE * rounds[0].per_second);
            let result = all[position].measure(executable, seconds, rate)?;
            all[position].rounds.push(result);
        }
    }
    let markdown = report::markdown(&all);
    print!("{markdown}");
    if !quick {
        crate::page::write(
            root,
            "compare",
            "Operations per second, longer is better",
            &report::panels(&all),
            &markdown,
        )?;
    }
    Ok(())
}

fn all_series(targets: impl Fn(usize, Way) -> Vec<Target>) -> Vec<Series> {
    let mut all = Vec::new();
    for (case, Case { nodes, callers, ways, is_equal_load, .. }) in CASES.into_iter().enumerate() {
        for (way, target) in ways
            .iter()
            .flat_map(|way| targets(nodes, *way).into_iter().map(|target| (*way, target)))
        {
            let tries_more = way == Way::Etcd && callers > 1 && !is_equal_load;
            for channels in [nodes as u64].into_iter().chain(tries_more.then_some(15)) {
                all.push(Series {
                    case,
                    way,
                    target: target.clone(),
                    channels,
                    rounds: Vec::new(),
                });
            }
        }
    }
    all
}

/// The rounds of the best series of a case and a way.
fn best(all: &[Series], case: usize, way: Way) -> Option<&[LoadResult]> {
    let merit = |rounds: &[LoadResult]| {
        median(rounds, |it| {
            Some(if CASES[case].is_equal_load { -it.p99_us } else { it.per_second })
        })
    };
    let measured =
        all.iter().filter(|it| it.case == case && it.way == way && !it.rounds.is_empty());
    measured.map(|it| &it.rounds[..]).max_by(|a, b| merit(a).total_cmp(&merit(b)))
}

impl Series {
    fn measure(
        &self,
        executable: &Path,
        seconds: u64,
        equal_rate: Option<f64>,
    ) -> anyhow::Result<LoadResult> {
        let Case { nodes, workload, callers, is_equal_load, .. } = CASES[self.case];
        let (channels, until, rate) =
            (self.channels, Until::Seconds(seconds), equal_rate.filter(|_| is_equal_load));
        let load = Load { workload, connections: callers, channels, keys: KEYS, until, rate };
        let mut command = load.command(executable, &self.target);
        command.args(match self.way {
            Way::Client => &["--protocol", "client"][..],
            Way::Grpc => &["--protocol", "grpc"],
            _ => &[],
        });
        let result = match self.way {
            Way::Pipelined => pipelined(&self.target, workload, callers, seconds)?,
            _ => load.run_as(&mut command, &self.target)?,
        };
        eprintln!(
            "  {nodes} nodes, {workload}, {callers} callers, {:?}: {:.0}/s",
            self.way, result.per_second
        );
        Ok(result)
    }
}

/// Loads Valkey or Redis with its own generator. As many commands are under way as the case has callers.
fn pipelined(
    target: &Target,
    workload: &str,
    callers: u64,
    seconds: u64,
) -> anyhow::Result<LoadResult> {
    let mut command = Command::new(format!("{}-benchmark", redis_family()));
    command.args(["--csv", "-d", "256", "-u", &target.endpoints[0]]);
    command.args(["-t", if workload == "put" { "set" } else { workload }]);
    for (flag, number) in [
        ("-c", callers.div_ceil(PIPELINE)),
        ("-P", PIPELINE),
        ("-r", KEYS),
        ("-n", 300_000 * seconds),
    ] {
        command.args([flag, &number.to_string()]);
    }
    let text = String::from_utf8(
        command.output().context("cannot run the generator of Valkey or Redis")?.stdout,
    )?;
    let rate =
        text.lines().last().and_then(|line| line.split(',').nth(1)?.trim_matches('"').parse().ok());
    Ok(LoadResult {
        per_second: rate.with_context(|| format!("no rate in {text:?}"))?,
        ..LoadResult::default()
    })
}
