//! Developer commands: `cargo xtask COMMAND`. CI uses them too.
//!
//! This program has few dependencies, so that it compiles quickly. For the same reason it scans text instead of using parsers. Commands that
//! start servers need many more dependencies. They are in `testing/lab`, which is only compiled when such a command is used.

mod proto;
mod tidy;

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;
use clap::{Arg, CommandFactory, FromArgMatches, Parser};
use xtask::{LAB_COMMANDS, chart, exit_code, system_tests, workspace};

/// Developer commands of Ringfort. `cargo xtask COMMAND --help` shows the options of a command
#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Command {
    /// Run the tests with real processes and the scenarios of the simulator, in an optimized build
    SystemTests {
        /// Only build the tests and target/optimized/ringfort
        #[arg(long)]
        no_run: bool,
        /// Arguments of the test harness, such as a part of a test's name, --include-ignored or --list
        #[arg(allow_hyphen_values = true, trailing_var_arg = true)]
        arguments: Vec<OsString>,
    },
    /// Check rules that the compiler does not: dependencies between crates, lengths, leftover code, links
    Tidy,
    /// Generate the code of the protobuf schemas
    Proto {
        /// Only compare the result with the committed code
        #[arg(long)]
        check: bool,
    },
    /// Lint the Helm chart, check what it renders, and write the plain manifests
    Chart {
        /// Only compare the manifests with the committed ones
        #[arg(long)]
        check: bool,
    },
}

fn main() -> ExitCode {
    let root = &workspace::root();
    // The lab parses the arguments of its commands, including `--help`.
    let of_lab = LAB_COMMANDS.map(|(name, summary)| {
        let arguments = Arg::new("options").num_args(..).allow_hyphen_values(true);
        let help = format!("`cargo xtask {name} --help` shows the options.");
        clap::Command::new(name)
            .about(summary)
            .disable_help_flag(true)
            .arg(arguments)
            .after_help(help)
    });
    exit_code(
        match Command::from_arg_matches(&Command::command().subcommands(of_lab).get_matches()) {
            Ok(Command::SystemTests { no_run, arguments }) => {
                system_tests::run(root, no_run, &arguments)
            }
            Ok(Command::Tidy) => tidy::run(root),
            Ok(Command::Proto { check }) => proto::run(root, check),
            Ok(Command::Chart { check }) => chart::run(root, check),
            // The command is valid, but not one of the above.
            Err(_) => run_lab(root, std::env::args_os().skip(1)),
        },
    )
}

/// Replaces this process with the lab. Returns only if that fails.
fn run_lab(root: &Path, arguments: impl Iterator<Item = OsString>) -> anyhow::Result<()> {
    // Relative paths among the arguments have to stay valid, so the lab runs in the present directory.
    let mut cargo = workspace::cargo(&std::env::current_dir()?);
    cargo.args(["run", "--package", "ringfort-lab", "--manifest-path"]);
    Err(cargo.arg(root.join("Cargo.toml")).arg("--").args(arguments).exec())
        .context("cannot run cargo")
}
