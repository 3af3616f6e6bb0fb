//! Settings of the whole cluster. The configuration of the nodes counts only when the cluster is formed; from then on the
//! catalog contains the settings.

use std::time::Duration;

use ringfort_placement::{ReplicationFactor, ReplicationFactorError};
use ringfort_types::limits::SHARDS_MAX;
use ringfort_types::request::ReadsBy;
use ringfort_types::{FeatureLevel, format_duration};

/// The minimum election timeout, in heartbeats.
const HEARTBEATS_PER_ELECTION_MIN: u32 = 3;
/// The longest heartbeat interval and election timeout, in milliseconds.
const TIMING_MS_MAX: u64 = 600_000;

/// How long a node may be down before other nodes rebuild its replicas, unless the cluster has a setting. It is longer than a restart
/// of a machine takes.
pub const REPAIR_AFTER: Duration = Duration::from_secs(600);

/// How replicas move between nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct BalancerSettings {
    /// Replicas are created only where a shard lacks some.
    pub is_paused: bool,
    /// How many bytes of snapshots each node sends per second. 0: as configured on the node.
    pub bytes_per_second: u64,
    /// How many shards a node receives at the same time. 0: [`MOVES_MAX`](super::MOVES_MAX).
    pub moves_max: u32,
    /// How long a node may be down before other nodes rebuild its replicas, in milliseconds. `None`: [`REPAIR_AFTER`]. 0: for ever.
    pub repair_after_ms: Option<u64>,
}

impl BalancerSettings {
    /// How long a node may be down before other nodes rebuild its replicas. `None`: for ever.
    #[must_use]
    pub fn repair_after(&self) -> Option<Duration> {
        let after = self.repair_after_ms.map_or(REPAIR_AFTER, Duration::from_millis);
        (!after.is_zero()).then_some(after)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClusterSettings {
    /// The number of shards, 1 to 4,096. It never changes.
    pub shards: u32,
    /// The number of replicas that each shard should have.
    pub replication_factor: ReplicationFactor,
    /// The interval between the heartbeats of a leader, in whole milliseconds.
    pub heartbeat: Duration,
    /// How long a follower waits for its leader before it starts an election, in whole milliseconds. At least three
    /// heartbeats.
    pub election_timeout: Duration,
    /// How leaders confirm linearizable reads.
    pub reads: ReadsBy,
    /// The active feature level. Leaders add it to their proposals.
    pub feature_level: FeatureLevel,
    /// How replicas move.
    pub balancer: BalancerSettings,
    /// The flags of the keyspace events that Redis subscribers get. 0: there are none.
    pub keyspace_events: u16,
}

/// Why settings are invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// The number of shards is out of range.
    #[error("a cluster must have 1 to {SHARDS_MAX} shards; got {0}")]
    Shards(u32),
    /// The replication factor is out of range.
    #[error(transparent)]
    ReplicationFactor(#[from] ReplicationFactorError),
    /// The heartbeat interval or the election timeout is out of range.
    #[error(
        "heartbeat and election timeout must be whole milliseconds: the heartbeat at least 1 ms, the election timeout at least three heartbeats and at most 10 minutes; got {heartbeat_ms} ms and {election_timeout_ms} ms"
    )]
    Timing {
        /// The heartbeat interval.
        heartbeat_ms: u64,
        election_timeout_ms: u64,
    },
    /// This version does not know the feature level.
    #[error(
        "feature level {0} is unknown: this version of ringfort supports levels 1 to {newest}; start a newer version",
        newest = FeatureLevel::NEWEST
    )]
    FeatureLevel(FeatureLevel),
}

impl ClusterSettings {
    /// Checks the range of each setting.
    ///
    /// # Errors
    /// A value is out of range, or the feature level belongs to a newer version.
    pub fn check(&self) -> Result<(), SettingsError> {
        if self.shards == 0 || self.shards > SHARDS_MAX {
            return Err(SettingsError::Shards(self.shards));
        }
        let (heartbeat_ms, election_timeout_ms) =
            (millis(self.heartbeat), millis(self.election_timeout));
        let least = heartbeat_ms.saturating_mul(u64::from(HEARTBEATS_PER_ELECTION_MIN));
        let timing = least..=TIMING_MS_MAX;
        let is_whole = |duration: Duration| duration == Duration::from_millis(millis(duration));
        let whole = is_whole(self.heartbeat) && is_whole(self.election_timeout);
        if heartbeat_ms == 0 || !whole || !timing.contains(&election_timeout_ms) {
            return Err(SettingsError::Timing { heartbeat_ms, election_timeout_ms });
        }
        if !(1..=FeatureLevel::NEWEST.0).contains(&self.feature_level.0) {
            return Err(SettingsError::FeatureLevel(self.feature_level));
        }
        Ok(())
    }

