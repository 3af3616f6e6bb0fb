//! Reopens the log and the copy of the catalog, and divides their content among the workers.

use std::sync::Arc;

use ringfort_cluster::control::ControlPlane;
use ringfort_listener::{clock, random};
use ringfort_node::host::{FileLog, Guards, LogOptions, TableStore, reopen};
use ringfort_node::{
    OpenError, OpenOptions, Opened, WorkerPart, expected_groups, open, split_by_worker,
};
use ringfort_types::Levels;
use tokio::sync::watch;

use crate::node_info::NodeInfo;
use crate::options::ServerOptions;
use crate::phase::Phase;
use crate::shell::cluster::recovery::execute::{
    self, execute_plan, kept_with_damage, recovered_catalog,
};
use crate::shell::cluster::recovery::keep::keep_old_data;
use crate::shell::cluster::refusals::Refusals;
use crate::shell::cluster::upgrade;
use crate::shell::directory::cached_catalog;
use crate::shell::directory::data_dir::AUTH_MARKER;
use crate::shell::directory::identity::IdentityError;
use crate::shell::directory::lineage_files::start_ledger;
use crate::shell::settings::{Sizes, log_options, raft_settings, worker_config};
use crate::shell::start::bootstrap::Membership;
use crate::shell::start::start_error::{StartError, system};
use crate::shell::start::startup_warnings::{configured, warnings};
use crate::shell::storage::disk::FileDisk;
use crate::shell::storage::engines::Engines;
use crate::shell::storage::memory::MemoryMonitor;

/// If memory is scarce, about this many bytes of the log are read at once.
const LOADED_BYTES_MAX: u64 = 16 << 20;

/// What a node has before its first worker starts.
pub(crate) struct Reopened {
    pub(crate) log: FileLog,
    pub(crate) parts: Vec<WorkerPart>,
    pub(crate) opener: WorkerOpener,
    pub(crate) control: ControlPlane,
    pub(crate) info: NodeInfo,
    pub(crate) tables: Option<Arc<dyn TableStore>>,
    pub(crate) refusals: Refusals,
}

