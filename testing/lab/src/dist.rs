//! `cargo xtask dist`: builds the release executable with profile-guided optimization, using a profile of nodes under load.
//!
//! A put executes a lot of code once, so the processor mostly waits for instructions. With a profile, the compiler places the executed code
//! together, and inlines only there. docs/rfd/0009-built-with-a-profile.md describes the effect.

use std::env::consts::ARCH;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use ringfort_testkit::{Cluster, free_ports};
use xtask::workspace::{cargo, target_directory};

use crate::launcher::{Launcher, NODES, running, stop_nodes};
use crate::load::{Load, Target, Until};
use crate::programs::execute;
use crate::redis_training;

/// The number of keys of the training load.
const KEYS: u64 = 100_000;
/// The training loads: workload, connections, seconds.
const TRAINING: [(&str, u64, u64); 5] =
    [("put", 64, 4), ("put", 256, 2), ("put", 1, 1), ("get", 64, 2), ("mixed", 16, 2)];
const REDIS_LOAD_TIME: Duration = Duration::from_secs(1);
/// The training clusters: nodes, engine.
const CLUSTERS: [(usize, &str); 3] = [(NODES, "memory"), (1, "memory"), (1, "lsm")];

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Features of cargo, such as rocksdb
    #[arg(long, value_name = "NAMES", default_value = "")]
    features: String,
    /// Build without profile-guided optimization, in less than half of the time
    #[arg(long)]
    no_profile: bool,
}

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    let built = build(root, &options.features, !options.no_profile)?;
    let executable = target_directory(root).join("dist/ringfort");
    fs::copy(&built, &executable)
        .with_context(|| format!("cannot write {}", executable.display()))?;
    println!("{}", executable.display());
    Ok(())
}

/// Builds a static and stripped executable for the architecture of this machine.
pub(crate) fn build(root: &Path, features: &str, has_profile: bool) -> anyhow::Result<PathBuf> {
    let home = target_directory(root).join(format!("dist/build{features}"));
    let build = Build { root, home, features };
    if has_profile { build.with_profile() } else { build.compile("release", None) }
}

/// A build of the executable, in a directory of its own.
struct Build<'a> {
    root: &'a Path,
    home: PathBuf,
    features: &'a str,
}

impl Build<'_> {
    /// Builds twice, and runs the first executable under load in between.
    fn with_profile(&self) -> anyhow::Result<PathBuf> {
        let profdata = llvm_profdata(self.root)?;
        let (raw, profile) = (self.home.join("profiles"), self.home.join("profile"));
        let instrumented = self.compile("instrumented", Some(("profile-generate", &raw)))?;
        // An interrupted training may have left profiles.
        remove(&raw)?;
        let launcher = Launcher::new(self.root, instrumented)?;
        let rocksdb = self.features.contains("rocksdb").then_some((1, "rocksdb"));
        CLUSTERS
            .into_iter()
            .chain(rocksdb)
            .try_for_each(|(nodes, engine)| train(&launcher, nodes, engine))?;
        let mut merge = Command::new(&profdata);
        execute(merge.arg("merge").arg("--output").arg(&profile).arg(&raw))?;
        remove(&raw)?;
        self.compile("release", Some(("profile-use", &profile)))
    }

    /// `option` is one of code generation, with a path as its value.
    fn compile(&self, name: &str, option: Option<(&str, &Path)>) -> anyhow::Result<PathBuf> {
        const SEPARATOR: &str = "\u{1f}";
        let given = std::env::var("RUSTFLAGS").unwrap_or_default();
        let mut flags: Vec<_> = given.split_whitespace().map(str::to_owned).collect();
        if let Some((option, path)) = option {
            let path = path.to_str().context("the target directory is not UTF-8")?;
            flags.push(format!("-C{option}={path}"));
        }
        flags.push("-Ctarget-feature=+crt-static".to_owned());
        if ARCH == "aarch64" {
            // Debian's static C library only links with a global offset table of at most 4,096 entries, which Rust's position-independent
            // code can fill. A static executable for arm64 has a fixed address anyway.
            flags.push("-Crelocation-model=static".to_owned());
        }
        // With an explicit target, the flags do not reach programs that run during the build.
        let (directory, target) = (self.home.join(name), format!("{ARCH}-unknown-linux-gnu"));
        let mut cargo = cargo(self.root);
        cargo.args("build --release --locked --package ringfort --bin ringfort".split(' '));
        cargo.args(["--features", self.features, "--target", &target, "--target-dir"]);
        cargo.arg(&directory).env("CARGO_PROFILE_RELEASE_STRIP", "true");
        execute(cargo.env("CARGO_ENCODED_RUSTFLAGS", flags.join(SEPARATOR)))?;
        Ok(directory.join(target).join("release/ringfort"))
    }
}

/// Runs a cluster under each training load. A process writes its profile when it exits.
fn train(launcher: &Launcher, nodes: usize, engine: &str) -> anyhow::Result<()> {
    eprintln!("training with {nodes} × {engine}");
    let ports = free_ports(nodes)?;
    let mut cluster = Cluster::start(nodes, nodes, |node, options| {
        let redis = format!("127.0.0.1:{}", ports[node]);
        launcher.configure(options).set("storage.engine", engine).set("listen.redis", &redis)
    })?;
    let (executable, target) = (&launcher.executable, Target::of(running(&cluster))?);
    Load::of_all(KEYS).run(executable, &target)?;
    for (workload, connections, seconds) in TRAINING {
        eprintln!("{workload} over {connections} connections for {seconds} s");
        let until = Until::Seconds(seconds);
        let load = Load { workload, connections, channels: 1, keys: KEYS, until, rate: None };
        load.run(executable, &target)?;
    }
    eprintln!("Redis commands");
    cluster.await_feature_level()?;
    redis_training::train(&ports, REDIS_LOAD_TIME)?;
    let all = cluster.live();
    stop_nodes(&mut cluster, &all)
}

/// The program that merges profiles, in the version that matches the compiler.
fn llvm_profdata(root: &Path) -> anyhow::Result<PathBuf> {
    let output = Command::new("rustc")
        .args(["--print", "target-libdir"])
        .current_dir(root)
        .output()
        .context("cannot run rustc")?;
    let libraries = PathBuf::from(String::from_utf8_lossy(&output.stdout).trim());
    let program = libraries.with_file_name("bin").join("llvm-profdata");
    if !program.is_file() {
        bail!("llvm-profdata is missing: run rustup component add llvm-tools");
    }
    Ok(program)
}

fn remove(directory: &Path) -> anyhow::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", directory.display()))
        }
        _ => Ok(()),
    }
}
