//! One file of any store, while it is written or read.

use std::io;

use super::files::{FileSink, FileSource};
use super::memory::{MemorySink, MemorySource};
use super::s3::{Download, Upload};
use super::stored::created_meanwhile;
use crate::{Activity, Error};

/// Takes the bytes of one file.
pub(crate) struct Sink {
    pub(super) store: StoreSink,
    pub(super) name: String,
    pub(super) activity: Activity,
}

pub(super) enum StoreSink {
    File(FileSink),
    S3(Upload),
    Memory(MemorySink),
}

impl Sink {
    /// Has a local file leave half of the space that is free on its disk now. A node on that disk needs more than the usual reserve.
    pub(crate) fn spare_half_of_free_space(&mut self) -> Result<(), Error> {
        let StoreSink::File(file) = &mut self.store else { return Ok(()) };
        file.spare_half_of_free_space().map_err(|error| unwritable(&self.name, &error))
    }

    pub(crate) async fn write(&mut self, bytes: Vec<u8>) -> Result<(), Error> {
        let _wait = self.activity.wait(format!("a write of {}", self.name));
        match &mut self.store {
            StoreSink::File(file) => {
                file.write(bytes).await.map_err(|error| unwritable(&self.name, &error))
            }
            StoreSink::S3(upload) => upload.write(&bytes).await,
            StoreSink::Memory(file) => {
                file.write(&bytes);
                Ok(())
            }
        }
    }

    pub(crate) async fn finish(self) -> Result<(), Error> {
        let _wait = self.activity.wait(format!("a write of {}", self.name));
        match self.store {
            StoreSink::File(file) => file.finish().await.map_err(|error| match error.kind() {
                io::ErrorKind::AlreadyExists => created_meanwhile(&self.name),
                _ => unwritable(&self.name, &error),
            }),
            StoreSink::S3(upload) => upload.finish().await,
            StoreSink::Memory(file) => file.finish().await,
        }
    }
}

/// Gives the bytes of one file.
pub(crate) struct Source {
    pub(super) store: StoreSource,
    pub(super) name: String,
    pub(super) activity: Activity,
}

pub(super) enum StoreSource {
    File(FileSource),
    S3(Download),
    Memory(MemorySource),
}

impl Source {
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Appends so many bytes, or fewer at the end of the file.
    pub(crate) async fn read(&mut self, count: usize, out: &mut Vec<u8>) -> Result<(), Error> {
        let _wait = self.activity.wait(format!("a read of {}", self.name));
        self.activity.advance();
        match &mut self.store {
            StoreSource::File(file) => file
                .read(count, out)
                .await
                .map_err(|error| Error::File(format!("{} cannot be read: {error}", self.name))),
            StoreSource::S3(download) => download.read(count, out).await,
            StoreSource::Memory(file) => file.read(count, out).await,
        }
    }
}

pub(super) fn unwritable(name: &str, error: &io::Error) -> Error {
    let name = if name == "-" { "standard output" } else { name };
    Error::Target(format!("{name} cannot be written: {error}"))
}
