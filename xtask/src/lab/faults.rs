//! `cargo xtask faults`: builds and runs the fault campaign of `testing/faults`, or shows that it catches broken builds.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use anyhow::{Context, ensure};

use super::earlier::{earlier_executable, extract};
use super::options::Options;
use super::process::run;
use super::servers::{release_executable, target_directory};

/// A build with a deliberate fault.
struct Mutant {
    name: &'static str,
    edits: &'static [Edit],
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
        name: "reads without a lease",
        edits: &[
            Edit {
                file: "crates/raft/src/group/reads.rs",
                right: "by_lease && now < self.lease_until(leader)",
                wrong: "by_lease || now < self.lease_until(leader)",
            },
            // This is a lease too: a leader that hears no quorum steps down before another one has written.
            Edit {
                file: "crates/raft/src/group/leader.rs",
                right: "self.has(Guard::CheckQuorum) && !self.is_quorum_active()",
                wrong: "!self.has(Guard::CheckQuorum) && !self.is_quorum_active()",
            },
        ],
        faults: "pause-and-cut,partition",
    },
    Mutant {
        name: "skips every other sync of its log",
        edits: &[Edit {
            file: "crates/server/src/storage/disk.rs",
            right: "self.for_sync(file)?.sync_data()?",
            wrong: "{
                static COUNT: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(0);
                let count = || COUNT.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
                if !file.to_string().ends_with(\".seg\") || count() % 2 == 0 { self.for_sync(file)?.sync_data()? }
            }",
        }],
        faults: "kill-all",
    },
];

/// Runs the command.
pub(crate) fn faults(root: &Path, arguments: &[String]) -> anyhow::Result<ExitCode> {
    let (mut options, mut passed) = (Options::new(arguments), Vec::new());
    for name in ["--seconds", "--seed", "--only"] {
        passed.extend(options.text(name)?.map(|value| format!("{name}={value}")));
    }
    let (chosen, from) = (options.text("--executable")?, options.text("--upgrade-from")?);
    let of_mutants = options.flag("--mutants");
    options.finish()?;
    if of_mutants {
        return mutants(root, &passed).map(|()| ExitCode::SUCCESS);
    }
    let mut campaign = campaign(root, &release_executable(root, chosen)?);
    if let Some(commit) = from {
        campaign.arg("--upgrade-from").arg(earlier_executable(root, commit)?);
    }
    Ok(if campaign.args(passed).status()?.success() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn campaign(root: &Path, executable: &Path) -> Command {
    let mut cargo = Command::new("cargo");
    cargo.args("run --release --package ringfort-faults --".split(' ')).current_dir(root);
    cargo.arg("--evidence").arg(target_directory(root).join("faults"));
    cargo.arg("--executable").arg(executable);
    cargo
}

fn mutants(root: &Path, passed: &[String]) -> anyhow::Result<()> {
    let home = target_directory(root).join("mutants");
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
    let (target, mut originals) = (sources.join("target"), Vec::new());
    for edit in mutant.edits {
        let file = sources.join(edit.file);
        let text = fs::read_to_string(&file).context(edit.file)?;
        fs::write(&file, text.replace(edit.right, edit.wrong))?;
        originals.push((file, text));
    }
    let mut cargo = Command::new("cargo");
    let built =
        run(cargo.args(["build", "--locked", "--target-dir"]).arg(&target).current_dir(sources));
    originals.into_iter().try_for_each(|(file, text)| fs::write(file, text))?;
    built.map(|()| target.join("debug/ringfort"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_edit_changes_one_place() {
        for edit in MUTANTS.iter().flat_map(|mutant| mutant.edits) {
            let text = fs::read_to_string(crate::workspace_root().join(edit.file)).unwrap();
            assert_eq!(text.matches(edit.right).count(), 1, "{}", edit.file);
        }
    }
}
