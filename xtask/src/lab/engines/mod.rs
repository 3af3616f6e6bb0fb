//! `cargo xtask engines`: compares the storage engines on one node, with data that fits into their caches and data that does not.
//!
//! The engines run one after the other in each round, always with an empty directory. The medians over all rounds are printed. A
//! complete run also replaces the tables and the chart in `docs/reference/benchmarks.md`.

mod copy;
mod measure;

mod report;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::{Context, bail};

use self::measure::{Lab, Measured};
use self::report::Report;
use super::options::{Options, Output};
use super::process::LabDirectory;
use super::servers::{release_executable, target_directory};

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

/// Runs the command.
pub(crate) fn engines(root: &Path, arguments: &[String]) -> anyhow::Result<ExitCode> {
    let mut options = Options::new(arguments);
    let quick = options.flag("--quick");
    let rounds = options.number("--rounds", if quick { 1 } else { 3 }, 100)?;
    let seconds = options.number("--seconds", if quick { 1 } else { 3 }, 600)?;
    let large = if quick { 200_000 } else { 1_000_000 };
    let large = options.number("--records", large, 1_000_000_000)?;
    let chosen = options.text("--executable")?;
    let output = options.output()?;
    options.finish()?;
    // These fit into the caches several times.
    let sizes = [large.div_ceil(50), large];
    let executable = release_executable(root, chosen)?;
    let directory = LabDirectory::new(&target_directory(root))?;
    let engines = available(&executable, &directory)?;
    let mut results = Rounds::new();
    for round in 1..=rounds {
        eprintln!("round {round} of {rounds}");
        for (records, engine) in
            sizes.into_iter().flat_map(|size| engines.iter().map(move |engine| (size, *engine)))
        {
            let lab =
                Lab { executable: &executable, directory: &directory, engine, records, seconds };
            let measured = measure::measure(&lab)
                .with_context(|| format!("the engine {} with {records} records", engine.name()))?;
            results.entry((records, engine)).or_default().push(measured);
        }
    }
    let report = Report::new(&results);
    match output {
        Output::Table => print!("{}", report.tables()),
        Output::Json => println!("{:#}", report.json(rounds, seconds)),
    }
    if !quick {
        let title = "Operations per second by storage engine, longer is better";
        super::page::write(root, "engines", title, &report.panels(), &report.markdown())?;
    }
    Ok(ExitCode::SUCCESS)
}

/// The engines that the executable has.
fn available(executable: &Path, directory: &LabDirectory) -> anyhow::Result<Vec<Engine>> {
    let mut engines = Vec::new();
    for engine in Engine::ALL {
        let file = directory.file("engine.toml");
        std::fs::write(&file, format!("[storage]\nengine = \"{}\"\n", engine.name()))?;
        let output = Command::new(executable).arg("check-config").arg(&file).output()?;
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
