//! The workspace in which the commands run.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

/// The directory of the workspace, which is the parent of this package's directory.
pub fn root() -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.parent().unwrap_or(package).to_owned()
}

/// The target directory of cargo.
pub fn target_directory(root: &Path) -> PathBuf {
    root.join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// The version of the executable.
pub fn version(root: &Path) -> anyhow::Result<String> {
    let manifest: toml::Table =
        std::fs::read_to_string(root.join("crates/ringfort/Cargo.toml"))?.parse()?;
    let version = manifest.get("package").and_then(|package| package.get("version")?.as_str());
    Ok(version.context("the executable has no version")?.to_owned())
}

/// A command that runs cargo in a directory.
pub fn cargo(directory: &Path) -> Command {
    let mut cargo = Command::new("cargo");
    cargo.current_dir(directory);
    // `cargo run` has set these variables for this program. Some build scripts would run again because of them.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&name);
        }
    }
    cargo
}
