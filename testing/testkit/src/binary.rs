//! The executable under test.
//!
//! Cargo tells only the package that defines an executable where it is. The tests of other packages therefore ask cargo for
//! it: once in each process, with the target directory and the features of `cargo test --workspace`. Within that command it is
//! built already. `RINGFORT_TEST_BINARY` selects an existing executable instead.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context, Result, anyhow, ensure};

/// Where this test was built: `<target>/<profile>/deps/<test>`, or `<target>/<triple>/<profile>/deps/<test>`.
struct Place {
    target: PathBuf,
    profile: OsString,
}

fn place() -> Result<Place> {
    let test = std::env::current_exe()?;
    let profile_dir =
        test.ancestors().skip(1).find(|dir| !dir.ends_with("deps") && !dir.ends_with("examples"));
    let profile_dir = profile_dir.context("a test without a directory")?;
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
    if let Some(path) = std::env::var_os("RINGFORT_TEST_BINARY") {
        return Ok(path.into());
    }
    let result = BUILT.get_or_init(|| build().map_err(|error| format!("{error:#}")));
    result.clone().map_err(|error| anyhow!("{error}"))
}

fn build() -> Result<PathBuf> {
    let Place { target, profile: profile_dir } = place()?;
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    // The profile `test` uses the directory `debug`. All others use their own name.
    let profile = if profile_dir == "debug" { "test".as_ref() } else { profile_dir.as_os_str() };
    let mut command = Command::new(cargo);
    command
        .current_dir(workspace_dir()?)
        // `cargo build` would leave out the features that only tests need, and compile most dependencies again.
        .args(["test", "--quiet", "--no-run", "--workspace", "--test", "command_line"])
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
