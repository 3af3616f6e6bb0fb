//! Where backups are: a file, a directory, a bucket, or a standard stream.

mod files;
mod memory;
mod s3;
mod stored;
#[cfg(test)]
mod tests;
mod transfer;

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use crate::{Activity, Error, Wait};
use files::{FileSink, FileSource};
pub use memory::{Access, Fault, MemoryStore};
use s3::{Bucket, Download, Upload};
use stored::Undeleted;
pub(crate) use stored::{EXTENSION, Stored};
pub(crate) use transfer::{Sink, Source};
use transfer::{StoreSink, StoreSource, unwritable};

/// A target as the user names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// Standard output or input.
    Standard,
    /// A file or a directory.
    Local(PathBuf),
    /// An object, or the objects below a path.
    S3 {
        bucket: String,
        /// Without slashes at its ends.
        path: String,
    },
}

impl Place {
    /// # Errors
    /// The text is a URL of another kind, lacks its bucket, or has a query.
    pub fn parse(given: &Path) -> Result<Self, &'static str> {
        let Some((scheme, rest)) = given.to_str().and_then(|text| text.split_once("://")) else {
            return match given.as_os_str().as_encoded_bytes() {
                b"" => Err("it is empty"),
                b"-" => Ok(Self::Standard),
                [b's' | b'S', b'3', b':', ..] | [b's' | b'S', b'3', b'/', b'/', ..] => {
                    Err("write s3://bucket/path, or ./ before a local path")
                }
                _ => Ok(Self::Local(given.into())),
            };
        };
        if scheme.eq_ignore_ascii_case("s3") && rest.contains('?') {
            return Err(
                "an s3:// URL takes no query. Give the region, the server and the credentials in AWS_REGION, AWS_ENDPOINT_URL and the other AWS_ variables",
            );
        }
        let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
        let is_name = |char: char| char.is_ascii_alphanumeric() || "._-".contains(char);
        match scheme.eq_ignore_ascii_case("s3") && !bucket.is_empty() && bucket.chars().all(is_name)
        {
            true => Ok(Self::S3 { bucket: bucket.into(), path: path.trim_matches('/').into() }),
            false => Err(
                "give a path, - or s3://bucket/path. Server and credentials of S3 go into the AWS_ variables",
            ),
        }
    }
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Standard => f.write_str("-"),
            Self::Local(path) => path.display().fmt(f),
            Self::S3 { bucket, path } => write!(f, "s3://{bucket}/{path}"),
        }
    }
}

/// An open target.
pub struct Target {
    store: Store,
    /// It is this one file of the store. Otherwise it has any number of backups.
    pub(crate) file: Option<PathBuf>,
    /// Shows the unfinished accesses, and the other waits of a backup to this target.
    pub(crate) activity: Activity,
}

enum Store {
    Standard,
    /// Standard input, in a file without a name.
    Spooled(File),
    Directory(PathBuf),
    S3(Bucket),
    Memory(MemoryStore),
}

impl Target {
    /// A local path is a directory if it is one, ends with `/`, or `wants_many` and does not exist. A path in a bucket is a file if it ends
    /// with `.rfb`. With `instance_role`, S3 without credentials asks the machine's metadata service for some.
    ///
    /// # Errors
    /// It is not a directory although it `wants_many`, or the variables for S3 are wrong.
    pub fn open(place: &Place, wants_many: bool, instance_role: bool) -> Result<Self, Error> {
        let target = match place {
            Place::Standard => Self::new(Store::Standard, Some(PathBuf::new())),
            Place::Local(path) => {
                let has_slash = path.as_os_str().as_encoded_bytes().ends_with(b"/");
                match path
                    .file_name()
                    .filter(|_| !(path.is_dir() || has_slash || wants_many && !path.exists()))
                {
                    Some(name) => {
                        Self::new(Store::Directory(path.with_file_name("")), Some(name.into()))
                    }
                    None => Self::new(Store::Directory(path.clone()), None),
                }
            }
            Place::S3 { bucket, path } => {
                let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
                let file = name.ends_with(EXTENSION).then(|| name.into());
                let root = if file.is_some() { parent } else { path };
                Self::new(Store::S3(Bucket::open(bucket, root, instance_role)?), file)
            }
        };
        if wants_many && target.file.is_some() {
            return Err(Error::Usage(format!(
                "{place} is a single file, but must be a directory or an S3 path"
            )));
        }
        Ok(target)
    }

    fn new(store: Store, file: Option<PathBuf>) -> Self {
        Self { store, file, activity: Activity::default() }
    }

