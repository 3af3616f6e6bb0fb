//! Decides when a node is given up, so that other nodes rebuild its replicas.
//!
//! ```text
//!   down for `repair_after` ──▶ given up: placement treats it as draining ──▶ learners replace its voters
//!   it answers again ─────────▶ no longer: it keeps the replicas that it still has, and their learners are removed
//! ```
//!
//! A [stuck](Stuck) node counts as down.
//!
//! Every node measures how long the others have been down, so the time goes on when the catalog's leader changes. Only that leader acts.
//! The time stands still while [a whole zone is down](ClusterMap::in_lost_zones), so its nodes can return one after the other.
//! A wrong decision costs work, but no data: each replica is replaced by a membership change of its own group.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringfort_types::{Monotonic, NodeNumber};

use super::catalog::{CatalogCopy, NodeRecord, RecordKey, RecordValue};
use super::cluster_map::{ClusterMap, MapMember};
use super::commands::{Liveness, written};
use super::effect::RecordUpdate;

/// The time that a node was down is forgotten once it has run for this long, or for `repair_after` if that is shorter. A node that
/// crashes again and again is therefore given up too.
const FORGIVEN_AFTER: Duration = Duration::from_secs(60);
/// Time between two ticks counts up to this: during a longer pause, this node saw nothing.
const STEP_MAX: Duration = Duration::from_secs(1);

/// The nodes that answer, but whose replicas make no progress.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stuck {
    pub(crate) nodes: BTreeSet<NodeNumber>,
    /// False while half of the nodes are stuck or down. Nodes are then neither given up nor taken back.
    pub(crate) are_repaired: bool,
}

impl Stuck {
    /// The liveness of a node, as far as repairs are concerned.
    pub(super) fn adjust(&self, node: NodeNumber, liveness: Liveness) -> Liveness {
        match self.nodes.contains(&node) {
            true if self.are_repaired => Liveness::Silent,
            true => Liveness::Unknown,
            false => liveness,
        }
    }
}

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
    /// How often the node has returned after being down for too long.
    returns: u32,
}

impl Absences {
    /// Adds the time since the last tick. Nothing counts while most nodes are silent and the catalog has no known leader: then this node may
    /// be the one that is cut off.
    pub(super) fn handle_tick(
        &mut self,
        now: Monotonic,
        map: &ClusterMap,
        has_leader: bool,
        is_alive: impl Fn(NodeNumber) -> bool,
    ) {
        let step =
            self.ticked.replace(now).map_or(Duration::ZERO, |at| now.since(at).min(STEP_MAX));
        let alive = map.members().filter(|member| is_alive(member.number)).count();
        if !has_leader && 2 * alive < map.members().count() {
            return;
        }
        let held = map.in_lost_zones(|node| !is_alive(node));
        for member in map.members().filter(|member| !is_alive(member.number)) {
            let step = if held.contains(&member.number) { Duration::ZERO } else { step };
            let absence = self.nodes.entry(member.number).or_default();
            (absence.down, absence.back) = (absence.down + step, Duration::ZERO);
        }
        let after = map.settings().balancer.repair_after().unwrap_or(Duration::MAX);
        self.nodes.retain(|node, absence| {
            if is_alive(*node) && !step.is_zero() {
                absence.returns += u32::from(absence.back.is_zero() && absence.down >= after);
                absence.back += step;
            }
            absence.back < FORGIVEN_AFTER.min(after) && map.member(*node).is_some()
        });
    }

    /// How much longer a node may be down before it is given up. `None`: nodes are never given up.
    pub(super) fn time_left(&self, map: &ClusterMap, node: NodeNumber) -> Option<Duration> {
        let after = map.settings().balancer.repair_after()?;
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
                // A dead node stays given up when repairs are switched off. Otherwise it would be promised its share again.
                (None, Liveness::Alive) => false,
                // Otherwise a copy that takes longer than one outage would never be completed.
                (_, Liveness::Alive) => {
                    let absence = self.nodes.get(&member.number);
                    member.is_given_up && absence.is_some_and(|absence| absence.returns > 1)
                }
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
