//! The copy of the catalog that an earlier start left in the data directory.

use ringfort_cluster::control::{CATALOG_FILE, CacheError, CatalogCopy, DeltaError, SettingsError};
use ringfort_disk::{Disk, FileName};

use crate::shell::start::start_error::StartError;

/// Longest file that is read, in bytes. The catalog of the largest cluster (4,096 shards) is much shorter.
const CATALOG_BYTES_MAX: usize = 64 << 20;

/// Reads the copy of the catalog; `None` if there is none, or if it cannot be used.
///
/// # Errors
/// The cluster has a feature level that this executable does not know. Other files of the data directory may need it too.
pub(crate) fn read(disk: &mut dyn Disk) -> Result<Option<CatalogCopy>, StartError> {
    let Some(bytes) = read_file(disk, CATALOG_FILE, CATALOG_BYTES_MAX) else { return Ok(None) };
    match CatalogCopy::decode(&bytes) {
        Ok(copy) => Ok(Some(copy)),
        Err(CacheError::Records(DeltaError::Settings(error @ SettingsError::FeatureLevel(_)))) => {
            Err(StartError::Setting { setting: CATALOG_FILE, reason: error.to_string() })
        }
        Err(error) => {
            tracing::warn!(
                "{CATALOG_FILE} cannot be used; the node fetches the catalog from other nodes: {error}"
            );
            Ok(None)
        }
    }
}

/// The bytes of a file; `None` if it does not exist or cannot be read.
fn read_file(disk: &mut dyn Disk, name: &str, bytes_max: usize) -> Option<bytes::Bytes> {
    let file = FileName::new(name);
    let exists = disk.list().ok()?.iter().any(|(found, _)| *found == file);
    if !exists {
        return None;
    }
    match disk.read(&file, 0, bytes_max) {
        Ok(bytes) => Some(bytes),
        Err(error) => {
            tracing::warn!("{name} cannot be read: {error}");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ringfort_cluster::control::{
        BalancerSettings, ClusterSettings, FormationRecord, NodeInfo, NodeName, ReadsBy,
    };
    use ringfort_node::host::{Capacity, ReplicationFactor, Zone};
    use ringfort_types::{ClusterId, FeatureLevel, Incarnation, NodeId};

    use super::*;
    use crate::shell::storage::disk::FileDisk;

    fn catalog(level: FeatureLevel) -> CatalogCopy {
        let info = NodeInfo {
            name: NodeName { id: NodeId::parse("n0").unwrap(), incarnation: Incarnation(1) },
            peer: "n0:7401".into(),
            client: "n0:7400".into(),
            zone: Zone::default(),
            capacity: Capacity::ONE,
        };
        let settings = ClusterSettings {
            shards: 4,
            replication_factor: ReplicationFactor::new(1).unwrap(),
            heartbeat: Duration::from_millis(100),
            election_timeout: Duration::from_secs(1),
            reads: ReadsBy::Lease,
            feature_level: FeatureLevel::NEWEST,
            balancer: BalancerSettings::default(),
            keyspace_events: 0,
        };
        let mut record = FormationRecord::new(ClusterId(7), settings, vec![info]).unwrap();
        record.settings.feature_level = level;
        CatalogCopy::initial(&record)
    }

    #[test]
    fn an_unknown_feature_level_prevents_a_start_and_damage_does_not() {
        let home = tempfile::tempdir().unwrap();
        let mut disk = FileDisk::new(home.path()).unwrap();
        let mut read_back = |bytes: &[u8]| {
            std::fs::write(home.path().join(CATALOG_FILE), bytes).unwrap();
            read(&mut disk)
        };
        let known = catalog(FeatureLevel::NEWEST);
        assert_eq!(read_back(&known.encode()).unwrap(), Some(known));
        assert_eq!(read_back(b"of no use").unwrap(), None);
        let newer = FeatureLevel(FeatureLevel::NEWEST.0 + 1);
        let error = read_back(&catalog(newer).encode()).unwrap_err().to_string();
        let expected = format!("catalog.bin: feature level {newer} is unknown");
        assert!(error.contains(&expected), "{error}");
        assert!(error.contains("start a newer version"), "{error}");
    }
}
