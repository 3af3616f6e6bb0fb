//! `ringfort-router`: becomes `ringfort` under this name, which makes that a router. So the code is linked and shipped once.
//!
//! A link to `ringfort` with this name does the same.

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

fn main() -> ExitCode {
    let beside = std::env::current_exe().ok().map(|own| own.with_file_name("ringfort"));
    let program = beside.filter(|path| path.is_file()).unwrap_or_else(|| "ringfort".into());
    let error =
        Command::new(program).arg0("ringfort-router").args(std::env::args_os().skip(1)).exec();
    eprintln!(
        "error: ringfort cannot be started: {error}; install it beside ringfort-router or in the PATH"
    );
    ExitCode::from(3)
}
