//! `cargo xtask faults`: builds and runs the fault campaign of `testing/faults`, or shows that it catches broken builds.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use clap::Args;
use xtask::workspace::{cargo, target_directory};

use crate::earlier::{earlier_executable, extract};
use crate::options::Executable;
use crate::programs::execute;

/// A build with a deliberate fault.
struct Mutant {
    name: &'static str,
    edit: Edit,
    /// The faults that show it soon.
    faults: &'static str,
}

/// Replaces one piece of one file.
struct Edit {
    file: &'static str,
    right: &'static str,
    wrong: &'static str,
}

/// The failure's message has one of these. Any other failure would prove nothing.
const SIGNS: [&str; 2] = ["the history is wrong", "has lost synced records"];

const MUTANTS: [Mutant; 2] = [
    Mutant {
        name: "does not confirm its reads",
        edit: Edit {
            file: "crates/raft/src/group/reads.rs",
            right: "by_lease && now < self.lease_until(leader)",
            wrong: "true || by_lease && now < self.lease_until(leader)",
        },
        faults: "reset,partition,pause-and-cut",
    },
    Mutant {
        name: "skips every other sync of its log",
        edit: Edit {
            file: "crates/server/src/shell/storage/disk.rs",
            right: "self.for_sync(file)?.sync_data()?",
            wrong: "{
                static COUNT: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(0);
                let count = || COUNT.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
                if !file.to_string().ends_with(\".seg\") || count() % 2 == 0 { self.for_sync(file)?.sync_data()? }
            }",
        },
        faults: "kill-all",
    },
];

#[derive(Args, Debug, Default)]
pub(crate) struct Options {
    #[command(flatten)]
    executable: Executable,
    /// No round begins after this time [default: 600]
    #[arg(long)]
    seconds: Option<u64>,
    /// Chooses the faults [default: a new seed]
    #[arg(long)]
    seed: Option<u64>,
    /// The faults to choose from [default: all]
    #[arg(long, value_name = "FAULT,...")]
    only: Option<String>,
    /// Run only rounds with lasting faults, of these kinds [default: all]
    #[arg(long, value_name = "KIND,...", num_args = 0..)]
    lasting: Option<Vec<String>>,
    /// Give every node this many MiB of memory, and add the fault `full-memory`
    #[arg(long, value_name = "MIB")]
    memory_mib: Option<u64>,
    /// Begin with this commit of version 0.4.0 or later, and upgrade it under load
    #[arg(long, value_name = "COMMIT")]
    upgrade_from: Option<String>,
    /// Check that two deliberately broken builds of HEAD fail the campaign
    #[arg(long)]
    mutants: bool,
}

impl Options {
    /// Has little time after the upgrade, because two executables have to be built.
    pub(crate) fn upgrading_from(commit: &str) -> Self {
        Self { upgrade_from: Some(commit.to_owned()), seconds: Some(180), ..Self::default() }
    }

    /// Has the time for a round of each kind.
    pub(crate) fn with_lasting_faults() -> Self {
        Self { lasting: Some(Vec::new()), seconds: Some(1320), ..Self::default() }
    }

    pub(crate) fn with_little_memory() -> Self {
        Self { memory_mib: Some(192), ..Self::default() }
    }
}

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    let mut passed = Vec::new();
    passed.extend(options.seconds.map(|seconds| format!("--seconds={seconds}")));
    passed.extend(options.seed.map(|seed| format!("--seed={seed}")));
    passed.extend(options.only.as_ref().map(|faults| format!("--only={faults}")));
    passed.extend(options.memory_mib.map(|mib| format!("--memory-mib={mib}")));
    if let Some(kinds) = &options.lasting {
        passed.push("--lasting".to_owned());
        passed.extend_from_slice(kinds);
    }
    if options.mutants {
        return mutants(root, &passed);
    }
    let mut campaign = campaign(root, &options.executable.resolve(root)?);
    if let Some(commit) = &options.upgrade_from {
        campaign.arg("--upgrade-from").arg(earlier_executable(root, commit)?);
    }
    execute(campaign.args(passed))
}

fn campaign(root: &Path, executable: &Path) -> Command {
    let mut cargo = cargo(root);
    cargo.args("run --release --package ringfort-faults --".split(' '));
    cargo.arg("--evidence").arg(target_directory(root).join("faults"));
    cargo.arg("--executable").arg(executable);
    cargo
}

fn mutants(root: &Path, passed: &[String]) -> anyhow::Result<()> {
    let home = target_directory(root).join("fault-mutants");
    let sources = extract(root, "HEAD", &home)?;
    for mutant in MUTANTS {
        let executable = build(&mutant, &sources)?;
        let mut campaign = campaign(root, &executable);
        campaign.args(["--only", mutant.faults]).args(passed).stdout(Stdio::inherit());
        let failure = String::from_utf8(campaign.output()?.stderr)?;
        eprint!("{failure}");
        let is_caught = SIGNS.iter().any(|sign| failure.contains(sign));
        ensure!(is_caught, "a build that {} is not caught", mutant.name);
        println!("a build that {} is caught", mutant.name);
    }
    Ok(fs::remove_dir_all(home)?)
}

/// A debug build, which takes a fraction of the time. The sources are unchanged afterwards.
fn build(mutant: &Mutant, sources: &Path) -> anyhow::Result<PathBuf> {
    let (edit, target) = (&mutant.edit, sources.join("target"));
    let file = sources.join(edit.file);
    let original = fs::read_to_string(&file).context(edit.file)?;
    fs::write(&file, original.replace(edit.right, edit.wrong))?;
    let built = execute(cargo(sources).args(["build", "--locked", "--target-dir"]).arg(&target));
    fs::write(file, original)?;
    built.map(|()| target.join("debug/ringfort"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_edit_changes_one_place() {
        for edit in MUTANTS.iter().map(|mutant| &mutant.edit) {
            let text = fs::read_to_string(xtask::workspace::root().join(edit.file)).unwrap();
            assert_eq!(text.matches(edit.right).count(), 1, "{}", edit.file);
        }
    }
}
