//! Disk operations as plain data, so that state machines need no file system.
//!
//! A state machine queues [`DiskRequest`]s. Its host executes them and passes back
//! [`DiskCompletion`]s with the same ids, in any order. At start, before anything runs concurrently,
//! operations can instead be executed one by one through the [`Disk`] trait. Time and random seeds are
//! passed in as arguments.
//!
//! # Guarantees of a disk
//!
//! - A completed write is visible to reads. It is durable when a [`DiskOperation::SyncData`] of the
//!   file has completed that was requested after the write completed.
//! - The creation, renaming or deletion of a file is durable when a [`DiskOperation::SyncDirectory`]
//!   has completed that was requested after it.
//! - Until then, a power loss may keep any part of a change: each sector of 512 bytes is old or new,
//!   and each file name exists or not.
//! - A crash of the process alone loses no completed operation.
//! - After a failed sync, the content on disk is unknown. A failed sync must never be retried.

mod operation;

pub use operation::{
    Disk, DiskAnswer, DiskCompletion, DiskError, DiskErrorKind, DiskOperation, DiskRequest,
    FileName, Lane, OperationId,
};
