//! The identity of a data directory: the file `identity.json`, replaced atomically. Its content is defined by the `node` crate.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use ringfort_cluster::control::{Identity, IdentityContent, IdentityError as ContentError};
use ringfort_disk::{Disk, DiskError, DiskOperation, FileName};
use ringfort_types::NodeId;

use crate::shell::directory::atomic_file::{self, run};

pub(crate) const FILE: &str = "identity.json";
const FILE_NEW: &str = "identity.json.tmp";
const BYTES_MAX: usize = 1 << 20;

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// A newer format.
    #[error("{FILE}: {0}")]
    Newer(#[source] ContentError),
    /// The file is damaged, or not an identity.
    #[error(
        "{FILE} is damaged: {0}; restore it from a backup: it names the cluster and the secret that the log is read with"
    )]
    Damaged(#[source] ContentError),
    /// Another node's directory.
    #[error(
        "the data directory belongs to node {found:?}, the configuration says node.id = {configured:?}: set node.id to {found:?}, or choose another data directory"
    )]
    OtherNode {
        /// The node that it belongs to.
        found: String,
        /// The configured node.
        configured: String,
    },
    /// The cluster that it names was formed without this node.
    #[error(
        "{FILE} names a cluster that was not formed with this node and this directory: restore it from a backup"
    )]
    NotNamed,
    /// There is a log, but no identity.
    #[error(
        "the data directory holds a log but no {FILE}: restore it from a backup, or choose an empty directory"
    )]
    Missing,
}

/// Reads the identity; `None` in an empty directory. The file is synced first: a process that was killed may have left it in
/// the page cache only, and its content is a promise to other nodes.
pub(crate) fn read(disk: &mut dyn Disk) -> Result<Option<Identity>, IdentityError> {
    let files = disk.list()?;
    let file = FileName::new(FILE);
    if !files.iter().any(|(name, _)| *name == file) {
        let has_log = files.iter().any(|(name, _)| name.as_str().starts_with("log-"));
        return if has_log { Err(IdentityError::Missing) } else { Ok(None) };
    }
    run(disk, &DiskOperation::SyncData(file.clone()))?;
    run(disk, &DiskOperation::SyncDirectory)?;
    let bytes = disk.read(&file, 0, BYTES_MAX)?;
    Identity::decode(&bytes).map(Some).map_err(|error| match error {
        newer @ ContentError::Newer(_) => IdentityError::Newer(newer),
        damaged => IdentityError::Damaged(damaged),
    })
}

/// The node that a data directory belongs to, if that can be read. Does not disturb a node that runs there.
#[must_use]
pub fn node_id_of(data_dir: &Path) -> Option<NodeId> {
    match peek(data_dir)? {
        Identity::Current(content) => Some(content.name.id),
        Identity::Earlier(node) => Some(node.node_id),
    }
}

/// The identity of a data directory, if it can be read. Needs no lock.
pub(crate) fn peek(data_dir: &Path) -> Option<Identity> {
    let path = data_dir.join(FILE);
    let mut bytes = Vec::new();
    // Checked first: opening a pipe would wait for its writer.
    path.metadata().ok().filter(std::fs::Metadata::is_file)?;
    File::open(path).ok()?.take(BYTES_MAX as u64).read_to_end(&mut bytes).ok()?;
    Identity::decode(&bytes).ok()
}

/// Writes the identity atomically and durably.
pub(crate) fn write(disk: &mut dyn Disk, content: &IdentityContent) -> Result<(), IdentityError> {
    Ok(atomic_file::replace(disk, FILE, FILE_NEW, content.encode().into())?)
}

#[cfg(test)]
mod tests {
    use ringfort_disk::DiskAnswer;

    use super::*;
    use crate::shell::storage::disk::FileDisk;

    /// What an executable without checksums wrote.
    const FORMAT_1: &str = r#"{
  "format": 1,
  "node_id": "n0",
  "cluster_id": "45953bb1efb9b48622325cb59c97918a",
  "shards": 64,
  "replication_factor": 1,
  "log_salt": "84cc8625a7f3a274",
  "formed": true
}
"#;

    #[test]
    fn what_an_earlier_version_left_is_read() {
        let home = tempfile::tempdir().unwrap();
        std::fs::write(home.path().join(FILE), FORMAT_1).unwrap();
        let mut disk = FileDisk::new(home.path()).unwrap();
        let Some(Identity::Earlier(node)) = read(&mut disk).unwrap() else { panic!() };
        assert_eq!((node.shards, node.formed), (64, true));
        assert_eq!(node_id_of(home.path()), Some(node.node_id));
    }

    /// Records the operations on the disk.
    struct Noting {
        disk: FileDisk,
        done: Vec<(&'static str, Option<FileName>)>,
    }

    impl Disk for Noting {
        fn execute(&mut self, operation: &DiskOperation) -> Result<DiskAnswer, DiskError> {
            self.done.push((operation.verb(), operation.file().cloned()));
            self.disk.execute(operation)
        }
    }

    /// A node may have been killed between the rename of the file with its grant and the sync of the directory. It must not report the
    /// grant as durable after its next start before both are synced.
    #[test]
    fn what_is_found_is_made_durable_before_it_is_used() {
        let home = tempfile::tempdir().unwrap();
        std::fs::write(home.path().join(FILE), FORMAT_1).unwrap();
        let mut disk = Noting { disk: FileDisk::new(home.path()).unwrap(), done: Vec::new() };
        read(&mut disk).unwrap().unwrap();
        // The file, then the directory.
        for synced in [Some(FileName::new(FILE)), None] {
            assert!(disk.done.contains(&("sync", synced)), "{:?}", disk.done);
        }
    }

    #[test]
    fn a_file_that_is_no_identity_is_named() {
        let home = tempfile::tempdir().unwrap();
        std::fs::write(home.path().join(FILE), &FORMAT_1[..40]).unwrap();
        let mut disk = FileDisk::new(home.path()).unwrap();
        let error = read(&mut disk).unwrap_err().to_string();
        assert!(error.contains("identity.json is damaged"), "{error}");
        assert_eq!(node_id_of(home.path()), None);
        std::fs::write(home.path().join(FILE), "{\"format\": 99}").unwrap();
        let error = read(&mut disk).unwrap_err().to_string();
        assert!(error.contains("start the version that wrote it"), "{error}");
        std::fs::remove_file(home.path().join(FILE)).unwrap();
        std::fs::write(home.path().join("log-1.seg"), "").unwrap();
        assert!(matches!(read(&mut disk), Err(IdentityError::Missing)));
        assert_eq!(node_id_of(home.path()), None);
    }
}
