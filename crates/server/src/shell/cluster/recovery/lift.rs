//! `ringfort cluster lift-refusal`: lets a refused data directory start again (RFD 20).

use std::path::Path;

use ringfort_node::lineage::Cause;
use ringfort_types::{BootId, NodeId};

use super::files::{RecoverError, about};
use super::survivor::Survivor;
use crate::shell::directory::lineage_files::{
    read_ledger, read_refusal, remove_refusal, unix_ms, write_ledger,
};

/// A refused data directory, locked.
pub struct RefusedDirectory {
    directory: Survivor,
    cause: Cause,
}

impl RefusedDirectory {
    /// Locks a directory, and reads why it is refused.
    ///
    /// # Errors
    /// It is not the directory of a stopped node, or it is not refused.
    pub fn open(path: &Path) -> Result<Self, RecoverError> {
        let mut directory = Survivor::open(path)?;
        let refusal = read_refusal(&mut directory.disk, directory.identity.name.incarnation);
        let refusal = refusal.map_err(about(path)).map_err(RecoverError::Refused)?;
        let refusal =
            refusal.ok_or_else(|| RecoverError::Refused(about(path)("it is not refused")))?;
        Ok(Self { directory, cause: refusal.cause })
    }

    /// The node that the directory belongs to.
    #[must_use]
    pub fn node(&self) -> &NodeId {
        &self.directory.identity.name.id
    }

    /// What lifting the refusal does, as a phrase that begins with a verb.
    #[must_use]
    pub fn effect(&self) -> String {
        let id = self.node();
        match self.cause {
            Cause::Copy => format!(
                "turn this outdated copy into node {id}, and make the cluster refuse all other copies of that node. Writes that {id} has acknowledged since the copy was \
                 taken may be lost, unless all other nodes run until it has caught up. An empty directory with `--replace {id}` has no such risk"
            ),
            Cause::SecondCluster(other) => format!(
                "let {id} carry on as a cluster of its own. It has none of the data of cluster {other}, whose clients may still use its address"
            ),
        }
    }

    /// Lifts the refusal. The removal of its file comes last, so an interrupted call can be repeated.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn lift(mut self) -> Result<(), RecoverError> {
        let Survivor { path, identity, disk, .. } = &mut self.directory;
        let lifted = read_ledger(disk, identity, BootId(0))
            .and_then(|ledger| write_ledger(disk, ledger.lift(self.cause, unix_ms())))
            .map_err(about(path));
        let failed = RecoverError::Incomplete;
        lifted.and_then(|()| self.directory.restore_owner()).map_err(failed)?;
        let Survivor { path, disk, .. } = &mut self.directory;
        remove_refusal(disk).map_err(about(path)).map_err(failed)
    }
}
