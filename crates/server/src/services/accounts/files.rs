//! The files about authentication in the data directory (`docs/formats/README.md`).

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use ringfort_auth::{Accounts, PasswordHash};
use ringfort_cluster::control::{CATALOG_FILE, CatalogCopy};

use crate::options::ClusterOptions;
use crate::shell::directory::data_dir::{AUTH_MARKER, DataDir, DataDirError};
use crate::shell::directory::identity::{self, node_id_of};

/// The hash of a new password of `root`, until a start has stored it in the catalog.
pub(crate) const RESET_FILE: &str = "root.reset";

/// Why the password of `root` was not reset.
#[derive(Debug, thiserror::Error)]
pub enum ResetError {
    /// The directory has no readable identity.
    #[error("{0} is not the data directory of a node, or cannot be read")]
    NoNode(PathBuf),
    /// The node runs, or its directory cannot be written.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
}

/// Gives `root` a new password at the next start of a node that is stopped.
///
/// # Errors
/// Nothing has changed.
pub fn reset_root(data_dir: &Path, hash: &PasswordHash) -> Result<(), ResetError> {
    node_id_of(data_dir).ok_or_else(|| ResetError::NoNode(data_dir.to_owned()))?;
    let _held = DataDir::hold(data_dir)?;
    let written = write(data_dir, RESET_FILE, hash.as_str());
    Ok(written.map_err(|source| DataDirError::Unusable { path: data_dir.to_owned(), source })?)
}

/// Whether `security.root_password_file` is missing, and the node can start without that file: the node gets the users from the cluster
/// that it joins, or the file has done its work.
#[must_use]
pub fn is_password_file_spent(file: &Path, data_dir: &Path, cluster: &ClusterOptions) -> bool {
    let joins = cluster.replace.is_some() || cluster.expected() == 0;
    matches!(file.try_exists(), Ok(false)) && (joins || has_had_authentication(data_dir))
}

/// Whether the data directory shows that authentication is on, or has been.
pub(super) fn has_had_authentication(data_dir: &Path) -> bool {
    // If the catalog cannot be read, the start asks for the file.
    let was_enabled = || {
        let catalog = CatalogCopy::decode(&fs::read(data_dir.join(CATALOG_FILE)).ok()?).ok()?;
        Some(Accounts::from_bytes(&catalog.accounts()?.1.content)?.was_enabled)
    };
    data_dir.join(AUTH_MARKER).exists() || was_enabled() == Some(true)
}

pub(super) fn read_reset(data_dir: &Path) -> Result<Option<PasswordHash>, String> {
    let cause = match fs::read_to_string(data_dir.join(RESET_FILE))
        .map(|text| PasswordHash::parse(&text))
    {
        Ok(Some(hash)) => return Ok(Some(hash)),
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Ok(None) => "it is damaged".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(format!(
        "{RESET_FILE} cannot be used: {cause}; remove it, or run `ringfort auth reset-root` again"
    ))
}

/// Writes a file, atomically and durably. Only the node can read its content.
pub(crate) fn write(data_dir: &Path, name: &str, content: &str) -> io::Result<()> {
    let new = data_dir.join(format!("{name}.new"));
    let mut file = File::create(&new)?;
    if !content.is_empty() {
        // The node may run as another user than the operator.
        let owner = data_dir.join(identity::FILE).metadata()?.uid();
        if file.metadata()?.uid() != owner {
            fchown(&file, Some(owner), None)?;
        }
        file.set_permissions(Permissions::from_mode(0o600))?;
    }
    file.write_all(content.as_bytes())?;
    file.sync_all()?;
    fs::rename(new, data_dir.join(name))?;
    File::open(data_dir)?.sync_all()
}

/// Removes a file durably, if it exists.
pub(crate) fn remove(data_dir: &Path, name: &str) -> io::Result<()> {
    match fs::remove_file(data_dir.join(name)) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => File::open(data_dir)?.sync_all(),
    }
}
