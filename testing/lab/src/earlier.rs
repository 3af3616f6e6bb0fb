//! Builds the executable of an earlier commit.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};
use xtask::workspace::{cargo, target_directory};

use crate::programs::execute;

/// The release executable of a commit. It is built once, and kept in the target directory.
pub(crate) fn earlier_executable(root: &Path, commit: &str) -> anyhow::Result<PathBuf> {
    let id = full_id(root, commit)?;
    let home = target_directory(root).join("earlier").join(&id);
    let executable = home.join("ringfort");
    if executable.is_file() {
        return Ok(executable);
    }
    let (sources, target) = (extract(root, &id, &home)?, home.join("target"));
    let mut cargo = cargo(&sources);
    cargo.args(["build", "--release", "--locked", "--package", "ringfort", "--target-dir"]);
    execute(cargo.arg(&target))?;
    // Renamed at the end: a file with this name is complete.
    fs::rename(target.join("release/ringfort"), &executable)?;
    fs::remove_dir_all(&sources)?;
    fs::remove_dir_all(&target)?;
    Ok(executable)
}

/// Writes the files of a commit to a directory below `home`, and returns that.
pub(crate) fn extract(root: &Path, commit: &str, home: &Path) -> anyhow::Result<PathBuf> {
    let sources = home.join("sources");
    fs::create_dir_all(&sources).with_context(|| format!("cannot create {}", home.display()))?;
    let archive = home.join("sources.tar");
    let mut git = Command::new("git");
    execute(git.arg("archive").arg("--output").arg(&archive).arg(commit).current_dir(root))?;
    execute(
        Command::new("tar")
            .args(["--extract", "--touch", "--file"])
            .arg(&archive)
            .arg("-C")
            .arg(&sources),
    )?;
    fs::remove_file(&archive)?;
    Ok(sources)
}

fn full_id(root: &Path, commit: &str) -> anyhow::Result<String> {
    let output = Command::new("git")
        .args(["rev-parse", "--quiet", "--verify", "--end-of-options"])
        .arg(format!("{commit}^{{commit}}"))
        .current_dir(root)
        .output()
        .context("cannot run git")?;
    if !output.status.success() {
        bail!(
            "there is no commit {commit} here: a shallow clone gets all with git fetch --unshallow"
        );
    }
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_commit_is_named() {
        let error = full_id(&xtask::workspace::root(), "no-such-commit").unwrap_err();
        assert!(error.to_string().contains("no-such-commit"), "{error}");
    }
}
