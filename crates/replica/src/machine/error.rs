//! The error that stops a replica.

use ringfort_engine::EngineError;

use crate::command::DecodeError;

/// Why an entry could not be applied. The state is that of the last batch. The replica must stop,
/// because other replicas may have applied the entry.
#[derive(Debug, thiserror::Error)]
pub enum MachineError {
    /// The payload of the entry cannot be read.
    #[error("entry {index} cannot be applied")]
    Entry {
        /// The index of the entry.
        index: ringfort_types::Index,
        /// What is wrong with the payload.
        #[source]
        source: DecodeError,
    },
    /// The engine failed.
    #[error("the storage engine failed")]
    Engine(#[from] EngineError),
    /// The store contains malformed data.
    #[error("the store contains a malformed {0}")]
    Malformed(&'static str),
    /// The content of a snapshot does not match its description.
    #[error("the snapshot of entry {index} contains {holds}")]
    Snapshot {
        /// The index that the description names.
        index: ringfort_types::Index,
        /// What the snapshot contains instead.
        holds: &'static str,
    },
}

impl MachineError {
    /// The error of a stored value whose head cannot be decoded.
    #[cold]
    pub(crate) fn malformed_value() -> Self {
        Self::Malformed("value")
    }
}
