//! A small btrfs in a file: a file system that writes changed blocks to new places.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// A mounted btrfs. When dropped, it is unmounted and its file is deleted.
#[derive(Debug)]
pub struct Btrfs {
    path: PathBuf,
    image: PathBuf,
}

impl Btrfs {
    /// Creates and mounts a btrfs of this size (at least 128 MiB) in an existing directory.
    ///
    /// # Errors
    /// The kernel does not support btrfs, or there is no loop device.
    pub fn mount(home: &Path, bytes: u64) -> Result<Self> {
        let (path, image) = (home.join("btrfs"), home.join("btrfs.image"));
        fs::create_dir(&path)?;
        File::create(&image)?.set_len(bytes)?;
        run(Command::new("mkfs.btrfs").arg("--quiet").arg(&image))?;
        run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(&path))?;
        Ok(Self { path, image })
    }

    /// The mount point.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

impl Drop for Btrfs {
    fn drop(&mut self) {
        // Lazily, because a process may still be about to end. The loop device is released after that.
        if let Err(error) = run(Command::new("umount").arg("-l").arg(&self.path)) {
            eprintln!("{error:#}");
        }
        if let Err(error) = fs::remove_file(&self.image) {
            eprintln!("{}: {error}", self.image.display());
        }
    }
}
