//! The rules of streams and their consumer groups (`docs/rfd/0038-job-queues.md`).
//!
//! A [`Queue`] is one stream, opened for one command or read. It works on [`Records`], so the same code applies a command, finds out what
//! the command needs from the disk, and answers reads.
//!
//! For a group, a stored message is in exactly one of these states:
//!
//! ```text
//!             claim              acknowledgement or discard
//!   backlog ────────▶ pending ──────────────────────────────▶ finished
//!                      ▲   │ release, or end of the lease
//!                claim │   ├──────▶ dead ──┐
//!                      │   ▼               │ retry
//!                     waiting ◀────────────┘
//! ```
//!
//! Pending messages are in the group's record. Waiting and dead messages are *parked*: each has a record of its own, and an entry in the
//! group's schedule. A message that is appended with a delay is parked in the stream's schedule, for all groups at once.
//! A group that cancels such a message parks a mark, which stays until the group's claims pass the message or the message is removed.
//!
//! Invariants:
//! - A message that is removed before a group has finished it counts once as missed by that group.
//! - The work of a command is bounded, whatever the number of parked and removed messages.
//! - Until a stream [is a queue](Stream::is_queue), each command has exactly the effect that it has in an entry of level 5.

use bytes::Bytes;
use prost::Message;

use ringfort_request::{ChangeKind, GROUPS_MAX, MESSAGES_MAX, MirrorShard, ShardRole, StreamState};
use ringfort_types::{FeatureLevel, ShardTime, Version};

use crate::delays::DelayCount;
use crate::layout::{self, Head};
use crate::machine::MachineError;
use crate::messages::{self, Group, MessageHead, Parked, Stream};
pub(crate) use page::Tree;
pub(crate) use records::Records;
pub(crate) use report::InfoStep;
use tree::Pages;

mod claim;
mod counting;
mod listing;
mod lookup;
mod page;
mod parking;
mod records;
mod removal;
mod report;
mod restore;
mod steps;
#[cfg(test)]
mod tests;
mod tree;

/// The most ids without a message that a claim passes, or an expiry in search of the first message.
const SEARCH_MAX: usize = 64;
/// What a stream, a message or a parked message takes besides its key and value. Unlike keys, they are not counted elsewhere.
pub(crate) const OVERHEAD_BYTES: u64 = 96;

/// What the rules need to know about the shard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Context {
    pub(crate) now: ShardTime,
    pub(crate) level: FeatureLevel,
    pub(crate) is_primary: bool,
    /// Whether clients change the stream. On a mirror and during a restore, the groups change only as the source's groups did.
    pub(crate) is_serving: bool,
    pub(crate) generation_min: u64,
}

impl Context {
    pub(crate) fn of(now: ShardTime, level: FeatureLevel, shard: &MirrorShard) -> Self {
        let is_primary = shard.role == ShardRole::Primary as i32;
        Self {
            now,
            level,
            is_primary,
            is_serving: is_primary,
            generation_min: shard.generation_min,
        }
    }

    /// Whether all replicas know failures, jitter and cancelled messages.
    fn has_job_errors(&self) -> bool {
        self.level >= FeatureLevel::JOB_ERRORS
    }

    /// Whether all replicas know claims that require their group to exist, and count the holes after the start of a new group.
    fn has_group_updates(&self) -> bool {
        self.level >= FeatureLevel::GROUP_UPDATES
    }

    /// Whether all replicas name the state of a message that a retry or a discard has not changed.
    fn names_states(&self) -> bool {
        self.level >= FeatureLevel::JOB_CONDITIONS
    }

    /// Whether a restore drops the state of a job whose message has expired.
    fn drops_expired_jobs(&self) -> bool {
        self.level >= FeatureLevel::GROUP_UPDATES
    }

    /// The end of a lease or a delay. Time stamps are rounded down, and the additional millisecond keeps it from ending early.
    fn after(&self, ms: u64) -> u64 {
        self.now.0.saturating_add(ms).saturating_add(1)
    }
}

