//! Nodes that change their engine between two starts, as an operator does with `storage.engine`.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use ringfort_disk::{Disk, DiskAnswer, DiskError, DiskOperation, FileName};
use ringfort_engine::{
    EngineError, MemoryEngine, MemoryOptions, StorageEngine, TableEngine, TableOptions,
};
use ringfort_node::EngineFiles;

/// The files of an engine on one machine.
#[derive(Clone)]
pub(super) enum Files {
    /// Snapshots of the engine in memory.
    Memory {
        hash_seed: u128,
    },
    Tables(TableOptions),
}

impl EngineFiles for Files {
    fn name(&self) -> &'static str {
        match self {
            Self::Memory { .. } => "memory",
            Self::Tables(_) => "tables",
        }
    }

    fn engine(&self) -> Box<dyn StorageEngine> {
        match self {
            Self::Memory { hash_seed } => {
                Box::new(MemoryEngine::new(MemoryOptions { hash_seed: *hash_seed }))
            }
            Self::Tables(options) => Box::new(TableEngine::new(options.clone())),
        }
    }

    fn list(&mut self) -> Result<(), EngineError> {
        if let Self::Tables(options) = self {
            options.existing = options.tables.list().unwrap_or_default().into();
        }
        Ok(())
    }
}

/// Deletes files of a closed replica while the node runs. The machine executes the operations at the end of the turn.
#[derive(Clone, Default)]
pub(super) struct Deletions(Arc<Mutex<Pending>>);

#[derive(Default)]
struct Pending {
    /// The files at the start. Those of closed replicas do not change.
    files: Vec<(FileName, u64)>,
    operations: VecDeque<DiskOperation>,
}

impl Deletions {
    pub(super) fn new(files: Vec<(FileName, u64)>) -> Self {
        Self(Arc::new(Mutex::new(Pending { files, operations: VecDeque::new() })))
    }

    /// The next operation to execute.
    pub(super) fn poll(&self) -> Option<DiskOperation> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).operations.pop_front()
    }
}

impl Disk for Deletions {
    fn execute(&mut self, operation: &DiskOperation) -> Result<DiskAnswer, DiskError> {
        let mut pending = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match operation {
            DiskOperation::List => return Ok(DiskAnswer::Listed(pending.files.clone())),
            DiskOperation::Delete(file) => pending.files.retain(|(name, _)| name != file),
            DiskOperation::SyncDirectory => {}
            operation => unreachable!("a running node only deletes files: {operation:?}"),
        }
        pending.operations.push_back(operation.clone());
        Ok(DiskAnswer::Done)
    }
}
