//! Decides when a node is given up, so that other nodes rebuild its replicas.
//!
//! ```text
//!   down for `repair_after` ──▶ given up: placement treats it as draining ──▶ learners replace its voters
//!   it answers again ─────────▶ no longer: it keeps the replicas that it still has, and their learners are removed
//! ```
//!
//! Every node measures how long the others have been down, so the time goes on when the catalog's leader changes. Only that leader acts.
//! A wrong decision costs work, but no data: each replica is replaced by a membership change of its own group.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_types::{FeatureLevel, Monotonic, NodeNumber};

use super::catalog::{CatalogCopy, NodeRecord, RecordKey, RecordValue};
use super::cluster_map::{ClusterMap, MapMember};
use super::commands::{Liveness, written};
use super::effect::RecordUpdate;

/// The time that a node was down is forgotten once it has run for this long. A node that crashes again and again is given up too.
const FORGIVEN_AFTER: Duration = Duration::from_secs(60);
/// Time between two ticks counts up to this: during a longer pause, this node saw nothing.
const STEP_MAX: Duration = Duration::from_secs(1);

/// How long the other nodes have been down.
#[derive(Clone, Debug, Default)]
pub(super) struct Absences {
    nodes: BTreeMap<NodeNumber, Absence>,
    ticked: Option<Monotonic>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Absence {
    down: Duration,
    /// How long the node has run since then.
    back: Duration,
}

impl Absences {
    /// Adds the time since the last tick. Nothing counts while most nodes are silent: then this node may be the one that is cut off.
    pub(super) fn handle_tick(
        &mut self,
        now: Monotonic,
        map: &ClusterMap,
        is_alive: impl Fn(NodeNumber) -> bool,
    ) {
        let step =
            self.ticked.replace(now).map_or(Duration::ZERO, |at| now.since(at).min(STEP_MAX));
        let expected = || map.members().filter(|member| !member.is_given_up);
        if 2 * expected().filter(|member| is_alive(member.number)).count() < expected().count() {
            return;
        }
        for member in map.members().filter(|member| !is_alive(member.number)) {
            let absence = self.nodes.entry(member.number).or_default();
            *absence = Absence { down: absence.down + step, back: Duration::ZERO };
        }
        self.nodes.retain(|node, absence| {
            absence.back += if is_alive(*node) { step } else { Duration::ZERO };
            absence.back < FORGIVEN_AFTER && map.member(*node).is_some()
        });
    }

    /// How much longer a node may be down before it is given up. `None`: nodes are never given up.
    pub(super) fn time_left(&self, map: &ClusterMap, node: NodeNumber) -> Option<Duration> {
        let settings = map.settings();
        let after = settings.balancer.repair_after();
        let after = after.filter(|_| settings.feature_level >= FeatureLevel::GOSSIP)?;
        Some(after.saturating_sub(self.nodes.get(&node).map_or(Duration::ZERO, |node| node.down)))
    }

    /// The records that the catalog's leader must write: of nodes that are to be given up, and of those that no longer are.
    pub(super) fn record_updates(
        &self,
        catalog: &CatalogCopy,
        map: &ClusterMap,
        liveness: impl Fn(NodeNumber) -> Liveness,
    ) -> Vec<RecordUpdate> {
        let update = |member: &MapMember| {
            let is_given_up = match (self.time_left(map, member.number), liveness(member.number)) {
                (None, _) | (_, Liveness::Alive) => false,
                (Some(Duration::ZERO), Liveness::Silent) => true,
                _ => member.is_given_up,
            };
            let changed = catalog.node(member.number).filter(|_| is_given_up != member.is_given_up);
            let (version, record) = changed?;
            let value = RecordValue::Node(NodeRecord { is_given_up, ..record.clone() });
            let key = RecordKey::Node(member.number);
            Some(RecordUpdate { key, version: written(version), value })
        };
        map.members().filter_map(update).collect()
    }
}
