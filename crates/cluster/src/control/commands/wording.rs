//! Describes what a command has done or, for a dry run, what it will do.

use ringfort_types::NodeId;

/// The end of the description if the last node goes that keeps the feature level from rising.
pub(super) const LEVEL_RISES: &str =
    ". Without that node the feature level rises, and no node can return to an earlier version";

/// The removal of a node with replicas of this many shards. `has_spare`: enough nodes remain for all copies.
pub(super) fn removal(id: &NodeId, shards: usize, has_spare: bool, is_dry_run: bool) -> String {
    let (is, held) = if is_dry_run { ("will be", "holds") } else { ("is", "held") };
    if shards == 0 {
        return format!("node {id} {is} removed; it {held} no replicas");
    }
    let then = match (has_spare, is_dry_run) {
        (true, true) => "will be copied to other nodes",
        (true, false) => "are copied to other nodes",
        (false, true) => "will have one copy less until a node is added",
        (false, false) => "have one copy less until a node is added",
    };
    format!("node {id} {is} removed permanently, and the {shards} shards that it {held} {then}")
}

/// Any other change that has not been made, by the description of its result.
pub(super) fn planned(result: &str) -> String {
    format!("after this change, {result}")
}
