//! Lends the terminal to the command.
//!
//! The command begins in the background of the terminal, because it has a process group of its own. If it reads from the terminal or
//! changes its modes, the system stops it, and it then gets the foreground. So other members of a pipeline keep the terminal if the command
//! does not need it.

use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt;

use rustix::process::{Signal, getpgid, getpgrp, getppid};
use rustix::termios::{tcgetpgrp, tcsetpgrp};

use super::group::Group;
use super::helpers::helper;
use super::signals;
use crate::arguments::LockHelper;

const PATH: &str = "/dev/tty";

/// The controlling terminal.
pub(super) struct Terminal(File);

impl Terminal {
    /// `None` if the process has none. Ctrl-Z has no effect from now on, because a suspended holder would lose its lock.
    pub(super) fn open() -> io::Result<Option<Self>> {
        let Ok(file) = File::open(PATH) else { return Ok(None) };
        drop(signals::catch(Signal::TSTP)?);
        Ok(Some(Self(file)))
    }

    /// Continues a command that was stopped by the terminal. In a background job, one that needs the terminal waits for `fg`.
    pub(super) fn handle_stop(&self, group: Group, signal: i32) -> io::Result<()> {
        if [Signal::TTIN.as_raw(), Signal::TTOU.as_raw()].contains(&signal) {
            if tcgetpgrp(&self.0) != Ok(getpgrp()) {
                return Ok(());
            }
            tcsetpgrp(&self.0, group.0)?;
        } else if signal != Signal::TSTP.as_raw() {
            return Ok(());
        }
        group.signal(Signal::CONT)
    }

    /// Returns the foreground to this process, if the group has it. Its leader must not be reaped yet.
    pub(super) fn take_back(&self, group: Group) -> io::Result<()> {
        if tcgetpgrp(&self.0) != Ok(group.0) {
            return Ok(());
        }
        // A background process that does this gets SIGTTOU, and only unsafe code can block that. So a member of the group does it.
        let mut command = helper(LockHelper::Terminal);
        let status = command.process_group(group.0.as_raw_nonzero().get()).status()?;
        if status.success() { Ok(()) } else { Err(io::Error::other(status.to_string())) }
    }
}

/// The helper of [`Terminal::take_back`].
pub(super) fn give_to_parent() -> io::Result<()> {
    Ok(tcsetpgrp(File::open(PATH)?, getpgid(getppid())?)?)
}
