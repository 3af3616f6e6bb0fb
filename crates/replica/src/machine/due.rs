//! Expired keys, and hashes of the state. Both only read the store.

use bytes::Bytes;
use ringfort_engine::{EngineError, Range, ScanControl, StorageEngine};
use ringfort_request::redis::keys;
use ringfort_types::{GroupId, ShardTime, Version};

use super::{Machine, MachineError};
use crate::layout;

/// Expired keys for an Expire command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpiredKeys {
    /// Data keys and versions in the order of their deadlines.
    pub keys: Vec<(Bytes, Version)>,
    /// If there may be more keys, the point after which the search continues.
    pub behind: Option<Bytes>,
}

impl Machine {
    /// Keys whose deadline is `now` or earlier, at most `count_max` and about `bytes_max` bytes,
    /// for an Expire command. Starts with the first one, or after [`ExpiredKeys::behind`] of an
    /// earlier call. Updates [`Machine::next_due`].
    ///
    /// # Errors
    /// The engine failed.
    pub fn expired_keys(
        &mut self,
        engine: &dyn StorageEngine,
        after: Option<&[u8]>,
        now: ShardTime,
        count_max: usize,
        bytes_max: usize,
    ) -> Result<ExpiredKeys, MachineError> {
        let (_, end) = layout::expiry_range(now);
        self.keys_before(engine, after, &end, count_max, bytes_max)
    }

    /// Like [`Machine::expired_keys`] for the keys whose expiry key is before `end`.
    pub(crate) fn keys_before(
        &mut self,
        engine: &dyn StorageEngine,
        after: Option<&[u8]>,
        end: &[u8],
        count_max: usize,
        bytes_max: usize,
    ) -> Result<ExpiredKeys, MachineError> {
        let mut due = ExpiredKeys::default();
        let mut malformed = false;
        let mut bytes = 0;
        let cut = self.scan_deadlines(engine, after, end, count_max, &mut |key, value| {
            match (layout::parse_expiry_key(key), value.first_chunk()) {
                (Some((_, data_key)), Some(&version)) => {
                    bytes += data_key.len();
                    due.keys.push((data_key, Version(u64::from_le_bytes(version))));
                }
                _ => malformed = true,
            }
            if due.keys.len() == count_max || bytes >= bytes_max {
                due.behind = Some(Bytes::copy_from_slice(key));
            }
            match malformed || due.behind.is_some() {
                true => ScanControl::Stop,
                false => ScanControl::Continue,
            }
        })?;
        if malformed {
            return Err(MachineError::Malformed("expiry record"));
        }
        due.behind = due.behind.or(cut);
        self.find_next_due(engine)?;
        Ok(due)
    }

    /// Updates [`Machine::next_due`] to the first existing deadline: the key that had the previous
    /// one may have been deleted or replaced. Applying entries does not depend on it. Returns false if
    /// there were too many deleted records to get that far. The next call then continues.
    ///
    /// # Errors
    /// The engine failed.
    pub fn find_next_due(&mut self, engine: &dyn StorageEngine) -> Result<bool, MachineError> {
        let due_of =
            |key: &[u8]| layout::expiry_due(key).ok_or(MachineError::Malformed("expiry record"));
        let is_clock = |data_key: Bytes| {
            data_key.get(layout::DATA_PREFIX_BYTES..).is_some_and(keys::is_field_clock)
        };
        let (mut first, mut has_other) = (None, false);
        let (end, rows) = (layout::EXPIRY_ALL.1, self.next_due_rows);
        let cut = self.scan_deadlines(engine, None, end, rows, &mut |key, _| {
            first.get_or_insert_with(|| due_of(key));
            has_other = !layout::parse_expiry_key(key).is_some_and(|(_, key)| is_clock(key));
            if has_other { ScanControl::Stop } else { ScanControl::Continue }
        })?;
        self.may_evict = has_other || cut.is_some();
        self.next_due_rows =
            if first.is_some() && !has_other { keys::DATABASES as usize + 1 } else { 1 };
        let is_exact = first.is_some() || cut.is_none();
        self.next_due = first.or_else(|| cut.as_deref().map(due_of)).transpose()?;
        Ok(is_exact)
    }

    /// Fetches the first expiry records, or those after one. Returns whether they are in memory.
    pub(crate) fn fetch_deadlines(
        &self,
        engine: &mut dyn StorageEngine,
        after: Option<&[u8]>,
        count_max: usize,
    ) -> bool {
        let start = self.deadlines_start(after);
        let range = Range::new(&start, Some(layout::EXPIRY_ALL.1));
        engine.fetch_range(self.group, range, count_max)
    }

    /// Visits the first expiry records before `end`, or those after one, with a limited amount of work.
    /// Returns the record at which that was used up. No change may be staged.
    pub(crate) fn scan_deadlines(
        &mut self,
        engine: &dyn StorageEngine,
        after: Option<&[u8]>,
        end: &[u8],
        count_max: usize,
        visitor: &mut dyn FnMut(&[u8], &[u8]) -> ScanControl,
    ) -> Result<Option<Bytes>, MachineError> {
        let start = self.deadlines_start(after);
        let range = Range::new(&start, Some(end));
        let mut first = None;
        let scanned = engine.scan_heads(self.group, range, count_max, &mut |key, value| {
            first.get_or_insert_with(|| Bytes::copy_from_slice(key));
            visitor(key, value.bytes())
        })?;
        if start == self.due_floor {
            let passed = first.or_else(|| scanned.cut_after.as_deref().map(layout::after));
            self.due_floor = passed.unwrap_or_else(|| start.max(Bytes::copy_from_slice(end)));
        }
        Ok(scanned.cut_after)
    }

    pub(crate) fn deadlines_start(&self, after: Option<&[u8]>) -> Bytes {
        after.map_or_default(layout::after).max(self.due_floor.clone())
    }

    pub(super) fn first_forget(
        &self,
        engine: &dyn StorageEngine,
    ) -> Result<Option<ShardTime>, MachineError> {
        let (start, end) = layout::FORGET_ALL;
        let Some(key) = first_key(engine, self.group, Range::new(start, Some(end)))? else {
            return Ok(None);
        };
        let parsed = layout::parse_forget_key(&key).map(|(due, _)| due);
        parsed.map(Some).ok_or(MachineError::Malformed("forget key"))
    }

    /// A hash of the whole state. It is the same on all replicas that have applied the same
    /// entries.
    ///
    /// # Errors
    /// The engine failed.
    pub fn state_hash(&self, engine: &dyn StorageEngine) -> Result<u128, MachineError> {
        let mut hasher = xxhash_rust::xxh3::Xxh3::new();
        engine.scan(self.group, Range::default(), &mut |key, value| {
            hasher.update(&(key.len() as u64).to_le_bytes());
            hasher.update(key);
            hasher.update(&(value.len() as u64).to_le_bytes());
            hasher.update(value);
            ScanControl::Continue
        })?;
        Ok(hasher.digest128())
    }
}

fn first_key(
    engine: &dyn StorageEngine,
    group: GroupId,
    range: Range<'_>,
) -> Result<Option<Bytes>, EngineError> {
    let mut first = None;
    engine.scan(group, range, &mut |key, _| {
        first = Some(Bytes::copy_from_slice(key));
        ScanControl::Stop
    })?;
    Ok(first)
}
