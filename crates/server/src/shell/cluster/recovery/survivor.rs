//! The data directory of a stopped node, locked for a recovery.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use ringfort_cluster::control::{CatalogCopy, FormationRecord, Identity, IdentityContent};
use ringfort_listener::random;
use ringfort_node::host::{LogOptions, inspect_log};
use ringfort_node::lineage::LINEAGE_FILE;
use ringfort_node::recovery::{CopyHealth, Inspection, Plan, RecoveryFile, Report, inspect};
use ringfort_types::NodeNumber;

use super::execute::{recovered_catalog, way_back};
use super::files::{self, OUTDATED_MARKER, PLAN_FILE, RecoverError, about};
use super::rejoin;
use crate::options::ServerOptions;
use crate::shell::directory::data_dir::{AUTH_MARKER, DataDir};
use crate::shell::directory::lineage_files::read_refusal;
use crate::shell::directory::{cached_catalog, identity};
use crate::shell::storage::disk::FileDisk;
use crate::shell::storage::engines;

/// About this many bytes of the log are held in memory. The rest is read for one group at a time.
const LOG_BYTES_HELD: u64 = 64 << 20;

/// A surviving data directory.
pub(super) struct Survivor {
    pub(super) path: PathBuf,
    pub(super) identity: IdentityContent,
    pub(super) formation: FormationRecord,
    number: NodeNumber,
    pub(super) disk: FileDisk,
    _lock: DataDir,
}

impl Survivor {
    /// Locks a directory, and reads who it belongs to.
    pub(super) fn open(path: &Path) -> Result<Self, RecoverError> {
        let wrong = |what: &str| RecoverError::Input(about(path)(what));
        // Before the lock, which would create the directory.
        if let Err(error) = path.join(identity::FILE).metadata() {
            let file = identity::FILE;
            return Err(wrong(&format!(
                "it is not the data directory of a node ({file}: {error})"
            )));
        }
        let lock = DataDir::hold(path).map_err(|error| RecoverError::Refused(error.to_string()))?;
        let refused = |what: String| RecoverError::Refused(about(path)(what));
        let mut disk = FileDisk::new(path).map_err(|error| refused(error.to_string()))?;
        let found = identity::read(&mut disk).map_err(|error| refused(error.to_string()))?;
        let Some(Identity::Current(identity)) = found else {
            return Err(wrong("it has an earlier format: start its node once with this version"));
        };
        let number = identity.formation.number(&identity.name);
        let (Some(formation), Some(number)) = (identity.formation.formed.clone(), number) else {
            return Err(wrong("its node belongs to no cluster: leave it out"));
        };
        Ok(Self { path: path.to_owned(), identity, formation, number, disk, _lock: lock })
    }

    /// Reads all replicas.
    pub(super) fn report(&mut self) -> Result<Report, RecoverError> {
        let refused = |what: String| RecoverError::Refused(about(&self.path)(what));
        let number = self.identity.recovery.number;
        if self.identity.is_plan_pending {
            return Err(refused(format!(
                "it has the plan of recovery {number}: start its node once, which executes that, and stop it again. {}",
                way_back(&self.path, &self.identity)
            )));
        }
        if rejoin::is_decided(&self.path) {
            return Err(refused("its node was lost in a recovery: leave it out".to_owned()));
        }
        let refusal = read_refusal(&mut self.disk, self.identity.name.incarnation);
        if refusal.map_err(|error| refused(error.to_string()))?.is_some() {
            return Err(refused(
                "it is refused, and lacks acknowledged writes: leave it out, or run `ringfort cluster lift-refusal` first".to_owned(),
            ));
        }
        let report = self.read().map_err(about(&self.path)).map_err(RecoverError::Refused);
        // An engine may write files when it is opened.
        self.restore_owner().map_err(RecoverError::Refused)?;
        report
    }

    fn read(&mut self) -> Result<Report, Box<dyn std::error::Error>> {
        let Self { path, identity, formation, number, disk, .. } = self;
        let cached = recovered_catalog(path, identity, cached_catalog::read(disk)?);
        let cached = cached.filter(|copy| copy.cluster_id() == formation.cluster_id);
        let log_options =
            LogOptions { reopen_bytes_max: LOG_BYTES_HELD, ..LogOptions::new(identity.log_salt) };
        let mut log = inspect_log(disk, &log_options)?;
        let shards = formation.settings.shards;
        log.groups.retain(|group, _| group.shard().is_none_or(|shard| shard.0 < shards));
        let mut options = ServerOptions::default();
        options.node.data_dir.clone_from(path);
        let seed = random::u64()?;
        let initial_groups = match identity.formation.joined {
            Some(_) => Default::default(),
            None => formation.initial_groups(*number),
        };
        let engines = engines::existing(&options, disk, seed)?;
        let inspection =
            Inspection { formation, initial_groups: &initial_groups, engines: &engines, seed };
        let (mut copies, replicated_catalog) = inspect(disk, log, &inspection)?;
        if path.join(OUTDATED_MARKER).try_exists()? {
            // No group may count as intact: it would issue versions again that clients have seen.
            for copy in copies.values_mut().filter(|copy| copy.health == CopyHealth::Whole) {
                copy.health = CopyHealth::LogDamaged;
                "it lacks the writes since an earlier recovery".clone_into(&mut copy.damage);
            }
        }
        Ok(Report {
            name: identity.name.clone(),
            number: *number,
            recovery: identity.recovery,
            had_authentication: path.join(AUTH_MARKER).try_exists()?,
            cached_catalog: cached.unwrap_or_else(|| CatalogCopy::initial(formation)),
            replicated_catalog,
            copies,
        })
    }

    /// Whether the directory has taken this plan.
    pub(super) fn has(&self, plan: &Plan) -> bool {
        self.formation.cluster_id == plan.catalog.cluster_id()
            && self.identity.recovery == plan.record.id
    }

    /// Stores a plan for the next start. The new identity is the commit point: a plan that it does not name has no effect.
    pub(super) fn take(&mut self, plan: &Plan) -> Result<(), String> {
        if !self.has(plan) {
            files::write(&self.path.join(PLAN_FILE), &plan.encode())?;
            (self.identity.recovery, self.identity.is_plan_pending) = (plan.record.id, true);
            identity::write(&mut self.disk, &self.identity).map_err(about(&self.path))?;
        }
        self.restore_owner()
    }

    /// Gives files that root has created to the owner of the directory, as whom the node runs.
    pub(super) fn restore_owner(&self) -> Result<(), String> {
        let owner = self.path.metadata().map_err(about(&self.path))?;
        if owner.uid() == 0 || !rustix::process::geteuid().is_root() {
            return Ok(());
        }
        give_files(&self.path, &owner, true).map_err(about(&self.path))
    }
}

/// Changes the owner of a node's files that belong to root. Links are left alone, and so are other files beside the node's.
fn give_files(directory: &Path, owner: &Metadata, is_top: bool) -> io::Result<()> {
    const WRITTEN: [&str; 6] =
        ["LOCK", identity::FILE, LINEAGE_FILE, PLAN_FILE, "tables", "rocksdb"];
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        if is_top && WRITTEN.iter().all(|name| entry.file_name() != *name) {
            continue;
        }
        let found = entry.metadata()?;
        if found.uid() == 0 && (found.is_dir() || found.is_file() && found.nlink() == 1) {
            lchown(entry.path(), Some(owner.uid()), Some(owner.gid()))?;
        }
        if found.is_dir() {
            give_files(&entry.path(), owner, false)?;
        }
    }
    Ok(())
}
