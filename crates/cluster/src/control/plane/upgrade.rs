//! What this node says and knows about an upgrade.

use ringfort_types::request::ReadsBy;
use ringfort_types::{FeatureLevel, Monotonic};

use super::super::catalog::FORMATION_EPOCH;
use super::super::floor;
use super::super::upgrade::UpgradeState;
use super::ControlPlane;

impl ControlPlane {
    /// Keeps the feature level from rising until the upgrade is finished by a command.
    ///
    /// # Errors
    /// The stored level is too low to be held.
    pub fn hold_upgrade(&mut self) -> Result<(), String> {
        // Without a saved copy of the catalog, the map has only the level at which the cluster was formed.
        let is_saved = self.catalog.epoch() > FORMATION_EPOCH;
        if is_saved && let Some(refusal) = floor::own_hold_refusal(&self.map) {
            return Err(refusal);
        }
        let level = floor::held_level(&self.map);
        self.peers.held_level = Some(level).filter(|level| *level < FeatureLevel::NEWEST);
        Ok(())
    }

    /// Sets the way of reading that this node's configuration names, which is otherwise that of the formation. Leases keep the cluster
    /// from changing to `read_index` when its feature level rises.
    pub fn configure_reads(&mut self, reads: ReadsBy) {
        self.peers.is_lease_configured = reads == ReadsBy::Lease;
    }

    /// Whether this node's configuration names leases for reads.
    pub(crate) fn is_lease_configured(&self) -> bool {
        self.peers.is_lease_configured
    }

    /// Why this node has to stop: a hold keeps the cluster at a level that this version does not serve.
    pub(super) fn hold_refusal(&self, now: Monotonic) -> Option<String> {
        if self.peers.held_level.is_some()
            && self.reconciler.leads()
            && let Some(refusal) = floor::own_hold_refusal(&self.map)
        {
            return Some(refusal);
        }
        let life = |number| self.peers.life(now, self.me, false, number);
        let epoch = |number| Some(self.peers.status(number)?.epoch);
        floor::member_hold_refusal(&self.map, &life, &epoch)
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
