//! Disk operations as data.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

/// Identifies a running operation. Chosen by the state machine that requests it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OperationId(pub u64);

/// The name of a file in the data directory, without a path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileName(Arc<str>);

impl FileName {
    /// Creates a file name.
    ///
    /// # Panics
    /// The name is empty, has a separator, or is `.` or `..`. This is a bug, because all names are
    /// made by our code.
    #[must_use]
    pub fn new(name: &str) -> Self {
        let plain =
            !name.is_empty() && !name.contains(['/', '\\', '\0']) && name != "." && name != "..";
        assert!(plain, "{name:?} is not a plain file name");
        Self(name.into())
    }

    /// The name as a string.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The queue of an operation. The operations of one lane run in the order of their requests. Lanes
/// do not wait for each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Lane {
    /// Operations that an acknowledgement waits for: appends to the log and their syncs.
    Log,
    /// All other operations: preparing segments, snapshots, deletions.
    Background,
}

/// An operation on a file of the data directory.
#[derive(Clone, Debug)]
pub enum DiskOperation {
    /// Creates an empty file. Fails if the file exists.
    Create(FileName),
    /// Writes all bytes at an offset, or fails. Extends the file if needed.
    WriteAt {
        /// The file. It must exist.
        file: FileName,
        /// Offset from the start of the file, in bytes.
        offset: u64,
        /// The bytes to write.
        bytes: Bytes,
    },
    /// Reads at most `len` bytes at an offset. Returns fewer only at the end of the file.
    Read {
        file: FileName,
        /// Offset from the start of the file, in bytes.
        offset: u64,
        /// Most bytes to read.
        len: usize,
    },
    /// Makes all completed writes to the file durable (`fdatasync`).
    SyncData(FileName),
    /// Makes all completed creations, renames and deletions durable.
    SyncDirectory,
    /// Renames a file. Replaces an existing file of that name.
    Rename {
        /// The old name.
        from: FileName,
        to: FileName,
    },
    /// Shortens a file, or extends it with zeros.
    Truncate {
        file: FileName,
        /// The new length, in bytes.
        len: u64,
    },
    /// Deletes a file. Fails if it does not exist.
    Delete(FileName),
    /// Lists all files of the data directory with their lengths, ordered by name.
    List,
}

/// An operation that the host must execute.
#[derive(Clone, Debug)]
pub struct DiskRequest {
    /// The id that the completion must have.
    pub id: OperationId,
    /// The queue.
    pub lane: Lane,
    pub operation: DiskOperation,
}

/// The result of a successful operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskAnswer {
    /// The operation has no other result.
    Done,
    Read(Bytes),
    /// File names and lengths in bytes.
    Listed(Vec<(FileName, u64)>),
}

/// The completion of an operation.
#[derive(Clone, Debug)]
pub struct DiskCompletion {
    /// The id of the request.
    pub id: OperationId,
    pub result: Result<DiskAnswer, DiskError>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DiskErrorKind {
    /// The file does not exist.
    NotFound,
    /// The file already exists.
    Exists,
    /// The disk is full, or a quota is reached.
    Full,
    /// Any other error. The content of the file is unknown.
    Other,
}

/// A failed disk operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{operation} of {file}: {message}")]
pub struct DiskError {
    pub kind: DiskErrorKind,
    /// The operation: `write`, `sync`, …
    pub operation: &'static str,
    /// The file, or `the data directory`.
    pub file: String,
    /// The message of the operating system.
    pub message: String,
}

impl DiskOperation {
    /// The name of the operation, for messages and metrics.
    #[must_use]
    pub fn verb(&self) -> &'static str {
        match self {
            Self::Create(_) => "create",
            Self::WriteAt { .. } => "write",
            Self::Read { .. } => "read",
            Self::SyncData(_) | Self::SyncDirectory => "sync",
            Self::Rename { .. } => "rename",
            Self::Truncate { .. } => "truncate",
            Self::Delete(_) => "delete",
            Self::List => "list",
        }
    }

    /// The file of the operation. `None` for the directory.
    #[must_use]
    pub fn file(&self) -> Option<&FileName> {
        match self {
            Self::Create(file) | Self::SyncData(file) | Self::Delete(file) => Some(file),
            Self::WriteAt { file, .. } | Self::Read { file, .. } | Self::Truncate { file, .. } => {
                Some(file)
            }
            Self::Rename { from, .. } => Some(from),
            Self::SyncDirectory | Self::List => None,
        }
    }

    /// Creates an error of this operation.
    #[must_use]
    pub fn error(&self, kind: DiskErrorKind, message: impl fmt::Display) -> DiskError {
        let file = self.file().map_or_else(|| "the data directory".to_owned(), ToString::to_string);
        DiskError { kind, operation: self.verb(), file, message: message.to_string() }
    }
}

/// Executes operations one by one. Hosts use it on their disk threads, and state machines at start.
pub trait Disk {
    /// Executes one operation.
    ///
    /// # Errors
    /// The operation failed. Unless it was a write or a sync, nothing has changed.
    fn execute(&mut self, operation: &DiskOperation) -> Result<DiskAnswer, DiskError>;

    /// Lists all files with their lengths.
    ///
    /// # Errors
    /// The directory cannot be read.
    fn list(&mut self) -> Result<Vec<(FileName, u64)>, DiskError> {
        let operation = DiskOperation::List;
        match self.execute(&operation)? {
            DiskAnswer::Listed(files) => Ok(files),
            other => {
                Err(operation.error(DiskErrorKind::Other, format!("unexpected answer {other:?}")))
            }
        }
    }

    /// Reads at most `len` bytes of a file at an offset. Returns fewer only at the end of the file.
    ///
    /// # Errors
    /// The file cannot be read.
    fn read(&mut self, file: &FileName, offset: u64, len: usize) -> Result<Bytes, DiskError> {
        let operation = DiskOperation::Read { file: file.clone(), offset, len };
        match self.execute(&operation)? {
            DiskAnswer::Read(bytes) => Ok(bytes),
            other => {
                Err(operation.error(DiskErrorKind::Other, format!("unexpected answer {other:?}")))
            }
        }
    }
}
