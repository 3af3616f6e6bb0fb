//! The storage engines of a node: the chosen one, and those that have written the data directory before.

mod descriptors;
mod files;
mod warnings;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringfort_listener::limits;
use ringfort_node::host::{EngineError, StorageEngine, TableStore};
use ringfort_node::{
    ConversionError, ConversionProgress, EngineFiles, ExclusiveEngine, WorkerPart, convert_stores,
};
use ringfort_types::GroupId;

use self::descriptors::Descriptors;
use self::files::{Files, snapshot_bytes};
pub(crate) use self::warnings::FailedCompactions;
pub use self::warnings::engine_warnings;
use crate::options::{EngineKind, ServerOptions};
use crate::shell::start::start_error::StartError;
use crate::shell::storage::disk::{self, FileDisk};
use crate::shell::storage::memory::{cache_max, memory_limit};

/// Default of `storage.cache_bytes`. Larger caches gain little, because the system caches files in free memory.
const CACHE_BYTES: u64 = 256 << 20;
/// That default is at most one part in so many of the memory that the process may use.
const CACHE_SHARE: u64 = 4;
/// Memory of an engine whose data is converted.
const OTHER_BYTES: usize = 16 << 20;
/// Interval between two lines about a conversion.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The engines of a node.
#[derive(Clone)]
pub(crate) struct Engines {
    chosen: Files,
    /// Engines that have files in the data directory although they are not chosen.
    others: Vec<Files>,
}

impl Engines {
    /// Finds the engines that have files in the data directory. `seed` consists of random bits.
    pub(crate) fn open(
        options: &ServerOptions,
        disk: &mut FileDisk,
        seed: u64,
    ) -> Result<Self, StartError> {
        let chosen = options.storage.engine;
        let mut others = Vec::new();
        for kind in EngineKind::ALL.into_iter().filter(|kind| *kind != chosen) {
            if Files::exist(kind, options, disk)? {
                others.push(Files::open(kind, options, OTHER_BYTES, Descriptors::LEAST, seed)?);
            }
        }
        let descriptors = Descriptors::within(limits::reserved_files());
        let chosen = Files::open(chosen, options, cache_bytes(options), descriptors, seed)?;
        Ok(Self { chosen, others })
    }

    /// Names the stores that continue with damaged tables.
    pub(crate) fn set_known_damaged(&mut self, groups: BTreeSet<GroupId>) {
        if let Some(tables) = &mut self.chosen.tables {
            tables.known_damaged = groups;
        }
    }

