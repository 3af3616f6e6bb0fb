//! Compactions on request. RocksDB's C interface drops their result, so a failure is inferred from the
//! database's count of errors and from its error state.

use ringfort_engine::TableError;
use rocksdb::properties::BACKGROUND_ERRORS;
use rocksdb::{BottommostLevelCompaction, CompactOptions, ErrorKind, WaitForCompactOptions};

use super::error::database_error;
use super::shared::Shared;

impl Shared {
    /// Merges all files with keys of a range.
    ///
    /// # Errors
    /// Any failure is [`TableError::Full`]: it changes no rows, and its cause may be in the files of
    /// another store. Reads and changes report damage and failed disks.
    pub(super) fn compact(&self, start: &[u8], end: &[u8]) -> Result<(), TableError> {
        let errors = || self.database.property_int_value(BACKGROUND_ERRORS).map_err(database_error);
        let before = errors()?;
        let mut options = CompactOptions::default();
        // Otherwise files that were ingested into the last level keep their deleted rows.
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        self.database.compact_range_opt(Some(start), Some(end), &options);
        // This returns the error state at once. It times out if other compactions are running.
        let mut briefly = WaitForCompactOptions::default();
        briefly.set_timeout(1);
        match self.database.wait_for_compact(&briefly) {
            Err(error) if error.kind() != ErrorKind::TimedOut => {
                Err(TableError::Full(error.into_string()))
            }
            _ if errors()? != before => {
                Err(TableError::Full("RocksDB gave up; its file LOG has the reason".to_owned()))
            }
            _ => Ok(()),
        }
    }
}
