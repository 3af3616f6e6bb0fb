//! What this node says and knows about an upgrade.

use ringfort_types::{FeatureLevel, Monotonic};

use super::super::upgrade::{PREVIOUS_RELEASE, UpgradeState};
use super::ControlPlane;

impl ControlPlane {
    /// Keeps the feature level from rising until the upgrade is finished by a command. `is_new`: this is the first start with the
    /// data directory, so no release before the previous one has to return to it.
    pub fn hold_upgrade(&mut self, is_new: bool) {
        let active = self.map.settings().feature_level;
        let level = if is_new { active.max(PREVIOUS_RELEASE) } else { active };
        self.peers.held_level = Some(level).filter(|level| *level < FeatureLevel::NEWEST);
    }

    /// The highest feature level that this node permits, and the one that it supports if that is higher.
    #[must_use]
    pub fn own_levels(&self) -> (FeatureLevel, Option<FeatureLevel>) {
        self.peers.own_levels()
    }

    /// How far an upgrade is, as far as this node knows.
    #[must_use]
    pub fn upgrade(&self, now: Monotonic) -> UpgradeState {
        UpgradeState::of(&self.map, &|number| self.peers.life(now, self.me, false, number))
    }
}
