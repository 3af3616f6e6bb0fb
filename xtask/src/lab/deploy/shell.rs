//! Runs lines of bash, as an operator would type them.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};

use crate::lab::process::wait_looking_every;

const PATIENCE: Duration = Duration::from_secs(300);
const POLL: Duration = Duration::from_millis(500);
/// An error shows this many of the last lines.
const LINES_SHOWN: usize = 40;

/// A working directory and variables. Paths reach a script as variables, so they need no quoting in Rust.
#[derive(Clone)]
pub(super) struct Shell {
    directory: PathBuf,
    variables: Vec<(&'static str, OsString)>,
    /// Comes before each script.
    functions: &'static str,
}

impl Shell {
    pub(super) fn new(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), variables: Vec::new(), functions: "" }
    }

    pub(super) fn with(&self, name: &'static str, value: impl AsRef<OsStr>) -> Self {
        let mut shell = self.clone();
        shell.variables.push((name, value.as_ref().to_owned()));
        shell
    }

    pub(super) fn defining(self, functions: &'static str) -> Self {
        Self { functions, ..self }
    }

    /// Runs a script until a command fails. Returns its output.
    pub(super) fn run(&self, script: &str) -> anyhow::Result<String> {
        let mut bash = Command::new("bash");
        bash.args(["-euo", "pipefail", "-c", &format!("{}\n{script}", self.functions)]);
        bash.current_dir(&self.directory).envs(self.variables.clone()).stdin(Stdio::null());
        let output = bash.output().context("cannot run bash")?;
        let [printed, said] =
            [&output.stdout, &output.stderr].map(|of| String::from_utf8_lossy(of));
        let lines: Vec<_> = printed.lines().chain(said.lines()).collect();
        let end = lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n");
        ensure!(output.status.success(), "{script}\n{}\n{end}", output.status);
        Ok(printed.trim().to_owned())
    }

    /// Runs a script whose output must contain a text.
    pub(super) fn expect(&self, script: &str, text: &str) -> anyhow::Result<()> {
        let output = self.run(script)?;
        ensure!(output.contains(text), "{script}\nlacks {text:?}:\n{output}");
        Ok(())
    }

    /// Repeats a script until its output contains a text.
    pub(super) fn wait_for(&self, script: &str, text: &str) -> anyhow::Result<()> {
        let mut last = anyhow!("it was not run");
        let waited = wait_looking_every(POLL, PATIENCE, || {
            Ok(self.expect(script, text).map_err(|error| last = error).is_ok())
        });
        waited.map_err(|timeout| last.context(timeout))
    }

    /// Fails, with the cause, unless all programs are installed.
    pub(super) fn require(&self, programs: &str) -> anyhow::Result<()> {
        self.run(&format!("hash {programs}")).map(drop).context("a program is missing")
    }
}

/// Announces a step of a test or a build.
pub(super) fn step(what: &str) {
    println!("{what}");
}
