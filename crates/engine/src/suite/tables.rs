//! Tables in memory. They outlive an engine as files do, and each change is atomic and durable. Tests
//! can inject the faults of a disk.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use crate::store::{Generation, Range};
use crate::tables::{
    Backlog, Change, Rows, SharedTableStats, TableError, TableStats, TableStore, Tables, TablesId,
    TablesState,
};

/// Additions after which tables want a compaction.
const ADDITIONS_MAX: u32 = 4;
/// The limit of the backlog, in additions.
const BACKLOG_MAX: usize = 32;

/// A disk with tables.
#[derive(Clone, Default)]
pub struct ModelTables {
    tables: Arc<Mutex<BTreeMap<TablesId, Arc<ModelTable>>>>,
    faults: Arc<Mutex<Faults>>,
}

#[derive(Default)]
struct Faults {
    is_full: bool,
    /// The disk has space for flushes, but not for compactions.
    is_tight: bool,
    compacts_in_steps: bool,
    /// The number of writes until one fails.
    fails_in: Option<u32>,
    defect: Option<TablesDefect>,
}

/// What a wrong implementation of tables does. Tests show that they detect it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TablesDefect {
    /// A power loss undoes the last addition, although it was reported as durable.
    AddedWithoutSync,
    /// The applied position is stored with the next addition instead of its own.
    AppliedLate,
    /// A row that cannot be read counts as missing.
    DamageUnnoticed,
    /// The rows of a range include changes that were added while they are read.
    RowsChange,
}

type Sorted = BTreeMap<Bytes, Bytes>;

#[derive(Clone, Default)]
struct Content {
    state: TablesState,
    rows: Arc<Sorted>,
    /// Additions since the last compaction.
    additions: u32,
    /// The key of a row that cannot be read.
    damaged: Option<Bytes>,
    /// The tables cannot be opened.
    is_unusable: bool,
}

struct ModelTable {
    faults: Arc<Mutex<Faults>>,
    content: Arc<Mutex<Content>>,
    /// The content before the last addition, if that addition can still be lost.
    before: Mutex<Option<Content>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ModelTables {
    /// Lets all writes fail with a full disk, or no longer.
    pub fn set_full(&self, is_full: bool) {
        lock(&self.faults).is_full = is_full;
    }

    /// Lets only compactions fail with a full disk, or no longer.
    pub fn set_tight(&self, is_tight: bool) {
        lock(&self.faults).is_tight = is_tight;
    }

    /// Makes the tables claim that they [compact in steps](TableStore::compacts_in_steps).
    pub fn set_compacts_in_steps(&self) {
        lock(&self.faults).compacts_in_steps = true;
    }

    /// Lets a later write fail: the next one if `writes` is 0. Its changes are stored nevertheless.
    pub fn fail_write_in(&self, writes: u32) {
        lock(&self.faults).fails_in = Some(writes);
    }

    /// Makes a row unreadable, and with it everything that has to read it. With `at_open`, the tables
    /// cannot be opened again either. `choose` returns an index below the number that it gets. Returns
    /// false if there are no rows.
    pub fn damage(&self, at_open: bool, mut choose: impl FnMut(usize) -> usize) -> bool {
        let tables: Vec<_> = lock(&self.tables).values().map(Arc::clone).collect();
        let has_rows = |table: &&Arc<ModelTable>| !lock(&table.content).rows.is_empty();
        let tables: Vec<_> = tables.iter().filter(has_rows).collect();
        if tables.is_empty() {
            return false;
        }
        let mut content = lock(&tables[choose(tables.len())].content);
        content.damaged = content.rows.keys().nth(choose(content.rows.len())).cloned();
        content.is_unusable = at_open;
        true
    }

    /// Whether there is a row that cannot be read.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        lock(&self.tables).values().any(|table| lock(&table.content).damaged.is_some())
    }

    /// Ends all faults.
    pub fn heal(&self) {
        let mut faults = lock(&self.faults);
        (faults.is_full, faults.is_tight, faults.fails_in) = (false, false, None);
        drop(faults);
        self.repair();
    }

    /// Makes all damaged rows readable.
    pub fn repair(&self) {
        for table in lock(&self.tables).values() {
            let mut content = lock(&table.content);
            (content.damaged, content.is_unusable) = (None, false);
        }
    }

    /// Lets the tables have a defect from now on.
    pub fn set_defect(&self, defect: TablesDefect) {
        lock(&self.faults).defect = Some(defect);
    }

    /// The machine loses its power. Only a defect makes a difference.
    pub fn power_loss(&self) {
        for table in lock(&self.tables).values() {
            if let Some(before) = lock(&table.before).take() {
                *lock(&table.content) = before;
            }
        }
    }

    /// A copy of the content, on a disk without faults.
    #[must_use]
    pub fn copy(&self) -> Self {
        let copy = Self::default();
        for (id, table) in &*lock(&self.tables) {
            lock(&copy.tables).insert(*id, copy.table(lock(&table.content).clone()));
        }
        copy.repair();
        copy
    }

    fn table(&self, content: Content) -> Arc<ModelTable> {
        let (faults, content) = (Arc::clone(&self.faults), Arc::new(Mutex::new(content)));
        Arc::new(ModelTable { faults, content, before: Mutex::default() })
    }
}

impl Faults {
    /// Begins a write. If it has to fail after it was done, returns that error.
    fn begin_write(&mut self) -> Result<Result<(), TableError>, TableError> {
        if self.is_full {
            return Err(TableError::Full("the disk is full (injected)".to_owned()));
        }
        let writes = self.fails_in.take();
        self.fails_in = writes.and_then(|writes| writes.checked_sub(1));
        Ok(match writes {
            Some(0) => Err(TableError::Disk("the write failed (injected)".to_owned())),
            _ => Ok(()),
        })
    }
}

