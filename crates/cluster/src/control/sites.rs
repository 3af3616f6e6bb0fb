//! The settings of a cluster over several sites. They are the catalog's record `sites`, which exists once one of them was set.

use std::time::Duration;

use ringfort_placement::Zone;
use ringfort_proto::cluster as pb;

use super::settings::millis;

/// The range of the heartbeat interval and of the election timeout, as in the configuration.
const HEARTBEAT_MIN: Duration = Duration::from_millis(10);
const ELECTION_TIMEOUT_MAX: Duration = Duration::from_secs(60);
const HEARTBEATS_PER_ELECTION_MIN: u32 = 5;

/// The settings of a cluster over several sites.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SiteSettings {
    /// The zones in which leaders should be, the best first. Empty: all are equal.
    pub leader_zones: Vec<Zone>,
    /// The timeouts, if they were set after the formation.
    pub timing: Option<Timing>,
}

/// The timeouts of all groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The interval between the heartbeats of a leader.
    pub heartbeat: Duration,
    /// How long a follower waits for its leader.
    pub election_timeout: Duration,
}

impl Timing {
    /// Whether these values can be set.
    pub(super) fn is_valid(self) -> bool {
        let least = self.heartbeat.saturating_mul(HEARTBEATS_PER_ELECTION_MIN);
        self.heartbeat >= HEARTBEAT_MIN
            && (least..=ELECTION_TIMEOUT_MAX).contains(&self.election_timeout)
    }
}

impl SiteSettings {
    pub(super) fn to_wire(&self) -> pb::SitesRecord {
        pb::SitesRecord {
            leader_zones: put_zones(&self.leader_zones),
            heartbeat_ms: self.timing.map_or(0, |timing| millis(timing.heartbeat)),
            election_timeout_ms: self.timing.map_or(0, |timing| millis(timing.election_timeout)),
        }
    }

    /// `None` if the timeouts are out of range.
    pub(super) fn from_wire(record: pb::SitesRecord) -> Option<Self> {
        let timing = (record.election_timeout_ms > 0).then(|| Timing {
            heartbeat: Duration::from_millis(record.heartbeat_ms),
            election_timeout: Duration::from_millis(record.election_timeout_ms),
        });
        let leader_zones = get_zones(record.leader_zones);
        timing.is_none_or(Timing::is_valid).then_some(Self { leader_zones, timing })
    }
}

pub(super) fn put_zones(zones: &[Zone]) -> Vec<String> {
    zones.iter().map(|zone| zone.0.to_string()).collect()
}

pub(super) fn get_zones(names: Vec<String>) -> Vec<Zone> {
    names.into_iter().map(|name| Zone(name.into())).collect()
}
