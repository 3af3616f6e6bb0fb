//! Executes a plan on one node, at its start.
//!
//! 1. [`build_stores`] writes the stores of the node's new replicas as new generations. The log is not changed, so this can begin again
//!    after a crash.
//! 2. The host makes the result durable. From then on the old replicas are not needed.
//! 3. [`switch_log`] replaces them by the new ones in the log. It does not depend on how far an earlier attempt got.

use std::collections::BTreeMap;

use ringfort_cluster::control::{InitialGroups, Record, RecoveryId};
use ringfort_disk::{Disk, DiskCompletion};
use ringfort_engine::{Generation, Retention, StorageEngine};
use ringfort_log::{Base, FileLog, GroupWrite, LogEvent, ReopenedGroup};
use ringfort_raft::Configuration;
use ringfort_replica::command::{CommandIdentity, PayloadBuilder};
use ringfort_replica::{Machine, NewHistory, RoleChange};
use ringfort_request::{Condition, Operation};
use ringfort_types::{
    Applied, Entry, FeatureLevel, GroupId, HardState, Index, Monotonic, NamespaceId, NodeNumber,
    ReplicaId, ShardTime, Version,
};

use super::plan::{GroupOutcome, Plan};
use super::replay::{CopyError, open_source, replay};
use crate::conversion::{ListedDisk, finish_flush};
use crate::open::{WorkerPart, creation_submission};
use crate::worker::catalog::record_key;
use crate::worker::name_of;

/// The durable stores of a node's new replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BuiltStores {
    /// The recovery for which the stores were built.
    pub recovery: RecoveryId,
    /// The point at which the log of each new replica begins.
    pub bases: BTreeMap<GroupId, Base>,
}

/// Builds the stores of all new replicas that a plan places on a node. `new_engine` creates the node's engine, without open stores. One
/// store is in memory at a time.
///
/// # Errors
/// The disk failed, or a source was damaged after the plan was made.
pub fn build_stores(
    disk: &mut dyn Disk,
    (plan, node): (&Plan, NodeNumber),
    parts: &mut [WorkerPart],
    initial_groups: &InitialGroups,
    new_engine: &dyn Fn() -> Box<dyn StorageEngine>,
    seed: u64,
) -> Result<BuiltStores, CopyError> {
    let disk = &mut ListedDisk::new(disk)?;
    let mut bases = BTreeMap::new();
    for (&group, planned) in &plan.groups {
        let Some(replica) = planned.new_replica.filter(|id| id.node() == node) else { continue };
        // Only the entries are taken: `switch_log` has to know which groups the log has.
        let old = parts.iter_mut().find_map(|part| part.groups.get_mut(&group)).map(std::mem::take);
        let engine = &mut *new_engine();
        let mut builder = Builder { disk, engine, plan, group, replica, seed, kept: Generation(0) };
        let base = match old {
            _ if group == GroupId::CATALOG => builder.catalog(),
            _ if planned.outcome == GroupOutcome::Emptied => builder.empty().map(drop),
            Some(old) => builder.continue_from(old, initial_groups),
            None => Err(CopyError::Damaged("its log is missing".to_owned())),
        };
        let base = base.and_then(|()| builder.flush());
        let named = |error| CopyError::Failed(format!("{}: {error}", name_of(group)));
        bases.insert(group, base.map_err(named)?);
    }
    Ok(BuiltStores { recovery: plan.record.id, bases })
}

/// Drops the old replicas of all groups that begin anew, and creates the new ones of this node. Returns when that is durable, and the
/// files of the dropped replicas are removed.
///
/// # Errors
/// The disk failed, or is full.
pub fn switch_log(
    disk: &mut dyn Disk,
    log: &mut FileLog,
    (plan, built): (&Plan, &BuiltStores),
    parts: &[WorkerPart],
    engine: &mut dyn StorageEngine,
    now: Monotonic,
) -> Result<(), CopyError> {
    let (mut writes, mut unused) = (Vec::new(), BTreeMap::new());
    for (&group, planned) in &plan.groups {
        let Some(replica) = planned.new_replica else { continue };
        if parts.iter().any(|part| part.groups.contains_key(&group)) {
            writes.push(GroupWrite::Drop { group });
        }
        let Some(&base) = built.bases.get(&group) else {
            unused.insert(group, Retention::Only(Generation(0)));
            continue;
        };
        let Applied { term, index } = base.applied;
        let hard_state = Some(HardState { term, vote: None, commit: index });
        writes.extend([
            GroupWrite::Create { group, replica },
            GroupWrite::Compact { group, base },
            GroupWrite::Append { group, hard_state, entries: Vec::new() },
        ]);
    }
    write_durably(disk, log, writes, now)?;
    engine.remove_leftovers(disk, &unused)?;
    Ok(())
}

