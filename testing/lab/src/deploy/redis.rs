//! A client of the Redis protocol for a deployment with TLS and users.
//!
//! `openssl s_client` carries each connection, because it can check the certificate for another name than the address that it dials.

use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};

use anyhow::{Context, anyhow, ensure};
use ringfort_testkit::wait_until_every;

use super::{WAIT_PAUSE, WAIT_TIMEOUT, step};

/// Scripts, each with a part of its reply. Luau raises errors as C++ exceptions, which a wrongly linked static executable cannot unwind.
/// The last script shows that the node has survived, and that the stopped script has changed nothing.
const SCRIPTS: [(&str, &str); 5] = [
    ("return redis.call('incrby', 'answer', 6 * 7)", ":42"),
    ("error('on purpose')", "-ERR user_script:1: on purpose"),
    ("return pcall(redis.call, 'nothing') and 1 or 2", ":2"),
    (
        "redis.call('del', 'answer') for i = 1, 1e7 do end local function f() f() end f()",
        "changed nothing",
    ),
    ("return redis.call('incr', 'answer')", ":43"),
];
/// Ends a connection whose reply never comes. It is longer than any step.
const CONNECTION_SECONDS_MAX: &str = "900";

pub(super) struct Client {
    /// Each attempt to connect takes the next address.
    pub(super) addresses: Vec<String>,
    /// The name that the certificates must have.
    pub(super) host: String,
    pub(super) ca: PathBuf,
    pub(super) user: &'static str,
    pub(super) password: String,
}

impl Client {
    pub(super) fn check_scripts(&self) -> anyhow::Result<()> {
        step("run Redis scripts, also one that fails and a long one that is stopped");
        let mut connection = self.connect(&mut 0)?;
        for (script, expected) in SCRIPTS {
            let reply = connection.call(&["EVAL", script, "0"]).context(script)?;
            ensure!(reply.contains(expected), "{script}\nlacks {expected:?}:\n{reply}");
        }
        Ok(())
    }

    /// Increments a counter from before a rolling upgrade until after it.
    ///
    /// Like most libraries, the client sends a command again if its connection closes without a reply. The counter then skips a number
    /// if a node has applied a command without answering it.
    pub(super) fn count_during(
        &self,
        upgrade: impl FnOnce() -> anyhow::Result<()> + Send,
    ) -> anyhow::Result<()> {
        let (mut count, mut attempts, mut reconnections) = (0_u64, 0, 0);
        let mut connection = self.connect(&mut attempts)?;
        std::thread::scope(|scope| {
            let upgrading = scope.spawn(upgrade);
            loop {
                let is_last = upgrading.is_finished();
                let Ok(reply) = connection.call(&["INCR", "counter"]) else {
                    connection = self.connect(&mut attempts)?;
                    reconnections += 1;
                    continue;
                };
                count += 1;
                ensure!(reply == format!(":{count}"), "increment {count} has the reply {reply}");
                if is_last {
                    return upgrading.join().map_err(|_| anyhow!("the step panicked"))?;
                }
            }
        })?;
        ensure!(reconnections > 0, "the upgrade has not closed the client's connection");
        println!(
            "  {count} Redis increments, {reconnections} reconnections, none lost or repeated"
        );
        Ok(())
    }

    /// Repeats its attempts until a node accepts the user.
    fn connect(&self, attempts: &mut usize) -> anyhow::Result<Connection> {
        let mut last = String::new();
        let waited = wait_until_every(WAIT_PAUSE, "a Redis connection", WAIT_TIMEOUT, || {
            let address = &self.addresses[*attempts % self.addresses.len()];
            *attempts += 1;
            let mut connection = Connection::open(self, address)?;
            let reply = connection.call(&["AUTH", self.user, &self.password]);
            last = reply.unwrap_or_else(|error| format!("{address}: {error:#}"));
            Ok((last == "+OK").then_some(connection))
        });
        waited.context(last)
    }
}

struct Connection {
    openssl: Child,
    replies: BufReader<ChildStdout>,
}

impl Connection {
    fn open(client: &Client, address: &str) -> anyhow::Result<Self> {
        let mut command = Command::new("timeout");
        command.args([CONNECTION_SECONDS_MAX, "openssl", "s_client", "-connect", address]);
        command.args(["-quiet", "-no_ign_eof", "-nocommands", "-verify_quiet"]);
        command.args(["-verify_return_error", "-verify_hostname", &client.host]);
        command.arg("-CAfile").arg(&client.ca);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut openssl = command.spawn().context("cannot run openssl")?;
        let replies = BufReader::new(openssl.stdout.take().context("openssl has no output")?);
        Ok(Self { openssl, replies })
    }

    /// Sends a command whose reply is one line. After an error, the connection is closed.
    fn call(&mut self, words: &[&str]) -> anyhow::Result<String> {
        let encoded = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
        let command = format!("*{}\r\n{}", words.len(), Vec::from_iter(encoded).concat());
        let input = self.openssl.stdin.as_mut().context("openssl has no input")?;
        let mut reply = String::new();
        if input.write_all(command.as_bytes()).is_ok() && self.replies.read_line(&mut reply)? > 0 {
            return Ok(reply.trim_end().to_owned());
        }
        let said = self.openssl.stderr.take().map(std::io::read_to_string).transpose()?;
        Err(anyhow!("the connection is closed: {}", said.unwrap_or_default()))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // `wait` closes the input, and openssl then exits.
        if let Err(error) = self.openssl.wait() {
            eprintln!("cannot wait for openssl: {error}");
        }
    }
}
