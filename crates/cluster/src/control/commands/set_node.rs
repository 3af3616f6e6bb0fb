//! Decides about a new zone or capacity of a node. The reconciler then moves replicas as after a join.

use super::super::catalog::{RecordKey, RecordValue};
use super::super::configured::weight;
use super::super::effect::RecordUpdate;
use super::decide::{Decision, Situation, done, nothing_to_do, unavailable, written};
use super::{CommandRefusal, NodeChange};

impl Situation<'_> {
    pub(super) fn set_node(&self, change: &NodeChange) -> Result<Decision, CommandRefusal> {
        let number = self.member(&change.node)?.number;
        let Some((version, old)) = self.catalog.node(number) else {
            return Ok(Decision::Wait(unavailable("the catalog has no record of the node yet")));
        };
        let mut new = old.clone();
        new.info.zone = change.zone.clone().unwrap_or(new.info.zone);
        new.info.capacity = change.capacity.unwrap_or(new.info.capacity);
        let (id, zone, capacity) = (&change.node, &new.info.zone.0, weight(new.info.capacity));
        let values = format!("the zone {zone} and the capacity {capacity}");
        if new == *old {
            return Ok(nothing_to_do(format!("node {id} has {values}")));
        }
        let done = done(format!("node {id} gets {values}, and replicas move accordingly"));
        let (key, value) = (RecordKey::Node(number), RecordValue::Node(new));
        Ok(Decision::Write {
            updates: vec![RecordUpdate { key, version: written(version), value }],
            done,
        })
    }
}
