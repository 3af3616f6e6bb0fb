//! Local files and pipes. What may take long runs beside the runtime, so that calls and signals go on.

use std::fs::{self, DirBuilder, File};
use std::io::{self, BufReader, Read, Seek, Write};
use std::ops::Range;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt, FileExt, FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tempfile::TempPath;

use super::stored::Stored;

const PARTIAL_PREFIX: &str = ".ringfort-";
const PARTIAL_SUFFIX: &str = ".partial";
/// A partial file without a lock is removed at this age. Not every file system shares locks between machines.
const PARTIAL_AGE: Duration = Duration::from_secs(3600);
/// A file is synced after so many bytes. One large sync would delay those of a node on the same disk.
const SYNC_BYTES: usize = 8 << 20;

/// On a small disk, it is a twentieth.
const RESERVE_BYTES: u64 = 2 << 30;

/// A file with the mode 0600 that gets its name at the end, or a stream.
pub(crate) struct FileSink {
    file: Arc<File>,
    rename: Option<(TempPath, PathBuf)>,
    unsynced: usize,
    /// The free space that the file leaves on its disk, if that is more than the usual reserve.
    spared_bytes: u64,
}

impl FileSink {
    pub(super) async fn create(path: PathBuf, makes_directory: bool) -> io::Result<Self> {
        blocking(move || {
            let directory = parent(&path);
            if makes_directory {
                make_directory(directory)?;
            }
            let mut builder = tempfile::Builder::new();
            let (file, temporary) = builder
                .prefix(PARTIAL_PREFIX)
                .suffix(PARTIAL_SUFFIX)
                .tempfile_in(directory)?
                .into_parts();
            if let Err(error) =
                file.try_lock().map_err(io::Error::from).and_then(|()| remove_leftovers(directory))
            {
                tracing::debug!("partial files in {} stay: {error}", directory.display());
            }
            Ok(Self {
                file: Arc::new(file),
                rename: Some((temporary, path)),
                unsynced: 0,
                spared_bytes: 0,
            })
        })
        .await
    }

    pub(super) fn of_stream(stream: OwnedFd) -> Self {
        Self { file: Arc::new(stream.into()), rename: None, unsynced: 0, spared_bytes: 0 }
    }

    pub(super) fn spare_half_of_free_space(&mut self) -> io::Result<()> {
        let space = rustix::fs::fstatvfs(&*self.file)?;
        self.spared_bytes = space.f_bavail.saturating_mul(space.f_frsize) / 2;
        Ok(())
    }

    pub(super) async fn write(&mut self, bytes: Vec<u8>) -> io::Result<()> {
        self.unsynced += bytes.len();
        let syncs = self.rename.is_some() && self.unsynced >= SYNC_BYTES;
        self.unsynced %= SYNC_BYTES;
        let file = Arc::clone(&self.file);
        let (is_named, spared_bytes) = (self.rename.is_some(), self.spared_bytes);
        blocking(move || {
            if is_named {
                check_room(&file, bytes.len(), spared_bytes)?;
            }
            (&*file).write_all(&bytes).and_then(|()| if syncs { file.sync_data() } else { Ok(()) })
        })
        .await
    }

    pub(super) async fn finish(self) -> io::Result<()> {
        blocking(move || {
            // Standard output may be a file too.
            if self.file.metadata()?.is_file() {
                self.file.sync_all()?;
            }
            let Some((temporary, path)) = self.rename else { return Ok(()) };
            temporary.persist_noclobber(&path)?;
            File::open(parent(&path))?.sync_all()
        })
        .await
    }
}

pub(crate) struct FileSource(Option<BufReader<File>>);

impl FileSource {
    pub(super) fn new(file: File) -> Self {
        Self(Some(BufReader::new(file)))
    }

    pub(super) async fn read(&mut self, count: usize, out: &mut Vec<u8>) -> io::Result<()> {
        let (mut file, mut bytes) =
            (self.0.take().ok_or(io::ErrorKind::Interrupted)?, std::mem::take(out));
        let is_buffered = file.buffer().len() >= count;
        let read = move || {
            bytes.reserve_exact(count);
            (&mut file).take(count as u64).read_to_end(&mut bytes)?;
            Ok((Some(file), bytes))
        };
        (self.0, *out) = if is_buffered { read() } else { blocking(read).await }?;
        Ok(())
    }
}

