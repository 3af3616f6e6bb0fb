//! Refuses nodes whose executable lacks the lowest feature level that this version serves.

/// The beginnings of the versions that lack the level. Their hellos name no level.
const OLDER_VERSIONS: [&str; 3] = ["0.1.", "0.2.", "0.3."];

/// Why this node does not work with a node of this version. Both nodes log the text.
pub(super) fn refusal(node_id: &str, version: &str) -> Option<String> {
    OLDER_VERSIONS.iter().any(|older| version.starts_with(older)).then(|| format!(
        "node {node_id} runs version {version}, and version {} works only with 0.4.0 or later: upgrade all nodes to 0.4.0 first and finish that upgrade, or stop all nodes and upgrade them together",
        crate::VERSION
    ))
}
