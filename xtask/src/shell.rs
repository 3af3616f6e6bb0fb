//! Runs lines of bash, as an operator would type them.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

/// An error shows this many of the last lines.
const LINES_SHOWN: usize = 40;

/// A working directory and variables. Paths reach a script as variables, so they need no quoting in Rust.
#[derive(Clone)]
pub struct Shell {
    directory: PathBuf,
    variables: Vec<(&'static str, OsString)>,
    /// Comes before each script.
    functions: &'static str,
}

impl Shell {
    pub fn new(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), variables: Vec::new(), functions: "" }
    }

    pub fn with(&self, name: &'static str, value: impl AsRef<OsStr>) -> Self {
        let mut shell = self.clone();
        shell.variables.push((name, value.as_ref().to_owned()));
        shell
    }

    pub fn defining(self, functions: &'static str) -> Self {
        Self { functions, ..self }
    }

    /// Runs a script until a command fails. Returns its output.
    pub fn run(&self, script: &str) -> anyhow::Result<String> {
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
    pub fn expect(&self, script: &str, text: &str) -> anyhow::Result<()> {
        let output = self.run(script)?;
        ensure!(output.contains(text), "{script}\nlacks {text:?}:\n{output}");
        Ok(())
    }

    /// Fails, with the cause, unless all programs are installed.
    pub fn require(&self, programs: &str) -> anyhow::Result<()> {
        self.run(&format!("hash {programs}")).map(drop).context("a program is missing")
    }
}
