//! Writes submissions as records of a batch and updates the state of their groups.

use std::collections::BTreeMap;

use ringfort_types::{GroupId, Index, ReplicaId};

use crate::builder::BatchBuilder;
use crate::chain::Chain;
use crate::format::{
    ENTRY_HEADER_BYTES, Rewrite, SegmentId, kinds, push_append, push_compact, push_create,
    push_drop, push_hard_state, push_rewritten,
};
use crate::group::Group;
use crate::live::LiveEntries;
use crate::submission_queue::QueueItem;

/// The sequence numbers of a group that is created in batch `b` start at `b << CREATION_SHIFT`.
/// This is higher than any number of an earlier incarnation of the group, so their records cannot
/// be confused.
pub(crate) const CREATION_SHIFT: u32 = 20;

/// A group that was dropped in the current batch. If the same batch creates it again, its sequence
/// continues.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DroppedGroup {
    group: GroupId,
    sequence: u64,
    listed: Option<(u64, usize)>,
}

/// Everything that a record changes.
pub(crate) struct RecordWriter<'a> {
    pub(crate) groups: &'a mut BTreeMap<GroupId, Group>,
    pub(crate) chain: &'a mut Chain,
    pub(crate) builder: &'a mut BatchBuilder,
    pub(crate) dropped: &'a mut Vec<DroppedGroup>,
}

impl RecordWriter<'_> {
    /// Writes one item of a submission.
    ///
    /// # Panics
    /// The item contradicts the log, for example by an unknown group or a gap between entries. This
    /// is a bug of the caller.
    pub(crate) fn write(&mut self, item: QueueItem<'_>) {
        match item {
            QueueItem::Create(id, replica) => self.create(id, replica),
            QueueItem::HardState(id, hard_state) => {
                let group = self.groups.get_mut(&id).unwrap_or_else(|| missing(id));
                group.hard_state = *hard_state;
                group.sequence += 1;
                push_hard_state(&mut self.builder.record(), id, group.sequence, hard_state);
                self.builder.list(&mut group.listed, id, kinds::HARD_STATE, group.sequence);
            }
            QueueItem::Entry(id, entry) => {
                let group = self.groups.get_mut(&id).unwrap_or_else(|| missing(id));
                let bytes = (ENTRY_HEADER_BYTES + entry.payload.len()) as u64;
                group.live.append(
                    self.chain,
                    entry.index,
                    entry.term,
                    self.builder.segment(),
                    bytes,
                );
                group.sequence += 1;
                push_append(&mut self.builder.record(), id, group.sequence, entry);
                self.builder.list(&mut group.listed, id, kinds::APPEND, group.sequence);
            }
            QueueItem::Compact(id, base) => {
                let group = self.groups.get_mut(&id).unwrap_or_else(|| missing(id));
                group.compact(self.chain, base);
                group.sequence += 1;
                push_compact(&mut self.builder.record(), id, group.sequence, base);
                self.builder.list(&mut group.listed, id, kinds::COMPACT, group.sequence);
            }
            QueueItem::Drop(id) => self.drop_group(id),
            QueueItem::End(..) => {}
        }
    }

    fn create(&mut self, id: GroupId, replica: ReplicaId) {
        let first = self.builder.sequence() << CREATION_SHIFT;
        let dropped = self.dropped.iter().rev().find(|dropped| dropped.group == id);
        let (sequence, listed) =
            dropped.map_or((first, None), |dropped| (dropped.sequence + 1, dropped.listed));
        let live = LiveEntries::empty(Index(0));
        let created = sequence;
        let mut group = Group { replica, created, sequence, listed, live, ..Group::default() };
        push_create(&mut self.builder.record(), id, sequence, replica);
        self.builder.list(&mut group.listed, id, kinds::CREATE, sequence);
        let before = self.groups.insert(id, group);
        assert!(before.is_none(), "group {id} exists already");
    }

    fn drop_group(&mut self, id: GroupId) {
        let mut group = self.groups.remove(&id).unwrap_or_else(|| missing(id));
        group.live.clear(self.chain);
        let sequence = group.sequence + 1;
        push_drop(&mut self.builder.record(), id, sequence);
        self.builder.list(&mut group.listed, id, kinds::DROP | kinds::ABSENT, sequence);
        self.dropped.push(DroppedGroup { group: id, sequence, listed: group.listed });
    }

    /// Writes an entry of the segment `from` again if it is still live there. Returns whether it
    /// was.
    pub(crate) fn rewrite(&mut self, entry: &Rewrite, from: SegmentId) -> bool {
        let Some(group) = self.groups.get_mut(&entry.group) else {
            return false;
        };
        if !group.is_in_segment(entry, from) {
            return false;
        }
        let bytes = entry.record_bytes() as u64;
        group.live.relocate(self.chain, entry.index, self.builder.segment(), bytes);
        push_rewritten(&mut self.builder.record(), entry);
        true
    }
}

fn missing<T>(id: GroupId) -> T {
    panic!("group {id} does not exist in the log")
}
