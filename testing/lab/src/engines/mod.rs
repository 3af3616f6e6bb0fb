//! `cargo xtask engines`: compares the storage engines on one node, with data that fits into their caches and data that does not.
//!
//! The engines run one after the other in each round, always with an empty directory. The medians over all rounds are printed. A
//! complete run also replaces the tables and the chart in `docs/reference/benchmarks.md`.

mod measure;

mod report;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, bail};
use clap::Args;

use self::measure::{Lab, Measured};
use self::report::Report;
use crate::launcher::Launcher;
use crate::options::{Executable, Output, up_to};

/// A storage engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Engine {
    Memory,
    Lsm,
    RocksDb,
}

impl Engine {
    const ALL: [Self; 3] = [Self::Memory, Self::Lsm, Self::RocksDb];

    /// The name in the setting `storage.engine`.
    fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Lsm => "lsm",
            Self::RocksDb => "rocksdb",
        }
    }
}

/// The results by number of records and engine, one per round.
type Rounds = BTreeMap<(u64, Engine), Vec<Measured>>;

#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(flatten)]
    executable: Executable,
    /// The number of records of the larger data set [default: 1000000]
    #[arg(long, value_parser = up_to(1_000_000_000))]
    records: Option<u64>,
    /// The number of rounds [default: 3]
    #[arg(long, value_parser = up_to(100))]
    rounds: Option<u64>,
    /// The duration of each timed load [default: 3]
    #[arg(long, value_parser = up_to(600))]
    seconds: Option<u64>,
    /// Run one short round, and only print the result
    #[arg(long)]
    quick: bool,
    /// The format of the result
    #[arg(short, long, default_value = "table")]
    output: Output,
}

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    let quick = options.quick;
    let rounds = options.rounds.unwrap_or(if quick { 1 } else { 3 });
    let seconds = options.seconds.unwrap_or(if quick { 1 } else { 3 });
    let large = options.records.unwrap_or(if quick { 200_000 } else { 1_000_000 });
    // These fit into the caches several times.
    let sizes = [large.div_ceil(50), large];
    let launcher = Launcher::new(root, options.executable.resolve(root)?)?;
    let engines = available(&launcher)?;
    let mut results = Rounds::new();
    for round in 1..=rounds {
        eprintln!("round {round} of {rounds}");
        for (records, engine) in
            sizes.into_iter().flat_map(|size| engines.iter().map(move |engine| (size, *engine)))
        {
            let lab = Lab { launcher: &launcher, engine, records, seconds };
            let measured = measure::measure(&lab)
                .with_context(|| format!("the engine {} with {records} records", engine.name()))?;
            results.entry((records, engine)).or_default().push(measured);
        }
    }
    let report = Report::new(&results);
    options.output.print(&report.tables(), &report.json(rounds, seconds));
    if !quick {
        let title = "Operations per second by storage engine, longer is better";
        crate::page::write(root, "engines", title, &report.panels(), &report.markdown())?;
    }
    Ok(())
}

/// The engines that the executable has.
fn available(launcher: &Launcher) -> anyhow::Result<Vec<Engine>> {
    let mut engines = Vec::new();
    for engine in Engine::ALL {
        let file = launcher.directory.file("engine.toml");
        std::fs::write(&file, format!("[storage]\nengine = \"{}\"\n", engine.name()))?;
        let output = Command::new(&launcher.executable).arg("check-config").arg(&file).output()?;
        let errors = String::from_utf8_lossy(&output.stderr);
        match output.status.success() {
            true => engines.push(engine),
            false if errors.contains("--features rocksdb") => {
                eprintln!("{} is left out: the executable has no such engine", engine.name());
            }
            false => bail!("{} cannot be measured: {errors}", engine.name()),
        }
    }
    Ok(engines)
}
