//! A Python interpreter with a generated client.

use std::ffi::OsString;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::{Process, binary};
use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct Python {
    interpreter: OsString,
    /// Holds the generated client.
    home: TempDir,
}

impl Python {
    /// Generates the client.
    pub(super) fn with_client() -> Result<Self> {
        let interpreter =
            std::env::var_os("RINGFORT_TEST_PYTHON").unwrap_or_else(|| "python3".into());
        let python = Self { interpreter, home: tempfile::tempdir()? };
        python
            .run(&["-c", "import grpc_tools, grpc_status, grpc_health, grpc_reflection"])
            .context(
                "set RINGFORT_TEST_PYTHON to a Python with examples/python/requirements.txt",
            )?;
        let home = python.home.path().display();
        python.run(&[
            "-m",
            "grpc_tools.protoc",
            "-Iproto",
            &format!("--python_out={home}"),
            &format!("--grpc_python_out={home}"),
            "proto/ringfort/v1/kv.proto",
            "proto/ringfort/v1/cluster.proto",
            "proto/ringfort/v1/streams.proto",
        ])?;
        Ok(python)
    }

    /// Runs the interpreter in the workspace. Returns its output.
    pub(super) fn run(&self, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new(&self.interpreter);
        command.args(arguments).current_dir(binary::workspace_dir()?);
        command.env("PYTHONPATH", self.home.path()).env("GRPC_VERBOSITY", "NONE");
        // gRPC would send even calls to loopback through a configured proxy.
        command.env("no_grpc_proxy", "127.0.0.1");
        let output = tempfile::NamedTempFile::new_in(self.home.path())?;
        let mut process = Process::start(command, output.path())?;
        ensure!(process.wait(TIMEOUT)?.success(), "{}", process.log_text());
        Ok(process.log_text())
    }
}
