//! Addresses that nodes announce, until the catalog contains them.
//!
//! ```text
//!   configuration of a node ─▶ its gossip ─▶ all other nodes connect to the new address immediately
//!                                               └─ the catalog's leader probes the recorded address
//!                                                    ├─ another process of the node answers ─▶ no change
//!                                                    └─ no process answers for a while ──────▶ new record
//! ```
//!
//! A node is identified by its id and its data directory, so it can return at any address: it connects to the
//! other nodes and announces where it is. If all nodes have moved, they find each other through their seeds, as
//! during the formation. An announcement is newer than the record that existed when it arrived, and gives way to a
//! later record, unless that only changes the node's state.
//!
//! If two processes run on copies of one data directory, the one that answers at the recorded address is the node.
//! The record therefore changes only after no process has answered there for some time. This gives a node that was
//! killed the time to restart at its recorded address.
//!
//! Other nodes pass an announcement on as a rumor, so it also reaches nodes that the announcing one cannot connect to.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_types::{BootId, Monotonic, NodeNumber, Version};

use super::catalog::{CatalogCopy, NodeRecord, RecordKey, RecordValue};
use super::cluster_map::ClusterMap;
use super::effect::RecordUpdate;
use super::formation_record::Addresses;

/// Interval between two probes of a recorded address.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// A node has moved if no process has answered at its recorded address for this long. The time is longer than a
/// service manager takes to restart a process. Only the record waits for it: other nodes already use the new address.
const MOVED_AFTER: Duration = Duration::from_secs(10);

/// Announced addresses that differ from the node's record.
#[derive(Clone, Debug, Default)]
pub(super) struct AnnouncedAddresses {
    nodes: BTreeMap<NodeNumber, Announcement>,
}

#[derive(Clone, Debug)]
struct Announcement {
    /// The version of the record that the announcement is newer than.
    version: Version,
    recorded: NodeRecord,
    addresses: Addresses,
    /// The process that announces the addresses.
    boot: BootId,
    /// When the recorded address was last probed.
    probed_at: Option<Monotonic>,
    /// The time since which no process has answered at the recorded address.
    silent_since: Option<Monotonic>,
    /// No other process of the node is at the recorded address, so the record may change.
    is_confirmed: bool,
}

impl AnnouncedAddresses {
    /// Stores the addresses that a process of a node announces. Returns whether the map changes.
    pub(super) fn announce(
        &mut self,
        node: NodeNumber,
        boot: BootId,
        addresses: Addresses,
        catalog: &CatalogCopy,
    ) -> bool {
        let Some((version, record)) = catalog.node(node) else { return false };
        if is_recorded(record, &addresses) {
            return self.nodes.remove(&node).is_some();
        }
        match self.nodes.get_mut(&node) {
            Some(known) if (known.version, &known.addresses) == (version, &addresses) => {
                let is_other = std::mem::replace(&mut known.boot, boot) != boot;
                known.is_confirmed &= !is_other;
                false
            }
            _ => {
                let announcement = Announcement {
                    version,
                    recorded: record.clone(),
                    addresses,
                    boot,
                    probed_at: None,
                    silent_since: None,
                    is_confirmed: false,
                };
                self.nodes.insert(node, announcement);
                true
            }
        }
    }

    /// Returns the recorded addresses that the catalog's leader must probe now.
    pub(super) fn due_probes(
        &mut self,
        now: Monotonic,
        catalog: &CatalogCopy,
    ) -> Vec<(NodeNumber, String)> {
        let probe = |(node, known): (&NodeNumber, &mut Announcement)| {
            let (_, record) = catalog.node(*node)?;
            if known.probed_at.is_some_and(|at| now.since(at) < PROBE_INTERVAL) {
                return None;
            }
            known.probed_at = Some(now);
            Some((*node, record.info.peer.clone()))
        };
        self.nodes.iter_mut().filter_map(probe).collect()
    }

    /// Handles the result of a probe. It is ignored if the address is no longer the recorded one.
    pub(super) fn handle_probed(
        &mut self,
        now: Monotonic,
        node: NodeNumber,
        address: &str,
        answered: Option<BootId>,
        catalog: &CatalogCopy,
    ) {
        let is_current = catalog.node(node).is_some_and(|(_, record)| record.info.peer == address);
        let Some(known) = self.nodes.get_mut(&node).filter(|_| is_current) else { return };
        match answered {
            Some(boot) => {
                known.silent_since = None;
                known.is_confirmed = boot == known.boot;
            }
            None => {
                let since = *known.silent_since.get_or_insert(now);
                known.is_confirmed = now.since(since) >= MOVED_AFTER;
            }
        }
    }

    /// Forgets the results of all probes. They are outdated when the catalog's leader changes.
    pub(super) fn forget_probes(&mut self) {
        for known in self.nodes.values_mut() {
            (known.probed_at, known.silent_since, known.is_confirmed) = (None, None, false);
        }
    }

    /// Removes announcements that are older than the node's record, unless only the node's state has changed in it.
    pub(super) fn handle_records(&mut self, catalog: &CatalogCopy) {
        self.nodes.retain(|node, known| {
            let Some((version, record)) = catalog.node(*node) else { return false };
            if version == known.version {
                return true;
            }
            let is_state = *record != known.recorded && record.info == known.recorded.info;
            (known.version, known.recorded) = (version, record.clone());
            is_state
        });
    }

    /// Puts the announced addresses into a map.
    pub(super) fn apply(&self, map: ClusterMap) -> ClusterMap {
        let nodes = self.nodes.iter();
        nodes.fold(map, |map, (node, known)| map.with_addresses(*node, &known.addresses))
    }

    /// Returns the records that the catalog's leader must write.
    pub(super) fn record_updates(&self, catalog: &CatalogCopy) -> Vec<RecordUpdate> {
        let update = |(node, known): (&NodeNumber, &Announcement)| {
            let (_, record) = catalog.node(*node).filter(|_| known.is_confirmed)?;
            let mut record = record.clone();
            record.info.peer.clone_from(&known.addresses.peer);
            record.info.client.clone_from(&known.addresses.client);
            let (key, value) = (RecordKey::Node(*node), RecordValue::Node(record));
            Some(RecordUpdate { key, version: known.version, value })
        };
        self.nodes.iter().filter_map(update).collect()
    }
}

fn is_recorded(record: &NodeRecord, addresses: &Addresses) -> bool {
    (&record.info.peer, &record.info.client) == (&addresses.peer, &addresses.client)
}
