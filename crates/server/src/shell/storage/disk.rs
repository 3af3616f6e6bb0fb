//! Executes disk operations in the data directory, through the standard library.
//!
//! Files under write are kept open ([`handles`]), and so is the directory itself: an operation that an acknowledgement waits for needs no
//! new descriptor. A file that is only read is opened for each read.
//!
//! The disk also keeps the list of the files that a start would need, and changes no name in a directory that has replaced its own.

mod handles;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ringfort_disk::{Disk, DiskAnswer, DiskError, DiskErrorKind, DiskOperation, FileName};
use ringfort_listener::clock;

use self::handles::Handles;
use crate::shell::directory::data_files::is_needed;

/// Prefix of files that are written again after a rename: the log's segments, which are recycled.
const RECYCLED_PREFIX: &str = "log-";

/// Largest single write. The page cache keeps a write in one piece, and each small batch that is written over it
/// later costs a walk through the piece.
const PIECE_BYTES: usize = 64 << 10;

/// If a core comes back later than this after a yield, another thread wanted it.
const TAKEN: Duration = Duration::from_micros(20);
/// Shorter reads are frequent, and cost less than the pause would.
const LONG_READ_BYTES: usize = 256 << 10;
/// The pause after a long read if another thread wanted the core.
const LEFT_FOR: Duration = Duration::from_millis(1);

/// The data directory. Clones share their open files, so that a rename on one thread is known on the others.
#[derive(Clone, Debug)]
pub(crate) struct FileDisk {
    directory: Arc<Directory>,
    handles: Arc<Mutex<Handles>>,
}

#[derive(Debug)]
struct Directory {
    path: PathBuf,
    /// To sync it.
    handle: Arc<File>,
    /// The files that a start would need. A name leaves before its file is renamed or deleted, and enters once its file exists.
    /// Each has its [`NeededFile::longest`].
    needed: Mutex<BTreeMap<FileName, Arc<AtomicU64>>>,
}

impl FileDisk {
    /// Opens the data directory, which exists.
    pub(crate) fn new(path: &Path) -> io::Result<Self> {
        let (handle, needed) = (Arc::new(File::open(path)?), Mutex::default());
        let directory = Directory { path: path.to_owned(), handle, needed };
        Ok(Self { directory: Arc::new(directory), handles: Arc::default() })
    }

    /// Begins the list of the needed files with those that exist. No other thread may delete files meanwhile.
    pub(crate) fn note_needed_files(&self) -> io::Result<()> {
        let files = self.list_files()?.into_iter().map(|(name, _)| name);
        *self.needed() = files
            .filter(|name| is_needed(name.as_str()))
            .map(|name| (name, Arc::default()))
            .collect();
        Ok(())
    }

    /// The directory, and the files in it that a start would need.
    pub(crate) fn needed_files(&self) -> Vec<NeededFile> {
        let all = self.needed().clone();
        let files = all.into_iter().map(|(name, longest)| NeededFile {
            path: self.path(&name),
            open: self.handles().for_read(&name),
            longest: Some(longest),
        });
        std::iter::once(self.own_directory()).chain(files).collect()
    }

    fn own_directory(&self) -> NeededFile {
        let open = Some(Arc::clone(&self.directory.handle));
        NeededFile { open, ..NeededFile::at(self.directory.path.clone()) }
    }

    fn run(&self, operation: &DiskOperation) -> io::Result<DiskAnswer> {
        match operation {
            DiskOperation::Create(file) => {
                self.check_directory()?;
                let created = OpenOptions::new()
                    .read(true)
                    .write(true)
                    .create_new(true)
                    .open(self.path(file))?;
                self.handles().keep(file, created, true);
                self.add_needed(file);
            }
            DiskOperation::WriteAt { file, offset, bytes } => {
                let file = self.for_write(file)?;
                for (piece, at) in bytes.chunks(PIECE_BYTES).zip((*offset..).step_by(PIECE_BYTES)) {
                    file.write_all_at(piece, at)?;
                }
            }
            DiskOperation::Read { file, offset, len } => {
                let read = read_at(&*self.for_read(file)?, *offset, *len)?;
                give_way(read.len());
                return Ok(DiskAnswer::Read(read));
            }
            DiskOperation::SyncData(file) => self.for_sync(file)?.sync_data()?,
            DiskOperation::SyncDirectory => self.directory.handle.sync_all()?,
            DiskOperation::Rename { from, to } => self.rename(from, to)?,
            DiskOperation::Truncate { file, len } => {
                self.needed().remove(file);
                self.for_write(file)?.set_len(*len)?;
                self.add_needed(file);
            }
            DiskOperation::Delete(file) => {
                self.check_directory()?;
                self.needed().remove(file);
                self.handles().close(file);
                std::fs::remove_file(self.path(file))?;
            }
            DiskOperation::List => return self.list_files().map(DiskAnswer::Listed),
        }
        Ok(DiskAnswer::Done)
    }

    fn rename(&self, from: &FileName, to: &FileName) -> io::Result<()> {
        self.check_directory()?;
        let written_on = to.as_str().starts_with(RECYCLED_PREFIX);
        if written_on && self.handles().for_read(from).is_none() {
            // Opened here, because a failed rename is tried again and a failed write is not.
            let file = self.open_to_write(from)?;
            self.handles().keep(from, file, false);
        }
        self.needed().retain(|name, _| name != from && name != to);
        std::fs::rename(self.path(from), self.path(to))?;
        self.handles().renamed(from, to, written_on);
        self.add_needed(to);
        Ok(())
    }

    /// Fails if the path leads to another directory by now, which may belong to another process.
    fn check_directory(&self) -> io::Result<()> {
        match self.own_directory().is_in_place()? {
            true => Ok(()),
            false => Err(io::Error::new(io::ErrorKind::NotFound, "the data directory is gone")),
        }
    }

