//! The state machine of a shard. It is deterministic: state and answers depend only on the entries.
//!
//! Invariants:
//! - Every applied write increases the revision by one. It never decreases, so a key never
//!   has the same version twice.
//! - No clock is read. A key exists until a command removes it.
//! - A write with an idempotency key or a session is executed at most once while its answer is
//!   remembered. A failed condition or a key that does not suit is remembered too; a refusal is not.
//! - A failed atomic batch leaves no change.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringfort_engine::{StorageEngine, StoreSize, Value, WriteBatch};
use ringfort_raft::Configuration;
use ringfort_request::redis::Events;
use ringfort_request::{MirrorShard, RestoreState, StoredRecord, TxnId};
use ringfort_types::{
    Applied, Entry, FeatureLevel, GroupId, Monotonic, ShardId, ShardTime, Term, Version,
};
use smallvec::SmallVec;

use crate::batches;
use crate::command::{Command, PayloadReader};
use crate::database_sizes::DatabaseSizes;
use crate::key_snapshots::KeySnapshots;
use crate::layout;
use crate::locks::Locks;
use crate::meta::Meta;
use crate::orphans::Orphans;
use crate::outages::Outages;
use crate::program::Programs;
use crate::proofs::Proofs;
use crate::recording::Recording;
use crate::removals::Removals;
use crate::staged::StagedWrites;
use crate::usage::Usage;
pub use due::ExpiredKeys;
pub use error::MachineError;
pub(crate) use history::TRIM_MAX;
pub(crate) use mirror::decode_page;
pub(crate) use operate::READ_BYTES_MAX;
pub use recovery::{NewHistory, RoleChange};
pub use reply::{Answer, Reply, Unsuitable};
pub use sessions::Recalled;

mod client_locks;
mod counter;
mod database_sizes;
mod downtime;
mod due;
mod error;
mod events;
mod history;
mod identity;
mod large_answers;
mod messages;
mod mirror;
mod old_value;
mod operate;
mod patches;
mod programs;
mod quotas;
mod recorded_patches;
mod records;
mod recount;
mod recovery;
mod reply;
mod restore;
mod rounds;
mod sessions;
mod stream_recount;
mod transactions;

/// So many commands of an entry are decoded ahead, so that their keys are loaded together.
const WARMED_COMMANDS: usize = 16;

/// The output of applying entries.
#[derive(Debug, Default)]
pub struct ApplyOutput {
    /// The answers to all commands in order.
    pub answers: Vec<Answer>,
    /// For each entry: its position, and how many of the answers belong to it.
    pub entries: Vec<(Applied, usize)>,
}

/// What applied entries have removed. It is not a part of the state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Removed {
    /// Bytes of keys and values that were deleted or replaced.
    pub bytes: u64,
    /// Keys that an Expire command removed before their deadline.
    pub evicted_keys: u64,
    /// Redis keys that were removed because their deadline had passed.
    pub expired_redis_keys: u64,
}

