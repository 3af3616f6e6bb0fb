//! A server for the tests of an application.
//!
//! ```no_run
//! # async fn test() -> Result<(), Box<dyn std::error::Error>> {
//! use ringfort_client::testing::TestServer;
//!
//! let server = TestServer::start()?;
//! let store = server.store()?;
//! assert_eq!(store.increment("visits", 1).await?, 1);
//! # Ok(()) }
//! ```

use std::ffi::OsStr;
use std::io::{self, BufRead as _, BufReader, PipeReader};
use std::net::{Ipv4Addr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::error::Error;
use crate::store::Store;

const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Another process can take a port between its choice and the start of the server.
const STARTS_MAX: u32 = 5;
/// An error shows this much of the server's output.
const OUTPUT_BYTES_MAX: usize = 16 << 10;

/// An empty cluster of one node, on free ports of the loopback interface. Dropping it stops the node, and removes its data.
///
/// Start one server in each test, so that tests cannot see each other's keys.
#[derive(Debug)]
#[must_use = "a server that is dropped stops"]
pub struct TestServer {
    process: Child,
    url: String,
}

impl TestServer {
    /// Runs `ringfort dev`, and blocks until it serves. The executable is that in `RINGFORT_BINARY`, or else `ringfort` on the `PATH`.
    ///
    /// # Errors
    /// The executable cannot be run, or the server does not become ready.
    pub fn start() -> io::Result<Self> {
        let binary = std::env::var_os("RINGFORT_BINARY").filter(|path| !path.is_empty());
        Self::start_binary(binary.unwrap_or_else(|| "ringfort".into()))
    }

    /// As [`TestServer::start`], with this executable.
    ///
    /// # Errors
    /// As [`TestServer::start`].
    pub fn start_binary(binary: impl AsRef<OsStr>) -> io::Result<Self> {
        let mut output = String::new();
        for _ in 0..STARTS_MAX {
            let (server, lines) = Self::spawn(binary.as_ref())?;
            let (sender, started) = mpsc::channel();
            std::thread::Builder::new().spawn(move || read_output(lines, &sender))?;
            match started.recv_timeout(START_TIMEOUT) {
                Ok(Ok(())) => return Ok(server),
                Ok(Err(printed)) => output = printed,
                Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {
                    let detail = "`ringfort dev` has not become ready within 60 s";
                    return Err(io::Error::new(io::ErrorKind::TimedOut, detail));
                }
            }
        }
        Err(io::Error::other(format!("`ringfort dev` has ended before it was ready:\n{output}")))
    }

    /// The URL of the server, for [`Store::from_url`] or `RINGFORT_URL`.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// A new client of the server.
    ///
    /// # Errors
    /// As [`Store::from_url`].
    pub fn store(&self) -> Result<Store, Error> {
        Store::from_url(&self.url)
    }

    fn spawn(binary: &OsStr) -> io::Result<(Self, PipeReader)> {
        let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port();
        let ((lines, output), mut command) = (io::pipe()?, Command::new(binary));
        command.args(["dev", "--no-router", "--base-port", &port.to_string()]);
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        // These variables would configure the server, and may name the application's real cluster.
        for (name, _) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"RINGFORT_") {
                command.env_remove(name);
            }
        }
        let process = command.spawn().map_err(|error| {
            let advice = "put `ringfort` on the PATH, or set RINGFORT_BINARY to its path";
            io::Error::new(error.kind(), format!("{}: {error}: {advice}", binary.display()))
        })?;
        Ok((Self { process, url: format!("http://127.0.0.1:{port}") }, lines))
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        // After SIGKILL, the server could not remove its data.
        let stopped = kill_process(Pid::from_child(&self.process), Signal::TERM);
        if let Err(error) = stopped.map_err(io::Error::from).and_then(|()| self.process.wait()) {
            tracing::warn!("the test server at {} may still run: {error}", self.url);
        }
    }
}

/// Reports that the server is ready, or else what it has printed. Reads to the end, so that the server never waits for a full pipe.
fn read_output(lines: PipeReader, started: &mpsc::Sender<Result<(), String>>) {
    let mut printed = String::new();
    // The receiver takes only the first report.
    for line in BufReader::new(lines).split(b'\n').map_while(Result::ok) {
        if line == b"ready" {
            started.send(Ok(())).unwrap_or_default();
        } else if printed.len() < OUTPUT_BYTES_MAX {
            printed += &format!("{}\n", String::from_utf8_lossy(&line));
        }
    }
    started.send(Err(printed)).unwrap_or_default();
}
