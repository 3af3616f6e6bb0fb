//! `cargo xtask system-tests`: runs the tests that need an optimized build.
//!
//! These are the test targets named `system`, which start real processes, and the scenarios of the simulator. `cargo test --workspace` leaves
//! them out, because their manifests say `test = false`.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use crate::workspace::{cargo, target_directory};

/// The only library among these packages is the simulator. The package of the executable selects the features that all other builds have.
const TARGETS: &str = "--package ringfort --package ringfort-system --package ringfort-conformance --package ringfort-sim --lib --test system";

/// Builds the executable and the tests, and runs the tests. `arguments` go to the test harness.
pub fn run(root: &Path, only_build: bool, arguments: &[OsString]) -> anyhow::Result<()> {
    let executable = executable(root)?;
    let mut tests = tests(root);
    tests.args(only_build.then_some("--no-run")).env("RINGFORT_TEST_BINARY", executable);
    execute(tests.arg("--").args(arguments))
}

/// The executable to test: `RINGFORT_TEST_BINARY`, or else an optimized build.
pub fn executable(root: &Path) -> anyhow::Result<PathBuf> {
    if let Some(path) = std::env::var_os("RINGFORT_TEST_BINARY") {
        return Ok(std::path::absolute(path)?);
    }
    // Cargo builds the executables for the target `quick`. In one command, the server and the simulator are compiled side by side.
    execute(tests(root).args(["--no-run", "--test", "quick"]))?;
    keep_executables(&target_directory(root))
}

/// `cargo test` for the system tests.
pub fn tests(root: &Path) -> Command {
    let mut cargo = optimized_tests(root);
    cargo.args(TARGETS.split(' '));
    cargo
}

/// `cargo test` with the optimization of `.cargo/optimized.toml`.
pub fn optimized_tests(root: &Path) -> Command {
    let mut cargo = cargo(root);
    cargo.args(["test", "--config", ".cargo/optimized.toml", "--no-fail-fast"]);
    cargo
}

/// Gives the executables names in `target/optimized`, because the next ordinary build replaces those in `target/debug`. Returns the path of
/// `ringfort`.
fn keep_executables(target: &Path) -> anyhow::Result<PathBuf> {
    let kept = target.join("optimized");
    if kept.exists() {
        fs::remove_dir_all(&kept)?;
    }
    fs::create_dir(&kept)?;
    for name in ["ringfort", "ringfort-router"] {
        let built = target.join("debug").join(name);
        fs::hard_link(&built, kept.join(name))
            .with_context(|| format!("cannot link to {}", built.display()))?;
    }
    Ok(kept.join("ringfort"))
}

fn execute(cargo: &mut Command) -> anyhow::Result<()> {
    let status = cargo.status().context("cannot run cargo")?;
    ensure!(status.success(), "cargo test ended with {status}");
    Ok(())
}
