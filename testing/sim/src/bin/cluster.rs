//! Simulates whole clusters: a campaign over many seeds, a single seed, or the mutants.
//!
//! ```text
//! cargo run --release -p ringfort-sim --bin cluster -- --campaign --seeds 0..200 --jobs 2 --json figures.json
//! cargo run --release -p ringfort-sim --bin cluster -- --seed 17 --trace
//! cargo run --release -p ringfort-sim --bin cluster -- --mutants
//! cargo run --release -p ringfort-sim --bin cluster -- --full --jobs 2 --commit abc
//! cargo run --release -p ringfort-sim --bin cluster -- --campaign --seeds 0..2500 --seconds 720 --commit abc --json a.json
//! cargo run --release -p ringfort-sim --bin cluster -- --sum a.json b.json
//! ```

use std::fmt::Debug;
use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::ops::{Range, RangeInclusive};
use std::process::ExitCode;
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use ringfort_sim::cluster::{
    Count, Figures, Outcome, RunOptions, Totals, measure_gossip, measure_scale, mutants, run,
    try_mutant,
};

/// The system's allocator takes a fifth of a run.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "\
usage: cluster [options]
  --seed N           run one seed
  --trace            print its events
  --history FILE     write the clients' history as JSON lines
  --campaign         run many seeds
  --seeds A..B       the seeds of a campaign (0..100)
  --seconds N        simulated seconds with faults for each seed (60)
  --jobs N           threads (1)
  --on-disk          all nodes have an engine on disk (default: the seed chooses)
  --outages          nodes flap, stay away and move, and are repaired (default: the seed chooses)
  --counters         clients also increment, expire and rewrite counters
  --sites            nodes are in three distant sites; sites and links fail, leader zones and timeouts change
  --full             run 5000 seeds of 720 s; fails also if rare events are missing
  --sum FILE...      add up the figures of several parts, and apply the rules of --full
  --commit NAME      the name of the build, for --json
  --json FILE        write the figures as a JSON object
  --twice            run each seed twice and compare the traces
  --mutant NAME      use this mutant (a part of its name)
  --mutants          print how many seeds detect each mutant
  --gossip NODES     print how many rounds gossip takes in a cluster of 20 to 128 nodes, for each of --seeds
  --scale NODES      print what a join, a loss and a rebalancing cost in a cluster of 4 to 64 nodes
  --shards N         the shards for --scale (4096)";

#[derive(Debug, Default)]
struct Arguments {
    seed: Option<u64>,
    trace: bool,
    history: Option<String>,
    campaign: bool,
    full: bool,
    sum: Vec<String>,
    commit: String,
    seeds: Option<Range<u64>>,
    seconds: Option<u64>,
    jobs: u64,
    on_disk: bool,
    outages: bool,
    counters: bool,
    sites: bool,
    gossip: Option<usize>,
    scale: Option<usize>,
    shards: Option<u32>,
    json: Option<String>,
    twice: bool,
    mutant: Option<String>,
    mutants: bool,
}

fn main() -> ExitCode {
    let arguments = match parse(std::env::args().skip(1)) {
        Ok(arguments) => arguments,
        Err(what) => {
            eprintln!("{what}\n{USAGE}");
            return ExitCode::from(2);
        }
    };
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
        Arguments { campaign: true, .. } | Arguments { full: true, .. } => campaign(&arguments),
        _ => {
            eprintln!("{USAGE}");
            ExitCode::from(2)
        }
    }
}

fn parse(mut words: impl Iterator<Item = String>) -> Result<Arguments, String> {
    let mut arguments = Arguments { jobs: 1, ..Arguments::default() };
    while let Some(word) = words.next() {
        let mut value = || words.next().ok_or(format!("{word} needs a value"));
        match word.as_str() {
            "--seed" => arguments.seed = Some(number(&value()?)?),
            "--trace" => arguments.trace = true,
            "--history" => arguments.history = Some(value()?),
            "--campaign" => arguments.campaign = true,
            "--full" => arguments.full = true,
            "--sum" => arguments.sum = words.by_ref().collect(),
            "--commit" => arguments.commit = value()?,
            "--seeds" => arguments.seeds = Some(range(&value()?)?),
            "--seconds" => arguments.seconds = Some(number(&value()?)?),
            "--jobs" => arguments.jobs = number(&value()?)?,
            "--on-disk" => arguments.on_disk = true,
            "--outages" => arguments.outages = true,
            "--counters" => arguments.counters = true,
            "--sites" => arguments.sites = true,
            "--gossip" => arguments.gossip = Some(within(&value()?, 20..=128)?),
            "--scale" => arguments.scale = Some(within(&value()?, 4..=64)?),
            "--shards" => arguments.shards = Some(within(&value()?, 8..=4096)?),
            "--json" => arguments.json = Some(value()?),
            "--twice" => arguments.twice = true,
            "--mutant" => arguments.mutant = Some(value()?),
            "--mutants" => arguments.mutants = true,
            _ => return Err(format!("unknown option {word}")),
        }
    }
    Ok(arguments)
}

fn number(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| format!("{text} is not a number"))
}

fn within<T: FromStr + PartialOrd + Debug>(
    text: &str,
    range: RangeInclusive<T>,
) -> Result<T, String> {
    let number = text.parse().ok().filter(|number| range.contains(number));
    number.ok_or(format!("{text} is not a number in {range:?}"))
}

fn range(text: &str) -> Result<Range<u64>, String> {
    let (from, to) = text.split_once("..").ok_or(format!("{text} is not a range A..B"))?;
    Ok(number(from)?..number(to)?)
}

impl Arguments {
    fn seeds(&self) -> Range<u64> {
        self.seeds.clone().unwrap_or(0..if self.full { 5_000 } else { 100 })
    }

    fn seconds(&self) -> u64 {
        self.seconds.unwrap_or(if self.full { 720 } else { 60 })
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
            trace: self.trace,
        }
    }
}

fn one(seed: u64, arguments: &Arguments) -> ExitCode {
    let began = Instant::now();
    let outcome = run(arguments.options(seed));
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
    println!(
        "  cargo run --release -p ringfort-sim --bin cluster -- --seed {seed} --seconds {seconds}{on_disk}{outages}{counters}{sites} --trace"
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
            let outcome = run(arguments.options(seed));
            let mut failed = print_violation(&outcome, arguments);
            if arguments.twice && run(arguments.options(seed)).hash != outcome.hash {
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
    measure_scale(arguments.seed.unwrap_or(0), nodes, arguments.shards.unwrap_or(4096), |phase| {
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
