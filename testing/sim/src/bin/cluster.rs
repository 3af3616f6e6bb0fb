//! Simulates whole clusters: a campaign over many seeds, a single seed, or the mutants.
//!
//! ```text
//! cargo run --release -p ringfort-sim --bin cluster -- --campaign --seeds 0..200 --jobs 2 --json figures.json
//! cargo run --release -p ringfort-sim --bin cluster -- --seed 17 --trace
//! cargo run --profile mutants -p ringfort-sim --bin cluster -- --mutants
//! cargo run --release -p ringfort-sim --bin cluster -- --full --jobs 2 --commit abc
//! cargo run --release -p ringfort-sim --bin cluster -- --campaign --seeds 0..2500 --seconds 720 --commit abc --json a.json
//! cargo run --release -p ringfort-sim --bin cluster -- --sum a.json b.json
//! ```

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::ops::{Range, RangeInclusive};
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use clap::builder::RangedU64ValueParser;
use clap::{ArgGroup, Parser, value_parser};
use ringfort_sim::cluster::{
    Count, Figures, Outcome, RunOptions, Totals, measure_gossip, measure_scale, mutants, run,
    run_lasting, run_lasting_backups, try_mutant,
};

/// The system's allocator takes a fifth of a run.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Simulates whole clusters
#[derive(Debug, Parser)]
#[command(name = "cluster")]
#[command(group(ArgGroup::new("mode").required(true).multiple(true)))]
struct Arguments {
    /// Run one seed
    #[arg(long, group = "mode")]
    seed: Option<u64>,
    /// Print the events of the run
    #[arg(long)]
    trace: bool,
    /// Write the clients' history as JSON lines
    #[arg(long, value_name = "FILE")]
    history: Option<String>,
    /// Run many seeds
    #[arg(long, group = "mode")]
    campaign: bool,
    /// Run 5,000 seeds of 720 s, and also fail if rare events are missing
    #[arg(long, group = "mode")]
    full: bool,
    /// Add up the figures of several parts, and apply the rules of --full
    #[arg(long, group = "mode", value_name = "FILE", num_args = 1..)]
    sum: Vec<String>,
    /// The name of the build, for --json
    #[arg(long, value_name = "NAME", default_value = "")]
    commit: String,
    /// The seeds of a campaign [default: 0..100]
    #[arg(long, value_name = "A..B", value_parser = range)]
    seeds: Option<Range<u64>>,
    /// Simulated seconds with faults for each seed [default: 60]
    #[arg(long)]
    seconds: Option<u64>,
    /// The number of threads
    #[arg(long, default_value_t = 1)]
    jobs: u64,
    /// All nodes have an engine on disk; by default the seed chooses
    #[arg(long)]
    on_disk: bool,
    /// Nodes flap, stay away and move, and are repaired; by default the seed chooses
    #[arg(long)]
    outages: bool,
    /// Clients also increment, expire and rewrite counters
    #[arg(long)]
    counters: bool,
    /// Nodes are in three distant sites; sites and links fail, leader zones and timeouts change
    #[arg(long)]
    sites: bool,
    /// Redis connections run on the nodes, and native clients write the same keys
    #[arg(long, conflicts_with = "counters")]
    redis: bool,
    /// Tenants overfill caches and quotas, which change meanwhile
    #[arg(long)]
    quotas: bool,
    /// Reads need no clock, and machines are often paused with stopped clocks; by default the seed chooses
    #[arg(long, conflicts_with = "lasting")]
    stopped_clocks: bool,
    /// All nodes go down together, and wall clocks step or are wrong
    #[arg(long, conflicts_with_all = ["lasting"])]
    clocks: bool,
    /// One or two faults stay, and the status and the liveness are checked meanwhile
    #[arg(long, conflicts_with_all = ["on_disk", "outages", "counters", "sites", "redis", "quotas", "full"])]
    lasting: bool,
    /// With --lasting: check scheduled backups instead, while clocks step and targets fail
    #[arg(long, requires = "lasting")]
    backups: bool,
    /// Print how many rounds gossip takes in a cluster of 20 to 128 nodes, for each of --seeds
    #[arg(long, group = "mode", value_name = "NODES", value_parser = nodes(20..=128))]
    gossip: Option<usize>,
    /// Print what a join, a loss and a rebalancing cost in a cluster of 4 to 64 nodes
    #[arg(long, group = "mode", value_name = "NODES", value_parser = nodes(4..=64))]
    scale: Option<usize>,
    /// The number of shards for --scale
    #[arg(long, default_value_t = 4096, value_parser = value_parser!(u32).range(8..=4096))]
    shards: u32,
    /// Write the figures as a JSON object
    #[arg(long, value_name = "FILE")]
    json: Option<String>,
    /// Run each seed twice and compare the traces
    #[arg(long)]
    twice: bool,
    /// Use the mutant whose name contains this text
    #[arg(long, value_name = "NAME")]
    mutant: Option<String>,
    /// Print how many seeds it takes to detect each mutant
    #[arg(long, group = "mode")]
    mutants: bool,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if (arguments.mutants || arguments.mutant.is_some()) && !cfg!(debug_assertions) {
        eprintln!("a release build has no mutants: build with `--profile mutants`");
        return ExitCode::FAILURE;
    }
    match (arguments.gossip, arguments.scale) {
        (Some(nodes), _) => return gossip(nodes, &arguments),
        (_, Some(nodes)) => return scale(nodes, &arguments),
        _ => {}
    }
    // Panics are results, and are reported as such.
    std::panic::set_hook(Box::new(|panic| {
        if std::env::var_os("RUST_BACKTRACE").is_some() {
            let trace = std::backtrace::Backtrace::force_capture();
            eprintln!("{panic}\n{trace}");
        }
    }));
    match &arguments {
        Arguments { mutants: true, .. } => table(&arguments),
        Arguments { seed: Some(seed), .. } => one(*seed, &arguments),
        Arguments { sum, .. } if !sum.is_empty() => add_up(&arguments),
        _ => campaign(&arguments),
    }
}

