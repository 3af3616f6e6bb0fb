//! What becomes of a node that has missed a recovery.

use ringfort_cluster::control::{
    CatalogCopy, NodeName, NodeState, RecordKey, RecordValue, RecoveryId,
};
use ringfort_types::Incarnation;

/// What a node with a lower recovery number has to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The recovered cluster needs its data. It stops until it is given the plan.
    Survivor,
    /// The node sets its data aside, and rejoins as an empty node.
    Lost,
}

/// The durable decision of a lost node to rejoin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejoin {
    /// Identifies the data directory whose content the node sets aside.
    pub incarnation: Incarnation,
    /// Where that data goes: a name within the data directory.
    pub directory: String,
    /// The recovery that the node has learned about.
    pub recovery: RecoveryId,
    /// Peer addresses of the recovered cluster.
    pub seeds: Vec<String>,
}

/// The fate of a node whose recovery has a lower number than `own`. `None`: the node was removed by an operator and stays out, or it
/// belongs to a separate recovery, or this copy of the catalog is too old to tell.
#[must_use]
pub fn fate_of(
    catalog: &CatalogCopy,
    own: RecoveryId,
    (node, theirs): (&NodeName, RecoveryId),
) -> Option<Fate> {
    let is_known = |id| catalog.recoveries().any(|recovery| recovery.id == id);
    if !is_known(own) || (theirs.number > 0 && !is_known(theirs)) {
        return None;
    }
    let known = catalog.records().find_map(|record| match (record.key, record.value) {
        (RecordKey::Node(number), RecordValue::Node(known)) => {
            (known.info.name == *node).then_some((number, known.state))
        }
        _ => None,
    });
    match known {
        // It joined after the last epoch that a survivor knew.
        None => Some(Fate::Lost),
        Some((number, NodeState::Left)) => {
            let mut recoveries = catalog.recoveries();
            recoveries.any(|recovery| recovery.lost.contains(&number)).then_some(Fate::Lost)
        }
        Some(_) => Some(Fate::Survivor),
    }
}
