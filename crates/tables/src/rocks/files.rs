//! Writes sorted files and adds them to the database in one step.

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use ringfort_engine::TableError;
use rocksdb::properties::num_files_at_level;
use rocksdb::{IngestExternalFileOptions, SstFileWriter, WaitForCompactOptions};

use super::error::database_error;
use super::shared::Shared;

/// A change is split into files of about this size.
const FILE_BYTES: u64 = 64 << 20;
/// From this many files in level 0 on, changes wait for compactions. A scan opens each of them, whichever store it reads.
const NEW_FILES_MAX: u64 = 48;
/// A change waits at most this many times for this long.
const WAITS_MAX: u32 = 100;
const WAIT_MICROS: u64 = 20_000;

/// Sorted files of one change.
pub(super) struct FileWriter<'a> {
    shared: &'a Shared,
    files: Vec<PathBuf>,
    current: Option<SstFileWriter<'a>>,
    bytes: u64,
}

impl<'a> FileWriter<'a> {
    /// The file for the next row.
    pub(super) fn open(&mut self) -> Result<&mut SstFileWriter<'a>, TableError> {
        if self.current.as_ref().is_some_and(|file| file.file_size() >= FILE_BYTES) {
            self.finish()?;
        }
        if self.current.is_none() {
            let number = self.shared.next_file.fetch_add(1, Ordering::Relaxed);
            let path = self.shared.new.join(format!("{number}.sst"));
            let file = SstFileWriter::create(&self.shared.options);
            self.files.push(path.clone());
            file.open(path).map_err(database_error)?;
            self.current = Some(file);
        }
        Ok(self.current.as_mut().expect("a file was opened"))
    }

    fn finish(&mut self) -> Result<(), TableError> {
        if let Some(mut file) = self.current.take() {
            file.finish().map_err(database_error)?;
            self.bytes += file.file_size();
        }
        Ok(())
    }
}

impl Drop for FileWriter<'_> {
    fn drop(&mut self) {
        for file in &self.files {
            // Ingested files are gone. What remains is deleted at the next start.
            let _ = fs::remove_file(file);
        }
    }
}

impl Shared {
    /// Adds the files that `write` creates, atomically and durably. Returns their size.
    pub(super) fn ingest_files(
        &self,
        write: impl FnOnce(&mut FileWriter<'_>) -> Result<(), TableError>,
    ) -> Result<u64, TableError> {
        let mut files = FileWriter { shared: self, files: Vec::new(), current: None, bytes: 0 };
        write(&mut files)?;
        files.finish()?;
        self.await_compactions()?;
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        let ingested = self.database.ingest_external_file_opts(&options, files.files.clone());
        ingested.map_err(database_error)?;
        self.ingested_bytes.fetch_add(files.bytes, Ordering::Relaxed);
        Ok(files.bytes)
    }

    /// Slows down changes while compactions are behind. RocksDB does that only for writes, not for ingested files.
    fn await_compactions(&self) -> Result<(), TableError> {
        let mut options = WaitForCompactOptions::default();
        options.set_timeout(WAIT_MICROS);
        for _ in 0..WAITS_MAX {
            let files = self.database.property_int_value(num_files_at_level(0));
            // An error is the timeout, or one that the ingestion reports too.
            if files.map_err(database_error)? < Some(NEW_FILES_MAX)
                || self.database.wait_for_compact(&options).is_ok()
            {
                break;
            }
        }
        Ok(())
    }
}
