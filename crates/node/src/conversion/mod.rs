//! Changes the engine of a node: writes the stores again that another engine has written.
//!
//! ```text
//!   log is read ─▶ each store without a copy of the chosen engine: ─▶ workers open ─▶ other copies ─▶ node serves
//!                  other copy ─▶ memory ─▶ new copy, durable          their stores    are removed
//! ```
//!
//! Generations have the same numbers for all engines. So a copy fits the log if it contains the generation that the log names, up to the
//! position from which the log continues. It may contain later entries, which the log still has.
//!
//! # Invariants
//!
//! - **A copy is removed only after another one is durable.** The old copies stay until all stores of the node are converted. If the disk
//!   becomes full, the new ones are removed, and the old engine can be used again.
//! - **No store changes while another engine has a copy of it.** [`ExclusiveEngine`] ensures that. So a copy that fits the log is never
//!   outdated, however often the setting changes and whenever the process ends.
//! - **Damage affects one store.** A store without a readable copy is closed, and its files stay.
//!
//! At most one store is in memory twice.

mod exclusive;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use bytes::Bytes;
use ringfort_disk::{
    Disk, DiskAnswer, DiskCompletion, DiskError, DiskErrorKind, DiskOperation, FileName,
};
use ringfort_engine::{EngineError, Generation, Retention, SnapshotId, StorageEngine};
use ringfort_log::{Base, DamageKind, ReopenedGroup};
use ringfort_types::GroupId;

use crate::open::{OpenError, WorkerPart, open_store};

pub use exclusive::ExclusiveEngine;

/// Size of the parts in which a store is read.
const PART_BYTES: usize = 256 << 10;

/// A kind of engine with its files in the data directory.
pub trait EngineFiles: Send {
    /// The name of the engine, as in the setting `storage.engine`.
    fn name(&self) -> &'static str;

    /// Creates an engine without open stores. It knows the files that existed at the last call of [`EngineFiles::list`].
    fn engine(&self) -> Box<dyn StorageEngine>;

    /// Looks for files again, because another instance has written some.
    ///
    /// # Errors
    /// The data directory cannot be read.
    fn list(&mut self) -> Result<(), EngineError>;
}

/// Why stores could not be converted. The old copies are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum ConversionError {
    /// The disk is full. The new copies were removed.
    #[error("{error}")]
    Full {
        /// Size of the old copies that were read, in bytes.
        read: u64,
        /// The uncompressed size of the content of the old copies that were read, in bytes.
        content: u64,
        /// The error of the disk.
        error: EngineError,
    },
    /// The chosen engine cannot hold all data. The new copies were removed.
    #[error("the engine cannot hold all data")]
    TooLarge,
    /// The node cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
}

impl From<EngineError> for ConversionError {
    fn from(error: EngineError) -> Self {
        Self::Open(error.into())
    }
}

/// How far a conversion is. The catalog does not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Shards whose stores were examined.
    pub done: usize,
    /// All shards of the node.
    pub all: usize,
    /// Shards whose stores were written again.
    pub converted: usize,
}

/// Writes each store again that the `chosen` engine has no copy of, but one of the `others` has. Called after the log was read, and
/// before workers are opened. The chosen engine can hold keys and values of `content_max` bytes. `report` is called before each store
/// that is converted.
///
/// # Errors
/// See [`ConversionError`].
pub fn convert_stores(
    disk: &mut dyn Disk,
    parts: &mut [WorkerPart],
    chosen: &mut dyn EngineFiles,
    others: &[Box<dyn EngineFiles>],
    content_max: u64,
    report: &mut dyn FnMut(Progress),
) -> Result<Progress, ConversionError> {
    let mut conversion = Conversion {
        disk: ListedDisk::new(&mut *disk).map_err(OpenError::from)?,
        chosen: &*chosen,
        others,
        content_max,
        report,
        progress: Progress { all: count_shards(parts), ..Progress::default() },
        converted: BTreeMap::new(),
        read: 0,
        content: 0,
        held: 0,
    };
    let result = conversion.convert_all(parts);
    let progress = conversion.progress;
    let converted = conversion.converted;
    if !converted.is_empty() {
        chosen.list()?;
    }
    if matches!(result, Err(ConversionError::Full { .. } | ConversionError::TooLarge)) {
        // The old copies were read completely. If this fails, the next start of the old engine removes the new ones.
        let _ = chosen.engine().remove_leftovers(disk, &converted);
    }
    result.map(|()| progress)
}

struct Conversion<'a> {
    disk: ListedDisk<'a>,
    chosen: &'a dyn EngineFiles,
    others: &'a [Box<dyn EngineFiles>],
    content_max: u64,
    report: &'a mut dyn FnMut(Progress),
    progress: Progress,
    /// The stores that were converted, without any generation to keep.
    converted: BTreeMap<GroupId, Retention>,
    /// Size of the old copies that were read.
    read: u64,
    /// The uncompressed size of the content of the old copies that were read, in bytes.
    content: u64,
    /// Size of everything that the chosen engine has to hold.
    held: u64,
}

