//! Refuses nodes whose executable lacks the lowest feature level that this version serves.

use ringfort_proto::peer::Refused;

use super::hello::{Hello, RefusalCode};

/// The beginnings of the versions that lack the level. Their hellos name no level.
const OLDER_VERSIONS: [&str; 3] = ["0.1.", "0.2.", "0.3."];

/// Checks the version in a hello. Both nodes log the refusal.
pub(super) fn check_version(hello: &Hello) -> Result<(), Refused> {
    let Hello { node_id, version, .. } = hello;
    if !OLDER_VERSIONS.iter().any(|older| version.starts_with(older)) {
        return Ok(());
    }
    Err(RefusalCode::OlderVersion.because(format_args!(
        "node {node_id} runs version {version}, and version {} works only with 0.4.0 or later: upgrade all nodes to 0.4.0 first and finish that upgrade, or stop all nodes and upgrade them together",
        crate::VERSION
    )))
}
