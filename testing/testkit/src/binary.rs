//! The executable under test.
//!
//! `RINGFORT_TEST_BINARY` names an existing executable, and `cargo xtask system-tests` sets that variable. Otherwise the tests of the package
//! `ringfort` use the executable that cargo has built for them, and other programs ask cargo to build it, once in each process.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context, Result, anyhow, ensure};

/// Where this test was built: somewhere below `<target>/<profile>`, or below `<target>/<triple>/<profile>`.
struct Place {
    target: PathBuf,
    profile: OsString,
}

fn place() -> Result<Place> {
    let test = std::env::current_exe()?;
    // Cargo locks the directory of a profile, and promises nothing about the layout within.
    let profile_dir = test.ancestors().find(|dir| dir.join(".cargo-lock").exists());
    let profile_dir = profile_dir.context("a test without a directory")?;
    // Cargo writes this tag only into a directory that it has created itself.
    let target = profile_dir.ancestors().find(|dir| dir.join("CACHEDIR.TAG").exists());
    Ok(Place {
        target: target
            .or_else(|| profile_dir.parent())
            .context("a test without a target directory")?
            .to_owned(),
        profile: profile_dir.file_name().context("a test without a profile")?.to_owned(),
    })
}

/// The target directory that contains this test.
///
/// # Errors
/// The test is not in a target directory.
pub fn target_dir() -> Result<PathBuf> {
    Ok(place()?.target)
}

/// The root of the workspace.
///
/// # Errors
/// The workspace does not exist, for example because the test was copied to another machine.
pub fn workspace_dir() -> Result<PathBuf> {
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = own.ancestors().nth(2).context("a crate without a workspace")?;
    ensure!(root.join("Cargo.lock").exists(), "no workspace at {}", root.display());
    Ok(root.to_owned())
}

/// The `ringfort` executable, built with this test's profile.
///
/// # Errors
/// The build failed.
pub fn ringfort() -> Result<PathBuf> {
    static BUILT: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    let variables = ["RINGFORT_TEST_BINARY", "CARGO_BIN_EXE_ringfort"];
    if let Some(path) = variables.into_iter().find_map(std::env::var_os) {
        return Ok(path.into());
    }
    let result = BUILT.get_or_init(|| build().map_err(|error| format!("{error:#}")));
    result.clone().map_err(|error| anyhow!("{error}"))
}

fn build() -> Result<PathBuf> {
    let Place { target, profile: profile_dir } = place()?;
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    // The profile `dev` uses the directory `debug`. All others use their own name.
    let profile = if profile_dir == "debug" { "dev".as_ref() } else { profile_dir.as_os_str() };
    let mut command = Command::new(cargo);
    command
        .current_dir(workspace_dir()?)
        .args(["build", "--quiet", "--package", "ringfort"])
        .arg("--profile")
        .arg(profile)
        .arg("--target-dir")
        .arg(&target);
    // Cargo sets these for this test, and some build scripts run again when they change.
    command.env_remove("RINGFORT_REVISION");
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"]
            .iter()
            .any(|own| name.to_string_lossy().starts_with(own))
        {
            command.env_remove(name);
        }
    }
    let output = command.output().with_context(|| format!("{command:?}"))?;
    ensure!(
        output.status.success(),
        "ringfort cannot be built:\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let path = target.join(profile_dir).join("ringfort");
    ensure!(path.exists(), "cargo built no {}", path.display());
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_knows_the_directory_of_its_profile() {
        let Place { target, profile } = place().unwrap();
        assert!(std::env::current_exe().unwrap().starts_with(target.join(&profile)));
        assert!(target.join(&profile).join(".cargo-lock").exists(), "{profile:?}");
    }
}
