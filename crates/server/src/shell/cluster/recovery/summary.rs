//! A plan as an operator sees it.

use ringfort_cluster::control::CatalogCopy;
use ringfort_node::recovery::{CopyHealth, GroupOutcome, GroupPlan, Plan, ReplicaCopy};
use ringfort_types::{ClusterId, GroupId, NodeId, NodeNumber, ShardId};

#[derive(Clone, Debug)]
pub struct RecoverySummary {
    pub cluster_id: ClusterId,
    /// The recovery number.
    pub number: u32,
    /// The nodes that stay.
    pub survivors: Vec<NodeId>,
    /// The nodes that are removed.
    pub lost: Vec<NodeId>,
    /// Lost nodes whose address accepts connections without answering.
    pub silent: Vec<NodeId>,
    /// Survivors whose directories were not given. Each needs the plan.
    pub elsewhere: Vec<NodeId>,
    /// The catalog first, then all shards in order.
    pub groups: Vec<GroupSummary>,
    /// The role as `GET /v1/mirror` names it, and what to do after the start. `None` if no survivor knows of a mirror.
    pub role: Option<(&'static str, String)>,
}

/// What a shard or the catalog may have lost.
#[derive(Clone, Debug)]
pub struct GroupSummary {
    /// `None`: the catalog.
    pub shard: Option<ShardId>,
    /// `intact`: it has lost nothing. `rebuilt`: it continues from its first copy. `emptied`: it has lost everything.
    pub outcome: &'static str,
    /// The surviving copies, the best one first.
    pub copies: Vec<CopySummary>,
    /// The nodes whose copies are lost.
    pub lost: Vec<NodeId>,
}

/// A surviving copy.
#[derive(Clone, Debug)]
pub struct CopySummary {
    /// Where it is.
    pub node: NodeId,
    /// `whole`, `log_damaged`, `store_damaged` or `unusable`.
    pub health: &'static str,
    /// Describes the damage. Empty if there is none.
    pub damage: String,
    /// The index of its last entry.
    pub last_index: u64,
    /// The term of that entry.
    pub last_term: u64,
    /// How many of its last entries are not known to be committed.
    pub unconfirmed: u64,
    /// The version of its last write.
    pub last_version: u64,
    /// The number of its keys.
    pub keys: u64,
}

impl RecoverySummary {
    pub(super) fn of(plan: &Plan, silent: Vec<NodeId>, elsewhere: Vec<NodeId>) -> Self {
        let group = |(group, planned): (&GroupId, &GroupPlan)| GroupSummary {
            shard: group.shard(),
            outcome: match planned.outcome {
                GroupOutcome::Intact => "intact",
                GroupOutcome::Rebuilt => "rebuilt",
                GroupOutcome::Emptied => "emptied",
            },
            copies: planned.copies.iter().filter_map(|of| copy(plan, of)).collect(),
            lost: ids(&plan.catalog, &planned.lost),
        };
        Self {
            cluster_id: plan.catalog.cluster_id(),
            number: plan.record.id.number,
            survivors: ids(&plan.catalog, &plan.record.survivors),
            lost: ids(&plan.catalog, &plan.record.lost),
            silent,
            elsewhere,
            groups: plan.groups.iter().map(group).collect(),
            role: plan.role.as_ref().map(|role| {
                role.advice().unwrap_or_else(|refusal| ("unknown", refusal.detail.into_owned()))
            }),
        }
    }
}

fn copy(plan: &Plan, (node, copy): &(NodeNumber, ReplicaCopy)) -> Option<CopySummary> {
    Some(CopySummary {
        node: ids(&plan.catalog, &[*node]).pop()?,
        health: match copy.health {
            CopyHealth::Whole => "whole",
            CopyHealth::LogDamaged => "log_damaged",
            CopyHealth::StoreDamaged => "store_damaged",
            CopyHealth::Unusable => "unusable",
        },
        damage: copy.damage.clone(),
        last_index: copy.last.index.0,
        last_term: copy.last.term.0,
        unconfirmed: copy.unconfirmed,
        last_version: copy.revision.0,
        keys: copy.keys,
    })
}

pub(super) fn ids(catalog: &CatalogCopy, nodes: &[NodeNumber]) -> Vec<NodeId> {
    let records = nodes.iter().filter_map(|number| catalog.node(*number));
    records.map(|(_, record)| record.info.name.id.clone()).collect()
}
