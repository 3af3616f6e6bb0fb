//! The warnings of a cluster's report. In JSON and in gossip a warning is only its sentence, so this module restores its kind when the
//! sentence is read. Nodes and command lines of version 0.4.0 recognise the same words, which therefore must not change.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Something that an operator should know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(from = "String", into = "String")]
pub struct Warning {
    pub kind: WarningKind,
    /// The node with the full disk, the full memory or the lagging replicas. Empty for other kinds.
    pub node: String,
    /// The sentence for people.
    pub text: String,
}

/// What a warning is about.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum WarningKind {
    FullDisk,
    FullMemory,
    /// The node has voters that need a snapshot before they count for a quorum.
    Lagging,
    ClosedShards,
    #[default]
    Other,
}

/// A kind of warning about a node, with the words before and after the node's id.
type Form = (WarningKind, &'static str, &'static str);

const FULL_DISK: Form = (WarningKind::FullDisk, "the disk of ", " has no room for more data: ");
const FULL_MEMORY: Form = (WarningKind::FullMemory, "the memory of ", FULL_DISK.2);
const LAGGING: Form = (WarningKind::Lagging, "replicas on ", " are far behind: ");
const CLOSED_SHARDS: &str = " shards are closed; ";

impl Warning {
    #[must_use]
    pub fn full_disk(node: &str) -> Self {
        let rest =
            "puts that need this disk are refused; free space on it, enlarge it, or delete keys";
        Self::of_node(FULL_DISK, node, rest)
    }

    #[must_use]
    pub fn full_memory(node: &str) -> Self {
        let rest = "puts to its shards are refused, and reads and deletes continue; delete keys, or give the node more memory";
        Self::of_node(FULL_MEMORY, node, rest)
    }

    #[must_use]
    pub fn lagging(node: &str) -> Self {
        let rest = "they count for no quorum until they have received snapshots; stop no other node until then. limits.snapshot_bytes_per_second sets the pace";
        Self::of_node(LAGGING, node, rest)
    }

    #[must_use]
    pub fn closed_shards(closed: usize, all: usize) -> Self {
        let text = format!(
            "{closed} of {all}{CLOSED_SHARDS}the state of each shard has the reason. Stop the node, and put back the damaged files from a copy; without one, see `ringfort cluster recover --help`"
        );
        Self { kind: WarningKind::ClosedShards, ..Self::other(text) }
    }

    /// A warning that is only shown.
    #[must_use]
    pub fn other(text: String) -> Self {
        Self { text, ..Self::default() }
    }

    fn of_node((kind, before, after): Form, node: &str, rest: &str) -> Self {
        Self { kind, node: node.to_owned(), text: format!("{before}{node}{after}{rest}") }
    }
}

/// Reads a sentence that another process has written.
impl From<String> for Warning {
    fn from(text: String) -> Self {
        let of_node =
            [FULL_DISK, FULL_MEMORY, LAGGING].into_iter().find_map(|(kind, before, after)| {
                Some((kind, text.strip_prefix(before)?.split_once(after)?.0.to_owned()))
            });
        match of_node {
            Some((kind, node)) => Self { kind, node, text },
            None if text.contains(CLOSED_SHARDS) => {
                Self { kind: WarningKind::ClosedShards, ..Self::other(text) }
            }
            None => Self::other(text),
        }
    }
}

impl From<Warning> for String {
    fn from(warning: Warning) -> Self {
        warning.text
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_is_read_as_it_was_written() {
        let of_nodes = [Warning::full_disk, Warning::full_memory, Warning::lagging];
        let others = ["", "the disk of n0", "n0: the disk of n0 has no room for more data: x"];
        let all =
            of_nodes.map(|new| new("node-1.a")).into_iter().chain([Warning::closed_shards(1, 4)]);
        for warning in all.chain(others.map(|text| Warning::other(text.into()))) {
            let json = serde_json::json!(warning);
            assert_eq!(json, warning.text);
            assert_eq!(serde_json::from_value::<Warning>(json).unwrap(), warning);
        }
    }
}
