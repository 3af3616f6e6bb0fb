//! Errors of opening a log.

use ringfort_disk::{DiskError, FileName};

/// Why a log could not be opened. Durable data is unchanged, and opening can be tried again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogError {
    /// The disk failed.
    #[error("the log cannot be opened: {0}")]
    Disk(#[from] DiskError),
    /// A newer executable wrote the log.
    #[error(
        "{file} has log format version {found}, but this executable reads at most version {known}: start the newer executable that wrote it"
    )]
    NewerFormat {
        file: FileName,
        /// The format version that was found.
        found: u16,
        /// The newest version that this executable reads.
        known: u16,
    },
    /// The data directory contains log segments, but none of them is readable. Either the salt is
    /// wrong or all of them are damaged. Nothing was changed.
    #[error(
        "the log segments cannot be read, {file} among them: they are damaged, or they belong to a node with another identity"
    )]
    Unreadable {
        /// One of the segments.
        file: FileName,
    },
    /// A setting is out of range.
    #[error("invalid log setting {setting}: {reason}")]
    Option {
        /// The name of the setting.
        setting: &'static str,
        /// Why the value is not allowed.
        reason: String,
    },
    /// A segment is too small for the states of all groups and the entries that a start carries
    /// over.
    #[error(
        "segments of {segment_bytes} bytes are too small for this log: set segment_bytes to at least {needed}"
    )]
    SegmentTooSmall {
        /// The configured size in bytes.
        segment_bytes: u64,
        /// The required size in bytes.
        needed: u64,
    },
}
