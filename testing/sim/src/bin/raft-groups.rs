//! Simulates Raft groups: a campaign over many seeds, a single seed, or the mutants.
//!
//! ```text
//! cargo run --release -p ringfort-sim --bin raft-groups -- --seeds 20000 --first-seed 0 --steps 5000
//! cargo run --release -p ringfort-sim --bin raft-groups -- --seed 17 --trace
//! cargo run --profile mutants -p ringfort-sim --bin raft-groups -- --mutants
//! ```

use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use clap::Parser;
use ringfort_sim_raft::campaign::{Count, Outcome, RunOptions, Totals, mutants, run, try_mutant};

/// Simulates Raft groups
#[derive(Debug, Parser)]
#[command(name = "raft-groups")]
struct Arguments {
    /// The number of seeds [default: 1000, and 2000 with --mutants]
    #[arg(long)]
    seeds: Option<u64>,
    /// The first seed
    #[arg(long = "first-seed", default_value_t = 0)]
    first: u64,
    /// The steps of the first phase of each seed
    #[arg(long, default_value_t = 5000)]
    steps: u64,
    /// The number of threads
    #[arg(long, default_value_t = 1)]
    jobs: u64,
    /// Run one seed
    #[arg(long)]
    seed: Option<u64>,
    /// Use the mutant whose name contains this text
    #[arg(long, value_name = "NAME")]
    mutant: Option<String>,
    /// Run each seed twice and compare the traces
    #[arg(long)]
    twice: bool,
    /// Print the totals as a JSON object
    #[arg(long)]
    json: bool,
    /// Print the steps of the run
    #[arg(long)]
    trace: bool,
    /// Print how many seeds it takes to detect each mutant
    #[arg(long)]
    mutants: bool,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if (arguments.mutants || arguments.mutant.is_some()) && !cfg!(debug_assertions) {
        eprintln!("a release build has no mutants: build with `--profile mutants`");
        return ExitCode::FAILURE;
    }
    // Panics are results, and are reported as such.
    std::panic::set_hook(Box::new(|panic| {
        if std::env::var_os("RUST_BACKTRACE").is_some() {
            let trace = std::backtrace::Backtrace::force_capture();
            eprintln!("{panic}\n{trace}");
        }
    }));
    match arguments {
        Arguments { mutants: true, .. } => table(&arguments),
        Arguments { seed: Some(seed), .. } => one(seed, &arguments),
        _ => campaign(&arguments),
    }
}

impl Arguments {
    fn options(&self, seed: u64) -> RunOptions {
        let wanted = |(name, _): &(&str, _)| {
            self.mutant.as_ref().is_some_and(|part| name.contains(part.as_str()))
        };
        let mutant = mutants().into_iter().find(wanted).map(|(_, mutant)| mutant);
        RunOptions { seed, steps: self.steps, mutant, trace: self.trace }
    }
}

fn one(seed: u64, arguments: &Arguments) -> ExitCode {
    let outcome = run(arguments.options(seed));
    print!("{}", outcome.totals.text());
    println!("seed {seed}: {} steps, trace hash {:016x}", outcome.steps, outcome.hash);
    match print_violation(&outcome, arguments) {
        true => ExitCode::FAILURE,
        false => ExitCode::SUCCESS,
    }
}

/// Prints the violation of a run. Returns whether there is one.
fn print_violation(outcome: &Outcome, arguments: &Arguments) -> bool {
    let Some(violation) = &outcome.violation else { return false };
    let steps = arguments.steps;
    let seed = outcome.seed;
    println!("seed {seed}, step {}: {violation}", outcome.steps);
    println!(
        "  cargo run --release -p ringfort-sim --bin raft-groups -- --seed {seed} --steps {steps} --trace"
    );
    true
}

/// The CPU time of this thread, in nanoseconds.
fn cpu_nanos() -> u64 {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    text.split_whitespace().next().and_then(|word| word.parse().ok()).unwrap_or(0)
}

fn campaign(arguments: &Arguments) -> ExitCode {
    let seeds = arguments.seeds.unwrap_or(1000);
    let next = AtomicU64::new(arguments.first);
    let failed = AtomicBool::new(false);
    let totals = Mutex::new((Totals::default(), 0));
    let work = || {
        let mut mine = Totals::default();
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= arguments.first.saturating_add(seeds) {
                break;
            }
            let outcome = run(arguments.options(seed));
            let broken = print_violation(&outcome, arguments);
            let differs = arguments.twice && run(arguments.options(seed)).hash != outcome.hash;
            if differs {
                println!("seed {seed}: the second run differs");
            }
            if broken || differs {
                failed.store(true, Ordering::Relaxed);
            }
            mine.merge(&outcome.totals);
        }
        let mut all = totals.lock().unwrap_or_else(PoisonError::into_inner);
        all.0.merge(&mine);
        all.1 += cpu_nanos();
    };
    std::thread::scope(|scope| {
        for _ in 0..arguments.jobs {
            scope.spawn(work);
        }
    });
    let (totals, nanos) = totals.into_inner().unwrap_or_else(PoisonError::into_inner);
    report(&totals, nanos, seeds, arguments, failed.into_inner())
}

#[expect(clippy::cast_precision_loss, reason = "figures for people")]
fn report(
    totals: &Totals,
    nanos: u64,
    seeds: u64,
    arguments: &Arguments,
    failed: bool,
) -> ExitCode {
    let steps = totals.of(Count::Steps).max(1);
    let (cpu_seconds, step_nanos) = (nanos as f64 / 1e9, nanos as f64 / steps as f64);
    let speed = totals.of(Count::VirtualMillis) as f64 / 1e3 / cpu_seconds.max(1e-9);
    let rare = totals.rare(seeds);
    if arguments.json {
        let first = arguments.first;
        println!(
            "{{\"seeds\":{seeds},\"first_seed\":{first},\"violated\":{failed},\"cpu_seconds\":{cpu_seconds:.1},\
             \"simulated_hours_per_cpu_hour\":{speed:.1},{}}}",
            totals.json()
        );
    } else {
        print!("{}", totals.text());
        println!("{seeds} seeds in {cpu_seconds:.1} s of CPU, {step_nanos:.0} ns a step");
        println!("{speed:.0} simulated hours per CPU-hour");
    }
    // The minimum counts apply to campaigns of at least 1,000 seeds.
    let hardly = seeds >= 1000 && !rare.is_empty();
    if !rare.is_empty() && !arguments.json {
        println!("too rare: {}", rare.join(", "));
    }
    if failed || hardly { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

fn table(arguments: &Arguments) -> ExitCode {
    let (seeds, steps) = (arguments.seeds.unwrap_or(2000), arguments.steps);
    let mut missed = false;
    for (name, mutant) in mutants() {
        if arguments.mutant.as_ref().is_some_and(|part| !name.contains(part.as_str())) {
            continue;
        }
        let trial = try_mutant(mutant, arguments.first, seeds, steps);
        match &trial.caught {
            Some((seed, violation)) => println!(
                "{name:<46} {:>6} seeds  {} (seed {seed}, {} stray panics)",
                trial.seeds, violation.name, trial.stray
            ),
            None => {
                missed = true;
                println!(
                    "{name:<46} not detected in {} seeds ({} stray panics)",
                    trial.seeds, trial.stray
                );
            }
        }
    }
    if missed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}
