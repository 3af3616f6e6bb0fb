//! What a backup tells its cluster for the status, and what the cluster tells the backup about its clocks.

use bytes::Bytes;
use prost::Message;

/// A wall clock has a *step* if it jumps by more than this against the monotonic clock. Clocks that differ by less count as the same.
pub const CLOCK_STEP_MS: u64 = 2_000;

/// Tells a cluster how its backup goes, for its status.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct BackupReport {
    /// The name of the backup. The report of a gap has a name only if that backup has lost a file.
    #[prost(string, tag = 1)]
    pub name: String,
    /// A continuous backup has lost its position. Otherwise a restore point was just stored.
    #[prost(bool, tag = 2)]
    pub is_gap: bool,
    /// Why older backups could not be deleted. Empty: they were. `None`: that was not tried.
    #[prost(string, optional, tag = 3)]
    pub retention_problem: Option<String>,
    /// The time of the restore point's data, in milliseconds of Unix time. `None`: the report has no restore point.
    #[prost(uint64, optional, tag = 4)]
    pub unix_ms: Option<u64>,
    /// The backup goes on, and stores more restore points than it reports.
    #[prost(bool, tag = 5)]
    pub is_continuous: bool,
    /// The backup is not encrypted, although other backups in its target are. Only versions before 0.5.0 make such a backup unasked.
    #[prost(bool, tag = 6)]
    pub lacks_encryption: bool,
    /// The cause of a gap, for people.
    #[prost(string, optional, tag = 7)]
    pub gap_reason: Option<String>,
    /// The present time by the clock that gave `unix_ms`. The difference is the age of the data, whatever the node's clock says.
    #[prost(uint64, optional, tag = 8)]
    pub sent_unix_ms: Option<u64>,
    #[prost(message, optional, tag = 9)]
    pub files: Option<ReportedFiles>,
    /// The report is only a sign of life.
    #[prost(message, optional, tag = 10)]
    pub manual: Option<ManualReport>,
    /// The report only says that a restore has written data which the cluster's backups lack. The value is the restored prefix.
    #[prost(bytes = "bytes", optional, tag = 11)]
    pub restored: Option<Bytes>,
    /// The backup is encrypted.
    #[prost(bool, tag = 12)]
    pub is_encrypted: bool,
    /// The prefixes and the names of the caches that the backup leaves out.
    #[prost(string, repeated, tag = 13)]
    pub excluded: Vec<String>,
    /// The absolute path or the URL of the full backup's file. `None`: the backup went to standard output.
    #[prost(string, optional, tag = 14)]
    pub location: Option<String>,
}

/// The files of a restore point.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReportedFiles {
    /// The number of files, including the full backup.
    #[prost(uint64, tag = 1)]
    pub count: u64,
    /// The size of all files.
    #[prost(uint64, tag = 2)]
    pub bytes: u64,
    /// The point has no keys and no messages.
    #[prost(bool, tag = 3)]
    pub is_empty: bool,
    /// Why the files could not be listed. `None`: they were just seen.
    #[prost(string, optional, tag = 4)]
    pub unlisted: Option<String>,
}

/// A sign of life of `ringfort backup create`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ManualReport {
    /// The target, which identifies the backup.
    #[prost(string, tag = 1)]
    pub target: String,
    /// Why the backup makes no progress, or why a continuous backup has failed.
    #[prost(string, optional, tag = 2)]
    pub problem: Option<String>,
    #[prost(bool, tag = 3)]
    pub has_ended: bool,
}

/// What a node knows about the present time, in milliseconds of Unix time.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ClockReadings {
    /// The time by the clocks of most nodes.
    #[prost(uint64, tag = 1)]
    pub agreed_ms: u64,
    /// The lowest and the highest reading of that clock, of the node's own clock, and of the own clock without its recent steps.
    #[prost(uint64, tag = 2)]
    pub earliest_ms: u64,
    #[prost(uint64, tag = 3)]
    pub latest_ms: u64,
    /// The cluster is a mirror, so any of these clocks may have dated its data.
    #[prost(bool, tag = 4)]
    pub is_mirror: bool,
}
