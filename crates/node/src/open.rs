//! How a node starts: it opens its replicas from the reopened log and from the stores that the log
//! refers to.
//!
//! A damaged replica is closed, and all others start. Nothing is guessed: a replica whose hard state is
//! not proven, or whose store does not contain what the log says, does not serve. If its group has other
//! replicas, it is *quarantined*: it sends no messages until it is replaced under a new id.

use std::collections::BTreeMap;
use std::iter;
use std::sync::Arc;

use ringfort_cluster::control::{ClusterMap, CreatedGroups, InitialGroup, InitialGroups};
use ringfort_disk::{Disk, DiskError};
use ringfort_engine::{EngineError, Generation, Retention, StorageEngine};
use ringfort_log::{
    Base, Damage, DamageKind, GroupWrite, ReopenedGroup, ReopenedLog, SourceId, Submission,
    SubmissionId, load_payloads_of,
};
use ringfort_placement::ShardPlacement;
use ringfort_raft::{Configuration, DataLoss, Guards, Settings};
use ringfort_replica::{MachineError, stored_configuration};
use ringfort_types::{Entry, GroupId, Levels, Monotonic, NodeNumber, ReplicaId};

use crate::clocks::Clocks;
use crate::downtime::SavedReadings;
use crate::long_log::{LongLogOptions, apply_long_log};
use crate::spills;
use crate::worker::{
    ClosedGroup, RESTORE, RESTORE_LOG, ReopenedReplica, ReplicaSettings, Worker, WorkerConfig,
    has_others, name_of, reason_of,
};

/// Settings of a start.
#[derive(Clone, Debug)]
pub struct OpenOptions {
    /// The number of shards of the cluster.
    pub shards: u32,
    /// The number of workers, at least one. Shard `s` belongs to worker `s % workers`.
    pub workers: u16,
    /// The groups that an earlier start has created.
    pub created_groups: CreatedGroups,
    /// The groups that this node has held since its cluster was formed.
    pub initial_groups: Arc<InitialGroups>,
    /// Settings of each worker. `source`, `shards` and `workers` are set by [`open`].
    pub worker: WorkerConfig,
    /// Raft settings of all replicas of the cluster.
    pub raft: Settings,
    /// The active feature level according to the node's copy of the catalog, and the known levels.
    pub levels: Levels,
    /// The checks of Raft. Only tests disable some of them.
    pub guards: Guards,
    /// Random bits, new at each start and unknown to clients.
    pub seed: u64,
    /// If memory is scarce, about this many bytes of entries are read at once.
    pub loaded_bytes_max: u64,
    /// Identifies this boot of the machine together with the data directory. Monotonic times of one
    /// boot can be compared. `None`: boots cannot be distinguished.
    pub machine_boot: Option<u128>,
}

impl OpenOptions {
    /// The worker that owns a group.
    fn owner(&self, group: GroupId) -> u16 {
        let shard = group.shard().unwrap_or_default();
        u16::try_from(shard.0 % u32::from(self.workers)).unwrap_or_default()
    }

    /// How the long log of a group is applied. `initial` is the configuration if its store contains none.
    fn for_long_log(&self, initial: &Configuration) -> LongLogOptions {
        LongLogOptions {
            initial: initial.clone(),
            known: self.levels.known,
            seed: self.seed,
            loaded_bytes_max: self.loaded_bytes_max,
        }
    }

    /// Whether the cluster has this group.
    fn has_group(&self, group: GroupId) -> bool {
        group.shard().is_none_or(|shard| shard.0 < self.shards)
    }
}

/// The part of the reopened log that one worker opens.
#[derive(Debug, Default)]
pub struct WorkerPart {
    number: u16,
    pub(crate) groups: BTreeMap<GroupId, ReopenedGroup>,
    /// Why no engine has a usable copy of these stores, if the node's engine has changed.
    pub(crate) unconverted: BTreeMap<GroupId, String>,
    /// The log is complete: a group that it does not contain was never created. Otherwise the group may
    /// have been lost.
    is_complete: bool,
    /// A group that the log does not contain no longer exists, so its files can be deleted.
    missing_is_deleted: bool,
}

/// An opened worker.
pub struct Opened {
    pub worker: Worker,
    /// New groups, for [`creation_submission`].
    pub created: Vec<GroupWrite>,
    /// Findings to be shown to the operator, one line each.
    pub findings: Vec<String>,
}

/// Why a node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The engine failed for another reason than the damage of one store.
    #[error("a store cannot be opened")]
    Engine(#[from] EngineError),
}

/// The log source under which new groups are created. No worker uses it.
pub const CREATION_SOURCE: SourceId = SourceId(u16::MAX).worker();