/// The state machine of a shard. Its state is in the store of the group.
#[derive(Debug)]
pub struct Machine {
    group: GroupId,
    /// The newest feature level that this executable knows.
    pub(crate) known: FeatureLevel,
    meta: Meta,
    /// The group's configuration at the applied position.
    configuration: Configuration,
    /// Whether the store contains this configuration.
    configuration_stored: bool,
    staged: StagedWrites,
    /// Remembered answers that were repeated since the last batch. Many retries of a few bytes each
    /// may ask for the same large answer, so the copies share memory.
    replayed: BTreeMap<Bytes, Bytes>,
    /// Bytes of whole values that the current entry has read.
    read_bytes: usize,
    /// No remembered answer expires before this time. `None`: there are no remembered answers.
    next_forget: Option<ShardTime>,
    /// No key expires before this time. `None`: no key has a deadline.
    next_due: Option<ShardTime>,
    /// Whether a key other than the clock of a Redis database may have a deadline.
    pub(crate) may_evict: bool,
    /// The number of expiry records that [`Self::find_next_due`] reads from the disk. It has to look beyond the clocks.
    pub(crate) next_due_rows: usize,
    /// No expiry record is before this key. Scans start here, which skips the records that were deleted.
    due_floor: Bytes,
    removed: Removed,
    pub(crate) locks: Locks,
    pub(crate) programs: Programs,
    /// Bytes that the last call of [`Machine::apply`] has written besides those of its payloads.
    pub(crate) rewritten_bytes: usize,
    /// The attempts that this shard has committed, each with its locks in other shards, until those have ended.
    pub(crate) commits: BTreeMap<TxnId, Vec<(ShardId, u64)>>,
    /// No transaction that the next entries prepare had committed at this time. It is not a part of the state.
    pub(crate) prepared_since: Option<Monotonic>,
    /// No key was removed at a higher revision. It is not a part of the state.
    last_removal: Version,
    /// When Redis keys were removed. It is not a part of the state.
    pub(crate) removals: Removals,
    pub(crate) key_snapshots: KeySnapshots,
    pub(crate) orphans: Orphans,
    pub(crate) usage: Usage,
    pub(crate) database_sizes: DatabaseSizes,
    pub(crate) recording: Recording,
    pub(crate) proofs: Proofs,
    pub(crate) outages: Outages,
    pub(crate) intake: Intake,
    /// The feature level of the entry that is being applied.
    level: FeatureLevel,
    /// The keyspace events that the machine itself publishes for the current command.
    events: Events,
    /// It is not a part of the state.
    pub(crate) large_answers: large_answers::LargeAnswers,
    /// The transaction whose changes are being applied.
    applied_txn: Option<TxnId>,
    /// Rises when a stream changes. It is not a part of the state.
    pub(crate) stream_changes: crate::messages::Changes,
    /// It is not a part of the state.
    pub(crate) delay_counts: crate::delays::DelayCounts,
}

/// What the shard takes from other clusters, by a restore or as a mirror.
#[derive(Debug, Default)]
pub(crate) struct Intake {
    restore: RestoreState,
    pub(crate) mirror: MirrorShard,
    pub(crate) record: StoredRecord,
    /// Local to this replica, and not a part of the replicated state.
    pub(crate) age: crate::data_age::DataAge,
}

/// The time, the feature level and the term of the entry that is being applied.
#[derive(Clone, Copy, Debug)]
struct EntryContext {
    stamp: ShardTime,
    level: FeatureLevel,
    term: Term,
}

/// The group's configuration in its store, as of the applied position. `None` if the store contains
/// none.
///
/// # Errors
/// The store cannot be read or contains malformed data.
pub fn stored_configuration(
    engine: &dyn StorageEngine,
    group: GroupId,
) -> Result<Option<Configuration>, MachineError> {
    let stored = engine.get(group, layout::CONFIGURATION)?;
    let decoded = stored.map(|bytes| Configuration::decode(&bytes)).transpose();
    decoded.map_err(|_| MachineError::Malformed("configuration"))
}

impl Machine {
    /// Creates the state machine over an open store. `initial` is the group's configuration if the
    /// store contains none: nothing was applied yet, or the store is from a version that had only
    /// groups of one replica. `known` is the newest feature level to apply.
    ///
    /// # Errors
    /// The store cannot be read or contains malformed data.
    pub fn open(
        engine: &dyn StorageEngine,
        group: GroupId,
        initial: Configuration,
        known: FeatureLevel,
        hash_seed: u64,
    ) -> Result<Self, MachineError> {
        let stored = stored_configuration(engine, group)?;
        let configuration_stored = stored.is_some();
        let configuration = stored.unwrap_or(initial);
        let meta = match engine.get(group, layout::META)? {
            Some(value) => Meta::decode(&value),
            // Every batch writes this record, so it is missing only if nothing was ever applied.
            None => (engine.applied(group)? == Applied::default()).then(Meta::default),
        };
        let meta = meta.ok_or(MachineError::Malformed("meta record"))?;
        let mut machine = Self {
            group,
            known,
            meta,
            configuration,
            configuration_stored,
            staged: StagedWrites::new(hash_seed),
            replayed: BTreeMap::new(),
            read_bytes: 0,
            next_forget: None,
            next_due: None,
            may_evict: false,
            next_due_rows: 1,
            due_floor: Bytes::from_static(layout::EXPIRY_ALL.0),
            removed: Removed::default(),
            locks: Locks::default(),
            programs: Programs::default(),
            rewritten_bytes: 0,
            commits: BTreeMap::new(),
            prepared_since: None,
            last_removal: Version(meta.revision),
            removals: Removals::new(Version(meta.revision), hash_seed),
            key_snapshots: KeySnapshots::default(),
            orphans: Orphans::new(meta.keys > 0 && group.shard().is_some()),
            usage: Usage::default(),
            database_sizes: DatabaseSizes::default(),
            recording: Recording::default(),
            proofs: Proofs::default(),
            outages: Outages::default(),
            intake: Intake::default(),
            level: FeatureLevel::FIRST,
            events: Events::default(),
            large_answers: large_answers::LargeAnswers::default(),
            applied_txn: None,
            stream_changes: crate::messages::Changes::default(),
            delay_counts: crate::delays::DelayCounts::default(),
        };
        machine.load_recording(engine)?;
        machine.outages = machine.load(engine, layout::OUTAGES)?.unwrap_or_default();
        machine.load_restore(engine)?;
        machine.load_mirror(engine)?;
        machine.load_transactions(engine)?;
        machine.load_programs(engine)?;
        machine.load_quotas(engine)?;
        machine.load_database_sizes(engine)?;
        if meta.session_bytes > 0 {
            machine.large_answers.load(engine, group, meta.time)?;
        }
        while !machine.find_next_due(engine)? {}
        if machine.next_due_rows > 1 {
            machine.find_next_due(engine)?;
        }
        machine.next_forget = machine.first_forget(engine)?;
        Ok(machine)
    }

