//! Decides about the settings for several sites.

use ringfort_placement::Zone;
use ringfort_types::{FeatureLevel, Version, join_names};

use super::super::catalog::{RecordKey, RecordValue};
use super::super::effect::RecordUpdate;
use super::decide::{Decision, Situation, conflict, done, invalid};
use super::{CommandRefusal, SettingsChange};

impl Situation<'_> {
    /// Why these settings cannot be changed yet. Earlier versions do not know their record.
    pub(super) fn check_sites(&self, change: &SettingsChange) -> Option<Decision> {
        let is_meant = change.leader_zones.is_some();
        if !is_meant || self.map.settings().feature_level >= FeatureLevel::OPERATIONS {
            return None;
        }
        let refusal = self.check_hold(FeatureLevel::OPERATIONS);
        let refusal =
            refusal.or_else(|| self.check_versions(self.map.members().map(|member| member.number)));
        let unknown = "not every node is known to support this setting: start those that are down";
        Some(refusal.map_or_else(|| Decision::Wait(conflict(unknown)), Decision::from))
    }

    /// Completes a change of settings. `update` and `texts` are what its other parts write and say.
    pub(super) fn set_with_sites(
        &self,
        change: &SettingsChange,
        update: Option<RecordUpdate>,
        mut texts: Vec<String>,
    ) -> Result<Decision, CommandRefusal> {
        if let Some(decision) = self.check_sites(change) {
            return Ok(decision);
        }
        let mut sites = self.map.sites().clone();
        if let Some(zones) = &change.leader_zones {
            self.check_leader_zones(zones)?;
            sites.leader_zones.clone_from(zones);
            let names: Vec<_> = zones.iter().map(|zone| &*zone.0).collect();
            texts.push(match names[..] {
                [] => "leaders are spread over all zones".into(),
                _ => format!("leaders prefer the zone {}", names.join(", then ")),
            });
        }
        let mut updates = Vec::from_iter(update);
        if sites != *self.map.sites() {
            let key = RecordKey::Sites;
            let version = self.catalog.get(key).map_or(Version::ABSENT, |(version, _)| version);
            updates.push(RecordUpdate { key, version, value: RecordValue::Sites(sites) });
        }
        let done = done(texts.join("; "));
        Ok(if updates.is_empty() {
            Decision::Answer(Ok(done))
        } else {
            Decision::Write { updates, done }
        })
    }

    fn check_leader_zones(&self, zones: &[Zone]) -> Result<(), CommandRefusal> {
        let known = self.map.zones();
        for (position, zone) in zones.iter().enumerate() {
            if !known.contains(zone) {
                let names: Vec<_> = known.iter().map(|zone| &*zone.0).take(20).collect();
                return Err(invalid(format!(
                    "no node is in the zone {:.64}; the cluster has {}",
                    zone.0.escape_debug().to_string(),
                    join_names(&names, "and")
                )));
            }
            if zones[..position].contains(zone) {
                return Err(invalid(format!("leader_zones names the zone {} twice", zone.0)));
            }
        }
        Ok(())
    }
}