impl Conversion<'_> {
    fn convert_all(&mut self, parts: &mut [WorkerPart]) -> Result<(), ConversionError> {
        for part in parts {
            for (group, reopened) in &part.groups {
                if has_store(reopened)
                    && let Some(reason) = self.convert(*group, reopened.base)?
                {
                    part.unconverted.insert(*group, reason);
                }
                if self.held > self.content_max && !self.converted.is_empty() {
                    return Err(ConversionError::TooLarge);
                }
                if group.shard().is_some() {
                    self.progress.done += 1;
                    self.progress.converted += usize::from(self.converted.contains_key(group));
                }
            }
        }
        Ok(())
    }

    /// Converts a store if necessary. Returns a reason if no engine has a usable copy.
    fn convert(&mut self, group: GroupId, base: Base) -> Result<Option<String>, ConversionError> {
        let mut chosen = self.chosen.engine();
        let refused = open_store(&mut self.disk, &mut *chosen, group, base)?;
        let Some(mut reason) = refused else {
            self.held += held_bytes(&*chosen, group, chosen.size(group)?.bytes);
            return Ok(None);
        };
        for other in self.others {
            let mut source = other.engine();
            let refused = match open_store(&mut self.disk, &mut *source, group, base)? {
                None => self.copy(&mut *source, group, base)?,
                refused => refused,
            };
            let Some(refused) = refused else { return Ok(None) };
            reason = format!("{reason}; the copy of the engine {:?}: {refused}", other.name());
        }
        Ok(Some(reason))
    }

    /// Copies an open store to the chosen engine, durably. Returns a reason if it is damaged.
    fn copy(
        &mut self,
        source: &mut dyn StorageEngine,
        group: GroupId,
        base: Base,
    ) -> Result<Option<String>, ConversionError> {
        (self.report)(self.progress);
        let stored = source.size(group)?.bytes;
        let (snapshot, _) = source.snapshot(group)?;
        let mut target = self.chosen.engine();
        target.create(group)?;
        let mut stream = Stream { source, snapshot, bytes: 0, error: None };
        let installed = target.install(group, &mut stream)?;
        let Stream { bytes, error, .. } = stream;
        match error {
            None => {}
            Some(error @ EngineError::Damaged { .. }) => return Ok(Some(error.to_string())),
            // The copy may be good: it must not be given up.
            Some(error) => return Err(error.into()),
        }
        if let Err(error) = installed {
            return Ok(Some(error.to_string()));
        }
        self.read += stored;
        self.content += bytes;
        self.held += held_bytes(&*target, group, bytes);
        let nothing = Retention::Only(Generation(0));
        // What the chosen engine has of this store is incomplete or outdated.
        let written = target
            .remove_leftovers(&mut self.disk, &BTreeMap::from([(group, nothing)]))
            .and_then(|_| target.flush(group, Generation(base.generation)))
            .and_then(|()| finish_flush(&mut self.disk, &mut *target));
        match written {
            Ok(()) => {
                self.converted.insert(group, nothing);
                Ok(None)
            }
            Err(error) if is_full(&error) => {
                Err(ConversionError::Full { read: self.read, content: self.content, error })
            }
            Err(error) => Err(error.into()),
        }
    }
}

/// The size of a store that has `bytes` of keys and values. It is less if the engine has packed them.
fn held_bytes(engine: &dyn StorageEngine, group: GroupId, bytes: u64) -> u64 {
    engine.footprint(group).map_or(bytes, |footprint| footprint.bytes.min(bytes))
}

fn count_shards(parts: &[WorkerPart]) -> usize {
    let groups = parts.iter().flat_map(|part| part.groups.keys());
    groups.filter(|group| group.shard().is_some()).count()
}

/// Whether a group will be opened from a copy of its store. Otherwise it is new, or its replica is closed and keeps its files.
fn has_store(reopened: &ReopenedGroup) -> bool {
    let damage = reopened.damage.as_ref().map(|damage| damage.kind);
    reopened.base.generation > 0 && damage != Some(DamageKind::HardStateLost)
}

fn is_full(error: &EngineError) -> bool {
    matches!(error, EngineError::Disk(DiskError { kind: DiskErrorKind::Full, .. }))
}

/// Executes what the engine requests until its only flush has ended.
pub(crate) fn finish_flush(
    disk: &mut dyn Disk,
    engine: &mut dyn StorageEngine,
) -> Result<(), EngineError> {
    loop {
        if let Some(flushed) = engine.poll_flushed() {
            return flushed.map(drop).map_err(|(_, error)| error);
        }
        if let Some(request) = engine.poll_disk() {
            let result = disk.execute(&request.operation);
            engine.handle_disk(DiskCompletion { id: request.id, result })?;
        } else {
            let job = engine.poll_job().expect("a flush that has not ended needs the disk");
            engine.handle_job(job.run())?;
        }
    }
}

/// The content of a store as a stream. Ends early if it cannot be read.
struct Stream<'a> {
    source: &'a mut dyn StorageEngine,
    snapshot: SnapshotId,
    bytes: u64,
    error: Option<EngineError>,
}

impl Iterator for Stream<'_> {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        match self.source.read_snapshot(self.snapshot, PART_BYTES) {
            Ok(part) => {
                self.bytes += part.as_ref().map_or(0, |part| part.len() as u64);
                part
            }
            Err(error) => {
                self.error = Some(error);
                None
            }
        }
    }
}

/// A disk whose files are listed once, not again for each store. That is enough: a store is converted only once.
pub(crate) struct ListedDisk<'a> {
    disk: &'a mut dyn Disk,
    files: Vec<(FileName, u64)>,
}

impl<'a> ListedDisk<'a> {
    pub(crate) fn new(disk: &'a mut dyn Disk) -> Result<Self, DiskError> {
        Ok(Self { files: disk.list()?, disk })
    }
}

impl Disk for ListedDisk<'_> {
    fn execute(&mut self, operation: &DiskOperation) -> Result<DiskAnswer, DiskError> {
        match operation {
            DiskOperation::List => Ok(DiskAnswer::Listed(self.files.clone())),
            operation => self.disk.execute(operation),
        }
    }
}