    /// Shows the waits of a backup to this target in `activity`.
    #[must_use]
    pub fn watched_by(self, activity: &Activity) -> Self {
        Self { activity: activity.clone(), ..self }
    }

    fn wait(&self, access: &str, path: &Path) -> Wait {
        self.activity.wait(format!("{access} of {}", self.name_of(path)))
    }

    /// A directory in memory, for the simulator.
    #[must_use]
    pub fn in_memory(store: &MemoryStore) -> Self {
        Self::new(Store::Memory(store.clone()), None)
    }

    /// The one backup at `path` of a directory in memory, as if the user had named its file.
    #[must_use]
    pub fn file_in_memory(store: &MemoryStore, path: &Path) -> Self {
        Self::new(Store::Memory(store.clone()), Some(path.into()))
    }

    /// Has a request to S3 repeated for so long, once the server has answered.
    #[must_use]
    pub fn retrying_for(self, retry_timeout: std::time::Duration) -> Self {
        if let Store::S3(bucket) = &self.store {
            bucket.retry_for(retry_timeout);
        }
        self
    }

    /// Copies standard input to a temporary file, so that it can be read twice. Other targets stay as they are.
    ///
    /// # Errors
    /// The temporary directory is full.
    pub async fn spool(&mut self) -> Result<(), Error> {
        let input: Box<dyn io::Read + Send> = match (&self.store, &self.file) {
            (Store::Standard, _) => Box::new(io::stdin()),
            (Store::Directory(root), Some(file)) if files::is_pipe(&root.join(file)) => Box::new(
                File::open(root.join(file)).map_err(|error| self.unreadable(file, &error))?,
            ),
            _ => return Ok(()),
        };
        let spooled = files::spool(input).await.map_err(|error| {
            let directory = std::env::temp_dir();
            Error::Target(format!(
                "the input cannot be kept in {} (TMPDIR): {error}",
                directory.display()
            ))
        })?;
        self.store = Store::Spooled(spooled);
        Ok(())
    }

    /// Waits until the uploads that were given up are removed.
    pub async fn settle(&self) {
        if let Store::S3(bucket) = &self.store {
            bucket.settle().await;
        }
    }

    /// Whether the bytes that are written are known to be discarded.
    pub(crate) fn discards(&self) -> bool {
        matches!(self.store, Store::Standard) && files::is_null_device(io::stdout())
    }

    /// How messages name a file.
    pub(crate) fn name_of(&self, path: &Path) -> String {
        match &self.store {
            Store::Standard | Store::Spooled(_) => "-".into(),
            Store::Directory(root) => root.join(path).display().to_string(),
            Store::S3(bucket) => bucket.url(path),
            Store::Memory(_) => path.display().to_string(),
        }
    }

    /// How a command in any working directory names a file. `None`: the file is a stream, or its path is no text.
    pub(crate) fn location_of(&self, path: &Path) -> Option<String> {
        match &self.store {
            Store::Standard | Store::Spooled(_) => None,
            Store::Directory(root) => {
                std::path::absolute(root.join(path)).ok()?.into_os_string().into_string().ok()
            }
            Store::S3(_) | Store::Memory(_) => Some(self.name_of(path)),
        }
    }

    /// Begins a file. An existing one is never replaced.
    pub(crate) async fn create(&self, path: &Path, is_new_name: bool) -> Result<Sink, Error> {
        let name = self.name_of(path);
        if !is_new_name
            && !matches!(self.store, Store::Standard)
            && self.size(path).await?.is_some()
        {
            return Err(Error::Usage(format!(
                "{name} exists, and a backup replaces no file: give a new name, a directory, or - for standard output"
            )));
        }
        let _wait = self.wait("the creation", path);
        let local = |file: io::Result<_>| {
            file.map(StoreSink::File).map_err(|error| unwritable(&name, &error))
        };
        let store = match &self.store {
            Store::S3(bucket) => StoreSink::S3(Upload::begin(bucket, path, is_new_name).await?),
            Store::Memory(store) => StoreSink::Memory(store.create(path).await?),
            Store::Directory(root) => {
                local(FileSink::create(root.join(path), self.file.is_none()).await)?
            }
            _ => local(io::stdout().as_fd().try_clone_to_owned().map(FileSink::of_stream))?,
        };
        Ok(Sink { store, name, activity: self.activity.clone() })
    }

