//! Holds the command back until the guard knows its process group.
//!
//! The id of the group exists only with its first process. So that process stops itself, and becomes the command when it is continued.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::process::{Signal, getpid, getppid, kill_process, set_parent_process_death_signal};

use super::helpers::{cannot_supervise, helper};
use crate::arguments::LockHelper;
use crate::exit::{Exit, Failure};

/// A process that leads a new group, stops with SIGSTOP, and executes these words after SIGCONT.
pub(super) fn command(words: &[OsString]) -> Command {
    let mut command = helper(LockHelper::Gate);
    command.arg(std::process::id().to_string()).args(words).process_group(0);
    command
}

/// That process. Returns only if the command cannot be started.
pub(super) fn run() -> Failure {
    let words = Vec::from_iter(std::env::args_os());
    let [_, parent, program, words @ ..] = &words[..] else {
        return Failure::usage("only `ringfort lock` starts this program");
    };
    if let Err(error) = wait_for(parent) {
        return cannot_supervise(error);
    }
    let error = Command::new(program).args(words).exec();
    let is_absent = error.kind() == io::ErrorKind::NotFound;
    let exit = if is_absent { Exit::NotFound } else { Exit::NotStarted };
    Failure::new(exit, format_args!("{} cannot be started: {error}", program.display()))
}

fn wait_for(parent: &OsStr) -> io::Result<()> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    if getppid().is_none_or(|id| parent != id.as_raw_nonzero().to_string().as_str()) {
        return Err(io::Error::other("`ringfort lock` has ended"));
    }
    kill_process(getpid(), Signal::STOP)?;
    // From here on the guard stops the command, with SIGTERM first.
    Ok(set_parent_process_death_signal(None)?)
}
