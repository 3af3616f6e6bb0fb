//! The files in the directory of an authority.

use std::fs::Permissions;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use ringfort_tls::files::FileError;
use tempfile::NamedTempFile;

use crate::exit::Failure;

pub(crate) const AUTHORITY: &str = "ca.pem";
pub(crate) const REVOCATION_LIST: &str = "ca.crl";
/// Users have a directory of their own, because a user and a node may have the same name.
pub(super) const USERS: &str = "users";
pub(super) const ROUTERS: &str = "routers";

/// Writes a file whole or not at all.
pub(super) fn write(path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let write = || {
        let mut file = NamedTempFile::new_in(dir)?;
        file.write_all(text.as_bytes())?;
        file.as_file().set_permissions(Permissions::from_mode(mode))?;
        file.as_file().sync_all()?;
        file.persist(path).map_err(|error| error.error)
    };
    write().map(drop).map_err(|error| failed(path, &error))
}

pub(crate) fn failed(path: &Path, error: &std::io::Error) -> Failure {
    Failure::not_done(format_args!("{}: {error}", path.display()))
}

pub(super) fn not_created(error: &rcgen::Error) -> Failure {
    Failure::not_done(format_args!("the certificate cannot be created: {error}"))
}

pub(super) fn unusable(error: FileError) -> Failure {
    match error {
        FileError::Unreadable { .. } => Failure::not_done(error),
        FileError::Content { .. } => Failure::usage(error),
    }
}

pub(crate) fn damaged(path: &Path, error: impl std::fmt::Display) -> Failure {
    Failure::usage(format_args!("{} cannot be used: {error}", path.display()))
}
