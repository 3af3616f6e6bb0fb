//! `cargo xtask redis`: runs the harness in `testing/lab/redis`, which is written in Python like most of the programs that it tests.

use std::path::Path;
use std::process::Command;

use clap::Args;

use crate::programs::execute;

const TASK: &str = "testing/lab/redis/task";

#[derive(Args, Debug)]
#[command(disable_help_flag = true)]
pub(crate) struct Options {
    /// A command of the harness with its options, or --help
    #[arg(allow_hyphen_values = true)]
    arguments: Vec<String>,
}

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    execute(Command::new(root.join(TASK)).args(&options.arguments))
}

/// Runs each of these commands of the harness, and returns the first failure.
pub(crate) fn run_each(root: &Path, lines: &[&str]) -> anyhow::Result<()> {
    let run = |line: &&str| execute(Command::new(root.join(TASK)).args(line.split(' ')));
    let results = Vec::from_iter(lines.iter().map(run));
    results.into_iter().collect()
}
