//! The errors that end the process.

use std::os::unix::process::CommandExt;
use std::process::Command;

pub(crate) use ringfort_listener::panics::guard;
use ringfort_types::NodeId;

/// Exit code of a process whose disk failed. It did not do what it was asked: 3, as everywhere.
pub const EXIT_DISK_FAILED: i32 = 3;

/// Ends the process at once, without another acknowledgement: what a failed write or sync left on the disk is unknown.
pub(crate) fn disk_failed(error: &dyn std::error::Error) -> ! {
    let cause = error.source().map_or_default(|source| format!(": {source}"));
    tracing::error!("the disk failed, the process ends: {error}{cause}");
    std::process::exit(EXIT_DISK_FAILED);
}

/// Exit code of a node whose data directory is refused.
const EXIT_REFUSED: i32 = 3;

/// Ends the process: its data directory is an outdated copy or that of a second cluster, or its cluster is held at a level that is not served.
pub(crate) fn refused(explanation: &str) -> ! {
    tracing::error!("the process ends: {explanation}");
    std::process::exit(EXIT_REFUSED);
}

/// Exit code of a node that has missed a recovery.
const EXIT_RECOVERED: i32 = 3;

/// Ends the process: the cluster was recovered with this node's data, and its directory does not have the plan.
pub(crate) fn needs_plan(other: &NodeId, number: u32) -> ! {
    tracing::error!(
        "node {other} has executed recovery {number}, and this node is one of its survivors. The process ends; its data is kept. Copy recovery.plan from the data directory of a survivor, run `ringfort cluster recover --data-dir DIRECTORY --plan recovery.plan` here, and start the node again"
    );
    std::process::exit(EXIT_RECOVERED);
}

/// Replaces the process by a new start of itself: the cluster was recovered without this node. That ends all threads at once, so
/// nothing more is acknowledged, and needs no supervisor. `decided`: whether the next start will set the data aside.
pub(crate) fn lost(other: &NodeId, number: u32, decided: Result<(), String>) -> ! {
    tracing::error!(
        "node {other} has executed recovery {number}, in which this node counts as lost: it stops serving, and starts again"
    );
    let restart = || {
        // The path in /proc still works after an upgrade has replaced the file.
        let program = std::env::current_exe().ok().filter(|path| path.exists());
        let mut command = Command::new(program.unwrap_or_else(|| "/proc/self/exe".into()));
        let mut arguments = std::env::args_os();
        command.arg0(arguments.next().unwrap_or_default()).args(arguments).exec().to_string()
    };
    let error = decided.err().unwrap_or_else(restart);
    tracing::error!("this node cannot start again, the process ends: {error}");
    std::process::exit(EXIT_RECOVERED);
}
