//! Compares a node's configuration with what the catalog has instead. A warning ends when its remedy has changed the catalog.

use ringfort_placement::{Capacity, Zone};
use ringfort_types::{FeatureLevel, NodeNumber};

use super::cluster_map::ClusterMap;
use super::settings::ClusterSettings;
use super::sites::Timing;

/// The settings of a node that count only when it forms or joins a cluster.
#[derive(Clone, Debug)]
pub struct Configured {
    me: NodeNumber,
    zone: Zone,
    capacity: Capacity,
    settings: ClusterSettings,
    /// The replication factor differed at the start. A later change by a command is no reason for every node to warn.
    has_other_factor: bool,
    /// The same for the way of reading, if a command could change it then.
    has_other_reads: bool,
}

impl Configured {
    /// Creates the comparison for a node that starts with this map.
    #[must_use]
    pub fn new(
        map: &ClusterMap,
        me: NodeNumber,
        zone: Zone,
        capacity: Capacity,
        settings: ClusterSettings,
    ) -> Self {
        let has_other_factor = settings.replication_factor != map.settings().replication_factor;
        let has_other_reads = settings.reads != map.settings().reads
            && map.settings().feature_level >= FeatureLevel::READS_SETTING;
        Self { me, zone, capacity, settings, has_other_factor, has_other_reads }
    }

    /// One warning with a remedy for each difference from the map.
    #[must_use]
    pub fn warnings(&self, map: &ClusterMap) -> Vec<String> {
        let mut settings = self.settings;
        if !self.has_other_factor {
            settings.replication_factor = map.settings().replication_factor;
        }
        if !self.has_other_reads {
            settings.reads = map.settings().reads;
        }
        let (formed, Timing { heartbeat, election_timeout }) = (map.settings(), map.timing());
        if settings.heartbeat == formed.heartbeat {
            settings.heartbeat = heartbeat;
        }
        if settings.election_timeout == formed.election_timeout {
            settings.election_timeout = election_timeout;
        }
        let mut warnings =
            ClusterSettings { heartbeat, election_timeout, ..*formed }.warnings(&settings);
        let Some(info) = map.member(self.me).map(|member| &member.info) else { return warnings };
        let rows = [
            ("zone", self.zone.0.to_string(), info.zone.0.to_string()),
            ("capacity", weight(self.capacity).to_string(), weight(info.capacity).to_string()),
        ];
        let differ = rows.into_iter().filter(|(_, configured, used)| configured != used);
        // A node without a zone of its own leaves it to the operator's command.
        let differ = differ
            .filter(|(name, configured, _)| (*name, configured.as_str()) != ("zone", "default"));
        warnings.extend(differ.map(|(name, configured, used)| {
            format!(
                "node.{name} is configured as {configured}, but the cluster uses {used}: run `ringfort cluster set-node {} --{name} {configured}`, or change the configuration",
                info.name.id
            )
        }));
        warnings
    }
}

/// Converts a capacity into the decimal number that the configuration uses.
pub(super) fn weight(capacity: Capacity) -> f64 {
    f64::from(capacity.hundredths()) / 100.0
}
