//! A file together with the setting that names it, so that an error can name both.

use std::path::{Path, PathBuf};

use crate::files::{FileError, unusable};

/// A file of the configuration.
#[derive(Clone, Debug)]
pub struct FileSetting {
    /// The setting, such as `security.client_cert`.
    pub setting: &'static str,
    pub path: PathBuf,
}

/// Why the file of a setting cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{source}")]
pub struct SettingError {
    pub setting: &'static str,
    /// The file and the cause.
    pub source: FileError,
}

impl FileSetting {
    /// The file that this setting names.
    #[must_use]
    pub fn new(setting: &'static str, path: &Path) -> Self {
        Self { setting, path: path.to_owned() }
    }

    /// Reads the file with a function of [`crate::files`].
    ///
    /// # Errors
    /// The function fails, or the file is not a regular one: a pipe would block, and cannot be read again.
    pub fn read<T>(&self, read: fn(&Path) -> Result<T, FileError>) -> Result<T, SettingError> {
        if self.path.metadata().is_ok_and(|metadata| !metadata.is_file()) {
            return Err(self.unusable("it is not a regular file"));
        }
        read(&self.path).map_err(|source| SettingError { setting: self.setting, source })
    }

    /// An error about the content of the file.
    pub fn unusable(&self, why: impl Into<String>) -> SettingError {
        SettingError { setting: self.setting, source: unusable(&self.path, why) }
    }
}
