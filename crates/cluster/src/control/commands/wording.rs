//! Describes what a command has done or, for a dry run, what it will do.

use ringfort_types::{GroupId, NodeId};

/// The end of the description if the last node goes that keeps the feature level from rising.
pub(super) const LEVEL_RISES: &str =
    ". Without that node the feature level rises, and no node can return to an earlier version";

/// What a command means that gives up the tolerance of a zone's loss.
pub(super) const ZONE_RISK: &str = "the cluster no longer survives the loss of any one zone, because the other zones would not have a majority of the copies";

/// The replicas on a node that is removed.
#[derive(Clone, Copy)]
pub(super) struct Holdings {
    /// The number of shards with a replica on the node.
    pub(super) shards: usize,
    /// The number of these shards that have too few copies without the node.
    pub(super) under_replicated: usize,
    pub(super) has_catalog: bool,
}

/// The removal of a node. `has_spare`: enough nodes remain for all copies.
pub(super) fn removal(
    id: &NodeId,
    holdings: Holdings,
    has_spare: bool,
    is_dry_run: bool,
) -> String {
    let Holdings { shards, under_replicated, has_catalog } = holdings;
    let (is, held) = if is_dry_run { ("will be", "holds") } else { ("is", "held") };
    let removed = format!("node {id} {is} removed");
    let then = match (has_spare, is_dry_run) {
        (true, true) => "will be copied to other nodes",
        (true, false) => "are copied to other nodes",
        (false, true) => "will have one copy less until a node is added",
        (false, false) => "have one copy less until a node is added",
    };
    match (shards, under_replicated) {
        (0, _) if has_catalog => {
            format!("{removed} permanently; it {held} only a replica of the catalog")
        }
        (0, _) => format!("{removed}; it {held} no replicas"),
        (_, 0) => format!(
            "{removed} permanently; it {held} replicas of {shards} shards, and no shard loses a copy that it needs"
        ),
        (_, some) if some < shards => {
            format!(
                "{removed} permanently, and {some} of the {shards} shards that it {held} {then}"
            )
        }
        _ => format!("{removed} permanently, and the {shards} shards that it {held} {then}"),
    }
}

/// Any other change that has not been made, by the description of its result.
pub(super) fn planned(result: &str) -> String {
    format!("after this change, {result}")
}

pub(super) fn name_groups(groups: &[GroupId]) -> String {
    /// Messages name at most this many shards.
    const SHARDS_NAMED_MAX: usize = 5;
    let name = |group: &GroupId| match group.shard() {
        Some(shard) => format!("shard {shard}"),
        None => "the catalog".into(),
    };
    let named: Vec<_> = groups.iter().take(SHARDS_NAMED_MAX).map(name).collect();
    match groups.len().saturating_sub(SHARDS_NAMED_MAX) {
        0 => named.join(", "),
        rest => format!("{} and {rest} more", named.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_names_everything_that_the_node_holds() {
        let id = NodeId::parse("c").unwrap();
        for (shards, under_replicated, has_catalog, end) in [
            (0, 0, false, "removed; it holds no replicas"),
            (0, 0, true, "it holds only a replica of the catalog"),
            (6, 0, true, "replicas of 6 shards, and no shard loses a copy that it needs"),
            (6, 2, true, "and 2 of the 6 shards that it holds will be copied to other nodes"),
            (6, 6, true, "and the 6 shards that it holds will be copied to other nodes"),
        ] {
            let text = removal(&id, Holdings { shards, under_replicated, has_catalog }, true, true);
            assert!(text.ends_with(end), "{text}");
        }
    }
}
