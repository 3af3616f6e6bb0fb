//! `cargo xtask slow-tests`: runs what CI cannot afford. A part that fails does not keep the others from running.

use std::path::Path;
use std::process::Command;
use std::time::{Instant, SystemTime};

use anyhow::{Context, ensure};
use clap::{Args, ValueEnum};
use xtask::system_tests::optimized_tests;
use xtask::workspace::{self, target_directory};

use crate::deploy::{compose, kubernetes, package};
use crate::options::{build_release, up_to};
use crate::programs::execute;
use crate::{faults, jobs_test, redis, upgrade};

const SEEDS_MAX: u64 = 100_000;
/// The options of the simulator that share the seeds. A simulated second with Redis clients takes several times as long as other seconds.
const KINDS_OF_RUNS: [&str; 5] = [
    "--seconds 120",
    "--seconds 120 --counters --quotas",
    "--seconds 30 --redis --quotas",
    "--lasting",
    "--lasting --backups",
];

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// The parts to run [default: all]
    #[arg(long, value_delimiter = ',')]
    parts: Vec<Part>,
    /// The number of seeds of the part `campaign`
    #[arg(long, default_value_t = 300, value_parser = up_to(SEEDS_MAX))]
    seeds: u64,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Part {
    /// The cargo tests that are marked as slow
    Tests,
    /// New seeds of the simulator
    Campaign,
    /// The simulator and the tests of retries, restores and switchovers, with random words as the texts of refusals
    Texts,
    /// The fault campaign, after an upgrade from the last release
    Faults,
    /// The fault campaign, on nodes with a low memory limit
    Memory,
    /// The fault campaign, with lasting faults
    Lasting,
    /// upgrade-test, from the last release
    Upgrade,
    /// jobs-test, with a million jobs
    Jobs,
    /// The own tests of Redis libraries, and their job queues while nodes fail
    Redis,
    /// sdk/check all
    Sdks,
    /// deploy-test
    Containers,
    /// chart-test
    Chart,
    /// package-test
    Package,
    /// The tests of the engine RocksDB
    Rocksdb,
}

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    let parts = if options.parts.is_empty() { Part::value_variants() } else { &options.parts };
    let (mut summary, mut failed) = (String::new(), 0);
    for part in parts {
        let (name, began) =
            (part.to_possible_value().context("a part has no name")?, Instant::now());
        let verdict = match run_part(root, *part, options.seeds) {
            Ok(()) => "passed".to_owned(),
            Err(error) => {
                failed += 1;
                format!("FAILED: {error:#}")
            }
        };
        summary +=
            &format!("{:<10} {:>6} s  {verdict}\n", name.get_name(), began.elapsed().as_secs());
    }
    print!("\n{summary}");
    ensure!(failed == 0, "{failed} of {} parts have failed", parts.len());
    Ok(())
}

fn run_part(root: &Path, part: Part, seeds: u64) -> anyhow::Result<()> {
    match part {
        // Each of these tests can keep a small machine busy by itself.
        Part::Tests => execute(
            all_tests(root)
                .args(["--", "--ignored", "--test-threads=1", "slow_"])
                .env("RINGFORT_TEST_BINARY", build_release(root)?),
        ),
        Part::Texts => random_texts(root),
        Part::Campaign => campaign(root, seeds),
        Part::Faults => faults::run(root, &faults::Options::upgrading_from(upgrade::LAST_RELEASE)),
        Part::Memory => faults::run(root, &faults::Options::with_little_memory()),
        Part::Lasting => faults::run(root, &faults::Options::with_lasting_faults()),
        Part::Upgrade => upgrade::run(root, &upgrade::Options::default()),
        Part::Jobs => jobs_test::run(root, &jobs_test::Options::full()),
        Part::Redis => redis::slow_tests(root),
        Part::Sdks => execute(Command::new(root.join("sdk/check")).arg("all")),
        Part::Containers => compose::run(root, &compose::Options::default()),
        Part::Chart => kubernetes::run(root, &kubernetes::Options::default()),
        Part::Package => package::run(root, &package::Options::default()),
        Part::Rocksdb => rocksdb(root),
    }
}

