//! Where an export goes. A file is written under another name and then renamed, so a failure leaves the earlier file as it was.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use tempfile::TempPath;

use crate::error::Error;

pub struct Destination {
    /// The name in messages.
    name: String,
    /// The temporary file, which is removed when this is dropped, and its final name. `None` for a stream.
    rename: Option<(TempPath, PathBuf)>,
}

impl Destination {
    /// Opens a file, or standard output for `None`.
    pub fn open(path: Option<&Path>) -> Result<(Self, File), Error> {
        let name = path.map_or("standard output".into(), |path| path.display().to_string());
        let opened = match path {
            Some(path) => open(path),
            None => io::stdout().as_fd().try_clone_to_owned().map(|out| (out.into(), None)),
        };
        let (file, rename) = opened.map_err(|error| Error::Invalid(format!("{name}: {error}")))?;
        Ok((Self { name, rename }, file))
    }

    pub fn is_temporary(&self) -> bool {
        self.rename.is_some()
    }

    /// Makes a file durable under its name.
    pub fn finish(mut self, file: &File) -> Result<(), Error> {
        let Some((temporary, path)) = self.rename.take() else { return Ok(()) };
        let renamed = file.sync_all().and_then(|()| Ok(temporary.persist(&path)?));
        let synced = renamed.and_then(|()| File::open(directory(&path))?.sync_all());
        synced.map_err(|error| self.unwritable(error))
    }

    /// A closed pipe is a failure too: not all keys were copied.
    pub fn unwritable(&self, error: io::Error) -> Error {
        Error::Unwritable { name: self.name.clone(), source: error }
    }
}

fn open(path: &Path) -> io::Result<(File, Option<(TempPath, PathBuf)>)> {
    let (path, permissions) = match fs::metadata(path) {
        Ok(metadata) => {
            // This also refuses a directory, and a file that is protected.
            let file = File::options().append(true).open(path)?;
            // `/dev/stdout` may be a file that the shell has opened.
            let is_descriptor =
                ["/dev/stdout", "/dev/fd", "/proc"].iter().any(|begin| path.starts_with(begin));
            if !metadata.is_file() || is_descriptor {
                return Ok((file, None));
            }
            (path.canonicalize()?, Some(metadata.permissions()))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => (path.to_owned(), None),
        Err(error) => return Err(error),
    };
    // Its error names no temporary file.
    fs::metadata(directory(&path))?;
    let (file, temporary) = tempfile::Builder::new()
        .prefix(".ringfort-export-")
        .permissions(permissions.clone().unwrap_or_else(|| Permissions::from_mode(0o600)))
        .tempfile_in(directory(&path))?
        .into_parts();
    // A file that is replaced keeps the mode that its owner has chosen, whatever the umask.
    permissions.map_or(Ok(()), |permissions| file.set_permissions(permissions))?;
    Ok((file, Some((temporary, path))))
}

fn directory(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.is_empty()).unwrap_or(Path::new("."))
}
