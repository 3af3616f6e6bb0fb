//! `cargo xtask router`: what a router in front of three nodes costs, and how it behaves under overload.

mod cost;
mod overload;
pub(super) mod setup;

use std::path::Path;
use std::process::ExitCode;

use anyhow::ensure;

use self::setup::Setup;
use super::cluster::verdict;
use super::options::Options;
use super::servers::{release_executable, target_directory};

/// Runs the command.
pub(crate) fn router(root: &Path, arguments: &[String]) -> anyhow::Result<ExitCode> {
    let mut options = Options::new(arguments);
    let parts: Vec<_> = options.text("--parts")?.unwrap_or("cost,overload").split(',').collect();
    let rounds = options.number("--rounds", 4, 100)?;
    let seconds = options.number("--seconds", 5, 600)?;
    let connections = options.number("--connections", 4096, 10_000)?;
    let chosen = options.text("--executable")?;
    options.finish()?;
    ensure!(
        parts.iter().all(|part| ["cost", "overload"].contains(part)),
        "--parts takes cost and overload"
    );
    let setup = Setup::start(release_executable(root, chosen)?, &target_directory(root))?;
    let peak = setup.peak(seconds)?;
    println!("sustainable rate through the router: {peak:.0} puts/s\n");
    let mut verdicts = Vec::new();
    if parts.contains(&"cost") {
        verdicts.extend(cost::measure(&setup, peak, rounds, seconds)?);
    }
    if parts.contains(&"overload") {
        verdicts.extend(overload::measure(&setup, peak, connections, seconds)?);
    }
    print!("{}", verdict::lines(&verdicts));
    Ok(ExitCode::SUCCESS)
}
