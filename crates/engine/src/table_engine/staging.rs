//! Snapshots that are being received. They may be larger than the memory, so most of their rows go to
//! new tables while the rest arrives. The old content stays until the snapshot is complete.
//!
//! Staged tables have generation 0 until the first flush of the installed content. So after a crash
//! before that, [`StorageEngine::open`](crate::StorageEngine::open) never chooses them.

mod incoming;

use std::sync::Arc;

use bytes::Bytes;
use ringfort_disk::{DiskError, DiskErrorKind};
use ringfort_types::{Applied, GroupId};

use super::TableEngine;
use super::buffer::Buffer;
use super::errors::disk_error;
use super::jobs::{Flushed, JobResult, write_buffers};
use super::work::WriteKind;
use crate::store::{EngineError, Generation, Staging, StreamError};
use crate::stream::{Decoder, Fault};
use crate::tables::{TableError, TablesId, TablesState};
pub(super) use incoming::Stagings;
use incoming::{Incoming, Loader};

/// The first number of staged tables. Other tables are numbered by the generation that created them.
const FIRST_STAGED: Generation = Generation(1 << 48);

/// If the snapshots of all stores need more memory than this many parts, smaller parts are written.
const PARTS_MAX: usize = 8;
/// The factor by which parts get smaller when the snapshots of all stores need too much memory.
const SMALLER: usize = 8;

impl TableEngine {
    /// Begins to receive a snapshot.
    pub(super) fn begin_staging(&mut self, group: GroupId) {
        self.discard_staging(group);
        let existing = self.files.get(&group).and_then(|files| files.all().last());
        // The tables of discarded snapshots may still be on their way to be removed.
        self.stagings.begun += 1;
        let number = self.stagings.begun;
        let created = existing.map_or(FIRST_STAGED, |last| last.max(FIRST_STAGED));
        let created = Generation(created.0 + number);
        let incoming = Incoming {
            number,
            decoder: Decoder::new(),
            loader: Loader { group, buffer: Buffer::new(Arc::clone(&self.hasher)) },
            error: None,
            id: TablesId { group, created },
            tables: None,
            is_writing: false,
            is_full: false,
        };
        self.stagings.incoming.insert(group, incoming);
    }

    /// Takes the next part.
    pub(super) fn stage_part(&mut self, group: GroupId, part: &Bytes) {
        let Some(incoming) = self.stagings.incoming.get_mut(&group) else { return };
        if incoming.error.is_none()
            && let Err(fault) = incoming.decoder.push(part, &mut incoming.loader)
        {
            incoming.error = Some(fault.into());
        }
    }

    /// Writes the rows of a snapshot to its tables if they need much memory.
    pub(super) fn spill(&mut self, group: GroupId) {
        let part_bytes = self.options.part_bytes;
        let is_crowded = self.stagings.bytes() > PARTS_MAX * part_bytes;
        let Some(incoming) = self.stagings.incoming.get_mut(&group) else { return };
        let part_bytes = if is_crowded { part_bytes / SMALLER } else { part_bytes };
        let buffer = &mut incoming.loader.buffer;
        if incoming.is_writing || buffer.bytes() < part_bytes {
            return;
        }
        incoming.is_writing = true;
        let next = Buffer::new(Arc::clone(&self.hasher));
        let buffers = [Arc::new(std::mem::replace(buffer, next))];
        let (id, number, tables) = (incoming.id, incoming.number, incoming.tables.clone());
        let all = Arc::clone(&self.options.tables);
        let work = move || {
            let state = TablesState::default();
            JobResult::Staged(number, write_buffers(&*all, id, tables, state, &buffers))
        };
        self.writes.push(id, WriteKind::Flush, work);
    }

    pub(super) fn handle_staged(
        &mut self,
        id: TablesId,
        number: u64,
        result: Result<Flushed, TableError>,
    ) -> Result<(), DiskError> {
        let incoming = self.stagings.incoming.get_mut(&id.group);
        let incoming = incoming.filter(|incoming| incoming.number == number);
        match (result, incoming) {
            (Err(TableError::Disk(message)), _) => {
                return Err(disk_error(id, DiskErrorKind::Other, message));
            }
            // It was discarded, and its tables are removed next.
            (_, None) => {}
            (Ok(flushed), Some(incoming)) => {
                (incoming.tables, incoming.is_writing) = (Some(flushed.tables), false);
            }
            (Err(TableError::Full(_) | TableError::Damaged(_)), Some(incoming)) => {
                (incoming.is_full, incoming.is_writing) = (true, false);
            }
        }
        self.loads.report(id.group);
        Ok(())
    }

    /// Whether the next part can be taken.
    pub(super) fn staging_of(&self, group: GroupId) -> Staging {
        match self.stagings.incoming.get(&group) {
            Some(Incoming { is_full: true, .. }) | None => Staging::Failed,
            Some(Incoming { is_writing: true, .. }) => Staging::Busy,
            Some(_) => Staging::Ready,
        }
    }

    /// Forgets a snapshot, and removes its tables.
    pub(super) fn discard_staging(&mut self, group: GroupId) {
        let discarded = self.stagings.incoming.remove(&group);
        if let Some(Incoming { id, tables, is_writing, is_full, .. }) = discarded
            && (tables.is_some() || is_writing || is_full)
        {
            self.remove_tables(id);
        }
    }

    /// Removes the tables of a snapshot that is replaced before its first flush.
    fn remove_unflushed(&mut self, group: GroupId) {
        let Some(store) = self.stores.get(&group) else { return };
        let is_flushing = store.flushing.as_ref().is_some_and(|f| f.content == store.content);
        let Some((id, _)) = store.tables.as_ref().filter(|_| !is_flushing) else { return };
        let (id, files) = (*id, self.files.entry(group).or_default());
        if files.is_unused(id.created) {
            files.remove(id.created);
            self.remove_tables(id);
        }
    }

    /// Replaces the content of a store with a complete snapshot.
    pub(super) fn install_staging(
        &mut self,
        group: GroupId,
    ) -> Result<Result<Applied, StreamError>, EngineError> {
        self.store(group)?;
        let incomplete = || StreamError { offset: 0, reason: "it is incomplete".to_owned() };
        if self.staging_of(group) != Staging::Ready {
            self.discard_staging(group);
            return Ok(Err(incomplete()));
        }
        let Some(incoming) = self.stagings.incoming.get_mut(&group) else {
            return Ok(Err(incomplete()));
        };
        let decoder = std::mem::replace(&mut incoming.decoder, Decoder::new());
        let finished = match incoming.error.take() {
            Some(error) => Err(error),
            None => decoder.finish().map_err(|fault: Fault| fault.into()),
        };
        let applied = match finished {
            Ok(header) => header.applied,
            Err(error) => {
                self.discard_staging(group);
                return Ok(Err(error));
            }
        };
        self.remove_unflushed(group);
        let content = self.new_content();
        let Some(Incoming { loader, id, tables, .. }) = self.stagings.incoming.remove(&group)
        else {
            return Ok(Err(incomplete()));
        };
        if tables.is_some() {
            self.files.entry(group).or_default().add(id.created);
        }
        let store = self.store_mut(group)?;
        store.replace(content, loader.buffer, applied);
        store.tables = tables.map(|tables| (id, tables));
        self.recount();
        Ok(Ok(applied))
    }
}
