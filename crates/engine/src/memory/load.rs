//! Loads the content of a store from a file or stream. All data is verified before it is used.

use std::sync::Arc;

use bytes::Bytes;
use ringfort_disk::{Disk, DiskErrorKind, FileName};
use ringfort_types::GroupId;

use super::content::{Content, ContentBuilder};
use super::files;
use crate::records::KeyHasher;
use crate::store::{EngineError, Generation, StreamError};
use crate::stream::{
    Decoder, FILE_HEADER_BYTES, FORMAT_VERSION, Fault, Sink, StreamHeader, check_file_header,
};

/// Size of one read.
const READ_BYTES: usize = 256 << 10;

/// Builds a content from the records of a stream.
struct Loader {
    group: GroupId,
    builder: ContentBuilder,
}

impl Loader {
    fn new(group: GroupId, hasher: Arc<KeyHasher>) -> Self {
        let builder = ContentBuilder::new(group, hasher);
        Self { group, builder }
    }
}

impl Sink for Loader {
    fn header(&mut self, header: &StreamHeader) -> Result<(), String> {
        if header.group != self.group {
            return Err(format!("it belongs to group {}, not {}", header.group, self.group));
        }
        Ok(())
    }

    fn record(&mut self, key_len: usize, joined: &[u8]) {
        self.builder.push(key_len, joined);
    }
}

/// A stream that is loaded while it arrives. Its parts are not kept, because they can be several times as large as the packed content.
pub(super) struct Incoming(Result<(Decoder, Loader), StreamError>);

impl Incoming {
    pub(super) fn new(group: GroupId, hasher: Arc<KeyHasher>) -> Self {
        Self(Ok((Decoder::new(), Loader::new(group, hasher))))
    }

    /// Loads the next part. Damage frees the content at once, and [`Self::finish`] reports it.
    pub(super) fn push(&mut self, part: &[u8]) {
        if let Ok((decoder, loader)) = &mut self.0
            && let Err(fault) = decoder.push(part, loader)
        {
            self.0 = Err(fault.into());
        }
    }

    /// Returns the content if the stream is complete and valid.
    pub(super) fn finish(self) -> Result<Content, StreamError> {
        let (decoder, loader) = self.0?;
        Ok(loader.builder.finish(decoder.finish()?.applied))
    }
}

/// Loads the content of a generation's file.
pub(super) fn from_file(
    disk: &mut dyn Disk,
    group: GroupId,
    generation: Generation,
    hasher: Arc<KeyHasher>,
) -> Result<Content, EngineError> {
    let file = files::complete(group, generation);
    let mut loader = Loader::new(group, hasher);
    let header = read(disk, &file, 0, FILE_HEADER_BYTES)?;
    check_file_header(&header, group, generation).map_err(|fault| error_of(&file, 0, fault))?;
    let header = read_stream(disk, &file, &mut loader)?;
    Ok(loader.builder.finish(header.applied))
}

/// Reads at most `len` bytes at `offset`. A read error is reported like damage: this store is not
/// opened, the others are.
fn read(
    disk: &mut dyn Disk,
    file: &FileName,
    offset: u64,
    len: usize,
) -> Result<Bytes, EngineError> {
    disk.read(file, offset, len).map_err(|error| {
        let reason = match error.kind {
            DiskErrorKind::NotFound => "the file is missing, but the log refers to it".to_owned(),
            _ => format!("the read failed: {}", error.message),
        };
        EngineError::Damaged { file: file.clone(), offset: Some(offset), reason }
    })
}

fn read_stream(
    disk: &mut dyn Disk,
    file: &FileName,
    loader: &mut Loader,
) -> Result<StreamHeader, EngineError> {
    let start = FILE_HEADER_BYTES as u64;
    let mut decoder = Decoder::new();
    let mut offset = start;
    loop {
        let bytes = read(disk, file, offset, READ_BYTES)?;
        if bytes.is_empty() {
            return decoder.finish().map_err(|fault| error_of(file, start, fault));
        }
        let pushed = decoder.push(&bytes, loader);
        pushed.map_err(|fault| error_of(file, start, fault))?;
        offset += bytes.len() as u64;
    }
}

/// Converts an error in the part of a file that begins at `start`.
fn error_of(file: &FileName, start: u64, fault: Fault) -> EngineError {
    let file = file.clone();
    match fault {
        Fault::Damaged { offset, reason } => {
            EngineError::Damaged { file, offset: Some(start + offset), reason }
        }
        Fault::Newer { found } => EngineError::NewerFormat { file, found, known: FORMAT_VERSION },
    }
}
