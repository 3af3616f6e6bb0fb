//! The settings of a cluster over several sites. They are the catalog's record `sites`, which exists once one of them was set.

use ringfort_placement::Zone;
use ringfort_proto::cluster as pb;

/// The settings of a cluster over several sites.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SiteSettings {
    /// The zones in which leaders should be, the best first. Empty: all are equal.
    pub leader_zones: Vec<Zone>,
}

impl SiteSettings {
    pub(super) fn to_wire(&self) -> pb::SitesRecord {
        pb::SitesRecord { leader_zones: put_zones(&self.leader_zones) }
    }

    pub(super) fn from_wire(record: pb::SitesRecord) -> Self {
        Self { leader_zones: get_zones(record.leader_zones) }
    }
}

pub(super) fn put_zones(zones: &[Zone]) -> Vec<String> {
    zones.iter().map(|zone| zone.0.to_string()).collect()
}

pub(super) fn get_zones(names: Vec<String>) -> Vec<Zone> {
    names.into_iter().map(|name| Zone(name.into())).collect()
}
