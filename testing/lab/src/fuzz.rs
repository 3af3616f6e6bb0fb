//! `cargo xtask fuzz`: runs the targets of `testing/fuzz` with libFuzzer, each from its corpus.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Context;
use clap::Args;
use xtask::workspace::{cargo, target_directory};

use crate::options::up_to;
use crate::programs::execute;

const SUFFIX: &str = ".tar.gz";
/// A short input must not take much time or memory.
const LIMITS: [&str; 3] = ["-max_len=8192", "-timeout=10", "-malloc_limit_mb=256"];

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// How long each target runs
    #[arg(long, default_value_t = 600, value_parser = up_to(1_000_000))]
    seconds: u64,
    /// The targets to run [default: all]
    #[arg(long, value_name = "TARGET", value_delimiter = ',')]
    only: Vec<String>,
    /// Add the inputs that reach new code to the corpora
    #[arg(long)]
    keep: bool,
}

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    let corpora = root.join("testing/fuzz/corpus");
    let names = if options.only.is_empty() { names_in(&corpora)? } else { options.only.clone() };
    for name in names {
        let archive = corpora.join(format!("{name}{SUFFIX}"));
        let inputs = target_directory(root).join("fuzz/inputs").join(&name);
        fs::create_dir_all(&inputs)?;
        execute(Command::new("tar").arg("-xzf").arg(&archive).current_dir(&inputs))?;
        let time = format!("-max_total_time={}", options.seconds);
        execute(libfuzzer(root, &name, &[&inputs]).arg(time)).with_context(|| {
            format!("the target {name} has failed, or cargo-fuzz is not installed")
        })?;
        if options.keep {
            keep(root, &name, &inputs, &archive)?;
        }
    }
    Ok(())
}

fn names_in(corpora: &Path) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(corpora)? {
        names.extend(entry?.file_name().to_string_lossy().strip_suffix(SUFFIX).map(String::from));
    }
    Ok(names)
}

/// Adds the inputs that reach new code to a corpus.
fn keep(root: &Path, name: &str, inputs: &Path, archive: &Path) -> anyhow::Result<()> {
    let kept = inputs.with_extension("kept");
    fs::create_dir_all(&kept)?;
    execute(Command::new("tar").arg("-xzf").arg(archive).current_dir(&kept))?;
    execute(
        libfuzzer(root, name, &[&kept, inputs]).args(["-set_cover_merge=1", "-use_counters=0"]),
    )?;
    let reproducibly = "--sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner -czf".split(' ');
    execute(Command::new("tar").args(reproducibly).arg(archive).arg(".").current_dir(&kept))?;
    Ok(fs::remove_dir_all(kept)?)
}

/// The parsers have no unsafe code. Without a sanitizer, the stable compiler builds them.
fn libfuzzer(root: &Path, name: &str, directories: &[&Path]) -> Command {
    let mut cargo = cargo(root);
    cargo.args(
        "fuzz run --fuzz-dir testing/fuzz --features libfuzzer --sanitizer none --codegen-units 16"
            .split(' '),
    );
    cargo.arg("--target-dir").arg(target_directory(root).join("fuzz"));
    cargo.arg("fuzz").args(directories).arg("--").args(LIMITS);
    cargo
        .env("RINGFORT_FUZZ", name)
        .env("CARGO_PROFILE_RELEASE_LTO", "off")
        .env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "1");
    cargo
}
