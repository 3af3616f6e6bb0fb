//! Writes `catalog.bin` in the background. Each write replaces the whole file.
//!
//! ```text
//!   list ▸ delete the leftover of an earlier attempt ▸ create ▸ write ▸ sync ▸ rename ▸ sync the directory
//! ```
//!
//! A newer copy replaces one that is waiting. After a crash the old file exists, or the new one, or none; a
//! node starts with any of them. A failed sync ends the process, as it does for every file. There is one
//! exception: if the disk has no space for the new file. In this case, and after any other failure, the copy is
//! written again later.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use ringfort_disk::{
    DiskAnswer, DiskCompletion, DiskError, DiskErrorKind, DiskOperation, FileName,
};
use ringfort_types::Monotonic;

use super::file_format::CATALOG_FILE;

/// The name of the new file until it is complete and synced.
const CATALOG_FILE_NEW: &str = "catalog.bin.tmp";
/// Pause after a failure. A full disk usually remains full for a while.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// What is being synced.
#[derive(Clone, Copy, Debug)]
enum Synced {
    /// The new file, to which nothing refers yet.
    NewFile,
    /// The directory, after the new file was renamed.
    Directory,
}

/// The writer of `catalog.bin`.
#[derive(Debug, Default)]
pub struct CatalogFile {
    /// The copy to write next.
    next: Option<Bytes>,
    /// The copy that is being written.
    writing: Option<Bytes>,
    steps: VecDeque<DiskOperation>,
    under_way: bool,
    /// The latest disk operation, if that operation was a sync.
    sync: Option<Synced>,
    /// No attempt begins before this time.
    pause_until: Monotonic,
    /// The latest attempt failed.
    failed: bool,
    message: Option<String>,
    saved: u64,
}

impl CatalogFile {
    /// Replaces the content of the file.
    pub fn save(&mut self, bytes: Bytes) {
        self.next = Some(bytes);
    }

    /// Returns the next operation. `None` while one is in progress.
    pub fn poll_disk(&mut self, now: Monotonic) -> Option<DiskOperation> {
        if self.under_way {
            return None;
        }
        let operation = match self.steps.pop_front() {
            Some(step) => step,
            None if now < self.pause_until => return None,
            None => {
                self.writing = Some(self.next.take()?);
                DiskOperation::List
            }
        };
        self.under_way = true;
        self.sync = match operation {
            DiskOperation::SyncData(_) => Some(Synced::NewFile),
            DiskOperation::SyncDirectory => Some(Synced::Directory),
            _ => None,
        };
        Some(operation)
    }

    /// Handles the completion of an operation.
    ///
    /// # Errors
    /// A sync failed. The process must end.
    pub fn handle_disk(
        &mut self,
        now: Monotonic,
        completion: DiskCompletion,
    ) -> Result<(), DiskError> {
        self.under_way = false;
        match completion.result {
            Ok(DiskAnswer::Listed(files)) => self.plan(&files),
            Ok(_) if self.steps.is_empty() => {
                self.writing = None;
                self.failed = false;
                self.saved += 1;
            }
            Ok(_) => {}
            Err(error) if self.is_fatal(&error) => return Err(error),
            Err(error) => self.retry_later(now, &error),
        }
        Ok(())
    }

    /// Returns a message for the operator. A series of failures results in one message.
    pub fn poll_message(&mut self) -> Option<String> {
        self.message.take()
    }

    /// The number of copies that were written completely.
    #[must_use]
    pub fn saved(&self) -> u64 {
        self.saved
    }

    fn is_fatal(&self, error: &DiskError) -> bool {
        match self.sync {
            None => false,
            Some(Synced::NewFile) => error.kind != DiskErrorKind::Full,
            Some(Synced::Directory) => true,
        }
    }

    fn plan(&mut self, files: &[(FileName, u64)]) {
        let bytes = self.writing.clone().unwrap_or_default();
        let (file, new) = (FileName::new(CATALOG_FILE), FileName::new(CATALOG_FILE_NEW));
        if files.iter().any(|(name, _)| *name == new) {
            self.steps.push_back(DiskOperation::Delete(new.clone()));
        }
        self.steps.extend([
            DiskOperation::Create(new.clone()),
            DiskOperation::WriteAt { file: new.clone(), offset: 0, bytes },
            DiskOperation::SyncData(new.clone()),
            DiskOperation::Rename { from: new, to: file },
            DiskOperation::SyncDirectory,
        ]);
    }

    fn retry_later(&mut self, now: Monotonic, error: &DiskError) {
        self.steps.clear();
        let unwritten = self.writing.take();
        self.next = self.next.take().or(unwritten);
        self.pause_until = now + RETRY_AFTER;
        if !std::mem::replace(&mut self.failed, true) {
            // The file is a cache: without it the next start begins with an older copy.
            self.message = Some(format!(
                "{CATALOG_FILE} could not be written and will be retried; no data is affected: {error}"
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use ringfort_disk::OperationId;

    use super::*;

    const START: Monotonic = Monotonic(1);

    /// Completes the next operation and returns its verb.
    fn step(
        file: &mut CatalogFile,
        now: Monotonic,
        fails: Option<(&str, DiskErrorKind)>,
    ) -> Option<Result<&'static str, DiskError>> {
        let operation = file.poll_disk(now)?;
        assert!(file.poll_disk(now).is_none(), "one operation at a time");
        let verb = operation.verb();
        let result = match &operation {
            _ if fails.is_some_and(|(fails, _)| fails == verb) => {
                let (_, kind) = fails.unwrap();
                Err(operation.error(kind, "no space left, or worse"))
            }
            DiskOperation::List => Ok(DiskAnswer::Listed(Vec::new())),
            _ => Ok(DiskAnswer::Done),
        };
        let completion = DiskCompletion { id: OperationId(0), result };
        Some(file.handle_disk(now, completion).map(|()| verb))
    }

    fn written(operation: Option<DiskOperation>) -> Bytes {
        match operation {
            Some(DiskOperation::WriteAt { bytes, .. }) => bytes,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn one_copy_is_written_at_a_time_and_the_newest_wins() {
        let mut file = CatalogFile::default();
        file.save("one".into());
        assert_eq!(step(&mut file, START, None), Some(Ok("list")));
        file.save("two".into());
        file.save("three".into());
        for verb in ["create", "write", "sync", "rename", "sync", "list", "create"] {
            assert_eq!(step(&mut file, START, None), Some(Ok(verb)));
        }
        assert_eq!(file.saved(), 1);
        assert_eq!(written(file.poll_disk(START)), "three");
    }

    #[test]
    fn a_failed_write_is_retried_and_a_failed_sync_is_not() {
        let mut file = CatalogFile::default();
        file.save("copy".into());
        let mut now = START;
        // A network disk may report only at the sync that it has no space for the new file.
        for (attempt, verb) in ["write", "sync", "write"].into_iter().enumerate() {
            while step(&mut file, now, Some((verb, DiskErrorKind::Full))).is_some() {}
            assert_eq!(file.poll_message().is_some(), attempt == 0, "one message for all failures");
            now = now + RETRY_AFTER;
        }
        for verb in ["list", "create"] {
            assert_eq!(step(&mut file, now, None), Some(Ok(verb)));
        }
        assert_eq!(written(file.poll_disk(now)), "copy");
        let done = DiskCompletion { id: OperationId(0), result: Ok(DiskAnswer::Done) };
        file.handle_disk(now, done).unwrap();
        let failed =
            step(&mut file, now, Some(("sync", DiskErrorKind::Other))).unwrap().unwrap_err();
        assert_eq!(failed.operation, "sync");
    }
}