fn nodes(range: RangeInclusive<u64>) -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(range)
}

fn range(text: &str) -> Result<Range<u64>, &'static str> {
    let ends = text.split_once("..").and_then(|(from, to)| from.parse().ok().zip(to.parse().ok()));
    ends.map(|(from, to)| from..to).ok_or("expected two numbers, such as 0..100")
}

impl Arguments {
    fn seeds(&self) -> Range<u64> {
        self.seeds.clone().unwrap_or(0..if self.full { 5_000 } else { 100 })
    }

    fn seconds(&self) -> u64 {
        self.seconds.unwrap_or(if self.full { 720 } else { 60 })
    }

    fn run(&self, seed: u64) -> Outcome {
        if self.backups {
            run_lasting_backups(self.options(seed))
        } else if self.lasting {
            run_lasting(self.options(seed))
        } else {
            run(self.options(seed))
        }
    }

    fn options(&self, seed: u64) -> RunOptions {
        let wanted = |(name, _): &(&str, _)| {
            self.mutant.as_ref().is_some_and(|part| name.contains(part.as_str()))
        };
        let mutant = mutants().into_iter().find(wanted).map(|(_, mutant)| mutant);
        RunOptions {
            seed,
            seconds: self.seconds(),
            mutant,
            on_disk: self.on_disk,
            outages: self.outages,
            counters: self.counters,
            sites: self.sites,
            redis: self.redis,
            quotas: self.quotas,
            stopped_clocks: self.stopped_clocks,
            clocks: self.clocks,
            trace: self.trace,
        }
    }
}

fn one(seed: u64, arguments: &Arguments) -> ExitCode {
    let began = Instant::now();
    let outcome = arguments.run(seed);
    print!("{}", outcome.totals.text());
    let seconds = began.elapsed().as_secs_f64();
    println!("seed {seed}: trace hash {:016x}, {seconds:.1} s", outcome.hash);
    if let Some(path) = &arguments.history {
        let file = File::create(path).map(BufWriter::new);
        let written = file.map(|file| ringfort_check::write_history(file, &outcome.history));
        if !matches!(written, Ok(Ok(()))) {
            eprintln!("{path} cannot be written: {written:?}");
            return ExitCode::from(2);
        }
    }
    match print_violation(&outcome, arguments) {
        true => ExitCode::FAILURE,
        false => ExitCode::SUCCESS,
    }
}

/// Prints the violation of a run. Returns whether there is one.
fn print_violation(outcome: &Outcome, arguments: &Arguments) -> bool {
    let Some(violation) = &outcome.violation else { return false };
    let (seed, seconds) = (outcome.seed, arguments.seconds());
    println!("seed {seed}, at {} ms: {violation}", outcome.totals.of(Count::VirtualMillis));
    let on_disk = if arguments.on_disk { " --on-disk" } else { "" };
    let outages = if arguments.outages { " --outages" } else { "" };
    let counters = if arguments.counters { " --counters" } else { "" };
    let sites = if arguments.sites { " --sites" } else { "" };
    let redis = if arguments.redis { " --redis" } else { "" };
    let quotas = if arguments.quotas { " --quotas" } else { "" };
    let clocks = if arguments.clocks { " --clocks" } else { "" };
    let stops = if arguments.stopped_clocks { " --stopped-clocks" } else { "" };
    let lasting = if arguments.lasting { " --lasting" } else { "" };
    let backups = if arguments.backups { " --backups" } else { "" };
    println!(
        "  cargo run --release -p ringfort-sim --bin cluster -- --seed {seed} --seconds {seconds}{on_disk}{outages}{counters}{sites}{redis}{quotas}{stops}{clocks}{lasting}{backups} --trace"
    );
    true
}

