//! One store: its buffers in memory over its tables on disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringfort_types::Applied;

use super::buffer::Buffer;
use super::cache::{ContentId, TablesVersion};
use super::compactions::Compactions;
use super::merge::Merge;
use crate::records::{KeyHasher, Record};
use crate::store::{Generation, Range, ScanControl, StoreSize};
use crate::tables::{TableError, Tables, TablesId};

/// A flush under way.
pub(super) struct Flushing {
    pub(super) generation: Generation,
    pub(super) applied: Applied,
    /// The content that it writes. A snapshot may be installed meanwhile.
    pub(super) content: ContentId,
    /// Number of frozen buffers that it writes, the oldest ones.
    pub(super) buffers: usize,
}

pub(super) struct Store {
    pub(super) applied: Applied,
    pub(super) content: ContentId,
    pub(super) active: Buffer,
    /// Buffers that do not change any more, oldest first.
    frozen: Vec<Arc<Buffer>>,
    /// Below the buffers. `None`: there is nothing below.
    pub(super) tables: Option<(TablesId, Arc<dyn Tables>)>,
    pub(super) flushing: Option<Flushing>,
    /// Number of flushes of this content that have ended.
    pub(super) flushes: u64,
    pub(super) compactions: Compactions,
    /// The tables could not be read: the store must not be used any more.
    pub(super) failed: Option<TableError>,
    hasher: Arc<KeyHasher>,
}

impl Store {
    pub(super) fn new(content: ContentId, hasher: Arc<KeyHasher>) -> Self {
        Self {
            applied: Applied::default(),
            content,
            active: Buffer::new(Arc::clone(&hasher)),
            frozen: Vec::new(),
            tables: None,
            compactions: Compactions::default(),
            flushing: None,
            flushes: 0,
            failed: None,
            hasher,
        }
    }

    /// Replaces everything with the content of a buffer.
    pub(super) fn replace(&mut self, content: ContentId, buffer: Buffer, applied: Applied) {
        let hasher = Arc::clone(&self.hasher);
        let flushing = self.flushing.take();
        *self = Self { flushing, applied, active: buffer, ..Self::new(content, hasher) };
    }

    /// The record of a key that is in a buffer.
    pub(super) fn find(&self, key: &[u8]) -> Option<&Record> {
        let frozen = || self.frozen.iter().rev().find_map(|buffer| buffer.find(key));
        self.active.find(key).or_else(frozen)
    }

    /// Makes the active buffer immutable. Returns all buffers, newest first.
    pub(super) fn freeze(&mut self) -> Vec<Arc<Buffer>> {
        if self.active.len() > 0 {
            let next = Buffer::new(Arc::clone(&self.hasher));
            self.frozen.push(Arc::new(std::mem::replace(&mut self.active, next)));
        }
        self.frozen.iter().rev().map(Arc::clone).collect()
    }

    /// The tables contain the oldest buffers.
    pub(super) fn drop_flushed(&mut self, count: usize) {
        self.frozen.drain(..count);
        self.flushes += 1;
    }

    /// Drops the frozen buffers although the tables do not contain them. Returns how many are left.
    pub(super) fn forget_frozen(&mut self) -> usize {
        self.frozen.clear();
        0
    }

    /// Number of frozen buffers.
    pub(super) fn frozen(&self) -> usize {
        self.frozen.len()
    }

    /// Identifies the rows of the tables.
    pub(super) fn version(&self) -> TablesVersion {
        (self.content, self.flushes)
    }

    /// The buffers, newest first.
    pub(super) fn buffers(&self) -> impl Iterator<Item = &Buffer> {
        std::iter::once(&self.active).chain(self.frozen.iter().rev().map(Arc::as_ref))
    }

    /// An estimate of the size of the tables and the buffers together.
    pub(super) fn size(&self) -> StoreSize {
        let tables = self.tables.as_ref().map_or_default(|(_, tables)| tables.stats());
        StoreSize {
            keys: tables.rows + self.buffered_records() as u64,
            bytes: tables.bytes + self.buffered_bytes() as u64,
        }
    }

    /// Approximate memory of all buffers, in bytes.
    pub(super) fn buffered_bytes(&self) -> usize {
        self.buffers().map(Buffer::bytes).sum()
    }

    /// Number of changed keys in all buffers.
    pub(super) fn buffered_records(&self) -> usize {
        self.buffers().map(Buffer::len).sum()
    }

    /// Visits the existing keys of a range in order.
    pub(super) fn scan(
        &self,
        range: Range<'_>,
        visitor: &mut dyn FnMut(&[u8], &[u8]) -> ScanControl,
    ) -> Result<(), TableError> {
        if range.is_empty() {
            return Ok(());
        }
        let mut rows = self.tables.as_ref().map(|(_, tables)| tables.rows(range).peekable());
        let merge = Merge::walk(self.buffers(), range, rows.as_mut());
        for row in merge {
            let row = row?;
            if !range.contains(row.key()) {
                return Ok(());
            }
            if let Some(value) = row.value()
                && visitor(row.key(), value) == ScanControl::Stop
            {
                return Ok(());
            }
        }
        Ok(())
    }
}

/// The tables on disk of one group, and the generations for which each of them is kept.
#[derive(Default)]
pub(super) struct Files(BTreeMap<Generation, BTreeSet<Generation>>);

impl Files {
    /// The tables that contain a generation, if any do: the newest that were not created after it.
    pub(super) fn containing(&self, generation: Generation) -> Option<Generation> {
        self.0.range(..=generation).next_back().map(|(created, _)| *created)
    }

    /// Adds tables. So far, they are kept for no generation.
    pub(super) fn add(&mut self, created: Generation) {
        self.0.entry(created).or_default();
    }

    /// Keeps tables for a generation.
    pub(super) fn keep(&mut self, created: Generation, generation: Generation) {
        self.0.entry(created).or_default().insert(generation);
    }

    /// A generation is no longer needed. Returns the tables that were kept only for it.
    pub(super) fn release(&mut self, generation: Generation) -> Option<Generation> {
        let kept_for = self.0.iter().find(|(_, kept)| kept.contains(&generation));
        let created = kept_for.map(|(created, _)| *created).or_else(|| {
            // The group has no store, so nothing is known about these tables.
            self.containing(generation).filter(|created| self.0[created].is_empty())
        })?;
        let kept = self.0.get_mut(&created)?;
        kept.remove(&generation);
        if !kept.is_empty() {
            return None;
        }
        self.0.remove(&created);
        Some(created)
    }

    /// Whether no generation needs these tables.
    pub(super) fn is_unused(&self, created: Generation) -> bool {
        self.0.get(&created).is_none_or(BTreeSet::is_empty)
    }

    /// Removes tables from the list.
    pub(super) fn remove(&mut self, created: Generation) {
        self.0.remove(&created);
    }

    /// All tables.
    pub(super) fn all(&self) -> impl Iterator<Item = Generation> {
        self.0.keys().copied()
    }
}
