//! `cargo xtask fuzz`: runs the targets of `testing/fuzz` with libFuzzer, each from its corpus.

use std::fs;
use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::Context;

use super::options::Options;
use super::process::run;
use super::servers::target_directory;

const SUFFIX: &str = ".tar.gz";
/// A short input must not take much time or memory.
const LIMITS: [&str; 3] = ["-max_len=8192", "-timeout=10", "-malloc_limit_mb=256"];

/// Runs the command.
pub(crate) fn fuzz(root: &Path, arguments: &[String]) -> anyhow::Result<ExitCode> {
    let mut options = Options::new(arguments);
    let seconds = options.number("--seconds", 600, 1_000_000)?;
    let (only, keeps) = (options.text("--only")?, options.flag("--keep"));
    options.finish()?;
    let corpora = root.join("testing/fuzz/corpus");
    let names = match only {
        Some(names) => names.split(',').map(String::from).collect(),
        None => names_in(&corpora)?,
    };
    for name in names {
        let archive = corpora.join(format!("{name}{SUFFIX}"));
        let inputs = target_directory(root).join("fuzz/inputs").join(&name);
        fs::create_dir_all(&inputs)?;
        run(Command::new("tar").arg("-xzf").arg(&archive).current_dir(&inputs))?;
        let time = format!("-max_total_time={seconds}");
        run(libfuzzer(root, &name, &[&inputs]).arg(time)).with_context(|| {
            format!("the target {name} has failed, or cargo-fuzz is not installed")
        })?;
        if keeps {
            keep(root, &name, &inputs, &archive)?;
        }
    }
    Ok(ExitCode::SUCCESS)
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
    run(Command::new("tar").arg("-xzf").arg(archive).current_dir(&kept))?;
    run(libfuzzer(root, name, &[&kept, inputs]).args(["-set_cover_merge=1", "-use_counters=0"]))?;
    let reproducibly = "--sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner -czf".split(' ');
    run(Command::new("tar").args(reproducibly).arg(archive).arg(".").current_dir(&kept))?;
    Ok(fs::remove_dir_all(kept)?)
}

/// The parsers have no unsafe code. Without a sanitizer, the stable compiler builds them.
fn libfuzzer(root: &Path, name: &str, directories: &[&Path]) -> Command {
    let mut cargo = Command::new("cargo");
    cargo.args(
        "fuzz run --fuzz-dir testing/fuzz --features libfuzzer --sanitizer none --codegen-units 16"
            .split(' '),
    );
    cargo.arg("--target-dir").arg(target_directory(root).join("fuzz"));
    cargo.arg("fuzz").args(directories).arg("--").args(LIMITS).current_dir(root);
    cargo
        .env("RINGFORT_FUZZ", name)
        .env("CARGO_PROFILE_RELEASE_LTO", "off")
        .env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "1");
    cargo
}
