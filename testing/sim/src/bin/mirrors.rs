//! Simulates a cluster with its mirror, for many seeds.
//!
//! ```text
//! cargo run --release -p ringfort-sim --bin mirrors -- 0 1000 120
//! cargo run --release -p ringfort-sim --bin mirrors -- 0 100 120 --mutants
//! ```

use std::process::ExitCode;

use ringfort_sim::cluster::mirrors::{Counts, Mutant, run};

/// The system's allocator takes a fifth of a run.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "usage: mirrors FIRST_SEED SEEDS SECONDS [--mutants]";

fn main() -> ExitCode {
    let (flags, words): (Vec<_>, Vec<_>) =
        std::env::args().skip(1).partition(|word| word == "--mutants");
    let numbers: Result<Vec<u64>, _> = words.iter().map(|word| word.parse()).collect();
    let Ok(&[first, count, seconds]) = numbers.as_deref() else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    let seeds = first..first.saturating_add(count);
    let passed = if flags.is_empty() { campaign(seeds, seconds) } else { mutants(&seeds, seconds) };
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn campaign(seeds: std::ops::Range<u64>, seconds: u64) -> bool {
    let (mut all, mut broken) = (Counts::default(), 0);
    for seed in seeds.clone() {
        match run(seed, seconds, None) {
            Ok(Counts { writes, lost, reads, generations, promotions, rejoins, resyncs }) => {
                all = Counts {
                    writes: all.writes + writes,
                    lost: all.lost + lost,
                    reads: all.reads + reads,
                    generations: all.generations + generations,
                    promotions: all.promotions + promotions,
                    rejoins: all.rejoins + rejoins,
                    resyncs: all.resyncs + resyncs,
                };
            }
            Err(violation) => {
                broken += 1;
                println!("seed {seed}: {violation}");
            }
        }
    }
    println!("seeds {seeds:?}: {broken} with a violation; {all:?}");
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
    [Mutant::NoLateParts, Mutant::NoAnswers, Mutant::NoFence, Mutant::NoLag].map(is_caught)
        == [true; 4]
}
