//! Counts the keys and messages of a restore point that have expired since.
//!
//! A later entry can replace a deadline, so each name with a deadline has to be remembered. To bound the memory, a large restore remembers
//! a sample of the names, and says that its count is an estimate.
//!
//! The last entries of a file may lie after its cut, which is known only at the end of the file. So the latest entries wait in a queue.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use ringfort_request::ChangeKind;

use super::age::Expiry;
use super::patches::{KeyHash, Patches};
use crate::format::{Entry, Manifest};

const RECORDS_MAX: usize = if cfg!(test) { 1 << 12 } else { 1 << 19 };
const WAITING_MAX: usize = RECORDS_MAX / 4;

/// What was alive at a restore point, and has expired since.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Expired {
    pub keys: u64,
    /// The messages of streams.
    pub messages: u64,
    /// The size of their names and values.
    pub bytes: u64,
    /// The numbers are not exact.
    pub is_estimate: bool,
}

/// The deadlines of the keys and messages in a restored range.
#[derive(Default)]
pub(super) struct Deadlines {
    waiting: VecDeque<Note>,
    /// By the hashes of their names.
    records: BTreeMap<u64, Record>,
    /// The sample has the hashes that begin with this many zero bits.
    halvings: u32,
    /// By shard and copy, the highest position that has left the queue.
    positions: BTreeMap<(u32, u32), u64>,
    /// Some entry has a deadline or a delay.
    pub(super) has_any: bool,
    /// The records may differ from what is restored, even without sampling.
    pub(super) is_estimate: bool,
}

struct Note {
    hash: u64,
    position: u64,
    txn: String,
    record: Record,
}

struct Record {
    shard: u32,
    copy: u32,
    /// `None`: the name is deleted, or does not expire.
    due_ms: Option<u64>,
    key: KeyHash,
    key_len: u16,
    value_len: u32,
    is_message: bool,
}

impl Deadlines {
    /// Notes an entry of the restored range.
    pub(super) fn note(&mut self, Entry { shard, copy, change, .. }: &Entry) {
        self.has_any |= change.due_ms.is_some();
        let (id, due_ms) = match change.kind() {
            _ if !self.has_any => return,
            ChangeKind::Put | ChangeKind::Patch => (None, change.due_ms),
            ChangeKind::Delete | ChangeKind::Expire => (None, None),
            ChangeKind::Appended => (Some(change.version), change.due_ms),
            ChangeKind::MessageDeleted => (Some(change.version), None),
            _ => return,
        };
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((&change.key, id, copy));
        if hash.leading_zeros() < self.halvings {
            return;
        }
        let record = Record {
            shard: *shard,
            copy: *copy,
            due_ms,
            key: KeyHash::of(&change.key),
            key_len: change.key.len().try_into().unwrap_or(u16::MAX),
            value_len: change.value_len().try_into().unwrap_or(u32::MAX),
            is_message: id.is_some(),
        };
        let (position, txn) = (change.position, change.txn.clone());
        if self.waiting.len() == WAITING_MAX
            && let Some(oldest) = self.waiting.pop_front()
        {
            let highest = self.positions.entry((oldest.record.shard, oldest.record.copy));
            let highest = highest.or_default();
            *highest = oldest.position.max(*highest);
            self.settle(oldest);
        }
        self.waiting.push_back(Note { hash, position, txn, record });
    }

    /// Keeps what belongs to the point, after the last entry.
    pub(super) fn finish(&mut self, manifest: &Manifest) {
        for note in std::mem::take(&mut self.waiting) {
            let cut = manifest.cut_of(note.record.shard, note.record.copy);
            if cut.is_some_and(|cut| cut.has(note.position, &note.txn)) {
                self.settle(note);
            }
        }
        self.is_estimate |= self.positions.iter().any(|((shard, copy), position)| {
            manifest.cut_of(*shard, *copy).is_some_and(|cut| *position > cut.position)
        });
    }

    pub(super) fn count(&self, manifest: &Manifest, expiry: Expiry) -> Expired {
        self.count_unwritten(manifest, expiry, &Patches::default())
    }

    /// Counts only what never takes space in the cluster. A key that `patches` holds is written, and deleted at the end of the restore.
    pub(super) fn count_unwritten(
        &self,
        manifest: &Manifest,
        expiry: Expiry,
        patches: &Patches,
    ) -> Expired {
        let is_estimate = self.has_any && (self.is_estimate || self.halvings > 0);
        let (mut expired, weight) =
            (Expired { is_estimate, ..Expired::default() }, 1_u64 << self.halvings);
        for Record { shard, copy, due_ms, key, key_len, value_len, is_message } in
            self.records.values()
        {
            let Some((cut, due_ms)) = manifest.cut_of(*shard, *copy).zip(*due_ms) else { continue };
            let is_live = |expiry: Expiry| expiry.is_live(cut, *is_message, due_ms);
            let is_held = !is_message && patches.holds(*key, *value_len as usize);
            if is_live(Expiry::AtPoint) && !is_live(expiry) && !is_held {
                let bytes = u64::from(*key_len) + u64::from(*value_len);
                *(if *is_message { &mut expired.messages } else { &mut expired.keys }) += weight;
                expired.bytes = expired.bytes.saturating_add(weight.saturating_mul(bytes));
            }
        }
        expired
    }

    fn settle(&mut self, Note { hash, record, .. }: Note) {
        if record.due_ms.is_some() && hash.leading_zeros() >= self.halvings {
            self.records.insert(hash, record);
        } else {
            self.records.remove(&hash);
        }
        while self.records.len() > RECORDS_MAX {
            self.halvings += 1;
            self.records.retain(|hash, _| hash.leading_zeros() >= self.halvings);
        }
    }
}
