//! The fault campaign: all features at once, on real processes, under faults that a seed chooses. `cargo xtask faults` runs it.
//!
//! One [`site`] lives through many [`round`]s. Each has its own keys, runs all [`workloads`] under some [`faults`], lets the site heal, and
//! checks what the clients were told. A seed repeats the faults, but not their timing.
//!
//! The rounds of [`lasting`] instead check a cluster while its faults stay.

mod backup;
mod caller;
mod closures;
mod contents;
mod credentials;
mod downtime;
mod effects;
mod episode;
mod faults;
mod lasting;
mod network;
mod operations;
mod operator;
mod pressure;
mod redis_caller;
mod resources;
mod rollback;
mod round;
mod site;
mod upgrade;
mod workloads;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::{Parser, ValueEnum};
use ringfort_testkit::{Random, seed_from_environment};

use crate::faults::Fault;
use crate::round::Campaign;
use crate::site::{DISK_BYTES, Site};

/// The exit code for a broken promise. Any other failure has 3.
const VIOLATED: u8 = 1;

#[derive(Parser)]
struct Options {
    /// The executable under test
    #[arg(long)]
    executable: PathBuf,
    /// Where a failure leaves the logs and the history
    #[arg(long)]
    evidence: PathBuf,
    /// No round begins after this time
    #[arg(long, default_value_t = 600)]
    seconds: u64,
    /// Chooses the faults [default: a new one]
    #[arg(long)]
    seed: Option<u64>,
    /// The faults to choose from [default: all]
    #[arg(long, value_delimiter = ',')]
    only: Vec<Fault>,
    /// Begin with this executable of version 0.4.0 or later, and upgrade it under load
    #[arg(long)]
    upgrade_from: Option<PathBuf>,
    /// Give every node this many MiB of memory, and add the fault `full-memory`
    // That fault writes twice the limit, which must fit into half of a disk.
    #[arg(long, value_parser = clap::value_parser!(u64).range(64..=(DISK_BYTES >> 20) / 4))]
    memory_mib: Option<u64>,
    /// Run only rounds with lasting faults, of these kinds [default: all]
    #[arg(long, num_args = 0.., value_delimiter = ',', conflicts_with_all = ["only", "upgrade_from", "memory_mib"])]
    lasting: Option<Vec<lasting::Kind>>,
}

/// Marks an error as a broken promise.
#[derive(Debug)]
struct Violation;

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("VIOLATION")
    }
}

fn main() -> ExitCode {
    let Err(error) = run(&Options::parse()) else { return ExitCode::SUCCESS };
    eprintln!("{error:#}");
    ExitCode::from(if error.is::<Violation>() { VIOLATED } else { 3 })
}

fn run(options: &Options) -> Result<()> {
    network::isolate()?;
    downtime::prepare()?;
    let seed = options.seed.map_or_else(seed_from_environment, Ok)?;
    println!("seed {seed}");
    let evidence = options.evidence.join(seed.to_string());
    let mut site = Site::prepare(&options.executable, evidence.clone(), seed, options.memory_mib)?;
    let result = match &options.lasting {
        Some(kinds) => lasting::run(&mut site, kinds, seed, Duration::from_secs(options.seconds)),
        None => campaign(&mut site, options, seed),
    };
    if result.is_err()
        && let Err(error) = site.save_logs()
    {
        eprintln!("the logs were not saved: {error:#}");
    }
    result.with_context(|| format!("seed {seed} has failed; see {}", evidence.display()))
}

fn campaign(site: &mut Site, options: &Options, seed: u64) -> Result<()> {
    let mut allowed = options.only.clone();
    let fills_memory = options.memory_mib.is_some();
    ensure!(
        fills_memory || !allowed.contains(&Fault::FullMemory),
        "full-memory needs --memory-mib"
    );
    if allowed.is_empty() {
        allowed = Fault::value_variants().to_vec();
        allowed.retain(|fault| fills_memory || *fault != Fault::FullMemory);
    }
    let mut campaign = Campaign::new(Random::new(seed), allowed);
    match &options.upgrade_from {
        Some(old) => upgrade::run(site, &mut campaign, old)?,
        None => {
            operator::found(site)?;
            workloads::redis::turn_on_events()?;
        }
    }
    operator::insist(site, "cluster set repair_after=10s --yes")?;
    let began = Instant::now();
    loop {
        campaign.run_round(site)?;
        println!("{} s: {} kills, {campaign}", began.elapsed().as_secs(), site.kills);
        if began.elapsed() >= Duration::from_secs(options.seconds) {
            println!("no violation under {:?}", campaign.faults);
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commands_of_the_manual_are_accepted() {
        let manual = include_str!("../../../docs/internals/testing.md");
        let commands = manual.lines().filter_map(|line| line.strip_prefix("cargo xtask faults "));
        // The task itself handles the mutants.
        let commands = Vec::from_iter(commands.filter(|line| !line.starts_with("--mutants")));
        assert!(commands.iter().any(|line| line.starts_with("--memory-mib")));
        for line in commands {
            let words = line.split_whitespace().take_while(|word| *word != "#");
            let required = ["faults", "--executable=ringfort", "--evidence=evidence"];
            if let Err(error) = Options::try_parse_from(required.into_iter().chain(words)) {
                panic!("{line}: {error}");
            }
        }
    }
}
