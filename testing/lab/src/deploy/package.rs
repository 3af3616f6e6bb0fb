//! Builds the Debian package. `cargo xtask package-test` installs, upgrades and removes it under a real systemd.
//!
//! The test needs root, `debootstrap` and `systemd-nspawn`. Its system has no network.

use std::path::Path;

use clap::Args;
use xtask::shell::Shell;
use xtask::workspace::target_directory;

use super::step;
use crate::directory::LabDirectory;
use crate::options::Executable;

const BOOT: &str = r#"
if [ ! -e "$SYSTEM" ]; then
  rm -rf "$SYSTEM.new"
  debootstrap --variant=minbase --include=systemd,dbus bookworm "$SYSTEM.new"
  mv "$SYSTEM.new" "$SYSTEM"
fi
cp -a "$SYSTEM/." "$TREE"
cp deploy/debian/test.sh "$TREE/check/"
touch "$TREE/check/throwaway"
cat > "$TREE/etc/systemd/system/check.service" <<END
[Unit]
Wants=dbus.socket
SuccessAction=poweroff-force
FailureAction=poweroff-force
[Service]
ExecStart=/bin/bash /check/test.sh
StandardOutput=file:/check/log
END
timeout 600 systemd-nspawn --directory "$TREE" --private-network --register=no --keep-unit --console=passive \
  /lib/systemd/systemd --unit=check.service || true
cat "$TREE/check/log"
[ -e "$TREE/check/passed" ]
"#;

/// Writes the completions of an executable for this machine into `$COMPLETIONS`.
pub(super) fn write_completions(shell: &Shell, executable: &Path) -> anyhow::Result<()> {
    let script = r#"for shell in bash zsh fish; do "$EXECUTABLE" completions $shell > "$COMPLETIONS/$shell"; done"#;
    shell.with("EXECUTABLE", executable).run(script).map(drop)
}

/// Builds a package of `$EXECUTABLE` for `$ARCHITECTURE`, with `$VERSION` and `$COMPLETIONS`.
pub(super) fn build(shell: &Shell, output: &Path) -> anyhow::Result<()> {
    let script =
        r#"deploy/debian/build.sh "$EXECUTABLE" $VERSION $ARCHITECTURE "$COMPLETIONS" "$PACKAGE""#;
    shell.with("PACKAGE", output).run(script).map(drop)
}

#[derive(Args, Debug, Default)]
pub(crate) struct Options {
    #[command(flatten)]
    executable: Executable,
}

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    let shell = Shell::new(root);
    shell.require("dpkg-deb debootstrap systemd-nspawn")?;
    let executable = options.executable.resolve(root)?;
    let directory = LabDirectory::new(root)?;
    let shell = shell
        .with("EXECUTABLE", &executable)
        .with("ARCHITECTURE", shell.run("dpkg --print-architecture")?)
        .with("COMPLETIONS", directory.fresh("completions")?)
        .with("SYSTEM", target_directory(root).join("debian-system"))
        .with("TREE", directory.fresh("tree")?);
    step("build two versions of the package");
    write_completions(&shell, &executable)?;
    let packages = directory.fresh("tree/check")?;
    for (version, name) in [("1.0.0-rc1", "first.deb"), ("1.0.0", "second.deb")] {
        build(&shell.with("VERSION", version), &packages.join(name))?;
    }
    step("boot Debian, and install, upgrade and remove the package");
    shell.run(BOOT)?;
    println!("package-test: everything holds");
    Ok(())
}
