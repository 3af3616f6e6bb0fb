//! What the jobs of the engine return, and the job that writes buffers to tables.

use std::ops::Bound;
use std::sync::Arc;

use ringfort_types::GroupId;

use super::buffer::{Buffer, is_deleted};
use super::cache::ContentId;
use super::loads::LoadJob;
use super::merge::{Merge, Row};
use crate::store::SnapshotId;
use crate::tables::{Change, TableError, TableStore, Tables, TablesId, TablesState};

pub(crate) enum JobResult {
    Loaded(LoadJob),
    Part(SnapshotId, Result<(), TableError>),
    Flushed(GroupId, ContentId, Result<Flushed, TableError>),
    /// Rows of a snapshot that is being received, with its number.
    Staged(u64, Result<Flushed, TableError>),
    Compacted(GroupId, Result<(), TableError>),
    Removed(TablesId, Result<(), TableError>),
}

/// A flush that has ended well.
pub(crate) struct Flushed {
    pub(super) tables: Arc<dyn Tables>,
    pub(super) bytes: u64,
}

impl std::fmt::Debug for JobResult {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Loaded(_) => "Loaded",
            Self::Part(..) => "Part",
            Self::Flushed(..) => "Flushed",
            Self::Staged(..) => "Staged",
            Self::Compacted(..) => "Compacted",
            Self::Removed(..) => "Removed",
        })
    }
}

/// Writes buffers, newest first, to the tables of their store, or to new ones if there are none.
pub(super) fn write_buffers(
    all: &dyn TableStore,
    id: TablesId,
    tables: Option<Arc<dyn Tables>>,
    state: TablesState,
    buffers: &[Arc<Buffer>],
) -> Result<Flushed, TableError> {
    let newest_first = || buffers.iter().map(Arc::as_ref);
    let merge = Merge::new(newest_first(), Bound::Unbounded, None);
    let records = merge.filter_map(|row| match row {
        Ok(Row::Buffered(record)) => Some(record),
        _ => None,
    });
    let mut changes = records.map(|record| Change {
        key: record.key(),
        value: (!is_deleted(record)).then(|| record.value()),
    });
    if let Some(tables) = tables {
        let bytes = tables.add(state, &mut changes)?;
        return Ok(Flushed { tables, bytes });
    }
    let mut rows = changes.filter(|change| change.value.is_some());
    let tables = all.create(id, state, &mut rows)?;
    let bytes = tables.stats().bytes;
    Ok(Flushed { tables, bytes })
}