fn write_durably(
    disk: &mut dyn Disk,
    log: &mut FileLog,
    writes: Vec<GroupWrite>,
    mut now: Monotonic,
) -> Result<(), CopyError> {
    let Some(submission) = creation_submission(writes) else { return Ok(()) };
    log.submit(now, submission);
    let mut shortage = None;
    loop {
        match log.poll_event() {
            Some(LogEvent::Durable { .. }) => return Ok(()),
            Some(LogEvent::Failed(error)) => return Err(error.into()),
            Some(LogEvent::Headroom { why, .. }) => shortage = why,
            Some(LogEvent::CompactionNeeded { .. }) => {}
            None => match (log.poll_disk(), log.poll_timer(), &shortage) {
                (Some(request), ..) => {
                    let result = disk.execute(&request.operation);
                    log.handle_disk(now, DiskCompletion { id: request.id, result });
                }
                (None, _, Some(error)) => return Err(error.clone().into()),
                (None, Some(at), None) => {
                    now = now.max(at);
                    log.handle_timer(now);
                }
                (None, None, None) => unreachable!("a log with a submission has work to do"),
            },
        }
    }
}

/// Builds the store of one new replica.
struct Builder<'a> {
    disk: &'a mut dyn Disk,
    engine: &'a mut dyn StorageEngine,
    plan: &'a Plan,
    group: GroupId,
    replica: ReplicaId,
    seed: u64,
    /// The generation that the new one follows.
    kept: Generation,
}

impl Builder<'_> {
    fn continue_from(
        &mut self,
        old: ReopenedGroup,
        initial_groups: &InitialGroups,
    ) -> Result<(), CopyError> {
        let generation = open_source(self.disk, self.engine, self.group, &old)?;
        self.keep_only(generation)?;
        let applied = self.engine.applied(self.group)?;
        if applied.term == self.plan.term {
            // The generations of this engine share their files, and an earlier attempt has flushed the store.
            return Ok(());
        }
        let last = old.entries.last().map_or(applied.index, |entry| entry.index.max(applied.index));
        let (mut machine, unconfirmed) =
            replay(self.disk, self.engine, (self.group, old), initial_groups, self.seed)?;
        let history = self.history(Index(last.0 + 1), self.plan.record.version_floor);
        Ok(machine.begin_history(self.engine, &unconfirmed, history)?)
    }

    fn empty(&mut self) -> Result<Machine, CopyError> {
        let revision = match self.group {
            GroupId::CATALOG => Version(self.plan.catalog.epoch().0),
            _ => self.plan.record.version_floor,
        };
        self.keep_only(Generation(0))?;
        self.engine.create(self.group)?;
        let (blank, known) = (Configuration::default(), FeatureLevel::NEWEST);
        let mut machine = Machine::open(self.engine, self.group, blank, known, self.seed)?;
        let history = self.history(Index(1), revision);
        machine.begin_history(self.engine, &[], history)?;
        Ok(machine)
    }

    fn catalog(&mut self) -> Result<(), CopyError> {
        let mut machine = self.empty()?;
        let put = |record: Record| {
            let (key, value) = (record_key(&record.key.to_string())?, record.value.encode());
            Some(Operation::Put { key, value, ttl: None, condition: Condition::Always })
        };
        let mut payload = PayloadBuilder::new();
        for put in self.plan.catalog.records().filter_map(put) {
            payload.operations(NamespaceId::default(), &CommandIdentity::None, false, &[put]);
        }
        let payload = payload.finish(ShardTime::default(), FeatureLevel::RECOVERY);
        let entry = Entry { term: self.plan.term, index: Index(2), payload };
        Ok(machine.apply_all(self.engine, &[entry])?)
    }

    fn history(&self, index: Index, revision: Version) -> NewHistory {
        let position = Applied { index, term: self.plan.term };
        let role = self.plan.role.as_ref().filter(|_| self.group != GroupId::CATALOG);
        let role = role.map_or_else(RoleChange::default, |role| RoleChange {
            record: role.new_record().cloned(),
            closed_as: role.closed_as.clone(),
        });
        let configuration = Configuration::initial([self.replica]);
        NewHistory { position, configuration, revision, role }
    }

    /// Removes all other files of the store, such as those of an earlier attempt.
    fn keep_only(&mut self, generation: Generation) -> Result<(), CopyError> {
        self.kept = generation;
        let kept = BTreeMap::from([(self.group, Retention::Only(generation))]);
        self.engine.remove_leftovers(self.disk, &kept)?;
        Ok(())
    }

    fn flush(&mut self) -> Result<Base, CopyError> {
        let generation = self.kept.max(self.engine.newest_generation(self.group)).0 + 1;
        self.engine.flush(self.group, Generation(generation))?;
        finish_flush(self.disk, self.engine)?;
        Ok(Base { applied: self.engine.applied(self.group)?, generation })
    }
}
