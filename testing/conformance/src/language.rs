//! The clients under test, and the commands that start them.

use std::fmt;
use std::process::Command;

use anyhow::Result;
use clap::ValueEnum;

/// A client in one of its runtimes.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Language {
    Rust,
    Python,
    PythonAsync,
    Node,
    Deno,
    Bun,
    Browser,
    Go,
}

impl Language {
    /// A task of the SDK's script, without the `RINGFORT_` variables of this process.
    pub(crate) fn task(self, task: &str) -> Result<Command> {
        let (directory, variant) = match self {
            Self::Rust => ("rust", None),
            Self::Python => ("python", Some("sync")),
            Self::PythonAsync => ("python", Some("async")),
            Self::Node => ("typescript", Some("node")),
            Self::Deno => ("typescript", Some("deno")),
            Self::Bun => ("typescript", Some("bun")),
            Self::Browser => ("typescript", Some("browser")),
            Self::Go => ("go", None),
        };
        let runs = matches!(task, "driver" | "recipes");
        let mut command;
        if self == Self::Rust && runs {
            command = Command::new(std::env::current_exe()?);
            command.arg(format!("rust-{task}"));
        } else {
            let root = ringfort_testkit::binary::workspace_dir()?;
            command = Command::new(root.join("sdk").join(directory).join("task"));
            command.arg(task).args(variant.filter(|_| runs));
        }
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("RINGFORT_") {
                command.env_remove(name);
            }
        }
        Ok(command)
    }
}

impl fmt::Display for Language {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}