/// The initial groups of this node without those that it holds no longer: the log does not contain them, and the
/// catalog places no replica of them here. All others that the log does not contain are lost. A learner in a complete log
/// is not: it was to be added, and does not exist yet.
#[must_use]
pub fn expected_groups(
    initial: InitialGroups,
    node: NodeNumber,
    map: &ClusterMap,
    reopened: &ReopenedLog,
) -> InitialGroups {
    let is_complete = !reopened.groups_may_be_missing && !reopened.groups.is_empty();
    let is_placed_here = |group: &GroupId| {
        let placed = map.group(*group).into_iter().flat_map(ShardPlacement::replicas);
        let mut here = placed.into_iter().filter(|replica| replica.id.node() == node);
        here.any(|replica| replica.is_voter() || !is_complete)
    };
    let is_expected =
        |group: &GroupId| reopened.groups.contains_key(group) || is_placed_here(group);
    initial.into_iter().filter(|(group, _)| is_expected(group)).collect()
}

/// Splits the reopened log into one part per worker. Also returns the findings of the log, and one for
/// each group that the cluster does not have.
#[must_use]
pub fn split_by_worker(
    reopened: ReopenedLog,
    options: &OpenOptions,
) -> (Vec<WorkerPart>, Vec<String>) {
    let ReopenedLog { groups, mut findings, groups_may_be_missing } = reopened;
    // A log without any group may have been started in place of one that is missing.
    let missing_is_deleted = !groups_may_be_missing && !groups.is_empty();
    let part = |number| WorkerPart {
        number,
        groups: BTreeMap::new(),
        unconverted: BTreeMap::new(),
        is_complete: !groups_may_be_missing,
        missing_is_deleted,
    };
    let mut parts: Vec<WorkerPart> = (0..options.workers).map(part).collect();
    for (group, reopened) in groups {
        if options.has_group(group) {
            parts[usize::from(options.owner(group))].groups.insert(group, reopened);
        } else {
            findings.push(format!(
                "the log contains group {group}, which this cluster does not have; it is ignored"
            ));
        }
    }
    (parts, findings)
}

/// Opens one worker with its part of the log. Workers can be opened concurrently, each on its own thread.
/// `between` is called after each group that the log contains, so that the host can do other work.
///
/// # Errors
/// The disk failed, or a store has a newer format. Damage is not an error: it closes the replica.
pub fn open(
    disk: &mut dyn Disk,
    part: WorkerPart,
    options: &OpenOptions,
    now: Monotonic,
    engine: Box<dyn StorageEngine>,
    between: &mut dyn FnMut(),
) -> Result<Opened, OpenError> {
    let WorkerPart { number, mut groups, mut unconverted, is_complete, missing_is_deleted } = part;
    let is_new = |group| match options.created_groups {
        CreatedGroups::None => is_complete,
        CreatedGroups::Shards => is_complete && group == GroupId::CATALOG,
        CreatedGroups::All => false,
    };
    let mut opened = Opened {
        worker: new_worker(disk, number, options, now, engine),
        created: Vec::new(),
        findings: Vec::new(),
    };
    for (group, initial) in options.initial_groups.iter() {
        if options.owner(*group) != number || groups.contains_key(group) {
            continue;
        }
        let replica = initial.replica;
        if is_new(*group) {
            opened.created.push(GroupWrite::Create { group: *group, replica });
            opened.worker.engine_mut().create(*group)?;
            let initial_configuration = initial.configuration.clone();
            let restoring =
                ReopenedReplica { replica, initial_configuration, ..ReopenedReplica::default() };
            start_replica(&mut opened, *group, restoring)?;
        } else {
            let quarantined = has_others(&initial.configuration, replica);
            let reason = reason_of(quarantined, "its log is missing", RESTORE_LOG);
            let generation = Generation(0);
            let closed = ClosedGroup { replica, reason, quarantined, in_log: false, generation };
            close(&mut opened, *group, closed);
        }
    }
    let is_memory_scarce = groups.values().any(ReopenedGroup::has_payloads_on_disk);
    while let Some((group, mut reopened)) = groups.pop_first() {
        if reopened.has_payloads_on_disk() {
            let following = iter::once(&mut reopened).chain(groups.values_mut());
            load_payloads_of(disk, following, options.loaded_bytes_max);
        }
        let unconverted = unconverted.remove(&group);
        let replays = is_memory_scarce;
        start_reopened(disk, &mut opened, (group, reopened), options, unconverted, replays)?;
        between();
    }
    spills::remove_leftovers(disk, |group| options.owner(group) == number)?;
    let missing = if missing_is_deleted { Retention::Only(Generation(0)) } else { Retention::All };
    let kept = opened.worker.replicas.kept_generations(&opened.worker.config, missing);
    let removed = opened.worker.engine_mut().remove_leftovers(disk, &kept)?;
    if removed > 0 {
        opened.findings.push(format!("{removed} files of interrupted flushes were removed"));
    }
    Ok(opened)
}

