//! Decides about the end of an upgrade.

use ringfort_types::{FeatureLevel, NodeId, NodeNumber, join_names};

use super::super::catalog::{RecordKey, RecordValue};
use super::super::effect::RecordUpdate;
use super::super::upgrade::{UpgradeState, is_lease_configured};
use super::CommandRefusal;
use super::decide::{Decision, Situation, conflict, done, nothing_to_do, unavailable};

impl Situation<'_> {
    /// Raises the feature level to the newest one, if all nodes run and support it.
    pub(super) fn finish_upgrade(&self) -> Decision {
        let Some((version, RecordValue::Settings(settings))) =
            self.catalog.get(RecordKey::Settings)
        else {
            return Decision::Wait(unavailable("the catalog has no settings yet"));
        };
        let (active, newest) = (settings.feature_level, FeatureLevel::NEWEST);
        if active >= newest {
            return nothing_to_do(format!(
                "the upgrade is finished: the feature level is {active}"
            ));
        }
        if let Some(refusal) =
            self.check_versions(newest, self.map.members().map(|member| member.number))
        {
            return refusal.into();
        }
        // A node that does not run may come back with the version that it had before.
        let silent = UpgradeState::of(self.map, self.nodes).waits_for;
        if !silent.is_empty() {
            let silent: Vec<_> = silent.iter().map(NodeId::as_str).collect();
            return Decision::Wait(conflict(format!(
                "all nodes must run when an upgrade is finished: start or remove {}",
                join_names(&silent, "and")
            )));
        }
        let value = RecordValue::Settings(
            settings.raised_to(newest, is_lease_configured(self.map, self.nodes)),
        );
        let done = done(format!(
            "the feature level rises from {active} to {newest}, and no node can return to an earlier version"
        ));
        Decision::Write {
            updates: vec![RecordUpdate { key: RecordKey::Settings, version, value }],
            done,
        }
    }

    /// Refuses a change of the way of reading while a node may run a version that would ignore that change.
    pub(super) fn check_reads_can_change(&self) -> Result<(), CommandRefusal> {
        let (active, needed) = (self.map.settings().feature_level, FeatureLevel::READS_SETTING);
        if active < needed {
            return Err(conflict(format!(
                "reads can be set from feature level {needed} on, and the cluster has level {active}: upgrade all nodes, and run `ringfort cluster upgrade finish` if the upgrade is held"
            )));
        }
        Ok(())
    }

    /// Whether the feature level rises without this member: all others permit a higher level.
    pub(super) fn is_last_to_keep_level(&self, id: &NodeId) -> bool {
        let others = self.map.members().filter(|member| member.info.name.id != *id);
        self.map.settings().feature_level < FeatureLevel::NEWEST
            && self.map.member_by_id(id).is_some()
            && others
                .map(|member| (self.nodes)(member.number).level)
                .all(|level| level > Some(self.map.settings().feature_level))
    }

    /// The refusal if one of these nodes runs a version that lacks the `needed` level.
    pub(super) fn check_versions(
        &self,
        needed: FeatureLevel,
        mut nodes: impl Iterator<Item = NodeNumber>,
    ) -> Option<CommandRefusal> {
        let earlier = nodes.find(|node| (self.nodes)(*node).runs_version_below(needed))?;
        let (id, version) = (self.map.name_of(earlier)?, (self.nodes)(earlier).version);
        Some(conflict(format!("node {id} runs version {version}: upgrade it first")))
    }
}