fn damaged() -> TableError {
    TableError::Damaged("a row cannot be read (injected)".to_owned())
}

fn apply(rows: &mut Sorted, changes: &mut dyn Iterator<Item = Change<'_>>) -> u64 {
    let mut bytes = 0;
    let mut last: Option<Vec<u8>> = None;
    for Change { key, value } in changes {
        assert!(last.as_deref() < Some(key), "changes are in the order of their keys");
        last = Some(key.to_vec());
        bytes += (key.len() + value.map_or(0, <[u8]>::len)) as u64;
        match value {
            Some(value) => rows.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)),
            None => rows.remove(key),
        };
    }
    bytes + 1
}

impl TableStore for ModelTables {
    fn list(&self) -> Result<Vec<TablesId>, TableError> {
        Ok(lock(&self.tables).keys().copied().collect())
    }

    fn create(
        &self,
        id: TablesId,
        state: TablesState,
        rows: &mut dyn Iterator<Item = Change<'_>>,
    ) -> Result<Arc<dyn Tables>, TableError> {
        let result = lock(&self.faults).begin_write()?;
        assert!(id.created > Generation(0), "generation 0 has no tables");
        let mut content = Content { state, ..Content::default() };
        apply(Arc::make_mut(&mut content.rows), rows);
        let table = self.table(content);
        let before = lock(&self.tables).insert(id, Arc::clone(&table));
        assert!(before.is_none(), "{id:?} is created once");
        result.map(|()| table as Arc<dyn Tables>)
    }

    fn open(&self, id: TablesId) -> Result<Arc<dyn Tables>, TableError> {
        let table = lock(&self.tables).get(&id).map(Arc::clone);
        let missing = || TableError::Damaged("the tables are missing".to_owned());
        let table = table.ok_or_else(missing)?;
        if lock(&table.content).is_unusable {
            return Err(damaged());
        }
        Ok(table)
    }

    fn remove(&self, id: TablesId) -> Result<(), TableError> {
        lock(&self.tables).remove(&id);
        Ok(())
    }

    fn compacts_in_steps(&self) -> bool {
        lock(&self.faults).compacts_in_steps
    }

    fn stats(&self) -> SharedTableStats {
        SharedTableStats::default()
    }
}

impl ModelTable {
    fn has(&self, defect: TablesDefect) -> bool {
        lock(&self.faults).defect == Some(defect)
    }
}

impl Tables for ModelTable {
    fn state(&self) -> TablesState {
        lock(&self.content).state
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        let content = lock(&self.content);
        match content.damaged.as_deref() == Some(key) {
            true if self.has(TablesDefect::DamageUnnoticed) => Ok(None),
            true => Err(damaged()),
            false => Ok(content.rows.get(key).cloned()),
        }
    }

    fn rows(&self, range: Range<'_>) -> Rows {
        let Content { mut rows, damaged: unreadable, .. } = lock(&self.content).clone();
        let newest = self.has(TablesDefect::RowsChange).then(|| Arc::clone(&self.content));
        let is_noticed = !self.has(TablesDefect::DamageUnnoticed);
        let mut from = Bound::Included(Bytes::copy_from_slice(range.start));
        let mut to = range.end.map_or(Bound::Unbounded, |end| Bound::Excluded(end.to_vec().into()));
        let (reverse, is_empty) = (range.reverse, range.is_empty());
        let mut has_failed = false;
        Box::new(std::iter::from_fn(move || {
            if let Some(newest) = &newest {
                rows = Arc::clone(&lock(newest).rows);
            }
            if is_empty {
                return None;
            }
            let mut rest = rows.range::<Bytes, _>((from.clone(), to.clone()));
            let (key, value) = if reverse { rest.next_back() } else { rest.next() }?;
            if has_failed || is_noticed && unreadable.as_ref() == Some(key) {
                return (!std::mem::replace(&mut has_failed, true)).then(|| Err(damaged()));
            }
            *(if reverse { &mut to } else { &mut from }) = Bound::Excluded(key.clone());
            Some(Ok((key.clone(), value.clone())))
        }))
    }

    fn add(
        &self,
        state: TablesState,
        changes: &mut dyn Iterator<Item = Change<'_>>,
    ) -> Result<u64, TableError> {
        let result = lock(&self.faults).begin_write()?;
        let mut content = lock(&self.content);
        if self.has(TablesDefect::AddedWithoutSync) {
            *lock(&self.before) = Some(content.clone());
        }
        let bytes = apply(Arc::make_mut(&mut content.rows), changes);
        let before = std::mem::replace(&mut content.state, state);
        if self.has(TablesDefect::AppliedLate) {
            content.state.applied = before.applied;
        }
        content.additions += 1;
        result.map(|()| bytes)
    }

    fn needs_compaction(&self) -> bool {
        lock(&self.content).additions >= ADDITIONS_MAX
    }

    fn backlog(&self) -> Backlog {
        Backlog::of(lock(&self.content).additions as usize, BACKLOG_MAX)
    }

    fn compact(&self) -> Result<(), TableError> {
        if lock(&self.faults).is_tight {
            return Err(TableError::Full("the disk is almost full (injected)".to_owned()));
        }
        let result = lock(&self.faults).begin_write()?;
        let mut content = lock(&self.content);
        if content.damaged.is_some() {
            return Err(damaged());
        }
        content.additions = 0;
        result
    }

    fn stats(&self) -> TableStats {
        let content = lock(&self.content);
        let rows = content.rows.len() as u64;
        let bytes: usize = content.rows.iter().map(|(key, value)| key.len() + value.len()).sum();
        TableStats { files: 1, bytes: bytes as u64, rows, ..TableStats::default() }
    }
}