fn cargo(root: &Path, arguments: &str) -> Command {
    let mut cargo = workspace::cargo(root);
    cargo.args(arguments.split(' '));
    cargo
}

/// The targets of both test commands, with optimization.
fn all_tests(root: &Path) -> Command {
    let mut cargo = optimized_tests(root);
    cargo.args(["--workspace", "--lib", "--bins", "--test", "*"]);
    cargo
}

/// Simulates single clusters, and clusters with mirrors and backups, with seeds that no earlier run has used.
fn campaign(root: &Path, seeds: u64) -> anyhow::Result<()> {
    let first = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_secs() * SEEDS_MAX;
    let jobs = std::thread::available_parallelism()?;
    let start_of = |kind: u64| first + seeds * kind / KINDS_OF_RUNS.len() as u64;
    for (kind, flags) in (0..).zip(KINDS_OF_RUNS) {
        let (from, to) = (start_of(kind), start_of(kind + 1));
        if from < to {
            let campaign = format!("--campaign --seeds {from}..{to} --jobs {jobs} {flags}");
            execute(&mut cargo(
                root,
                &format!("run --release -p ringfort-sim --bin cluster -- {campaign}"),
            ))?;
        }
    }
    let mirrors = format!("run --release -p ringfort-sim --bin mirrors -- {first} {seeds} 20");
    execute(&mut cargo(root, &mirrors))
}

/// Shows that no decision depends on the text of a refusal.
fn random_texts(root: &Path) -> anyhow::Result<()> {
    let mutant = "--features ringfort-request/mutants";
    let simulate =
        |run: &str| cargo(root, &format!("run --release -p ringfort-sim {mutant} {run}"));
    let names = "retry retries restore_ restores switchover set_back replaced_source mirror::clients mirror::secured";
    let mut tests = all_tests(root);
    tests.args(mutant.split(' ')).arg("--").args(names.split(' '));
    // That command also builds this executable, with the mutant.
    tests.env("RINGFORT_TEST_BINARY", target_directory(root).join("debug/ringfort"));
    for mut command in [
        simulate("--bin cluster -- --campaign --counters --seeds 0..20 --seconds 30"),
        simulate("--bin mirrors -- 0 10 30"),
        tests,
    ] {
        execute(command.env("MUTANT_REFUSAL_TEXTS", "1"))?;
    }
    Ok(())
}

/// Tests the tables of RocksDB, and servers with that engine.
fn rocksdb(root: &Path) -> anyhow::Result<()> {
    // Its own directory: other commands expect the executable without the engine.
    let target = target_directory(root).join("rocksdb");
    for arguments in ["test -p ringfort-tables", "build -p ringfort"] {
        let mut cargo = cargo(root, arguments);
        cargo.args(["--release", "--features", "rocksdb", "--target-dir"]).arg(&target);
        if arguments.starts_with("test") {
            cargo.args(["--", "--include-ignored"]);
        }
        execute(&mut cargo)?;
    }
    execute(
        cargo(
            root,
            "test -p ringfort-system --test system -- --include-ignored --skip command_line::",
        )
        .env("RINGFORT_TEST_ROCKSDB", "1")
        .env("RINGFORT_TEST_BINARY", target.join("release/ringfort")),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nightly_workflow_runs_each_part() {
        let path = workspace::root().join(".github/workflows/slow.yaml");
        let workflow = std::fs::read_to_string(path).unwrap();
        for part in Part::value_variants() {
            let line = format!("- part: {}\n", part.to_possible_value().unwrap().get_name());
            assert!(workflow.contains(&line), "the workflow lacks {part:?}");
        }
    }
}
