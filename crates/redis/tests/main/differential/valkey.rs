//! A Valkey server whose wall clock the test sets, so that keys expire without a wait.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::FileExt;
use std::process::{Child, Command, Stdio};
use std::time::UNIX_EPOCH;

use tempfile::TempDir;

pub(super) struct Valkey {
    process: Child,
    pub(super) port: u16,
    /// The file from which `clock.c` reads how far the clock is ahead.
    ahead: File,
}

impl Valkey {
    pub(super) fn start() -> Self {
        let (directory, ahead) = (TempDir::new().unwrap(), tempfile::tempfile().unwrap());
        let library = directory.path().join("clock.so");
        let mut gcc = Command::new("gcc");
        gcc.args(["-shared", "-fPIC", "-x", "c", "-", "-o"]).arg(&library);
        let mut gcc = gcc.stdin(Stdio::piped()).spawn().expect("gcc is on the PATH");
        gcc.stdin.take().unwrap().write_all(include_bytes!("clock.c")).unwrap();
        assert!(gcc.wait().unwrap().success(), "gcc has failed");

        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let mut command = Command::new("valkey-server");
        command.env("LD_PRELOAD", library).stdin(ahead.try_clone().unwrap());
        command.args(["--bind", "127.0.0.1", "--save", "", "--port", &port.to_string()]);
        // The locale decides the order of `SORT ALPHA`.
        command.env("LC_ALL", "C");
        // Valkey notices a timeout only at its next tick.
        command.args(["--hz", "500"]);
        // With a negative offset in `LIMIT`, only Valkey's compact sorted sets answer as Redis 7.2 does.
        command.args(["--zset-max-listpack-entries", "1000", "--zset-max-listpack-value", "1000"]);
        let process = command.stdout(Stdio::piped()).spawn().expect("valkey-server is on the PATH");
        let mut valkey = Self { process, port, ahead };
        let mut log = BufReader::new(valkey.process.stdout.as_mut().unwrap()).lines();
        assert!(
            log.any(|line| line.unwrap().contains("Ready to accept")),
            "Valkey has not started"
        );
        valkey
    }

    /// Sets the clock to a second of Unix time, from which the clock runs on.
    pub(super) fn set_clock(&self, unix: u64) {
        let ahead = unix.wrapping_sub(UNIX_EPOCH.elapsed().unwrap().as_secs());
        self.ahead.write_all_at(&ahead.to_ne_bytes(), 0).unwrap();
    }
}

impl Drop for Valkey {
    fn drop(&mut self) {
        self.process.kill().and_then(|()| self.process.wait()).expect("Valkey ends");
    }
}