    /// The group's configuration at the applied position.
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    /// The newest applied time stamp.
    #[must_use]
    pub fn time(&self) -> ShardTime {
        self.meta.time
    }

    /// The current revision of the shard.
    #[must_use]
    pub fn revision(&self) -> Version {
        Version(self.meta.revision)
    }

    /// No key was removed at a higher revision than this.
    pub(crate) fn last_removal(&self) -> Version {
        // A removal may have been rolled back.
        self.last_removal.min(self.revision())
    }

    /// Number of keys, and bytes of keys and values.
    #[must_use]
    pub fn size(&self) -> StoreSize {
        StoreSize { keys: self.meta.keys, bytes: self.meta.bytes }
    }

    /// Bytes of remembered answers and sessions.
    #[must_use]
    pub fn retry_bytes(&self) -> u64 {
        self.meta.retry_bytes + self.meta.session_bytes
    }

    /// The part of [`Machine::retry_bytes`] that belongs to sessions.
    #[must_use]
    pub fn session_bytes(&self) -> u64 {
        self.meta.session_bytes
    }

    /// No remembered answer or session expires before this time. `None`: there are none.
    #[must_use]
    pub fn next_forget(&self) -> Option<ShardTime> {
        self.next_forget
    }

    /// No key expires before this time. `None`: no key has a deadline.
    #[must_use]
    pub fn next_due(&self) -> Option<ShardTime> {
        self.next_due
    }

    /// Whether a key, or a lease or a delay of a job queue, waits for a time. The shard's time then has to survive restarts.
    pub(crate) fn awaits_time(&self) -> bool {
        self.next_due.is_some() || self.meta.queues_due > self.meta.time
    }

    /// Takes what was removed since the last call.
    pub fn take_removed(&mut self) -> Removed {
        std::mem::take(&mut self.removed)
    }

    /// Applies committed entries and returns their number. It may be smaller than given, because
    /// the values that a batch reads are limited. Writes one batch to the engine, or several if
    /// remembered answers expire.
    ///
    /// # Errors
    /// See [`MachineError`]. The replica must stop.
    pub fn apply(
        &mut self,
        engine: &mut dyn StorageEngine,
        entries: &[Entry],
        out: &mut ApplyOutput,
    ) -> Result<usize, MachineError> {
        let (mut applied, mut read_bytes) = (0, 0);
        self.rewritten_bytes = 0;
        for entry in entries {
            self.read_bytes = 0;
            let position = Applied { index: entry.index, term: entry.term };
            let answered = out.answers.len();
            let configuration = Configuration::of_entry(entry)
                .map_err(|_| MachineError::Malformed("configuration"))?;
            if let Some(configuration) = configuration {
                self.configuration = configuration;
                self.configuration_stored = false;
            } else if !entry.payload.is_empty() {
                self.apply_entry(engine, position, &entry.payload, out)?;
            }
            out.entries.push((position, out.answers.len() - answered));
            applied += 1;
            read_bytes += self.read_bytes;
            if read_bytes >= batches::READ_BYTES || self.rewritten_bytes >= batches::REWRITTEN_BYTES
            {
                break;
            }
        }
        if let Some(last) = entries[..applied].last() {
            self.write(engine, Applied { index: last.index, term: last.term })?;
        }
        Ok(applied)
    }