    fn add_needed(&self, file: &FileName) {
        self.needed().extend(is_needed(file.as_str()).then(|| (file.clone(), Arc::default())));
    }

    fn needed(&self) -> MutexGuard<'_, BTreeMap<FileName, Arc<AtomicU64>>> {
        // Changed by single calls: valid even after a panic.
        self.directory.needed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn list_files(&self) -> io::Result<Vec<(FileName, u64)>> {
        let mut files = Vec::new();
        for entry in std::fs::read_dir(&self.directory.path)? {
            let entry = entry?;
            let metadata = match entry.metadata() {
                // Another thread has removed it since.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                metadata => metadata?,
            };
            // This program writes only UTF-8 names.
            if let (true, Ok(name)) = (metadata.is_file(), entry.file_name().into_string()) {
                files.push((FileName::new(&name), metadata.len()));
            }
        }
        files.sort();
        Ok(files)
    }

    fn path(&self, file: &FileName) -> PathBuf {
        self.directory.path.join(file.as_str())
    }

    fn for_write(&self, name: &FileName) -> io::Result<Arc<File>> {
        if let Some(file) = self.handles().for_write(name) {
            return Ok(file);
        }
        let file = self.open_to_write(name)?;
        Ok(self.handles().keep(name, file, true))
    }

    fn for_sync(&self, name: &FileName) -> io::Result<Arc<File>> {
        if let Some(file) = self.handles().for_sync(name) {
            return Ok(file);
        }
        self.open_to_write(name).map(Arc::new)
    }

    fn for_read(&self, name: &FileName) -> io::Result<Arc<File>> {
        if let Some(file) = self.handles().for_read(name) {
            return Ok(file);
        }
        File::open(self.path(name)).map(Arc::new)
    }

    fn open_to_write(&self, name: &FileName) -> io::Result<File> {
        OpenOptions::new().read(true).write(true).open(self.path(name))
    }

    fn handles(&self) -> MutexGuard<'_, Handles> {
        // Changed by single calls: valid even after a panic.
        self.handles.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A file or a directory without which a start would lose data.
pub(crate) struct NeededFile {
    pub(crate) path: PathBuf,
    /// The descriptor through which the file is written, if there is one.
    open: Option<Arc<File>>,
    /// The greatest length that a look has found since the node last created, renamed or truncated the file.
    longest: Option<Arc<AtomicU64>>,
}

impl NeededFile {
    /// A file of which only the name is known.
    pub(crate) fn at(path: PathBuf) -> Self {
        Self { path, open: None, longest: None }
    }

    /// Whether the path exists, leads to the file that is open, and has not become shorter.
    pub(crate) fn is_in_place(&self) -> io::Result<bool> {
        use io::ErrorKind::{NotADirectory, NotFound, StaleNetworkFileHandle};
        let compare = || -> io::Result<bool> {
            let (found, open) = (self.path.metadata()?, self.open.as_deref().map(File::metadata));
            let is_whole = |longest: &Arc<AtomicU64>| {
                longest.fetch_max(found.len(), Ordering::Relaxed) <= found.len()
            };
            Ok(open
                .transpose()?
                .is_none_or(|it| (it.dev(), it.ino()) == (found.dev(), found.ino()))
                && self.longest.as_ref().is_none_or(is_whole))
        };
        match compare() {
            Err(error)
                if [NotFound, NotADirectory, StaleNetworkFileHandle].contains(&error.kind()) =>
            {
                Ok(false)
            }
            result => result,
        }
    }
}

/// The size of a disk in bytes, and how many of them this process may still use.
#[derive(Clone, Copy)]
pub(crate) struct DiskBytes {
    pub(crate) free: u64,
    pub(crate) total: u64,
}

/// Measures the disk of a directory.
pub(crate) fn space(path: &Path) -> io::Result<DiskBytes> {
    let stat = rustix::fs::statvfs(path)?;
    if stat.f_blocks == 0 {
        return Err(io::Error::other("the file system reports no size"));
    }
    let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
    Ok(DiskBytes { free: bytes(stat.f_bavail), total: bytes(stat.f_blocks) })
}

impl Disk for FileDisk {
    fn execute(&mut self, operation: &DiskOperation) -> Result<DiskAnswer, DiskError> {
        self.run(operation).map_err(|error| operation.error(kind(&error), error))
    }
}

/// Yields the core after a read, and pauses if the read was long and another thread wanted the core. A start reads the whole log, piece by
/// piece, while other nodes on this machine may be serving. Their threads need a core for a short time per request, and the next
/// request would find it taken again. When that request arrives is not known: there is no condition to await.
fn give_way(read_bytes: usize) {
    let offered = clock::now();
    std::thread::yield_now();
    if read_bytes >= LONG_READ_BYTES && clock::now().since(offered) >= TAKEN {
        std::thread::sleep(LEFT_FOR);
    }
}

fn read_at(file: &File, offset: u64, len: usize) -> io::Result<Bytes> {
    let size = file.metadata()?.len();
    let available = usize::try_from(size.saturating_sub(offset)).unwrap_or(usize::MAX);
    let mut buffer = BytesMut::zeroed(len.min(available));
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read_at(&mut buffer[filled..], offset + filled as u64) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    buffer.truncate(filled);
    Ok(buffer.freeze())
}

fn kind(error: &io::Error) -> DiskErrorKind {
    match error.kind() {
        io::ErrorKind::NotFound => DiskErrorKind::NotFound,
        io::ErrorKind::AlreadyExists => DiskErrorKind::Exists,
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => DiskErrorKind::Full,
        _ => DiskErrorKind::Other,
    }
}
