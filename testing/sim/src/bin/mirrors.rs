//! Simulates a cluster with its mirror and their backups, for many seeds.
//!
//! ```text
//! cargo run --release -p ringfort-sim --bin mirrors -- 0 1000 10
//! cargo run --profile mutants -p ringfort-sim --bin mirrors -- 0 100 10 --mutants
//! ```

use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;
use ringfort_sim::cluster::mirrors::{Counts, Mutant, run};

/// The system's allocator takes a fifth of a run.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Simulates a cluster with its mirror and their backups
#[derive(Parser)]
#[command(name = "mirrors")]
struct Arguments {
    /// The first seed
    first_seed: u64,
    /// The number of seeds
    seeds: u64,
    /// Simulated seconds with faults for each seed
    seconds: u64,
    /// Require that each mutant is caught by one of the seeds
    #[arg(long)]
    mutants: bool,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.mutants && !cfg!(debug_assertions) {
        eprintln!("a release build has no mutants: build with `--profile mutants`");
        return ExitCode::FAILURE;
    }
    let seeds = arguments.first_seed..arguments.first_seed.saturating_add(arguments.seeds);
    let passed = match arguments.mutants {
        true => mutants(&seeds, arguments.seconds),
        false => campaign(seeds, arguments.seconds),
    };
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn campaign(seeds: std::ops::Range<u64>, seconds: u64) -> bool {
    let (mut all, mut broken) = (Counts::default(), 0);
    for seed in seeds.clone() {
        let began = Instant::now();
        let ran = run(seed, seconds, None);
        // A rare seed with tiny tables takes many times as long as the others, which must not look like a hang.
        eprintln!("seed {seed} of {seeds:?} took {:.1?}", began.elapsed());
        match ran {
            Ok(counts) => all.merge(counts),
            Err(violation) => {
                broken += 1;
                println!("seed {seed}: {violation}");
            }
        }
    }
    println!("{all}seeds {seeds:?}: {broken} with a violation");
    broken == 0
}

fn mutants(seeds: &std::ops::Range<u64>, seconds: u64) -> bool {
    let is_caught = |mutant| {
        let caught = seeds
            .clone()
            .find_map(|seed| Some((seed, run(seed, seconds, Some(mutant)).err()?.name)));
        println!(
            "{mutant:?}: {}",
            caught.map_or("not caught".into(), |(seed, name)| format!("seed {seed} breaks {name}"))
        );
        caught.is_some()
    };
    !Mutant::ALL.map(is_caught).contains(&false)
}