fn campaign(arguments: &Arguments) -> ExitCode {
    let began = Instant::now();
    let Range { start, end } = arguments.seeds();
    println!("seeds {start}..{end}, {} s each", arguments.seconds());
    let next = AtomicU64::new(start);
    let broken = AtomicU64::new(0);
    let totals = Mutex::new(Totals::default());
    let work = || {
        let mut mine = Totals::default();
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= end {
                break;
            }
            let outcome = arguments.run(seed);
            let mut failed = print_violation(&outcome, arguments);
            if arguments.twice && arguments.run(seed).hash != outcome.hash {
                println!("seed {seed}: the second run differs");
                failed = true;
            }
            broken.fetch_add(u64::from(failed), Ordering::Relaxed);
            mine.merge(&outcome.totals);
        }
        totals.lock().unwrap_or_else(PoisonError::into_inner).merge(&mine);
    };
    std::thread::scope(|scope| {
        for _ in 0..arguments.jobs {
            scope.spawn(work);
        }
    });
    let totals = totals.into_inner().unwrap_or_else(PoisonError::into_inner);
    let seconds = began.elapsed().as_secs_f64();
    let (broken, each) = (broken.into_inner(), arguments.seconds());
    report(&Figures::new(&arguments.commit, start..end, each, broken, totals), seconds, arguments)
}

/// Adds up the figures of several parts.
fn add_up(arguments: &Arguments) -> ExitCode {
    let mut sum = Figures::default();
    for path in &arguments.sum {
        let text = std::fs::read_to_string(path).map_err(|error| error.to_string());
        let added = text.and_then(|text| Figures::parse(&text)).and_then(|part| sum.add(part));
        if let Err(what) = added {
            eprintln!("{path}: {what}");
            return ExitCode::from(2);
        }
    }
    print!("{}", sum.totals.text());
    check_full(&sum)
}

#[expect(clippy::cast_precision_loss, reason = "figures for people")]
fn report(figures: &Figures, seconds: f64, arguments: &Arguments) -> ExitCode {
    let (totals, seeds, broken) = (&figures.totals, figures.seeds(), figures.broken);
    let hours = totals.of(Count::FaultMillis) as f64 / 3.6e6;
    let speed = totals.of(Count::VirtualMillis) as f64 / 1e3 / seconds;
    print!("{}", totals.text());
    for count in figures.missing_points() {
        println!("never occurred: {}", count.name());
    }
    println!(
        "{seeds} seeds, {broken} with a violation, {hours:.2} simulated hours under faults with 50 operations a second or more"
    );
    println!("{seconds:.1} s, {speed:.0} simulated seconds a second");
    if let Some(path) = &arguments.json {
        let written =
            File::create(path).and_then(|mut file| file.write_all(figures.json().as_bytes()));
        if let Err(error) = written {
            eprintln!("{path} cannot be written: {error}");
            return ExitCode::from(2);
        }
    }
    match arguments.full {
        true => check_full(figures),
        false if broken > 0 => ExitCode::FAILURE,
        false => ExitCode::SUCCESS,
    }
}

/// Checks the rules of the full campaign.
fn check_full(figures: &Figures) -> ExitCode {
    let shortfalls = figures.shortfalls();
    if shortfalls.is_empty() {
        println!("the full campaign is complete");
        return ExitCode::SUCCESS;
    }
    for what in shortfalls {
        println!("incomplete: {what}");
    }
    ExitCode::FAILURE
}

fn gossip(nodes: usize, arguments: &Arguments) -> ExitCode {
    for seed in arguments.seeds() {
        let rounds = measure_gossip(seed, nodes).into_iter();
        let rounds: Vec<_> = rounds.map(|(change, rounds)| format!("{change} {rounds}")).collect();
        println!("seed {seed}, rounds until {nodes} nodes agree: {}", rounds.join(", "));
    }
    ExitCode::SUCCESS
}

fn scale(nodes: usize, arguments: &Arguments) -> ExitCode {
    println!(
        "phase        seconds  moves  frames/s  gossip/s  bytes/s  CPU µs/s  busiest  catalog bytes"
    );
    measure_scale(arguments.seed.unwrap_or(0), nodes, arguments.shards, |phase| {
        println!(
            "{:<12} {:>7} {:>6} {:>9} {:>9} {:>8} {:>9} {:>8} {:>14}",
            phase.name,
            phase.millis / 1_000,
            phase.moves,
            phase.frames,
            phase.gossip_frames,
            phase.bytes,
            phase.processor_us,
            phase.processor_us_max,
            phase.catalog_bytes
        );
    });
    ExitCode::SUCCESS
}

fn table(arguments: &Arguments) -> ExitCode {
    let Range { start, end } = arguments.seeds();
    let mut missed = false;
    for (name, mutant) in mutants() {
        if arguments.mutant.as_ref().is_some_and(|part| !name.contains(part.as_str())) {
            continue;
        }
        let trial = try_mutant(mutant, start, end.saturating_sub(start), arguments.seconds());
        match &trial.caught {
            Some((seed, violation)) => {
                println!("{name:<46} {:>6} seeds  {} (seed {seed})", trial.seeds, violation.name);
            }
            None => {
                missed = true;
                println!("{name:<46} not detected in {} seeds", trial.seeds);
            }
        }
    }
    if missed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}