    /// Converts the stores that another engine has written.
    pub(crate) fn convert(
        &mut self,
        options: &ServerOptions,
        disk: &mut FileDisk,
        parts: &mut [WorkerPart],
        report: &dyn Fn(usize, usize),
    ) -> Result<(), StartError> {
        if self.others.is_empty() {
            return Ok(());
        }
        let engine = self.chosen.name();
        let others = boxed(&self.others);
        let memory = memory_limit(options.limits.memory_bytes).unwrap_or(u64::MAX);
        let content_max = match self.chosen.kind {
            // Records need about 1.3 times the size of their keys and values.
            EngineKind::Memory => memory / 4 * 3,
            EngineKind::Lsm | EngineKind::RocksDb => u64::MAX,
        };
        let mut reported: Option<Instant> = None;
        let mut report_now = |ConversionProgress { done, all, .. }: ConversionProgress| {
            report(done, all);
            if reported.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
                reported = Some(Instant::now());
                tracing::info!(engine, "converting the data: {done} of {all} shards are done");
            }
        };
        let result =
            convert_stores(disk, parts, &mut self.chosen, &others, content_max, &mut report_now);
        let reason = match result {
            Ok(ConversionProgress { converted: 0, .. }) => return Ok(()),
            Ok(ConversionProgress { converted, .. }) => {
                tracing::info!(engine, "the data was converted: {converted} shards");
                return Ok(());
            }
            Err(ConversionError::Open(error)) => return Err(error.into()),
            Err(ConversionError::Full { read, content, error }) => {
                let stored: Option<u64> =
                    self.others.iter().map(|other| other.bytes(options, disk)).sum();
                let needed = stored.map(|stored| {
                    stored.saturating_mul(content).checked_div(read).unwrap_or(stored)
                });
                let free = disk::space(&options.node.data_dir).ok().map(|bytes| bytes.free);
                full_disk([needed, free], &error)
            }
            Err(ConversionError::TooLarge) => small_memory(memory),
        };
        let old = self.others.first().map_or("memory", Files::name);
        Err(StartError::Setting {
            setting: "storage.engine",
            reason: format!(
                "the data cannot be converted to the engine {engine:?}: {reason}, or set storage.engine back to {old:?}. Nothing is lost: \
                 the copy of that engine is complete"
            ),
        })
    }

    /// How long the log may be at least, in bytes. The memory engine writes whole stores, so the log may be as large as they are. Engines on
    /// disk write only what has changed.
    pub(crate) fn log_bytes(&self, disk: &mut FileDisk) -> Result<u64, StartError> {
        match self.chosen.kind {
            EngineKind::Memory => Ok(snapshot_bytes(disk)?),
            EngineKind::Lsm | EngineKind::RocksDb => Ok(0),
        }
    }

    /// The tables of the chosen engine, if it has any.
    pub(crate) fn tables(&self) -> Option<Arc<dyn TableStore>> {
        self.chosen.tables.as_ref().map(|tables| Arc::clone(&tables.store))
    }

    /// The engine of one worker.
    pub(crate) fn engine(&self, disk: &FileDisk) -> Box<dyn StorageEngine> {
        let engine = self.chosen.engine();
        match self.others.is_empty() {
            true => engine,
            false => {
                Box::new(ExclusiveEngine::new(engine, boxed(&self.others), Box::new(disk.clone())))
            }
        }
    }
}

/// All engines that may have a store in a data directory, for reading only.
pub(crate) fn existing(
    options: &ServerOptions,
    disk: &mut FileDisk,
    seed: u64,
) -> Result<Vec<Box<dyn EngineFiles>>, StartError> {
    let mut found = Vec::new();
    for kind in EngineKind::ALL {
        if Files::exist(kind, options, disk)? {
            found.push(Files::open(kind, options, OTHER_BYTES, Descriptors::LEAST, seed)?);
        }
    }
    if found.is_empty() {
        // No store was flushed yet.
        found.push(Files::open(
            EngineKind::Memory,
            options,
            OTHER_BYTES,
            Descriptors::LEAST,
            seed,
        )?);
    }
    Ok(boxed(&found))
}

/// Why the data was not converted, and what can be done.
fn full_disk([needed, free]: [Option<u64>; 2], error: &EngineError) -> String {
    let mib = |bytes: u64| bytes.div_ceil(1 << 20).to_string();
    let [needed, free] =
        [needed, free].map(|bytes| bytes.map_or("an unknown number of".into(), mib));
    format!(
        "the disk is full ({error}). The new copy needs about {needed} MiB, and {free} MiB are free. Free some space"
    )
}

/// The same if the data does not fit into memory.
fn small_memory(limit: u64) -> String {
    format!(
        "it does not fit into the {} MiB of memory that the process may use. Give it more memory",
        limit >> 20
    )
}

/// Memory for the data of an engine on disk.
fn cache_bytes(options: &ServerOptions) -> usize {
    if options.storage.cache_bytes > 0 {
        return options.storage.cache_bytes;
    }
    let limit = memory_limit(options.limits.memory_bytes).unwrap_or(u64::MAX);
    let bytes = usize::try_from(CACHE_BYTES.min(limit / CACHE_SHARE)).unwrap_or(usize::MAX);
    bytes.min(cache_max(limit, options))
}

fn boxed(files: &[Files]) -> Vec<Box<dyn EngineFiles>> {
    files.iter().map(|files| Box::new(files.clone()) as Box<dyn EngineFiles>).collect()
}
