//! The names of a node's data. Other files in its directory, such as certificates, belong to the operator.

use ringfort_cluster::control::CATALOG_FILE;
use ringfort_node::lineage::LINEAGE_FILE;

use crate::shell::cluster::recovery::files::{OUTDATED_MARKER, PLAN_FILE};

const DATA_PREFIXES: [&str; 5] = ["log-", "snap-", "clocks-", "downtime-", "spill-"];
const DATA_NAMES: [&str; 7] =
    [CATALOG_FILE, LINEAGE_FILE, PLAN_FILE, OUTDATED_MARKER, "root.reset", "tables", "rocksdb"];

pub(crate) fn is_data(name: &str) -> bool {
    DATA_NAMES.contains(&name) || DATA_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Whether a start would lose data without this file of the data directory. The node writes its other files again.
pub(crate) fn is_needed(name: &str) -> bool {
    name == "identity.json"
        || name.starts_with("log-")
        || name.starts_with("snap-") && name.ends_with(".snap")
}
