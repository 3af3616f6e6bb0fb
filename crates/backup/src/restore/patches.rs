//! Keeps the values that patches change from expiring during a restore (`docs/rfd/0061-patches-in-the-history.md`).
//!
//! A patch can postpone a deadline that has passed by the time of the restore. The patch then needs a value that the restore would
//! have dropped. So the keys with such patches are written without deadlines, and get their last deadlines after all entries.
//! If their names exceed the memory for them, the restore reads the entries again for each further range of names.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringfort_request::redis::Patch;
use ringfort_request::{Change, ChangeKind, RecordedPatch};
use ringfort_types::{FeatureLevel, Version};
use xxhash_rust::xxh3::xxh3_64;

use crate::Error;
use crate::format::{Entry, Manifest};

/// The size of the filter of names.
const FILTER_BYTES: usize = 16 << 20;
/// The memory for the deadlines of one pass.
const HELD_BYTES_MAX: usize = if cfg!(test) { 1 << 10 } else { 128 << 20 };
/// The memory of a deadline, besides its key.
const HELD_OVERHEAD_BYTES: usize = 96;

/// The patches in the restored range of a point.
#[derive(Default)]
pub(super) struct Patches {
    has_any: bool,
    /// A bit for the hash of each key whose deadline a patch postpones. Other keys with the same bit only get their deadlines later.
    postponed: Vec<u8>,
}

impl Patches {
    /// Notes a change of the restored range.
    pub(super) fn note(&mut self, change: &Change) {
        self.has_any |= change.kind() == ChangeKind::Patch;
        if change.patch().is_some_and(|it| it.postpones) {
            let (byte, bit) = KeyHash::of(&change.key).bit();
            self.postponed.resize(FILTER_BYTES, 0);
            self.postponed[byte] |= bit;
        }
    }

    /// Refuses a restore into a cluster in which some nodes could not apply the patches.
    pub(super) fn check_level(&self, level: u32) -> Result<(), Error> {
        let needed = FeatureLevel::RECORDED_PATCHES.0;
        match self.has_any && level < needed.into() {
            true => Err(Error::Cluster(format!(
                "the backup has changes of large values that need feature level {needed}, and the cluster has level {level}. Nothing was changed. Finish the cluster's upgrade first"
            ))),
            false => Ok(()),
        }
    }

    /// Whether the restore writes the key without its deadline at first.
    pub(super) fn holds(&self, key: KeyHash, value_len: usize) -> bool {
        value_len >= RecordedPatch::BYTES_MIN && self.may_be_postponed(key)
    }

    fn may_be_postponed(&self, key: KeyHash) -> bool {
        let (byte, bit) = key.bit();
        self.postponed.get(byte).is_some_and(|bits| bits & bit > 0)
    }
}

/// The deadlines that a restore has taken from its entries so far in one pass, for a range of names.
pub(super) struct HeldDeadlines<'a> {
    patches: &'a Patches,
    manifest: &'a Manifest,
    prefix: &'a [u8],
    start: Box<[u8]>,
    /// The first name that is left to the next pass.
    end: Option<Box<[u8]>>,
    by_key: BTreeMap<Box<[u8]>, Held>,
    bytes: usize,
}

struct Held {
    shard: u32,
    copy: u32,
    due_ms: u64,
    value_len: usize,
}

impl<'a> HeldDeadlines<'a> {
    pub(super) fn new(patches: &'a Patches, manifest: &'a Manifest, prefix: &'a [u8]) -> Self {
        Self {
            patches,
            manifest,
            prefix,
            start: Box::default(),
            end: None,
            by_key: BTreeMap::new(),
            bytes: 0,
        }
    }

    /// Takes the deadline from the next entry, if a later patch may need the entry's value.
    pub(super) fn take_from(&mut self, &mut Entry { shard, copy, ref mut change, .. }: &mut Entry) {
        let cut = self.manifest.cut_of(shard, copy);
        if self.patches.postponed.is_empty()
            || !self.patches.may_be_postponed(KeyHash::of(&change.key))
            || change.kind().is_of_stream()
            || !change.key.starts_with(self.prefix)
            || !cut.is_some_and(|cut| cut.has(change.position, &change.txn))
        {
            return;
        }
        let value_len = change.value_len();
        let due_ms = change.due_ms.take_if(|_| value_len >= RecordedPatch::BYTES_MIN);
        let key = &change.key[..];
        if *key < *self.start || self.end.as_deref().is_some_and(|end| key >= end) {
            return;
        }
        if self.by_key.remove(key).is_some() {
            self.bytes -= key.len() + HELD_OVERHEAD_BYTES;
        }
        if let Some(due_ms) = due_ms {
            self.by_key.insert(key.into(), Held { shard, copy, due_ms, value_len });
            self.bytes += key.len() + HELD_OVERHEAD_BYTES;
        }
        while self.bytes > HELD_BYTES_MAX
            && self.by_key.len() > 1
            && let Some((last, _)) = self.by_key.pop_last()
        {
            self.bytes -= last.len() + HELD_OVERHEAD_BYTES;
            self.end = Some(last);
        }
    }

    /// The deadlines of a further pass, if the restore needs one after this pass.
    pub(super) fn next_pass(&self) -> Option<Self> {
        let start = self.end.clone()?;
        Some(Self { start, ..Self::new(self.patches, self.manifest, self.prefix) })
    }

    /// The entries that set the deadlines. A resumed restore gets the same entries in the same order.
    pub(super) fn into_entries(self) -> impl Iterator<Item = Entry> {
        self.by_key.into_iter().map(|(key, Held { shard, copy, due_ms, value_len })| {
            let patch = Patch::unchanged(Version::ABSENT, value_len);
            let change = Change {
                kind: ChangeKind::Patch.into(),
                key: Bytes::from(key),
                value: RecordedPatch { old_len: value_len, postpones: false, patch }.encode(),
                due_ms: Some(due_ms),
                ..Change::default()
            };
            Entry { shard, copy, change, whole_value: None }
        })
    }
}

/// The part of a key's hash that chooses its bit in the filter.
#[derive(Clone, Copy)]
pub(super) struct KeyHash(u32);

impl KeyHash {
    pub(super) fn of(key: &[u8]) -> Self {
        let [a, b, c, d, ..] = xxh3_64(key).to_le_bytes();
        Self(u32::from_le_bytes([a, b, c, d]))
    }

    /// The position of a byte in the filter, and the mask of a bit in that byte.
    fn bit(self) -> (usize, u8) {
        ((self.0 / 8) as usize % FILTER_BYTES, 1 << (self.0 % 8))
    }
}
