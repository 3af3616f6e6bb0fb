//! The input of an import, which is read twice. A pipe is copied first.

use std::fs::File;
use std::io::{self, Cursor, Read, Seek, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;

use super::file::Problem;
use crate::error::Error;

/// A pipe with less than this needs no temporary file.
const MEMORY_BYTES_MAX: usize = 1 << 20;

/// A file, or the copy of a pipe.
pub struct Input {
    /// The name in messages.
    name: String,
    content: Content,
}

enum Content {
    Memory(Bytes),
    File { file: Arc<File>, start: u64, stamp: Stamp },
}

/// The size of a file and the time of its last change.
type Stamp = (u64, Option<SystemTime>);

impl Input {
    /// Opens a file, or standard input for `None` and `-`. A pipe or a terminal is read at once, through the reader that `watched` returns.
    pub fn open<R: Read>(
        path: Option<&Path>,
        watched: impl FnOnce(File) -> R,
    ) -> Result<Self, Error> {
        let (name, file) = match path.filter(|path| *path != "-") {
            Some(path) => (path.display().to_string(), File::open(path)),
            None => {
                let file = io::stdin().as_fd().try_clone_to_owned().map(File::from);
                ("standard input".to_owned(), file)
            }
        };
        let unusable = |error: io::Error| Error::Invalid(format!("{name}: {error}"));
        let mut file = file.map_err(unusable)?;
        let content = if file.metadata().map_err(unusable)?.is_file() {
            let start = file.stream_position().map_err(unusable)?;
            Content::File { stamp: stamp(&file).map_err(unusable)?, file: Arc::new(file), start }
        } else {
            let mut pipe = watched(file);
            let head = read_part(&mut pipe).map_err(unusable)?;
            copy(head, pipe, &name)?
        };
        Ok(Self { name, content })
    }

    /// A problem or a note as a message.
    pub fn located(&self, problem: &Problem) -> String {
        format!("{}, line {}: {}", self.name, problem.line, problem.cause)
    }

    pub fn size_bytes(&self) -> u64 {
        match &self.content {
            Content::Memory(bytes) => bytes.len() as u64,
            Content::File { start, stamp: (size, _), .. } => size.saturating_sub(*start),
        }
    }

    /// Reads from the beginning, and no further than the size at the time of opening.
    pub(super) fn reader(&self) -> Box<dyn Read + Send> {
        match &self.content {
            Content::Memory(bytes) => Box::new(Cursor::new(bytes.clone())),
            Content::File { file, start, .. } => Box::new(
                Reader { file: Arc::clone(file), position: *start }.take(self.size_bytes()),
            ),
        }
    }

    /// Fails if the file has changed since it was opened: the check no longer holds then.
    pub(super) fn ensure_unchanged(&self) -> Result<(), Error> {
        let Content::File { file, stamp: first, .. } = &self.content else { return Ok(()) };
        let now = stamp(file).map_err(|error| self.unreadable(&error))?;
        if now == *first { Ok(()) } else { Err(self.changed()) }
    }

    pub(super) fn changed(&self) -> Error {
        Error::Failed(format!("{} has changed during the import", self.name))
    }

    pub(super) fn unreadable(&self, error: &io::Error) -> Error {
        Error::Failed(format!("{}: {error}", self.name))
    }
}

/// The failure of a temporary file.
pub(super) fn no_room(error: &io::Error) -> Error {
    Error::Failed(format!(
        "a temporary file in {} cannot be used: {error}. TMPDIR chooses another directory.",
        std::env::temp_dir().display()
    ))
}

/// Keeps `part` and the rest of the pipe. The temporary file has no name, so it ends with the process.
fn copy(mut part: Vec<u8>, mut pipe: impl Read, name: &str) -> Result<Content, Error> {
    if part.len() < MEMORY_BYTES_MAX {
        return Ok(Content::Memory(part.into()));
    }
    let mut file = tempfile::tempfile().map_err(|error| no_room(&error))?;
    while !part.is_empty() {
        file.write_all(&part).map_err(|error| no_room(&error))?;
        part = read_part(&mut pipe).map_err(|error| Error::Failed(format!("{name}: {error}")))?;
    }
    let stamp = stamp(&file).map_err(|error| no_room(&error))?;
    Ok(Content::File { file: Arc::new(file), start: 0, stamp })
}

fn read_part(pipe: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut part = Vec::new();
    pipe.take(MEMORY_BYTES_MAX as u64).read_to_end(&mut part)?;
    Ok(part)
}

fn stamp(file: &File) -> io::Result<Stamp> {
    // Without times in the file system, the size has to do.
    file.metadata().map(|metadata| (metadata.len(), metadata.modified().ok()))
}

/// Reads a file at a position of its own.
pub(super) struct Reader {
    pub(super) file: Arc<File>,
    pub(super) position: u64,
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read_at(buffer, self.position)?;
        self.position += length as u64;
        Ok(length)
    }
}
