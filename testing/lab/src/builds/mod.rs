//! `cargo xtask compare-builds`: compares two sides in interleaved rounds. The sides can differ in their executable and in their [`Setup`].
//!
//! Only ratios within one run are meaningful, because the speed of a machine varies over time. In each round, both sides get a new cluster
//! and the same load generator. The sides take turns at being first.

mod collector;
mod report;
mod setup;

use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::builder::RangedU64ValueParser;
use clap::{Args, Parser};

use self::setup::Setup;
use crate::launcher::{Launcher, NODES};
use crate::load::{Load, LoadResult, Until};
use crate::options::{Executable, Output, existing_file, up_to};

const EXAMPLES: &str = "\
The first side has --executable and the options under Setup. The second side has --beside and the options in --beside-with.
A ratio is the first side divided by the second.

Examples:
  cargo xtask compare-builds --executable new/ringfort --beside old/ringfort
  cargo xtask compare-builds --set storage.engine=lsm
  cargo xtask compare-builds --via router --beside-with '--via haproxy' --loads put:64 --rate 6500";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Options {
    #[command(flatten)]
    executable: Executable,
    /// The executable of the second side [default: that of the first side]
    #[arg(long, value_name = "PATH", value_parser = existing_file)]
    beside: Option<PathBuf>,
    /// The setup of the second side, as one argument [default: default settings]
    #[arg(long, value_name = "OPTIONS", allow_hyphen_values = true, value_parser = parse_setup)]
    beside_with: Option<Setup>,
    /// The number of nodes on each side
    #[arg(long, default_value_t = NODES, value_parser = RangedU64ValueParser::<usize>::from(1..=9))]
    nodes: usize,
    /// Workloads of `ringfort bench`, each with its number of connections
    #[arg(long, value_delimiter = ',', value_parser = parse_case, default_value = "put:64,put:256,put:1,get:64")]
    loads: Vec<Case>,
    /// Send this many operations per second [default: as many as possible]
    #[arg(long, value_parser = up_to(10_000_000))]
    rate: Option<u64>,
    /// The number of keys
    #[arg(long, default_value_t = 100_000, value_parser = up_to(100_000_000))]
    keys: u64,
    /// The number of rounds
    #[arg(long, default_value_t = 8, value_parser = up_to(1_000))]
    rounds: u64,
    /// The duration of each load in a round
    #[arg(long, default_value_t = 3, value_parser = up_to(600))]
    seconds: u64,
    /// The format of the result
    #[arg(short, long, default_value = "table")]
    output: Output,
    #[command(flatten, next_help_heading = "Setup")]
    setup: Setup,
}

/// A measured load.
#[derive(Clone, Debug)]
struct Case {
    workload: String,
    connections: u64,
}

/// The results of a round, by side and by case.
type Round = [Vec<LoadResult>; 2];

const SIDES: [&str; 2] = ["executable", "beside"];

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    let generator = options.executable.resolve(root)?;
    let beside = options.beside.as_ref().unwrap_or(&generator);
    let launchers = [Launcher::new(root, generator.clone())?, Launcher::new(root, beside.clone())?];
    let setups = [options.setup.clone(), options.beside_with.clone().unwrap_or_default()];
    let mut rounds = Vec::new();
    for number in 1..=options.rounds {
        let mut round = Round::default();
        for side in if number % 2 == 0 { [1, 0] } else { [0, 1] } {
            eprintln!("round {number} of {}: {}", options.rounds, SIDES[side]);
            round[side] = measure(options, &launchers[side], &setups[side], &generator)?;
        }
        rounds.push(round);
    }
    let cases = &options.loads;
    options.output.print(&report::table(cases, &rounds), &report::json(cases, &rounds));
    Ok(())
}

/// Starts one side, and runs every case on it.
fn measure(
    options: &Options,
    launcher: &Launcher,
    setup: &Setup,
    generator: &Path,
) -> anyhow::Result<Vec<LoadResult>> {
    let side = setup.start(launcher, options.nodes)?;
    Load::of_all(options.keys).run(generator, &side.target()?)?;
    let run_case = |Case { workload, connections }: &Case| {
        let load = Load {
            workload,
            connections: *connections,
            until: Until::Seconds(options.seconds),
            rate: options.rate.map(|rate| rate as f64),
            ..Load::of_all(options.keys)
        };
        let result = load.run(generator, &side.target()?)?;
        let (rate, cpu_us) = (result.per_second, result.cpu_us.unwrap_or(f64::NAN));
        eprintln!("  {workload}, {connections:>3}  {rate:>9.0}/s  {cpu_us:>7.1} µs CPU");
        Ok(result)
    };
    options.loads.iter().map(run_case).collect()
}

fn parse_case(text: &str) -> anyhow::Result<Case> {
    let (workload, connections) = text.split_once(':').context("expected WORKLOAD:CONNECTIONS")?;
    Ok(Case { workload: workload.to_owned(), connections: connections.parse()? })
}

fn parse_setup(text: &str) -> Result<Setup, clap::Error> {
    Setup::try_parse_from(["--beside-with"].into_iter().chain(text.split_whitespace()))
}
