//! Warnings of `/v1/cluster` that programs need to recognise.
//!
//! A warning is a line of text for people. Programs that react to one parse it with this module. The parsed words are the same in all
//! versions of the server.

use std::fmt;

/// The warning that a node's disk is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FullDisk<'a> {
    /// The node's id.
    pub node: &'a str,
}

const BEFORE_NODE: &str = "the disk of ";
const AFTER_NODE: &str = " has no room for more data: ";

impl<'a> FullDisk<'a> {
    /// Parses a warning. Returns `None` if it is another one.
    #[must_use]
    pub fn parse(warning: &'a str) -> Option<Self> {
        let (node, _) = warning.strip_prefix(BEFORE_NODE)?.split_once(AFTER_NODE)?;
        Some(Self { node })
    }
}

impl fmt::Display for FullDisk<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = self.node;
        write!(
            f,
            "{BEFORE_NODE}{node}{AFTER_NODE}puts that need this disk are refused; free space on it, enlarge it, or delete keys"
        )
    }
}

/// The warning that a node's memory is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FullMemory<'a> {
    /// The node's id.
    pub node: &'a str,
}

const BEFORE_MEMORY_NODE: &str = "the memory of ";

impl<'a> FullMemory<'a> {
    /// Parses a warning. Returns `None` if it is another one.
    #[must_use]
    pub fn parse(warning: &'a str) -> Option<Self> {
        let (node, _) = warning.strip_prefix(BEFORE_MEMORY_NODE)?.split_once(AFTER_NODE)?;
        Some(Self { node })
    }
}

impl fmt::Display for FullMemory<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = self.node;
        write!(
            f,
            "{BEFORE_MEMORY_NODE}{node}{AFTER_NODE}puts to its shards are refused, and reads and deletes continue; delete keys, or give \
             the node more memory"
        )
    }
}

/// The warning that a node has voters which need a snapshot before they count for a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lagging<'a> {
    /// The node's id.
    pub node: &'a str,
}

const BEFORE_LAGGING_NODE: &str = "replicas on ";
const AFTER_LAGGING_NODE: &str = " are far behind: ";

impl<'a> Lagging<'a> {
    /// The warning about a node.
    #[must_use]
    pub fn new(node: &'a str) -> Self {
        Self { node }
    }

    /// Parses a warning. Returns `None` if it is another one.
    #[must_use]
    pub fn parse(warning: &'a str) -> Option<Self> {
        let (node, _) =
            warning.strip_prefix(BEFORE_LAGGING_NODE)?.split_once(AFTER_LAGGING_NODE)?;
        Some(Self { node })
    }
}

impl fmt::Display for Lagging<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = self.node;
        write!(
            f,
            "{BEFORE_LAGGING_NODE}{node}{AFTER_LAGGING_NODE}they count for no quorum until they have received snapshots; stop no other \
             node until then. limits.snapshot_bytes_per_second sets the pace"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lagging_node_is_read_back() {
        let text = Lagging::new("node-1.a").to_string();
        assert_eq!(Lagging::parse(&text), Some(Lagging::new("node-1.a")));
        assert_eq!(Lagging::parse(&FullDisk { node: "n0" }.to_string()), None);
    }

    #[test]
    fn full_memory_is_no_full_disk() {
        let text = FullMemory { node: "node-1.a" }.to_string();
        assert_eq!(FullMemory::parse(&text), Some(FullMemory { node: "node-1.a" }));
        assert_eq!(FullDisk::parse(&text), None);
        assert_eq!(FullMemory::parse(&FullDisk { node: "n0" }.to_string()), None);
    }

    #[test]
    fn a_full_disk_is_found_among_warnings_of_any_version() {
        let full = FullDisk { node: "node-1.a" };
        assert_eq!(FullDisk::parse(&full.to_string()), Some(full));
        let first = "the disk of n0 has no room for more data: puts may be refused";
        assert_eq!(FullDisk::parse(first), Some(FullDisk { node: "n0" }));
        for other in ["", "the disk of n0", "n0: the disk of n0 has no room for more data: x"] {
            assert_eq!(FullDisk::parse(other), None, "{other}");
        }
    }
}
