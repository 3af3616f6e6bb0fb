//! `cargo xtask slow-tests`: runs what CI cannot afford. A part that fails does not keep the others from running.
//!
//! Each part has to end within 45 minutes on two cores, including its builds in a fresh clone. `docs/internals/testing.md` has their times.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Instant, SystemTime};

use anyhow::{Context, ensure};
use clap::{Args, ValueEnum};
use xtask::system_tests::{self, optimized_tests};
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
/// The version that `librocksdb-sys` has bindings for.
const ROCKSDB_VERSION: &str = "11.8.1";

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// The parts to run [default: all]
    #[arg(long, value_delimiter = ',')]
    parts: Vec<Part>,
    /// The number of seeds of the parts `campaign` and `mirrors`
    #[arg(long, default_value_t = 300, value_parser = up_to(SEEDS_MAX))]
    seeds: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// The check of memory under misbehaving clients
    TestsMemory,
    /// The other slow tests of servers
    TestsServer,
    /// The slow tests of the Redis protocol and of imports
    TestsRedis,
    /// The other slow tests of the command line: backups and mirrors
    TestsCommands,
    /// The slow scenarios of the simulator, and its mutants
    TestsSimulator,
    /// New seeds of the simulators of Raft groups and of clusters
    Campaign,
    /// New seeds of the simulator of mirrors and backups
    Mirrors,
    /// The simulator and the tests of retries, restores and switchovers, with random words as the texts of refusals
    Texts,
    /// The fault campaign
    Faults,
    /// The fault campaign, on nodes with a low memory limit
    Memory,
    /// The fault campaign, with lasting faults
    Lasting,
    /// The fault campaign, during an upgrade from the last release
    UpgradeFaults,
    /// upgrade-test, from the last release
    Upgrade,
    /// jobs-test with a million jobs, and the loads that train the released executable
    Loads,
    /// The own tests of Redis libraries
    RedisSuites,
    /// The job queues of Redis libraries, with many jobs and while nodes fail
    RedisQueues,
    /// sdk/check full
    Sdks,
    /// sdk/check packages
    SdkPackages,
    /// deploy-test
    Containers,
    /// chart-test
    Chart,
    /// package-test
    Package,
    /// The tests of tables and of servers, with the engine RocksDB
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
            &format!("{:<16} {:>6} s  {verdict}\n", name.get_name(), began.elapsed().as_secs());
    }
    print!("\n{summary}");
    ensure!(failed == 0, "{failed} of {} parts have failed", parts.len());
    Ok(())
}

