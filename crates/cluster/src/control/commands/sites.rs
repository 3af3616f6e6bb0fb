//! Decides about the settings for several sites.

use std::time::Duration;

use ringfort_placement::Zone;
use ringfort_types::{Version, format_duration, join_names};

use super::super::catalog::{RecordKey, RecordValue};
use super::super::effect::RecordUpdate;
use super::super::sites::Timing;
use super::decide::{Decision, Situation, done, invalid};
use super::{CommandRefusal, SettingsChange};

/// The longest lease, which is fixed at the formation, must last for at least this many heartbeats.
const HEARTBEATS_PER_LEASE_MIN: u32 = 3;

impl Situation<'_> {
    /// Completes a change of settings. `update` and `texts` are what its other parts write and say.
    pub(super) fn set_with_sites(
        &self,
        change: &SettingsChange,
        update: Option<RecordUpdate>,
        mut texts: Vec<String>,
    ) -> Result<Decision, CommandRefusal> {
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
        if change.heartbeat_ms.or(change.election_timeout_ms).is_some() {
            let timing = self.new_timing(change)?;
            sites.timing = Some(timing);
            texts.push(format!(
                "the heartbeat is {} and the election timeout {}",
                format_duration(timing.heartbeat),
                format_duration(timing.election_timeout)
            ));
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

    fn new_timing(&self, change: &SettingsChange) -> Result<Timing, CommandRefusal> {
        let old = self.map.timing();
        let new = Timing {
            heartbeat: change.heartbeat_ms.map_or(old.heartbeat, Duration::from_millis),
            election_timeout: change
                .election_timeout_ms
                .map_or(old.election_timeout, Duration::from_millis),
        };
        let [heartbeat, timeout] = [new.heartbeat, new.election_timeout].map(format_duration);
        if !new.is_valid() {
            return Err(invalid(format!(
                "the heartbeat is at least 10ms, and the election timeout at least five heartbeats and at most 60s; got {heartbeat} and {timeout}"
            )));
        }
        let formed = self.map.settings().election_timeout;
        if new.heartbeat > formed / HEARTBEATS_PER_LEASE_MIN {
            return Err(invalid(format!(
                "the heartbeat is at most {}, because leases never outlast the election timeout of {} with which the cluster was formed; got {heartbeat}",
                format_duration(formed / HEARTBEATS_PER_LEASE_MIN),
                format_duration(formed)
            )));
        }
        Ok(new)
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
