//! A node that has joined introduces itself to members that it cannot connect to.
//!
//! A node accepts connections only from the members in its copy of the catalog, and gets newer records only over such connections. It
//! would stay alone for ever if none of the members that it knows still runs. That happens if it was away while the others were replaced,
//! or if it has lost `catalog.bin` and knows only the founders.
//!
//! ```text
//!   new member ── its own record, on the formation channel ──▶ node with an old copy: adds the record, keeps its epoch
//!              ◀──────────── connections, gossip, and the missing records as usual ────────────▶
//! ```
//!
//! An introduction has no secrets, because a stranger may listen at the address of a member. Founders need none: every node knows them.

use std::time::Duration;

use ringfort_types::{Epoch, Monotonic, NodeNumber};

use super::catalog::{CatalogCopy, CatalogDelta, NodeState, Record, RecordKey, RecordValue};
use super::formation_record::NodeName;

/// Interval between two introductions. A connection has to be missing for as long, because a new record usually spreads by itself.
const INTERVAL: Duration = Duration::from_secs(3);

/// When a node introduces itself.
#[derive(Debug, Default)]
pub struct IntroductionTimer {
    next: Monotonic,
}

impl IntroductionTimer {
    /// The nodes that get an introduction now. `unconnected` has those without a connection, and since when.
    pub fn poll(
        &mut self,
        now: Monotonic,
        unconnected: impl Iterator<Item = (NodeNumber, Monotonic)>,
    ) -> Vec<NodeNumber> {
        if now < self.next {
            return Vec::new();
        }
        self.next = now + INTERVAL;
        let overdue = unconnected.filter(|(_, since)| now.since(*since) >= INTERVAL);
        overdue.map(|(node, _)| node).collect()
    }
}

/// The records that introduce a node: its own, and those of earlier nodes with its id. The receiver may still take one of them for a member.
pub(super) fn records_of(catalog: &CatalogCopy, name: &NodeName) -> Vec<Record> {
    catalog.node_records().filter(|record| is_about(record, name)).collect()
}

/// The delta that adds the sender of an introduction. `None`: the copy knows the sender, or the records do not introduce it.
pub(super) fn delta_of(
    catalog: &CatalogCopy,
    (number, name): (NodeNumber, &NodeName),
    records: Vec<Record>,
) -> Option<CatalogDelta> {
    let is_sender = |record: &Record| {
        record.key == RecordKey::Node(number)
            && matches!(&record.value, RecordValue::Node(node) if node.info.name == *name)
    };
    // A record of this cluster is newer than a copy that lacks it, and never gives a number to another node.
    let fits = |record: &Record| match (record.key, &record.value) {
        (RecordKey::Node(key), RecordValue::Node(new)) => match catalog.node(key) {
            Some((_, held)) => held.info.name == new.info.name,
            None => record.version.0 > catalog.epoch().0,
        },
        _ => false,
    };
    let is_valid = records.iter().any(is_sender)
        && records.iter().all(|record| is_about(record, name) && fits(record));
    let is_new = catalog.node(number).is_none();
    (is_valid && is_new).then(|| CatalogDelta { since: Epoch(0), epoch: catalog.epoch(), records })
}

fn is_about(record: &Record, name: &NodeName) -> bool {
    let RecordValue::Node(node) = &record.value else { return false };
    node.info.name == *name || (node.info.name.id == name.id && node.state == NodeState::Left)
}