fn run_part(root: &Path, part: Part, seeds: u64) -> anyhow::Result<()> {
    match part {
        Part::TestsMemory
        | Part::TestsServer
        | Part::TestsRedis
        | Part::TestsCommands
        | Part::TestsSimulator => {
            let executable = system_tests::executable(root)?;
            let tests = || {
                let mut tests = system_tests::tests(root);
                tests.env("RINGFORT_TEST_BINARY", &executable);
                tests
            };
            run_system_tests(tests, |name| part_of(name) == Some(part))
        }
        Part::Campaign => campaign(root, seeds),
        Part::Mirrors => simulate(root, &format!("mirrors -- {} {seeds} 20", new_seed()?)),
        Part::Texts => random_texts(root),
        Part::Faults => faults::run(root, &faults::Options::default()),
        Part::Memory => faults::run(root, &faults::Options::with_little_memory()),
        Part::Lasting => faults::run(root, &faults::Options::with_lasting_faults()),
        Part::UpgradeFaults => {
            faults::run(root, &faults::Options::upgrading_from(upgrade::LAST_RELEASE))
        }
        Part::Upgrade => upgrade::run(root, &upgrade::Options::default()),
        Part::Loads => loads(root),
        Part::RedisSuites => redis::run_each(root, &["suites"]),
        Part::RedisQueues => {
            redis::run_each(root, &["empty", "failover --faults kill-leader stop-connected"])
        }
        Part::Sdks => execute(Command::new(root.join("sdk/check")).arg("full")),
        Part::SdkPackages => execute(Command::new(root.join("sdk/check")).arg("packages")),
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

/// The part that runs a test of `cargo xtask system-tests`, or `None` if the test is not slow. `cargo xtask tidy` allows other slow tests
/// only in this package, and [`loads`] runs those.
fn part_of(test: &str) -> Option<Part> {
    let path = Vec::from_iter(test.split("::"));
    let part = match path[..] {
        ["server", "memory", "misbehaviour", ..] => Part::TestsMemory,
        ["server", ..] => Part::TestsServer,
        ["command_line", "redis", ..] => Part::TestsRedis,
        ["command_line", ..] => Part::TestsCommands,
        _ => Part::TestsSimulator,
    };
    path.last()?.starts_with("slow_").then_some(part)
}

/// Runs the ignored system tests with these names. They run one at a time, because a slow test can keep a small machine busy by itself.
fn run_system_tests(
    tests: impl Fn() -> Command,
    is_chosen: impl Fn(&str) -> bool,
) -> anyhow::Result<()> {
    let listed = tests().args(["--", "--ignored", "--list"]).stderr(Stdio::inherit()).output()?;
    ensure!(listed.status.success(), "cannot list the system tests: {}", listed.status);
    let listed = String::from_utf8(listed.stdout)?;
    let names = listed.lines().filter_map(|line| line.strip_suffix(": test"));
    let names = Vec::from_iter(names.filter(|name| is_chosen(name)));
    // Without a name, all tests would run.
    ensure!(!names.is_empty(), "the part has no test");
    execute(tests().args(["--", "--ignored", "--test-threads=1", "--exact"]).args(names))
}

/// The first of [`SEEDS_MAX`] seeds that no earlier run has used.
fn new_seed() -> anyhow::Result<u64> {
    Ok(SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_secs() * SEEDS_MAX)
}

fn simulate(root: &Path, run: &str) -> anyhow::Result<()> {
    execute(&mut cargo(root, &format!("run --release -p ringfort-sim --bin {run}")))
}

/// Simulates Raft groups and single clusters.
fn campaign(root: &Path, seeds: u64) -> anyhow::Result<()> {
    let (first, jobs) = (new_seed()?, std::thread::available_parallelism()?);
    simulate(root, &format!("raft-groups -- --first-seed {first} --seeds {seeds} --jobs {jobs}"))?;
    let start_of = |kind: u64| first + seeds * kind / KINDS_OF_RUNS.len() as u64;
    for (kind, flags) in (0..).zip(KINDS_OF_RUNS) {
        let (from, to) = (start_of(kind), start_of(kind + 1));
        if from < to {
            simulate(
                root,
                &format!("cluster -- --campaign --seeds {from}..{to} --jobs {jobs} {flags}"),
            )?;
        }
    }
    Ok(())
}

/// Shows that no decision depends on the text of a refusal.
fn random_texts(root: &Path) -> anyhow::Result<()> {
    let mutant = "--features ringfort-request/mutants";
    let names = "retry retries restore_ restores switchover set_back replaced_source mirror::clients mirror::secured";
    let quick =
        cargo(root, &format!("test --workspace --no-fail-fast --tests {mutant} -- {names}"));
    let mut build = system_tests::tests(root);
    build.args(mutant.split(' ')).args(["--no-run", "--test", "*"]);
    let mut system = system_tests::tests(root);
    system.args(mutant.split(' ')).arg("--").args(names.split(' '));
    // Each build replaces the executables in this directory with its own, which have the mutant.
    let built = target_directory(root).join("debug");
    let run = |program: &str, arguments: &str| {
        let mut command = Command::new(built.join(program));
        command.args(arguments.split(' '));
        command
    };
    for mut command in [
        quick,
        build,
        run("cluster", "--campaign --counters --seeds 0..20 --seconds 30"),
        run("mirrors", "0 10 30"),
        system,
    ] {
        execute(
            command
                .env("MUTANT_REFUSAL_TEXTS", "1")
                .env("RINGFORT_TEST_BINARY", built.join("ringfort")),
        )?;
    }
    Ok(())
}

/// Runs a million jobs, and the slow tests of this package.
fn loads(root: &Path) -> anyhow::Result<()> {
    let mut tests = cargo(root, "test -p ringfort-lab --bins -- --ignored slow_");
    let tested = execute(tests.env("RINGFORT_TEST_BINARY", build_release(root)?));
    jobs_test::run(root, &jobs_test::Options::full()).and(tested)
}

/// Tests the tables of RocksDB, and servers with that engine.
fn rocksdb(root: &Path) -> anyhow::Result<()> {
    let library = rocksdb_library(root)?;
    let environment: [(&str, OsString); _] = [
        ("ROCKSDB_LIB_DIR", library.clone().into()),
        ("LD_LIBRARY_PATH", library.into()),
        ("RINGFORT_TEST_ROCKSDB", "1".into()),
        // The next ordinary build replaces this executable with one that lacks the engine.
        ("RINGFORT_TEST_BINARY", target_directory(root).join("debug/ringfort").into()),
    ];
    let mut tables = optimized_tests(root);
    tables.args("-p ringfort-tables --features rocksdb -- --include-ignored".split(' '));
    let build = cargo(root, "build --config .cargo/optimized.toml -p ringfort --features rocksdb");
    for mut command in [tables, build] {
        execute(command.envs(environment.clone()))?;
    }
    let tests = || {
        // Without the feature, the tests could not use the libraries that were compiled for the executable.
        let mut tests = system_tests::tests(root);
        tests.args(["--features", "ringfort/rocksdb"]).envs(environment.clone());
        tests
    };
    execute(tests().args(["--", "server::"]))?;
    run_system_tests(tests, is_for_rocksdb)
}

/// Whether an ignored test runs with RocksDB too. Of the slow tests, only those about an engine on disk do.
fn is_for_rocksdb(test: &str) -> bool {
    let is_about_engine = test.contains("engine") || test.contains("tables");
    test.starts_with("server::") && (part_of(test).is_none() || is_about_engine)
}

/// `ROCKSDB_LIB_DIR`, or else a directory with the library of conda-forge. Compiling the library would take 20 minutes on two cores.
fn rocksdb_library(root: &Path) -> anyhow::Result<PathBuf> {
    if let Some(directory) = std::env::var_os("ROCKSDB_LIB_DIR") {
        return Ok(std::path::absolute(directory)?);
    }
    let prefix = target_directory(root).join(format!("rocksdb-{ROCKSDB_VERSION}"));
    if !prefix.join("lib/librocksdb.so").exists() {
        let mut install = Command::new("micromamba");
        install.args(["create", "--quiet", "--yes", "--channel", "conda-forge", "--prefix"]);
        execute(install.arg(&prefix).arg(format!("rocksdb={ROCKSDB_VERSION}")))
            .with_context(|| format!("install micromamba, or set ROCKSDB_LIB_DIR to a directory with RocksDB {ROCKSDB_VERSION}"))?;
    }
    Ok(prefix.join("lib"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(path: &str) -> String {
        std::fs::read_to_string(workspace::root().join(path)).unwrap()
    }

    #[test]
    fn the_nightly_workflow_and_the_manual_have_each_part() {
        let (workflow, manual) =
            (read(".github/workflows/slow.yaml"), read("docs/internals/testing.md"));
        for part in Part::value_variants() {
            let name = part.to_possible_value().unwrap().get_name().to_owned();
            assert!(workflow.contains(&format!("- part: {name}\n")), "the workflow lacks {name}");
            assert!(manual.contains(&format!("`{name}`")), "the manual lacks {name}");
        }
    }

    #[test]
    fn a_slow_test_has_a_part_and_no_other_test_has() {
        for (test, part) in [
            ("server::memory::misbehaviour::slow_a", Some(Part::TestsMemory)),
            ("server::memory::readers::slow_a", Some(Part::TestsServer)),
            ("command_line::redis::import::servers::slow_a", Some(Part::TestsRedis)),
            ("command_line::mirror::slow_a", Some(Part::TestsCommands)),
            ("cluster::redis::tests::slow_a", Some(Part::TestsSimulator)),
            ("command_line::mirror::slow_nodes::a", None),
        ] {
            assert_eq!(part_of(test), part, "{test}");
        }
    }

    #[test]
    fn the_library_of_rocksdb_has_the_version_of_its_bindings() {
        let lock = read("Cargo.lock");
        let (_, package) = lock.split_once("name = \"librocksdb-sys\"\n").unwrap();
        assert!(package.lines().next().unwrap().ends_with(&format!("+{ROCKSDB_VERSION}\"")));
    }
}
