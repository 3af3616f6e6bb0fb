//! Handles the results of jobs: parts of snapshots, and what was written to the tables.

use ringfort_disk::{DiskError, DiskErrorKind};
use ringfort_types::GroupId;

use super::TableEngine;
use super::cache::ContentId;
use super::errors::{disk_error, engine_error};
use super::jobs::Flushed;
use super::store::Flushing;
use crate::store::{CompletedFlush, SnapshotId};
use crate::tables::{TableError, TablesId};

impl TableEngine {
    /// Handles the next part of a snapshot.
    pub(super) fn handle_part(&mut self, id: SnapshotId, result: Result<(), TableError>) {
        let Some(snapshot) = self.snapshots.get_mut(&id) else { return };
        (snapshot.reading, snapshot.fetched) = (false, true);
        let (group, content) = (snapshot.group, snapshot.content);
        self.loads.report(group);
        // Other tables may have replaced those of the snapshot.
        let is_current = self.stores.get(&group).is_some_and(|store| store.content == content);
        if let Err(error) = result
            && is_current
        {
            self.fail(group, error);
        }
    }

    /// The tables of a store cannot be read. Reports it as a failed flush, because the caller may not
    /// read anything for a long time.
    pub(super) fn fail(&mut self, group: GroupId, error: TableError) {
        let Some(store) = self.stores.get_mut(&group) else { return };
        let Some((id, _)) = store.tables else { return };
        if store.failed.is_none() {
            store.failed = Some(error.clone());
            self.finished.push_back(Err((group, engine_error(id, error))));
        }
    }

    /// Handles the end of a flush.
    pub(super) fn handle_flushed(
        &mut self,
        group: GroupId,
        written: ContentId,
        id: TablesId,
        result: Result<Flushed, TableError>,
    ) -> Result<(), DiskError> {
        let result = match result {
            Err(TableError::Disk(message)) => {
                return Err(disk_error(id, DiskErrorKind::Other, message));
            }
            result => result,
        };
        // The store may have been dropped, and another one created.
        let Some(store) = self.stores.get_mut(&group) else { return Ok(()) };
        let flushing = store.flushing.take_if(|flushing| flushing.content == written);
        let Some(flushing) = flushing else { return Ok(()) };
        let Flushing { generation, applied, content, buffers } = flushing;
        let Flushed { tables, bytes } = match result {
            Ok(flushed) => flushed,
            Err(error) => {
                self.recount();
                self.stats.flushes_failed += 1;
                self.finished.push_back(Err((group, engine_error(id, error))));
                return Ok(());
            }
        };
        self.files.entry(group).or_default().keep(id.created, generation);
        if store.content == content {
            store.drop_flushed(buffers);
            store.tables = Some((id, tables));
            self.compact_after_flush(group);
        }
        self.recount();
        self.stats.flushes += 1;
        self.finished.push_back(Ok(CompletedFlush { group, generation, applied, bytes }));
        Ok(())
    }
}
