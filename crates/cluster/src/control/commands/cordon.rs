//! Sets or clears the cordon of a node. The node's workers then hand over their leaderships by themselves.

use ringfort_types::NodeId;

use super::super::catalog::{NodeRecord, RecordKey, RecordValue};
use super::super::effect::RecordUpdate;
use super::CommandRefusal;
use super::decide::{Decision, Situation, done, nothing_to_do, unavailable, written};

impl Situation<'_> {
    /// Any number of nodes may be cordoned, because a cordoned node still leads the groups that no other node can lead.
    pub(super) fn cordon(
        &self,
        id: &NodeId,
        is_cordoned: bool,
    ) -> Result<Decision, CommandRefusal> {
        let number = self.member(id)?.number;
        let Some((version, old)) = self.catalog.node(number) else {
            return Ok(Decision::Wait(unavailable("the catalog has no record of the node yet")));
        };
        let effect = match (old.is_cordoned, is_cordoned) {
            (true, true) => return Ok(nothing_to_do(format!("node {id} is already cordoned"))),
            (false, false) => return Ok(nothing_to_do(format!("node {id} is not cordoned"))),
            (false, true) => "hands over its leaderships, and keeps its replicas",
            (true, false) => "may lead shards again",
        };
        let value = RecordValue::Node(NodeRecord { is_cordoned, ..old.clone() });
        let update =
            RecordUpdate { key: RecordKey::Node(number), version: written(version), value };
        Ok(Decision::Write { updates: vec![update], done: done(format!("node {id} {effect}")) })
    }
}
