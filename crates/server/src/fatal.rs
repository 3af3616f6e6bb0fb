//! The errors that end the process.

pub(crate) use ringfort_serving::panics::guard;
use ringfort_types::NodeId;

/// Exit code of a process whose disk failed. It did not do what it was asked: 3, as everywhere.
pub const EXIT_DISK_FAILED: i32 = 3;

/// Ends the process at once, without another acknowledgement: what a failed write or sync left on the disk is unknown.
pub(crate) fn disk_failed(error: &dyn std::error::Error) -> ! {
    let cause = error.source().map(|source| format!(": {source}")).unwrap_or_default();
    tracing::error!("the disk failed, the process ends: {error}{cause}");
    std::process::exit(EXIT_DISK_FAILED);
}

/// Exit code of a duplicate of a running node.
const EXIT_DUPLICATE: i32 = 3;

/// Ends the process: the node that its data directory names runs elsewhere. If it waited, it would be accepted as soon as
/// that node is gone, with old data, although the node has made promises since.
pub(crate) fn duplicate(reason: &str) -> ! {
    tracing::error!("this node is already running elsewhere, the process ends: {reason}");
    std::process::exit(EXIT_DUPLICATE);
}

/// Ends the process: its data directory is an old copy of one that has moved on.
pub(crate) fn outdated(other: &NodeId) -> ! {
    tracing::error!(
        "node {other} belongs to this cluster, and the data directory does not know it: it is a copy from before the cluster grew. The process ends. Start the node with its newest directory, or empty this one, and it joins again"
    );
    std::process::exit(EXIT_DUPLICATE);
}
