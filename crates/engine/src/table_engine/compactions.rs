//! Which compaction of a store runs next. A store has at most one that waits or runs.
//!
//! A compaction starts after a flush, after another compaction, and on request. One that has failed
//! waits for the next flush or for [`retry_compaction`](crate::StorageEngine::retry_compaction), so
//! a full disk causes no loop.

mod state;

use ringfort_disk::{DiskError, DiskErrorKind};
use ringfort_types::GroupId;

use super::TableEngine;
use super::errors::disk_error;
use super::jobs::JobResult;
use super::work::WriteKind;
use crate::tables::{TableError, TablesId};
pub(super) use state::Compactions;
use state::{Extent, Request};

impl TableEngine {
    /// Compacts all files of a store, after the next flush if there are changes in memory.
    pub(super) fn compact_all_when_flushed(&mut self, group: GroupId) {
        let Some(store) = self.stores.get_mut(&group) else { return };
        let has_changes = store.buffered_records() > 0;
        store.compactions.request =
            Some(if has_changes { Request::AwaitsFlush } else { Request::Due });
        if !has_changes {
            self.compact(group);
        }
    }

    pub(super) fn compact_after_flush(&mut self, group: GroupId) {
        let Some(store) = self.stores.get_mut(&group) else { return };
        store.compactions.make_due(Request::AwaitsFlush);
        self.compact(group);
    }

    /// Repeats a compaction that lacked space. Damage does not go away with time.
    pub(super) fn compact_again(&mut self, group: GroupId) {
        let Some(store) = self.stores.get_mut(&group) else { return };
        if matches!(store.compactions.failure, Some(TableError::Full(_))) {
            store.compactions.make_due(Request::AwaitsRetry);
            self.compact(group);
        }
    }

    /// Starts a compaction if one is requested, or if the tables need one.
    pub(super) fn compact(&mut self, group: GroupId) {
        let Some(store) = self.stores.get_mut(&group) else { return };
        let Some((id, tables)) = store.tables.clone() else { return };
        let compactions = &mut store.compactions;
        let could_flush = compactions.allow_flush();
        compactions.backlog = tables.backlog();
        if compactions.under_way.is_none() {
            compactions.under_way = match compactions.request.take_if(|is| *is == Request::Due) {
                Some(_) => Some(Extent::All),
                None => tables.needs_compaction().then_some(Extent::Step),
            };
            match compactions.under_way {
                Some(extent) => self.writes.push(id, WriteKind::Compaction, move || {
                    let result = match extent {
                        Extent::Step => tables.compact(),
                        Extent::All => tables.compact_all(),
                    };
                    JobResult::Compacted(group, result)
                }),
                None => compactions.forget_failure(),
            }
        }
        if compactions.allow_flush() != could_flush {
            self.recount();
        }
    }

    pub(super) fn handle_compacted(
        &mut self,
        group: GroupId,
        id: TablesId,
        result: Result<(), TableError>,
    ) -> Result<(), DiskError> {
        let Some(store) = self.stores.get_mut(&group) else { return Ok(()) };
        if store.tables.as_ref().is_none_or(|(current, _)| *current != id) {
            return Ok(());
        }
        let compactions = &mut store.compactions;
        let extent = compactions.under_way.take();
        match result {
            Ok(()) => {
                compactions.forget_failure();
                self.compact(group);
            }
            Err(TableError::Disk(message)) => {
                return Err(disk_error(id, DiskErrorKind::Other, message));
            }
            Err(error @ TableError::Damaged(_)) if !self.options.known_damaged.contains(&group) => {
                self.fail(group, error);
            }
            Err(error) => {
                self.stats.compactions_failed += 1;
                let lacked_space = matches!(error, TableError::Full(_));
                compactions.failure = Some(error);
                if lacked_space && extent == Some(Extent::All) {
                    compactions.request.get_or_insert(Request::AwaitsRetry);
                    self.compact(group);
                }
            }
        }
        Ok(())
    }
}