    /// These settings at a higher feature level. A cluster stops trusting clocks as soon as its level permits that change, unless a
    /// node's configuration names leases.
    pub(super) fn raised_to(mut self, level: FeatureLevel, is_lease_configured: bool) -> Self {
        let permits_change = |level| level >= FeatureLevel::READS_SETTING;
        if permits_change(level) && !permits_change(self.feature_level) && !is_lease_configured {
            self.reads = ReadsBy::ReadIndex;
        }
        Self { feature_level: level, ..self }
    }

    /// Compares the settings with a node's configuration. Returns one warning for each difference, for `cluster status`.
    #[must_use]
    pub fn warnings(&self, configured: &Self) -> Vec<String> {
        let timing = |duration| format_duration(duration);
        let rows = [
            ("cluster.shards", configured.shards.to_string(), self.shards.to_string()),
            (
                "cluster.replication_factor",
                configured.replication_factor.get().to_string(),
                self.replication_factor.get().to_string(),
            ),
            ("raft.heartbeat", timing(configured.heartbeat), timing(self.heartbeat)),
            (
                "raft.election_timeout",
                timing(configured.election_timeout),
                timing(self.election_timeout),
            ),
            ("raft.reads", configured.reads.as_str().into(), self.reads.as_str().into()),
        ];
        let differ = rows.into_iter().filter(|(_, configured, cluster)| configured != cluster);
        differ
            .map(|(name, configured, cluster)| {
                let why = match name {
                    "cluster.shards" => format!("as set when it was formed: configure {cluster} and restart the node"),
                    _ => format!(
                        "which `ringfort cluster set {}={configured}` changes. Run that, or configure {cluster} and restart the node",
                        name.trim_start_matches("cluster.").trim_start_matches("raft.")
                    ),
                };
                format!(
                    "{name} is configured as {configured}, but the cluster uses {cluster}, {why}"
                )
            })
            .collect()
    }
}

/// A duration in whole milliseconds, rounded down.
pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> ClusterSettings {
        ClusterSettings {
            shards: 64,
            replication_factor: ReplicationFactor::new(3).unwrap(),
            heartbeat: Duration::from_millis(100),
            election_timeout: Duration::from_secs(1),
            reads: ReadsBy::Lease,
            feature_level: FeatureLevel(1),
            balancer: BalancerSettings::default(),
            keyspace_events: 0,
        }
    }

    #[test]
    fn values_out_of_range_are_refused() {
        assert_eq!(settings().check(), Ok(()));
        let refused = |change: fn(&mut ClusterSettings)| {
            let mut settings = settings();
            change(&mut settings);
            settings.check().unwrap_err()
        };
        assert_eq!(refused(|s| s.shards = 0), SettingsError::Shards(0));
        assert_eq!(refused(|s| s.shards = 4097), SettingsError::Shards(4097));
        let timing = |error| matches!(error, SettingsError::Timing { .. });
        assert!(timing(refused(|s| s.heartbeat = Duration::ZERO)));
        assert!(timing(refused(|s| s.heartbeat = Duration::from_millis(334))));
        assert!(timing(refused(|s| s.heartbeat = Duration::MAX)));
        assert!(timing(refused(|s| s.heartbeat = Duration::from_micros(1500))));
        assert_eq!(
            refused(|s| s.feature_level = FeatureLevel(0)),
            SettingsError::FeatureLevel(FeatureLevel(0))
        );
        let newer = FeatureLevel(FeatureLevel::NEWEST.0 + 1);
        let mut settings = settings();
        settings.feature_level = newer;
        let error = settings.check().unwrap_err();
        assert_eq!(error, SettingsError::FeatureLevel(newer));
        assert!(
            error.to_string().contains("supports levels 1 to 8; start a newer version"),
            "{error}"
        );
    }

    #[test]
    fn each_setting_that_differs_is_named_with_both_values() {
        let mut configured = settings();
        assert!(settings().warnings(&configured).is_empty());
        configured.shards = 32;
        configured.reads = ReadsBy::ReadIndex;
        let warnings = settings().warnings(&configured);
        assert_eq!(warnings.len(), 2, "{warnings:?}");
        assert!(warnings[0].contains("cluster.shards is configured as 32"), "{warnings:?}");
        assert!(warnings[0].contains("the cluster uses 64"), "{warnings:?}");
        assert!(warnings[1].contains("`ringfort cluster set reads=read_index`"), "{warnings:?}");
    }
}