/// Reopens a node of a cluster from its data directory.
pub(crate) fn reopen_node(
    options: &ServerOptions,
    disk: &mut FileDisk,
    membership: &mut Membership,
    phase: &watch::Sender<Phase>,
    memory: &MemoryMonitor,
) -> Result<Reopened, StartError> {
    let Membership { identity, record, number, boot, .. } = &*membership;
    if identity.is_plan_pending {
        keep_old_data(&options.node.data_dir, identity).map_err(StartError::Recovery)?;
    }
    let data_dir = &options.node.data_dir;
    let cached = recovered_catalog(data_dir, identity, cached_catalog::read(disk)?);
    let mut control = ControlPlane::new(*number, record.clone(), cached).map_err(|error| {
        StartError::Setting { setting: "identity.json", reason: error.to_string() }
    })?;
    configure_upgrade(&mut control, options)?;
    let shards = record.settings.shards;
    let seed = random::u64().map_err(system("random bytes"))?;
    let mut engines = Engines::open(options, disk, seed)?;
    engines.set_known_damaged(kept_with_damage(&options.node.data_dir, identity, *number));
    let log_options = LogOptions {
        log_bytes_target: options.storage.log_bytes.max(engines.log_bytes(disk)?),
        salt: identity.log_salt,
        reopen_bytes_max: memory.reopen_bytes(),
        ..log_options(options, shards)
    };
    let (log, reopened) = reopen(disk, log_options, clock::now())?;
    let is_guarded = data_dir.join(AUTH_MARKER).try_exists();
    control.presume_authentication(is_guarded.map_err(system("the data directory"))?);
    let initial_groups =
        expected_groups(membership.initial_groups(), *number, control.map(), &reopened);
    let sizes = Sizes::of(options, &log_options);
    let open_options = OpenOptions {
        shards,
        workers: options.worker_count(),
        created_groups: identity.created_groups,
        initial_groups: Arc::new(initial_groups),
        worker: worker_config(options, (*number, *boot), shards, &sizes),
        raft: raft_settings(&record.settings, options),
        levels: Levels::active(control.map().settings().feature_level),
        guards: Guards::default(),
        seed,
        loaded_bytes_max: LOADED_BYTES_MAX,
        machine_boot: clock::machine_boot().map(|boot| boot ^ identity.name.incarnation.0),
    };
    let (mut parts, findings) = split_by_worker(reopened, &open_options);
    report(&findings);
    engines.convert(options, disk, &mut parts, &|done, all| {
        phase.send_replace(Phase::Converting { done, all });
    })?;
    phase.send_replace(Phase::Opening);
    if identity.is_plan_pending {
        let opened = execute::Opened { log, parts, engines };
        execute_plan(data_dir, disk, membership, opened, seed).map_err(StartError::Recovery)?;
        return reopen_node(options, disk, membership, phase, memory);
    }
    let addresses = membership.formation.me.addresses();
    control.handle_own_addresses(clock::now(), *boot, addresses);
    let configured = configured(control.map(), *number, options)?;
    let info = NodeInfo {
        diagnostics: options.diagnostics.clone(),
        node_id: identity.name.id.clone(),
        number: *number,
        cluster_id: record.cluster_id,
        data_dir: options.node.data_dir.clone(),
        limits: sizes.limits,
        shards: record.settings.shards,
        inflight_bytes: options.limits.inflight_bytes,
        segment_bytes: options.storage.segment_bytes,
        engine: options.storage.engine,
        evicts: options.storage.when_full == crate::options::WhenFull::Evict,
        has_backup_target: options.backup.target.is_some(),
        has_backup_key: options.backup.key_file.is_some(),
        has_health_listener: options.listen.health.is_some(),
        shows_stream_names: options.server.stream_names_in_metrics,
        warnings: warnings(control.map(), options, &sizes),
        configured,
    };
    let has_peers = control.map().members().nth(1).is_some();
    let ledger = start_ledger(disk, identity, *boot, has_peers).map_err(IdentityError::from)?;
    let me = &membership.formation.me;
    let is_at_first_address = record.founders.iter().any(|it| it.peer == me.peer);
    let refusals = Refusals::new(
        ledger,
        identity.name.clone(),
        data_dir.clone(),
        disk.clone(),
        is_at_first_address,
    );
    disk.note_needed_files().map_err(system("the data directory"))?;
    let tables = engines.tables();
    let opener = WorkerOpener { options: open_options, engines };
    Ok(Reopened { log, parts, opener, control, info, tables, refusals })
}

/// Logs findings of the reopening.
pub(crate) fn report(findings: &[String]) {
    for finding in findings {
        tracing::warn!("{finding}");
    }
}

/// Opens workers over their parts.
#[derive(Clone)]
pub(crate) struct WorkerOpener {
    options: OpenOptions,
    engines: Engines,
}

impl WorkerOpener {
    /// Opens one worker. Runs on the worker's own thread, so that the data is in that thread's memory.
    pub(crate) fn open(&self, disk: &mut FileDisk, part: WorkerPart) -> Result<Opened, OpenError> {
        let engine = self.engines.engine(disk);
        // Other nodes on this machine may need the core: see `give_way` in `disk.rs`.
        let give_way = &mut std::thread::yield_now;
        open(disk, part, &self.options, clock::now(), engine, give_way)
    }
}

/// Tells the control plane what the configuration says about a rise of the feature level.
fn configure_upgrade(
    control: &mut ControlPlane,
    options: &ServerOptions,
) -> Result<(), StartError> {
    control.configure_reads(options.raft.reads);
    if options.cluster.hold_upgrade {
        let refused = |reason| StartError::Setting { setting: "cluster.hold_upgrade", reason };
        control.hold_upgrade().map_err(refused)?;
        upgrade::log_hold(control);
    }
    Ok(())
}
