//! Starts the helper processes that supervise the command, and reports a failure of that supervision.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use crate::arguments::LockHelper;
use crate::exit::Failure;

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
pub(super) fn cannot_supervise(error: io::Error) -> Failure {
    Failure::not_done(format_args!("the command cannot be supervised: {error}"))
}

/// This executable as a helper. The path also works after an upgrade has replaced the file.
pub(super) fn helper(helper: LockHelper) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0(helper.name());
    command
}
