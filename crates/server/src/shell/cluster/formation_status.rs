//! What the formation tells the operator, for the other threads of a server.

/// The state of the formation, in words.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FormationStatus {
    /// What the node waits for. Empty if it has a cluster.
    pub(crate) waiting_for: String,
    /// What is wrong with seeds in DNS.
    pub(crate) seed_problems: Vec<String>,
}