fn new_worker(
    disk: &mut dyn Disk,
    number: u16,
    options: &OpenOptions,
    now: Monotonic,
    engine: Box<dyn StorageEngine>,
) -> Worker {
    let (shards, workers) = (options.shards, options.workers);
    let config = WorkerConfig { source: SourceId(number), shards, workers, ..options.worker };
    let settings = ReplicaSettings {
        raft: Settings { spills: true, ..options.raft },
        levels: options.levels,
        keyspace_events: ringfort_request::redis::Events::default(),
        guards: options.guards,
        seed: options.seed,
        payload_bytes_target: options.worker.payload_bytes_target,
        expire_keys_max: options.worker.limits.expire_keys_max,
    };
    let clocks = Clocks::open(disk, number, options.machine_boot, shards);
    let readings = SavedReadings::open(disk, number, options.machine_boot, shards);
    Worker::new(now, config, settings, engine, (clocks, readings))
}

/// The submission that creates the new groups of all workers. It must be durable before anything else is
/// submitted. `None` if no group is new.
#[must_use]
pub fn creation_submission(created: Vec<GroupWrite>) -> Option<Submission> {
    let submission =
        |writes| Submission { source: CREATION_SOURCE, id: SubmissionId(1), writes, operations: 0 };
    (!created.is_empty()).then(|| submission(created))
}

/// Starts a replica that the log contains.
///
/// | problem | without other replicas | with other replicas |
/// | --- | --- | --- |
/// | hard state not proven | closed | quarantined |
/// | entries lost, hard state proven | closed | starts, and does not vote until a leader has sent them |
/// | entries lost that the store contains | closed | quarantined |
/// | store missing, damaged or unreadable | closed | quarantined |
///
/// A closed replica must be restored from a backup, a quarantined one is replaced. Neither sends any
/// message.
///
/// If memory is scarce, it `replays` its log at once, which frees the memory of the entries before more
/// are read. Otherwise the first turns do that, and serve requests meanwhile.
fn start_reopened(
    disk: &mut dyn Disk,
    opened: &mut Opened,
    (group, mut reopened): (GroupId, ReopenedGroup),
    options: &OpenOptions,
    unconverted: Option<String>,
    replays: bool,
) -> Result<(), OpenError> {
    let (replica, base) = (reopened.replica, reopened.base);
    let initial = options.initial_groups.get(&group);
    // A replica that was added later started blank, as a learner.
    let is_initial =
        |initial: &&InitialGroup| initial.replica == replica || replica == ReplicaId(0);
    let initial_configuration = initial.filter(is_initial).map(|group| group.configuration.clone());
    let initial_configuration = initial_configuration.unwrap_or_default();
    let (mut store, mut replayed_bytes) = (unconverted.map(Some), 0);
    if reopened.has_payloads_on_disk() && reopened.damage.is_none() && store.is_none() {
        let engine = opened.worker.engine_mut();
        let refused = open_store(disk, engine, group, base)?;
        if refused.is_none() {
            let options = options.for_long_log(&initial_configuration);
            replayed_bytes = apply_long_log(disk, engine, group, &mut reopened, &options);
        }
        store = Some(refused);
    }
    load_payloads_of(disk, [&mut reopened], u64::MAX);
    let loaded = reopened.load_payloads(disk);
    let ReopenedGroup { mut hard_state, entries, damage, .. } = reopened;
    let generation = Generation(base.generation);
    let closed = |replica, quarantined, what: &str| ClosedGroup {
        replica,
        reason: reason_of(quarantined, what, RESTORE),
        quarantined,
        in_log: true,
        generation,
    };
    let has_other_replicas =
        |replica| has_others(&initial_configuration, replica) || names_others(&entries, replica);
    if let Some(Damage { kind: DamageKind::HardStateLost, file, offset }) = &damage {
        // The reopened configuration is as doubtful as the hard state, and the id may be unknown.
        let replica = match (replica, initial) {
            (ReplicaId(0), Some(initial)) => initial.replica,
            _ => replica,
        };
        let what =
            format!("{file} is damaged at offset {offset} and records that were durable are lost");
        close(opened, group, closed(replica, has_other_replicas(replica), &what));
        return Ok(());
    }
    if let Err(error) = loaded {
        let what = format!("its log cannot be read: {error}");
        close(opened, group, closed(replica, has_other_replicas(replica), &what));
        return Ok(());
    }
    let refused = match store {
        None => open_store(disk, opened.worker.engine_mut(), group, base)?,
        Some(refused) => refused,
    };
    if let Some(what) = refused {
        close(opened, group, closed(replica, has_other_replicas(replica), &what));
        return Ok(());
    }
    let end = entries.last().map_or(base.applied.index, |entry| entry.index);
    let mut lost = DataLoss::None;
    if let Some(Damage { kind: DamageKind::EntriesLost { first, last }, file, offset }) = &damage {
        // A configuration that cannot be read closes the replica in `start_replica`.
        let stored = stored_configuration(opened.worker.engine_mut(), group).ok().flatten();
        let others = has_others(stored.as_ref().unwrap_or(&initial_configuration), replica)
            || names_others(&entries, replica);
        let what =
            format!("{file} is damaged at offset {offset} and entries {first} to {last} are lost");
        // A leader would continue after the store, which leaves a gap in the log.
        if !others || opened.worker.engine_mut().applied(group)?.index > end {
            close(opened, group, closed(replica, others, &what));
            return Ok(());
        }
        lost = DataLoss::Entries(*last);
        // After a leader has sent the entries again, a flush or the commit index shows it.
        if base.applied.index < *last && hard_state.commit < *last {
            let name = name_of(group);
            opened.findings.push(format!(
                "{name} does not vote until another replica has sent the lost entries: {what}"
            ));
        }
    }
    if replays
        && lost == DataLoss::None
        && is_alone(opened.worker.engine_mut(), group, &initial_configuration, &entries, replica)
    {
        // Its own log is a quorum.
        hard_state.commit = hard_state.commit.max(end);
    }
    let restoring =
        ReopenedReplica { replica, hard_state, base, entries, lost, initial_configuration };
    start_replica(opened, group, restoring)?;
    if replays {
        opened.worker.replay(group, replayed_bytes);
    }
    Ok(())
}

