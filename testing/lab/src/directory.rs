//! Temporary directories below the target directory. The system's temporary directory may be in memory, where a sync costs nothing.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use tempfile::TempDir;
use xtask::workspace::target_directory;

/// A directory that is removed when this is dropped. The next run removes the directories of a run that was killed.
#[derive(Debug)]
pub(crate) struct LabDirectory(TempDir);

impl LabDirectory {
    pub(crate) fn new(root: &Path) -> anyhow::Result<Self> {
        let lab = target_directory(root).join("lab");
        fs::create_dir_all(&lab).with_context(|| format!("cannot create {}", lab.display()))?;
        remove_abandoned(&lab)?;
        Ok(Self(TempDir::with_prefix_in(format!("{}-", std::process::id()), lab)?))
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    /// Creates a subdirectory.
    pub(crate) fn fresh(&self, name: &str) -> anyhow::Result<PathBuf> {
        let path = self.file(name);
        fs::create_dir(&path).with_context(|| format!("cannot create {}", path.display()))?;
        Ok(path)
    }

    /// The path of a file in the directory.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.path().join(name)
    }
}

/// The name of each directory begins with the id of the process that owns it.
fn remove_abandoned(lab: &Path) -> anyhow::Result<()> {
    for entry in fs::read_dir(lab)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let owner = name.split('-').next().unwrap_or_default();
        // Another run may be removing the same directory, so a failure is no error.
        if !Path::new("/proc").join(owner).exists() && fs::remove_dir_all(entry.path()).is_ok() {
            eprintln!("removed the directory of the earlier run {owner}");
        }
    }
    Ok(())
}