/// A group that a command has loaded.
struct OpenGroup {
    name: Bytes,
    record: Group,
    is_changed: bool,
}

/// One stream. Its record and those of its groups are written once, at the end of a command.
pub(crate) struct Queue<'a> {
    records: &'a mut dyn Records,
    at: Context,
    name: &'a [u8],
    /// Its generation is 0 if the stream does not exist.
    pub(crate) stream: Stream,
    /// Methods name a group by its position in this list.
    groups: Vec<OpenGroup>,
    /// The count of delayed messages that the command adjusts, if the replica has one.
    delays: Option<DelayCount>,
}

impl<'a> Queue<'a> {
    /// Opens the stream `name`, runs `change`, and writes what it has changed.
    pub(crate) fn change<T>(
        records: &'a mut dyn Records,
        at: Context,
        name: &'a [u8],
        change: impl FnOnce(&mut Queue<'_>) -> Result<T, MachineError>,
    ) -> Result<T, MachineError> {
        let key = layout::stream_key(name);
        let stored = records.get(&key)?.unwrap_or_default();
        let mut queue = Self {
            records,
            at,
            name,
            stream: messages::decode(&stored)?,
            groups: Vec::new(),
            delays: None,
        };
        queue.stream.is_queue |= at.level >= FeatureLevel::QUEUES;
        let result = change(&mut queue)?;
        let Self { records, stream, groups, .. } = queue;
        for OpenGroup { name: group, record, .. } in groups.iter().filter(|group| group.is_changed)
        {
            let returns = record.pending.iter().map(|pending| record.returns_at(pending));
            returns.filter(|_| stream.is_queue).for_each(|due| records.await_time(ShardTime(due)));
            records.note(record.kind(), name, Head::default(), &|| record.state(group));
            records.put(
                layout::group_key(stream.generation, group),
                record.encode_to_vec().into(),
                Bytes::new(),
            );
        }
        let encoded = stream.encode_to_vec();
        if stream.generation > 0 && encoded != stored {
            records.put(key, encoded.into(), Bytes::new());
        }
        Ok(result)
    }

    /// Returns the id of the message.
    pub(crate) fn append(
        &mut self,
        due: Option<ShardTime>,
        delay_ms: u64,
        value: Bytes,
    ) -> Result<u64, MachineError> {
        // A leader with an outdated copy of the catalog gives its entries a lower level than the cluster has.
        self.stream.is_queue |= delay_ms > 0;
        self.create();
        self.stream.last += 1;
        let id = self.stream.last;
        self.add_message(id, due, value);
        if delay_ms > 0 {
            self.park(None, id, &Parked { due: self.at.after(delay_ms), ..Parked::default() })?;
        }
        Ok(id)
    }

    pub(crate) fn exists(&self) -> bool {
        self.stream.generation > 0
    }

    pub(crate) fn state(&self) -> StreamState {
        if self.exists() {
            self.stream.state(self.at.generation_min)
        } else {
            StreamState::default()
        }
    }

    /// The most messages that one command removes. Each group may have parked each message.
    fn removals_max(&self) -> usize {
        let groups = if self.stream.is_queue { self.stream.groups.len() } else { 0 };
        MESSAGES_MAX as usize / groups.div_ceil(4).max(1)
    }

    /// The lowest id after `id` that may have a message.
    pub(crate) fn stored_after(&mut self, id: u64) -> Result<Option<u64>, MachineError> {
        let (from, last) = (id.saturating_add(1).max(self.stream.first), self.stream.last);
        let (mut pages, trees) = self.trees(None);
        Ok(Some(pages.skip(trees.holes.as_ref(), from)?).filter(|id| *id <= last))
    }

    /// Creates the stream if it does not exist.
    fn create(&mut self) {
        if self.exists() {
            return;
        }
        self.records.count_added(self.name.len() as u64 + OVERHEAD_BYTES);
        (self.stream.generation, self.stream.first) = (self.records.next_version(), 1);
        let generation = self.stream.generation_from(self.at.generation_min);
        self.note(ChangeKind::Stream, 0, None, &|| {
            Bytes::copy_from_slice(&generation.to_le_bytes())
        });
    }

    /// Stores a message under an id that has no message yet.
    fn add_message(&mut self, id: u64, due: Option<ShardTime>, value: Bytes) {
        self.stream.count += 1;
        self.stream.bytes += value.len() as u64;
        self.note(ChangeKind::Appended, id, due, &|| value.clone());
        let key = self.stream.message_key(id, self.name);
        self.records.count_added((key.len() + value.len()) as u64 + OVERHEAD_BYTES);
        // The deadlines of keys are those that eviction takes, so messages are kept with the remembered answers.
        if let Some(due) = due {
            self.records.forget_at(due, &key);
        }
        let head = MessageHead { due, appended: self.stream.is_queue.then_some(self.at.now) };
        self.records.put(key, head.encode(), value);
    }

    /// The head of a message and the length of its value, also if its deadline has passed.
    fn message(&mut self, id: u64) -> Result<Option<(MessageHead, usize)>, MachineError> {
        let Some((head, len)) = self.records.head(&self.stream.message_key(id, self.name))? else {
            return Ok(None);
        };
        let head = MessageHead::decode(head.bytes())?;
        Ok(Some((head, len - head.len())))
    }

    /// Loads a group. `None`: the stream has no such group.
    fn group(&mut self, name: &Bytes) -> Result<Option<usize>, MachineError> {
        let open = self.groups.iter().position(|group| group.name == name);
        if open.is_some() || !self.stream.groups.contains(name) {
            return Ok(open);
        }
        let stored = self.records.get(&layout::group_key(self.stream.generation, name))?;
        let record = messages::decode(&stored.unwrap_or_default())?;
        self.groups.push(OpenGroup { name: name.clone(), record, is_changed: false });
        self.count_unnoticed(self.groups.len() - 1)?;
        Ok(Some(self.groups.len() - 1))
    }

    /// Loads a group, or creates one at the oldest message. `None`: the stream has too many groups for another one.
    fn group_or_new(&mut self, name: &Bytes) -> Result<Option<usize>, MachineError> {
        let known = self.group(name)?;
        if known.is_some() || self.stream.groups.len() >= GROUPS_MAX {
            return Ok(known);
        }
        // A slice would keep its whole entry in memory.
        self.stream.groups.push(Bytes::copy_from_slice(name));
        let passed =
            self.stream.is_queue.then(|| self.stream.last.saturating_sub(self.stream.count));
        let record = Group { passed, ..Group::default() };
        self.groups.push(OpenGroup { name: name.clone(), record, is_changed: true });
        Ok(Some(self.groups.len() - 1))
    }

    fn all_groups(&mut self) -> Result<std::ops::Range<usize>, MachineError> {
        if self.groups.len() < self.stream.groups.len() {
            for name in self.stream.groups.clone() {
                self.group(&name)?;
            }
        }
        Ok(0..self.groups.len())
    }

    fn record(&self, group: usize) -> &Group {
        &self.groups[group].record
    }

    fn record_mut(&mut self, group: usize) -> &mut Group {
        self.groups[group].is_changed = true;
        &mut self.groups[group].record
    }

    /// The trees of the stream, with the schedule of a group or else that of the stream.
    fn trees(&mut self, group: Option<usize>) -> (Pages<'_>, Trees<'_>) {
        let Stream { generation, pages, holes, skipped, schedule, .. } = &mut self.stream;
        let schedule = group.map_or(schedule, |group| &mut self.groups[group].record.schedule);
        (
            Pages { records: self.records, generation: *generation, newest: pages },
            Trees { holes, skipped, schedule },
        )
    }

    fn note(
        &mut self,
        kind: ChangeKind,
        id: u64,
        due: Option<ShardTime>,
        value: &dyn Fn() -> Bytes,
    ) {
        self.records.note(kind, self.name, Head { version: Version(id), due }, value);
    }
}

struct Trees<'a> {
    holes: &'a mut Option<Tree>,
    skipped: &'a mut Option<Tree>,
    schedule: &'a mut Option<Tree>,
}