    pub(crate) fn read(&self, file: &Stored) -> Result<Source, Error> {
        let _wait = self.wait("a read", &file.path);
        let local = |opened: io::Result<File>| {
            opened
                .map(FileSource::new)
                .map(StoreSource::File)
                .map_err(|error| self.unreadable(&file.path, &error))
        };
        let store = match &self.store {
            Store::S3(bucket) => StoreSource::S3(Download::new(bucket.clone(), file.clone())),
            Store::Memory(store) => StoreSource::Memory(store.read(&file.path)),
            Store::Standard => local(io::stdin().as_fd().try_clone_to_owned().map(File::from))?,
            Store::Spooled(spooled) => local(files::rewound(spooled))?,
            Store::Directory(root) => local(File::open(root.join(&file.path)))?,
        };
        let is_input = matches!(self.store, Store::Standard | Store::Spooled(_));
        let name = if is_input { "the input".into() } else { self.name_of(&file.path) };
        Ok(Source { store, name, activity: self.activity.clone() })
    }

    /// `None`: the file does not exist. A stream has the size 0.
    pub(crate) async fn size(&self, path: &Path) -> Result<Option<u64>, Error> {
        let _wait = self.wait("the size", path);
        let metadata = match &self.store {
            Store::S3(bucket) => return bucket.size(path).await,
            Store::Memory(store) => {
                return Ok(store.get(path).await?.map(|content| content.len() as u64));
            }
            Store::Standard => return Ok(Some(0)),
            Store::Spooled(file) => file.metadata(),
            Store::Directory(root) => root.join(path).metadata(),
        };
        match metadata {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            other => other
                .map(|metadata| Some(metadata.len()))
                .map_err(|error| self.unreadable(path, &error)),
        }
    }

    /// The first bytes of a file. For a stream, the result is empty.
    pub(crate) async fn head(&self, file: &Stored, count: usize) -> Result<Bytes, Error> {
        self.range(&file.path, 0..file.bytes.min(count as u64)).await
    }

    /// The last bytes of a file. A stream has none.
    pub(crate) async fn tail(&self, file: &Stored, count: usize) -> Result<Bytes, Error> {
        self.range(&file.path, file.bytes.saturating_sub(count as u64)..file.bytes).await
    }

    async fn range(&self, path: &Path, range: Range<u64>) -> Result<Bytes, Error> {
        let _wait = self.wait("a read", path);
        match &self.store {
            Store::S3(bucket) if !range.is_empty() => bucket.range(path, range).await,
            Store::Directory(root) => {
                files::range(&root.join(path), range).map_err(|error| self.unreadable(path, &error))
            }
            Store::Memory(store) => {
                let content = store.content(path).await?;
                let at = |offset| usize::try_from(offset).unwrap_or(usize::MAX).min(content.len());
                Ok(content.slice(at(range.start)..at(range.end)))
            }
            _ => Ok(Bytes::new()),
        }
    }

    /// The files of backups in a directory of the store, by name. A directory that does not exist has none.
    pub(crate) async fn files(&self, directory: &Path) -> Result<Vec<Stored>, Error> {
        let _wait = self.wait("the listing", directory);
        let mut found = match &self.store {
            Store::S3(bucket) => bucket.files(directory).await?,
            Store::Directory(root) => {
                files::list(root, directory).map_err(|error| self.unreadable(directory, &error))?
            }
            Store::Memory(store) => store.list(directory).await?,
            _ => Vec::new(),
        };
        found.retain(|file| file.path.to_str().is_some_and(|path| path.ends_with(EXTENSION)));
        found.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(found)
    }

    /// Deletes files in about this order, and the directories that this leaves empty. A file that is refused does not stop the others, and
    /// is named in an [`Error::File`] at the end.
    pub(crate) async fn delete(&self, all: &[Stored]) -> Result<(), Error> {
        let mut undeleted = Undeleted::default();
        match &self.store {
            // Each request to a bucket has a time limit.
            Store::S3(bucket) => return bucket.delete(all).await,
            Store::Directory(root) => {
                for Stored { path, .. } in all {
                    let _wait = self.wait("the deletion", path);
                    undeleted.note(files::delete(root, path).map_err(|error| {
                        Error::File(format!("{} cannot be deleted: {error}", self.name_of(path)))
                    }))?;
                }
            }
            Store::Memory(store) => {
                for file in all {
                    let _wait = self.wait("the deletion", &file.path);
                    undeleted.note(store.delete(&file.path).await)?;
                }
            }
            Store::Standard | Store::Spooled(_) => {}
        }
        undeleted.into_result()
    }

    fn unreadable(&self, path: &Path, error: &io::Error) -> Error {
        let text = format!("{} cannot be read: {error}", self.name_of(path));
        if path == Path::new("") { Error::Target(text) } else { Error::File(text) }
    }
}