pub(super) fn is_null_device(stream: impl AsFd) -> bool {
    let device = |it: fs::Metadata| it.file_type().is_char_device().then(|| it.rdev());
    let own = stream.as_fd().try_clone_to_owned().and_then(|it| File::from(it).metadata());
    let own = own.ok().and_then(device);
    own.is_some() && own == fs::metadata("/dev/null").ok().and_then(device)
}

pub(super) fn is_pipe(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| !metadata.is_file())
}

pub(super) async fn spool(mut input: Box<dyn Read + Send>) -> io::Result<File> {
    blocking(move || {
        let mut file = tempfile::tempfile()?;
        io::copy(&mut input, &mut file)?;
        Ok(file)
    })
    .await
}

pub(super) fn rewound(file: &File) -> io::Result<File> {
    let mut file = file.try_clone()?;
    file.rewind()?;
    Ok(file)
}

pub(super) fn range(path: &Path, range: Range<u64>) -> io::Result<Bytes> {
    if range.is_empty() {
        // Opening a named pipe would wait for its writer.
        return path.metadata().map(|_| Bytes::new());
    }
    let mut bytes = vec![0; range.clone().count()];
    File::open(path)?.read_exact_at(&mut bytes, range.start)?;
    Ok(bytes.into())
}

pub(super) fn list(root: &Path, directory: &Path) -> io::Result<Vec<Stored>> {
    let entries = match fs::read_dir(Path::new(".").join(root).join(directory)) {
        Err(error)
            if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
                && directory != Path::new("") =>
        {
            return Ok(Vec::new());
        }
        entries => entries?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let entry = entry?;
        // It follows links. A file that another process has just deleted is left out.
        match entry.path().metadata() {
            Ok(metadata) if metadata.is_file() => found
                .push(Stored { path: directory.join(entry.file_name()), bytes: metadata.len() }),
            // The error appears when this entry is read, and does not hide the other entries.
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                found.push(Stored { path: directory.join(entry.file_name()), bytes: 0 });
            }
            _ => {}
        }
    }
    Ok(found)
}

pub(super) fn delete(root: &Path, path: &Path) -> io::Result<()> {
    let is_no =
        |kind| move |error: io::Error| if error.kind() == kind { Ok(()) } else { Err(error) };
    fs::remove_file(root.join(path)).or_else(is_no(io::ErrorKind::NotFound))?;
    let Some(directory) = path.parent().filter(|directory| *directory != Path::new("")) else {
        return Ok(());
    };
    fs::remove_dir(root.join(directory))
        .or_else(is_no(io::ErrorKind::DirectoryNotEmpty))
        .or_else(is_no(io::ErrorKind::NotFound))
}

/// A backup never takes the last space of a disk, which a node may share.
fn check_room(file: &File, bytes: usize, spared_bytes: u64) -> io::Result<()> {
    let space = rustix::fs::fstatvfs(file)?;
    let reserve =
        RESERVE_BYTES.min(space.f_blocks.saturating_mul(space.f_frsize) / 20).max(spared_bytes);
    // Some file systems have no size.
    if space.f_blocks > 0 && space.f_bavail.saturating_mul(space.f_frsize) < reserve + bytes as u64
    {
        let detail =
            format!("its disk is full, except for {} MiB that a backup leaves free", reserve >> 20);
        return Err(io::Error::new(io::ErrorKind::StorageFull, detail));
    }
    Ok(())
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."))
}

fn make_directory(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    if !parent(path).exists() && parent(path) != path {
        make_directory(parent(path))?;
    }
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    File::open(parent(path))?.sync_all()
}

/// Removes what processes that were killed have left.
fn remove_leftovers(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let is_partial = entry
            .file_name()
            .to_str()
            .is_some_and(|name| name.starts_with(PARTIAL_PREFIX) && name.ends_with(PARTIAL_SUFFIX));
        if is_partial
            && entry.metadata()?.modified()?.elapsed().is_ok_and(|age| age > PARTIAL_AGE)
            && File::open(entry.path())?.try_lock().is_ok()
        {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}