/// Whether a replica is the only member of its group, according to the newest configuration.
fn is_alone(
    engine: &dyn StorageEngine,
    group: GroupId,
    initial: &Configuration,
    entries: &[Entry],
    replica: ReplicaId,
) -> bool {
    let in_log = |entry| Configuration::of_entry(entry).ok().flatten();
    let newest = entries.iter().rev().find_map(in_log);
    // A configuration that cannot be read closes the replica in `start_replica`.
    let newest = newest.or_else(|| stored_configuration(engine, group).ok().flatten());
    newest.as_ref().unwrap_or(initial).is_alone(replica)
}

fn close(opened: &mut Opened, group: GroupId, closed: ClosedGroup) {
    opened.findings.push(format!("{} is closed: {}", name_of(group), closed.reason));
    opened.worker.replicas.add_closed(group, closed);
}

/// Whether a configuration among the entries names other replicas.
fn names_others(entries: &[Entry], replica: ReplicaId) -> bool {
    let configuration = |entry| Configuration::of_entry(entry).ok().flatten();
    entries.iter().filter_map(configuration).any(|known| has_others(&known, replica))
}

/// Opens a group's store. Returns the reason if the store does not fit the log.
pub(crate) fn open_store(
    disk: &mut dyn Disk,
    engine: &mut dyn StorageEngine,
    group: GroupId,
    base: Base,
) -> Result<Option<String>, OpenError> {
    match engine.open(disk, group, Generation(base.generation)) {
        // Generations of an engine may share files: then the store also has entries that the log still has.
        Ok(applied) if applied >= base.applied => Ok(None),
        Ok(applied) => Ok(Some(format!(
            "its store contains entries up to {}, but its log begins after {}",
            applied.index, base.applied.index
        ))),
        Err(error @ EngineError::Damaged { .. }) => Ok(Some(error.to_string())),
        Err(error) => Err(error.into()),
    }
}

/// Starts a replica on its open store. If the store has valid checksums but unreadable content, the
/// replica is closed.
fn start_replica(
    opened: &mut Opened,
    group: GroupId,
    restoring: ReopenedReplica,
) -> Result<(), OpenError> {
    let replica = restoring.replica;
    let generation = Generation(restoring.base.generation);
    let quarantined = has_others(&restoring.initial_configuration, replica)
        || names_others(&restoring.entries, replica);
    match opened.worker.stores().start_replica(group, restoring) {
        Ok(()) => Ok(()),
        Err(MachineError::Engine(error)) if !matches!(error, EngineError::Damaged { .. }) => {
            Err(error.into())
        }
        Err(error) => {
            let file = opened.worker.engine_mut().file(group, generation);
            let what = match error {
                MachineError::Engine(error) => error.to_string(),
                error => format!("{file}: {error}"),
            };
            let reason = reason_of(quarantined, &what, RESTORE);
            let closed = ClosedGroup { replica, reason, quarantined, in_log: true, generation };
            close(opened, group, closed);
            Ok(())
        }
    }
}
