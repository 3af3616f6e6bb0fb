//! The settings with which tests start nodes, unless a test chooses others. They make a node cheap, and tolerant of a busy machine.

/// A node with few shards and one worker starts quickly, and needs little CPU time when it is idle.
pub(crate) const SMALL_NODE: [(&str, &str); 2] = [("cluster.shards", "8"), ("server.workers", "1")];

/// A node begins by filling a segment of its log with zeros. A request has to fit into a quarter of a segment.
pub(crate) const SMALL_SIZES: [(&str, &str); 3] = [
    ("storage.segment_bytes", "8MiB"),
    ("limits.max_request_bytes", "2MiB"),
    ("limits.max_value_bytes", "2MiB"),
];

pub(crate) const ELECTION_TIMEOUT: &str = "raft.election_timeout";
/// With this election timeout, a node that waits for a processor causes no election.
pub(crate) const PATIENT: &str = "5s";
/// The election timeout of a production cluster.
pub(crate) const FOR_FAILOVER: &str = "1s";

/// Whether the valid range of a setting, or its effect, depends on the sizes of segments and requests.
pub(crate) fn is_size(key: &str) -> bool {
    key.ends_with("_bytes") && (key.starts_with("limits.") || key.starts_with("storage."))
}
