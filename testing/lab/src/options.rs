//! Options that several commands share.

use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::builder::RangedU64ValueParser;
use clap::{Args, ValueEnum};
use serde_json::Value;
use xtask::workspace::{cargo, target_directory};

use crate::programs::execute;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    Table,
    Json,
}

impl Output {
    /// Prints a result in this format.
    pub(crate) fn print(self, table: &str, json: &Value) {
        match self {
            Self::Table => print!("{table}"),
            Self::Json => println!("{json:#}"),
        }
    }
}

#[derive(Args, Debug, Default)]
pub(crate) struct Executable {
    /// The executable of Ringfort [default: the result of `cargo build --release`]
    #[arg(long = "executable", value_name = "PATH", value_parser = existing_file)]
    path: Option<PathBuf>,
}

impl Executable {
    /// Returns the chosen executable, or builds one.
    pub(crate) fn resolve(&self, root: &Path) -> anyhow::Result<PathBuf> {
        self.path.clone().map_or_else(|| build_release(root), Ok)
    }
}

/// Runs `cargo build --release`, and returns the executable.
pub(crate) fn build_release(root: &Path) -> anyhow::Result<PathBuf> {
    execute(cargo(root).args(["build", "--release", "--package", "ringfort"]))?;
    Ok(target_directory(root).join("release/ringfort"))
}

/// Parses the path of a file. The result is absolute, so it stays valid in another working directory.
pub(crate) fn existing_file(path: &str) -> anyhow::Result<PathBuf> {
    std::path::absolute(path).ok().filter(|path| path.is_file()).context("the file does not exist")
}

/// Parses a number from 1 to `max`.
pub(crate) fn up_to(max: u64) -> RangedU64ValueParser {
    (1..=max).into()
}
