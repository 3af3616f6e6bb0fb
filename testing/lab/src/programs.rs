//! Finds and runs other programs.

use std::ffi::OsStr;
use std::process::Command;

use anyhow::{Context, ensure};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// A prefix for a command line. It has the kernel kill the program when the thread that started it ends, so that an interrupted benchmark
/// leaves no server running.
pub(crate) const TETHER: [&str; 4] = ["setpriv", "--pdeathsig", "KILL", "--"];

/// A command that starts a program under [`TETHER`].
pub(crate) fn tethered(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(TETHER[0]);
    command.args(&TETHER[1..]).arg(program);
    command
}

/// Prints a command and runs it. Fails if the command fails.
pub(crate) fn execute(command: &mut Command) -> anyhow::Result<()> {
    let program = command.get_program().to_string_lossy().into_owned();
    let arguments: Vec<_> = command.get_args().map(|argument| argument.to_string_lossy()).collect();
    let line = format!("{program} {}", arguments.join(" "));
    eprintln!("{line}");
    let status = command.status().with_context(|| format!("cannot run {program}"))?;
    ensure!(status.success(), "{line} ended with {status}");
    Ok(())
}

/// Lets the programs that are started later open as many files as possible. The load generator needs a file for each connection.
pub(crate) fn raise_file_limit() -> anyhow::Result<()> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    Ok(setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?)
}

pub(crate) fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|directory| directory.join(program).is_file())
}

/// Fails unless a program that `cargo xtask peers` installs is there.
pub(crate) fn require(program: &str) -> anyhow::Result<()> {
    ensure!(is_installed(program), "{program} is missing: run cargo xtask peers");
    Ok(())
}
