//! `cargo xtask compare-builds`: compares three nodes of one build with three of another, in interleaved rounds.
//!
//! Only ratios within one run are meaningful, because the speed of a machine varies over time. Both builds have the same load
//! generator, and take turns at being first.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use serde_json::{Value, json};

use super::cluster::{Cluster, Contender};
use super::load::{CLUSTER_FIGURES, Figure, Load, LoadResult, Until, known, median};
use super::options::{Options, Output};
use super::process::LabDirectory;
use super::servers::{release_executable, target_directory};

/// The number of keys.
const KEYS: u64 = 100_000;
/// The workloads and their numbers of connections.
const CASES: [(&str, u64); 4] = [("put", 64), ("put", 256), ("put", 1), ("get", 64)];

/// The results of one build: for each case, one per round.
type Rounds = [Vec<LoadResult>; CASES.len()];

/// Runs the command.
pub(crate) fn compare_builds(root: &Path, arguments: &[String]) -> anyhow::Result<ExitCode> {
    let mut options = Options::new(arguments);
    let rounds = options.number("--rounds", 8, 100)?;
    let seconds = options.number("--seconds", 3, 600)?;
    let beside = options
        .text("--beside")?
        .context("--beside PATH is required: the executable to compare with")?;
    let chosen = options.text("--executable")?;
    let output = options.output()?;
    options.finish()?;
    let beside = release_executable(root, Some(beside))?;
    let builds = [release_executable(root, chosen)?, beside];
    let directory = LabDirectory::new(&target_directory(root))?;
    let mut results = [Rounds::default(), Rounds::default()];
    for round in 1..=rounds {
        eprintln!("round {round} of {rounds}");
        let order = if round % 2 == 0 { [1, 0] } else { [0, 1] };
        for build in order {
            measure(&builds, build, &directory, seconds, &mut results[build])?;
        }
    }
    match output {
        Output::Table => print!("{}", table(&results)),
        Output::Json => println!("{:#}", to_json(&results)),
    }
    Ok(ExitCode::SUCCESS)
}

fn measure(
    builds: &[PathBuf; 2],
    build: usize,
    directory: &LabDirectory,
    seconds: u64,
    results: &mut Rounds,
) -> anyhow::Result<()> {
    let generator = &builds[0];
    let cluster = Cluster::start(&builds[build], directory, Contender::Ringfort, &[])?;
    cluster.load(generator, KEYS)?;
    for ((workload, connections), results) in CASES.into_iter().zip(results) {
        let until = Until::Seconds(seconds);
        let load = Load { workload, connections, channels: 1, keys: KEYS, until, rate: None };
        let result = load.run(generator, &cluster.target())?;
        let (rate, cpu_us) = (result.per_second, result.cpu_us.unwrap_or(f64::NAN));
        eprintln!(
            "  build {build}  {workload}, {connections:>3}  {rate:>9.0}/s  {cpu_us:>7.1} µs CPU"
        );
        results.push(result);
    }
    Ok(())
}

/// The medians of `--executable` and `--beside`, and the median of their ratios in each round. The ratio of the medians would compare
/// rounds at different speeds of the machine.
fn table(results: &[Rounds; 2]) -> String {
    let mut out = format!("{:<40}{:>12}{:>12}{:>8}\n", "medians", "executable", "beside", "ratio");
    for (title, figure) in CLUSTER_FIGURES {
        out += &format!("{title}\n");
        for (case, (workload, connections)) in CASES.into_iter().enumerate() {
            let [first, other] = [0, 1].map(|build: usize| median(&results[build][case], figure));
            let name = format!("  {workload}, connections: {connections}");
            let pairs: Vec<_> = results[0][case].iter().zip(&results[1][case]).collect();
            let ratio = median(&pairs, |(first, other)| known(figure(first)? / figure(other)?));
            let ratio = known(ratio).map_or("-".into(), |ratio| format!("{ratio:.2}"));
            out += &format!("{name:<40}{first:>12.2}{other:>12.2}{ratio:>8}\n");
        }
    }
    out
}

fn to_json(results: &[Rounds; 2]) -> Value {
    let of_case = |(case, (workload, connections)): (usize, (&str, u64))| {
        let of_figure = |(title, figure): (&str, Figure)| {
            let [executable, beside] = [0, 1].map(|build: usize| {
                let rounds = &results[build][case];
                json!({
                    "median": known(median(rounds, figure)),
                    "rounds": rounds.iter().map(figure).collect::<Vec<_>>(),
                })
            });
            json!({ "figure": title, "executable": executable, "beside": beside })
        };
        json!({
            "workload": workload,
            "connections": connections,
            "figures": CLUSTER_FIGURES.into_iter().map(of_figure).collect::<Vec<_>>(),
        })
    };
    CASES.into_iter().enumerate().map(of_case).collect()
}
