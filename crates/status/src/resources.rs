//! The disk, the memory and the certificates of a process, as its [diagnostics](crate::diagnostics) show them.

use serde::{Deserialize, Serialize};

/// What a process may run out of.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Resources {
    /// The disk of the data directory. `None`: there is none, or its free space is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<Room>,
    /// The memory. `None`: its limit or its use is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<Room>,
    /// How much streams take, with the remedy. `None`: the node is not short of space, or its streams take little of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub streams_warning: Option<String>,
    /// The slowest sync of the log in the last seconds, in microseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slowest_sync_us: Option<u64>,
    /// What is wrong with certificates and revocation lists, or soon will be.
    pub certificate_warnings: Vec<String>,
    /// Those of the warnings whose file has expired.
    pub expired_certificates: Vec<String>,
}

/// The room on a disk, or in the memory.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Room {
    /// Bytes that are free.
    pub free_bytes: u64,
    /// Those of them that puts leave free.
    pub reserve_bytes: u64,
    /// Whether puts are refused.
    pub full: bool,
}