    fn apply_entry(
        &mut self,
        engine: &mut dyn StorageEngine,
        position: Applied,
        payload: &Bytes,
        out: &mut ApplyOutput,
    ) -> Result<(), MachineError> {
        let malformed = |source| MachineError::Entry { index: position.index, source };
        let mut reader = PayloadReader::new(payload.clone(), self.known).map_err(malformed)?;
        self.meta.time = self.meta.time.max(reader.stamp);
        let at = EntryContext { stamp: self.meta.time, level: reader.level, term: position.term };
        (self.level, self.events) = (at.level, reader.events);
        let forgets = self.next_forget.is_some_and(|due| due <= at.stamp);
        // These steps scan the store, so the staged changes must be written first.
        if (forgets || reader.downtime.is_some()) && !self.staged.is_empty() {
            let earlier = out.entries.last().map(|(applied, _)| applied.term);
            let term = earlier.unwrap_or(engine.applied(self.group)?.term);
            self.write(
                engine,
                Applied { index: ringfort_types::Index(position.index.0 - 1), term },
            )?;
        }
        if let Some(downtime) = reader.downtime {
            // The entry forgets nothing, so that the first read after an outage does not wait for that work.
            return self.end_outage(engine, at, downtime);
        }
        if forgets {
            self.forget_due(engine, at.stamp, payload.len())?;
        }
        if !self.recording.is_empty() {
            self.lapse(at.stamp);
        }
        let mut commands = SmallVec::<[Command; WARMED_COMMANDS]>::new();
        loop {
            while commands.len() < WARMED_COMMANDS
                && let Some(command) = reader.command().map_err(malformed)?
            {
                commands.push(command);
            }
            if commands.is_empty() {
                return Ok(());
            }
            self.warm_operations(engine, &commands);
            for command in commands.drain(..) {
                out.answers.push(self.command(engine, at, command)?);
                self.orphans.end_command();
            }
        }
    }

    /// Lets the processor load the keys of the operations together, if there are several.
    fn warm_operations(&self, engine: &dyn StorageEngine, commands: &[Command]) {
        let operations = commands.iter().flat_map(|command| match command {
            Command::Operations(command) => &command.operations[..],
            _ => &[],
        });
        if operations.clone().nth(1).is_some() {
            engine.warm(self.group, &[], &mut operations.map(|it| &it.data_key[..]));
        }
    }

    /// Writes the staged changes to the engine as one batch.
    fn write(
        &mut self,
        engine: &mut dyn StorageEngine,
        applied: Applied,
    ) -> Result<(), MachineError> {
        self.usage.save(&mut self.staged);
        self.database_sizes.save(&mut self.staged);
        let mut operations = self.staged.take();
        self.key_snapshots.displace(engine, self.group, &operations)?;
        let record = |bytes| Some([Value::Shared(bytes), Value::Borrowed(&[])]);
        operations.push(layout::META, record(self.meta.encode()));
        if !self.configuration_stored && !self.configuration.is_blank() {
            operations.push(layout::CONFIGURATION, record(self.configuration.encode()));
            self.configuration_stored = true;
        }
        let batch = WriteBatch { operations, applied };
        engine.write(self.group, &batch)?;
        self.staged.recycle(batch.operations);
        self.replayed.clear();
        Ok(())
    }

    fn command(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        command: Command,
    ) -> Result<Answer, MachineError> {
        let mut reply = Reply::Expired;
        match command {
            Command::Operations(operations) => {
                return self.execute_identified(engine, at, operations);
            }
            Command::Release(step) => reply = self.release(engine, step)?,
            Command::Expire(due) => {
                for (data_key, version) in due {
                    self.expire(engine, at, &data_key, version)?;
                }
            }
            Command::Record(record) => self.record(at.stamp, &record),
            Command::Trim(trimmed) => self.trim(engine, trimmed)?,
            Command::Round(round) => reply = self.round(engine, at, &round)?,
            Command::Program(step) => self.program_step(engine, at, step)?,
            Command::Quota(step) => self.quota_step(engine, *step)?,
        }
        Ok(Answer { reply, replayed: false })
    }
}
