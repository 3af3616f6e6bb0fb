//! The test suite for storage engines: the promises of [`StorageEngine`] as test cases, and a
//! differential test against an ordered map. Tests of an engine create a [`Harness`] and call
//! [`run`], or single [`CASES`].
//!
//! The cases use only the trait of the engine and [`Disk`]. Each engine has its own tests of disk
//! errors, because an engine that does its own I/O does not use [`Disk`].

#![expect(clippy::unwrap_used, reason = "a case fails by panicking, as a test does")]

mod basics;
mod differential;
mod disk;
mod durable;
mod model;
mod patches;
mod random;
mod snapshots;
mod tables;

use std::sync::Arc;

use ringfort_disk::{Disk, DiskCompletion};
use ringfort_types::GroupId;

pub use differential::{Differential, Restarts, differential, differential_with};
pub use disk::MemoryDisk;
pub use model::Model;
pub use random::Random;
pub use tables::{ModelTables, TablesDefect};

use crate::engine::StorageEngine;
use crate::job::JobDone;
use crate::store::{CompletedFlush, EngineError};
use crate::tables::TableStore;

/// Creates engines for a case. All of them use the same disk, one at a time.
pub struct Harness {
    /// Creates an engine, like a start of the process. The previous engine was dropped.
    pub make: Box<dyn FnMut() -> Box<dyn StorageEngine>>,
    /// The disk, for engines that request disk operations.
    pub disk: Box<dyn Disk>,
    /// The tables, for engines that use them. Their generations share files, so only the newest one
    /// can be opened.
    pub tables: Option<Arc<dyn TableStore>>,
}

/// A disk operation or job that was executed, but not reported to the engine.
#[derive(Debug)]
pub enum Step {
    /// A disk operation.
    Disk(DiskCompletion),
    Job(JobDone),
}

impl Step {
    /// Reports the result to the engine.
    ///
    /// # Panics
    /// A sync failed.
    pub fn end(self, engine: &mut dyn StorageEngine) {
        match self {
            Self::Disk(completion) => engine.handle_disk(completion),
            Self::Job(done) => engine.handle_job(done),
        }
        .expect("no sync fails");
    }
}

impl Harness {
    /// Creates a new engine.
    pub fn start(&mut self) -> Box<dyn StorageEngine> {
        (self.make)()
    }

    /// Executes the next disk operation or job.
    pub fn step(&mut self, engine: &mut dyn StorageEngine) -> Option<Step> {
        if let Some(request) = engine.poll_disk() {
            let result = self.disk.execute(&request.operation);
            return Some(Step::Disk(DiskCompletion { id: request.id, result }));
        }
        engine.poll_job().map(|job| Step::Job(job.run()))
    }

    /// Number of snapshot files, or of tables.
    ///
    /// # Panics
    /// The disk failed.
    #[must_use]
    pub fn files(&mut self) -> usize {
        match &self.tables {
            Some(tables) => tables.list().expect("the tables can be listed").len(),
            None => self.disk.list().expect("the disk can be listed").len(),
        }
    }

    /// Executes disk operations and jobs until the engine requests no more. Returns the results of the
    /// finished flushes.
    ///
    /// # Panics
    /// A sync failed.
    pub fn settle(&mut self, engine: &mut dyn StorageEngine) -> Vec<FlushEnd> {
        let mut ended = Vec::new();
        loop {
            let step = self.step(engine);
            let idle = step.is_none();
            if let Some(step) = step {
                step.end(engine);
            }
            let before = ended.len();
            while let Some(end) = engine.poll_flushed() {
                ended.push(end);
            }
            if idle && ended.len() == before {
                return ended;
            }
        }
    }
}

pub type FlushEnd = Result<CompletedFlush, (GroupId, EngineError)>;

/// A test case: a statement that must hold, and the function that tests it.
pub type Case = (&'static str, fn(&mut Harness));

/// All cases, grouped by subject.
pub const CASES: &[&[Case]] = &[basics::CASES, snapshots::CASES, durable::CASES, patches::CASES];

/// Runs all cases and short differential tests, each with a new harness.
///
/// # Panics
/// The engine violates the contract of the trait.
pub fn run(harness: &mut dyn FnMut() -> Harness) {
    for (name, case) in CASES.iter().copied().flatten() {
        println!("{name}");
        case(&mut harness());
    }
    for seed in 0..10 {
        differential(&mut harness(), &Differential::new(seed));
    }
}
