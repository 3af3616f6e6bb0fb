//! The local copy of a restore point, from which a restore writes.
//!
//! Retention may delete a backup at any time. No marker in the source could prevent that, because the restore may have read-only
//! credentials. So a restore copies the entries while it verifies them.
//!
//! The copy is one file in the format of a backup, and is encrypted if the backup is. Entries outside the restored prefix are stored
//! empty, so that they take no space and all entries keep their numbers. The file stays until the restore has ended, for `--resume`.

use std::path::PathBuf;

use prost::Message;

use super::options::Restore;
use crate::format::{Entry, Manifest, Start, Writer};
use crate::replay::Replay;
use crate::target::Stored;
use crate::{Error, Event, Observer, Phase, Point, Target, repository};

/// Identifies the copy of one restore. It is stored in the claim.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(super) struct SpoolId {
    /// The random part of the file's name.
    #[prost(fixed64, tag = 1)]
    name: u64,
    /// The file's sequence number, which is random and never 0. Other users of the directory cannot guess it, and no reader takes the
    /// file for a full backup.
    #[prost(fixed64, tag = 2)]
    secret: u64,
}

impl SpoolId {
    /// Finds the copy. `None`: it is on another machine, or was deleted.
    pub(super) async fn find(self, directory: &Target) -> Result<Option<Spool<'_>>, Error> {
        let bytes = directory.size(&self.path()).await?;
        Ok(bytes.map(|bytes| Spool::new(directory, self, bytes)))
    }

    /// Deletes the copy, if it is on this machine.
    pub(super) async fn remove(self, directory: &Target, observer: Observer<'_>) {
        let removed = match self.find(directory).await {
            Ok(Some(spool)) => directory.delete(&spool.point.files).await,
            other => other.map(drop),
        };
        if let Err(error) = removed {
            observer(Event::Warning(format!("the local copy of the backup remains: {error}")));
        }
    }

    fn path(self) -> PathBuf {
        format!("ringfort-restore-{:016x}.spool", self.name).into()
    }
}

/// A complete copy.
pub(super) struct Spool<'a> {
    pub(super) id: SpoolId,
    directory: &'a Target,
    point: Point,
}

impl<'a> Spool<'a> {
    fn new(directory: &'a Target, id: SpoolId, bytes: u64) -> Self {
        Self { id, directory, point: Point { files: vec![Stored { path: id.path(), bytes }] } }
    }

    /// Reads the copy. In place of the backup's name, it has the location of the source.
    pub(super) fn replay<'b>(&'b self, restore: &Restore<'b>, phase: Phase) -> Replay<'b> {
        Replay::new(self.directory, &self.point, restore.keys, restore.observer, phase)
            .beginning_at(self.id.secret)
    }
}

/// A copy that is being written. If it is dropped, nothing of it remains. A failure ends only the copy, and is reported as a warning.
pub(super) struct SpoolWriter<'a> {
    /// `None`: no copy is wanted, or the copy has failed.
    open: Option<(&'a Target, SpoolId, Writer)>,
    observer: Observer<'a>,
}

impl<'a> SpoolWriter<'a> {
    pub(super) fn none(observer: Observer<'a>) -> Self {
        Self { open: None, observer }
    }

    /// Begins the copy of the backup that begins with `start`.
    pub(super) async fn begin(restore: &Restore<'a>, start: Start) -> Self {
        let mut spool = Self::none(restore.observer);
        let Some(directory) = restore.spool else { return spool };
        let begun = async {
            let random = || restore.host.random().map(u64::from_le_bytes);
            let id = SpoolId { name: random()?, secret: random()? | 1 };
            let name = repository::location(restore.source);
            let start = Start { name, sequence: id.secret, ..start };
            let mut sink = directory.create(&id.path(), true).await?;
            sink.spare_half_of_free_space()?;
            let writer = Writer::new(sink, restore.keys.first(), &start, restore.host.random()?)?;
            Ok::<_, Error>((directory, id, writer))
        };
        spool.open = begun.await.inspect_err(|error| spool.warn(error)).ok();
        spool
    }

    pub(super) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Deletes the copy. Returns whether there was one.
    pub(super) fn discard(&mut self) -> bool {
        self.open.take().is_some()
    }

    pub(super) async fn add(&mut self, entries: &[Entry], prefix: &[u8]) {
        let empty = Entry::default();
        for entry in entries {
            let Some((_, _, writer)) = &mut self.open else { return };
            let entry = if entry.change.key.starts_with(prefix) { entry } else { &empty };
            if let Err(error) = writer.add(entry).await {
                self.open = None;
                self.warn(&error);
            }
        }
    }

    /// Makes the copy durable. `None`: there is no copy.
    pub(super) async fn finish(&mut self, manifest: &Manifest) -> Option<Spool<'a>> {
        let (directory, id, writer) = self.open.take()?;
        let bytes = writer.finish(manifest).await.inspect_err(|error| self.warn(error)).ok()?;
        Some(Spool::new(directory, id, bytes))
    }

    fn warn(&self, error: &Error) {
        (self.observer)(Event::Warning(format!(
            "the restore cannot keep a local copy of the backup in TMPDIR: {error}"
        )));
    }
}
