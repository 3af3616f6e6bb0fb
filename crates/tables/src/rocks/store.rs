//! The tables of one store: all keys with its prefix.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use ringfort_engine::{
    Change, Generation, Range, Rows, TableError, TableStats, Tables, TablesId, TablesState,
};
use ringfort_types::GroupId;
use rocksdb::{DBIterator, IteratorMode, ReadOptions};
use self_cell::self_cell;

use super::error::database_error;
use super::shared::Shared;
use crate::row::{STATE_KEY, decode_state, encode_state, stored_key, stored_range};

/// Group and generation, as big-endian numbers, so that stores are in the order of their ids.
const PREFIX_BYTES: usize = 12;
/// Deleted rows, in a proportion of one to this many of all rows, make a compaction due.
const DELETED_SHARE: u64 = 4;

/// The first bytes of all keys of a store.
pub(super) fn prefix(id: TablesId) -> [u8; PREFIX_BYTES] {
    let mut prefix = [0; PREFIX_BYTES];
    prefix[..4].copy_from_slice(&id.group.0.to_be_bytes());
    prefix[4..].copy_from_slice(&id.created.0.to_be_bytes());
    prefix
}

/// A key after all keys of a store, and before those of the next one.
pub(super) fn prefix_end(id: TablesId) -> Vec<u8> {
    // The second byte of a key is 0 or 1.
    key(id, &[u8::MAX])
}

/// The store of a key.
pub(super) fn id_of(key: &[u8]) -> Option<TablesId> {
    let (group, key) = key.split_first_chunk::<4>()?;
    let created = key.first_chunk::<8>()?;
    let created = Generation(u64::from_be_bytes(*created));
    Some(TablesId { group: GroupId(u32::from_be_bytes(*group)), created })
}

fn key(id: TablesId, stored: &[u8]) -> Vec<u8> {
    [&prefix(id)[..], stored].concat()
}

/// The state, or `None` if the tables do not exist.
pub(super) fn read_state(shared: &Shared, id: TablesId) -> Result<Option<TablesState>, TableError> {
    let state = shared.database.get_pinned(key(id, &STATE_KEY)).map_err(database_error)?;
    let Some(state) = state else { return Ok(None) };
    let state = decode_state(&state);
    state.map(Some).ok_or_else(|| TableError::Damaged("the state is malformed".to_owned()))
}

/// Writes the state and all changes in one step. Returns the bytes written.
pub(super) fn ingest(
    shared: &Shared,
    id: TablesId,
    state: TablesState,
    changes: &mut dyn Iterator<Item = Change<'_>>,
) -> Result<u64, TableError> {
    shared.ingest_files(|files| {
        let state = encode_state(state);
        files.open()?.put(key(id, &STATE_KEY), state).map_err(database_error)?;
        for change in changes {
            let key = key(id, &stored_key(change.key));
            let file = files.open()?;
            match change.value {
                Some(value) => file.put(key, value),
                None => file.delete(key),
            }
            .map_err(database_error)?;
        }
        Ok(())
    })
}

/// What is known about a store without reading.
#[derive(Clone, Copy)]
struct Known {
    state: TablesState,
    stats: TableStats,
    deleted: u64,
    /// The state when the last successful compaction began. Until it changes, another one would gain nothing: the deleted rows that
    /// remain are those of other stores in the same files.
    compacted: Option<TablesState>,
}

pub(super) struct RocksStore {
    shared: Arc<Shared>,
    id: TablesId,
    known: Mutex<Known>,
}

impl RocksStore {
    pub(super) fn open(shared: Arc<Shared>, id: TablesId) -> Result<Self, TableError> {
        let state = read_state(&shared, id)?;
        let state =
            state.ok_or_else(|| TableError::Damaged(format!("the tables {id:?} are missing")))?;
        let known = Known { state, stats: TableStats::default(), deleted: 0, compacted: None };
        let store = Self { shared, id, known: Mutex::new(known) };
        store.learn()?;
        Ok(store)
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Updates the figures. The rows of a file that several stores share count for each of them.
    fn learn(&self) -> Result<(), TableError> {
        let (start, end) = (prefix(self.id), prefix_end(self.id));
        let sizes =
            self.shared.database.get_approximate_sizes(&[rocksdb::Range::new(&start, &end)]);
        let mut stats = TableStats { bytes: sizes.into_iter().sum(), ..TableStats::default() };
        let mut deleted = 0;
        for file in self.shared.database.live_files().map_err(database_error)? {
            let starts_before_end = file.start_key.is_none_or(|key| key < end);
            if !starts_before_end || file.end_key.is_some_and(|key| key[..] < start[..]) {
                continue;
            }
            stats.files += 1;
            stats.rows += file.num_entries;
            deleted += file.num_deletions;
            let level = usize::try_from(file.level).ok();
            if let Some(files) = level.and_then(|level| stats.levels.get_mut(level)) {
                *files += 1;
            }
        }
        let mut known = self.known();
        (known.stats, known.deleted) = (stats, deleted);
        Ok(())
    }
}

impl Tables for RocksStore {
    fn state(&self) -> TablesState {
        self.known().state
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        let value = self.shared.database.get_pinned(self::key(self.id, &stored_key(key)));
        Ok(value.map_err(database_error)?.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn rows(&self, range: Range<'_>) -> Rows {
        let Some((start, end)) = stored_range(range) else { return Box::new(std::iter::empty()) };
        let (start, end) = (key(self.id, &start), key(self.id, &end));
        let cursor = Cursor::new(Arc::clone(&self.shared), |shared| {
            let mut options = ReadOptions::default();
            options.set_iterate_upper_bound(end);
            options.set_iterate_lower_bound(start);
            let mode = if range.reverse { IteratorMode::End } else { IteratorMode::Start };
            shared.database.iterator_opt(mode, options)
        });
        Box::new(CursorRows { cursor: Some(cursor) })
    }

    fn add(
        &self,
        state: TablesState,
        changes: &mut dyn Iterator<Item = Change<'_>>,
    ) -> Result<u64, TableError> {
        let bytes = ingest(&self.shared, self.id, state, changes)?;
        self.known().state = state;
        self.learn()?;
        Ok(bytes)
    }

    fn needs_compaction(&self) -> bool {
        let known = self.known();
        known.compacted != Some(known.state) && known.deleted * DELETED_SHARE > known.stats.rows
    }

    fn compact(&self) -> Result<(), TableError> {
        let state = self.state();
        self.shared.compact(&prefix(self.id), &prefix_end(self.id))?;
        self.known().compacted = Some(state);
        self.learn()
    }

    fn stats(&self) -> TableStats {
        self.known().stats
    }
}

self_cell!(
    /// An iterator with the database that it reads.
    struct Cursor {
        owner: Arc<Shared>,
        #[not_covariant]
        dependent: DBIterator,
    }
);

struct CursorRows {
    /// `None` after the first error.
    cursor: Option<Cursor>,
}

impl Iterator for CursorRows {
    type Item = Result<(Bytes, Bytes), TableError>;

    fn next(&mut self) -> Option<Self::Item> {
        let cursor = self.cursor.as_mut()?;
        let row = cursor.with_dependent_mut(|_, rows| rows.next())?;
        if row.is_err() {
            self.cursor = None;
        }
        let row =
            row.map(|(key, value)| (Bytes::from(key).slice(PREFIX_BYTES + 1..), value.into()));
        Some(row.map_err(database_error))
    }
}
