//! Reads a Redis server, and finds what would not work on Ringfort: the work of `ringfort redis check`.
//!
//! An import makes the same check first, except for the keys, which the import checks against the cluster's own limits while it copies them.

mod commands;
mod keys;
mod settings;

use redis::Value;
use ringfort_redis::ScriptHost;
use serde::Serialize;

use super::key::{Stop, command, error_text};
use super::libraries;
use super::report::Direction;
use super::server::{Address, Credentials, Database, Local, Remote, Server, field};
use super::transfer::Transfer;
use crate::error::{Error, escape};
use crate::host::Host;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// An application would fail, or a key would not be copied.
    Problem,
    /// The server has refused a part of the check.
    Unknown,
    /// Something works differently, or concerns only the operator.
    Note,
}

#[derive(Debug, Serialize)]
pub struct Finding {
    pub severity: Severity,
    /// `command`, `module`, `function`, `setting`, `database` or `key`.
    pub subject: &'static str,
    pub message: String,
}

/// The result of a check.
#[derive(Default, Serialize)]
pub struct Check {
    /// The number of keys that were read.
    pub keys: u64,
    /// The number of different commands that the server has run since its start.
    pub commands: u64,
    pub uptime_seconds: Option<u64>,
    /// The most severe findings come first.
    pub findings: Vec<Finding>,
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let word = match self.severity {
            Severity::Problem => "problem",
            Severity::Unknown => "unknown",
            Severity::Note => "note",
        };
        write!(f, "{word}: {}", self.message)
    }
}

impl Check {
    /// Whether everything was checked, and no problem was found.
    pub fn is_success(&self) -> bool {
        self.findings.iter().all(|it| it.severity == Severity::Note)
    }

    /// A message can contain text of the server.
    fn add(&mut self, severity: Severity, subject: &'static str, message: impl AsRef<[u8]>) {
        let position = self.findings.partition_point(|it| it.severity <= severity);
        let message = escape(message.as_ref());
        self.findings.insert(position, Finding { severity, subject, message });
    }
}

/// Checks a server and the keys of the URL's databases.
pub async fn check(
    address: &Address,
    credentials: Credentials,
    host: &dyn Host,
) -> Result<Check, Error> {
    let remote = &Remote::connect(address, credentials)?;
    if remote.is_ringfort {
        return Err(
            remote.refusal("is a node of Ringfort. The URL names the Redis server to check")
        );
    }
    let (mut check, events) = check_server(remote, true).await?;
    if let Some(events) = events {
        let message = format!(
            "notify-keyspace-events is {events}, and the import turns those events on in Ringfort"
        );
        check.add(Severity::Note, "setting", message);
    }
    keys::check(remote, address.database, host, &mut check).await?;
    Ok(check)
}

/// Says what would not work, and turns on the source's keyspace events in Ringfort.
pub(super) async fn before_import(transfer: &Transfer) -> Result<(), Error> {
    let Transfer { options, remote, .. } = transfer;
    if options.direction == Direction::Export || remote.is_ringfort {
        return Ok(());
    }
    let has_functions = !options.omits_functions && options.pattern.is_none();
    let (check, events) = check_server(remote, has_functions).await?;
    check.findings.iter().for_each(|finding| transfer.host().notice(&finding.to_string()));
    if let Some(events) = events {
        settings::copy_events(&transfer.cluster, events).await;
    }
    Ok(())
}

/// Checks everything but the keys. Also returns the keyspace events that are on.
async fn check_server(
    remote: &Remote,
    has_functions: bool,
) -> Result<(Check, Option<settings::Events>), Error> {
    let info: String = remote.call(command("INFO", "all"))?;
    let uptime_seconds = field(&info, "uptime_in_seconds").and_then(|it| it.parse().ok());
    let mut check = Check { uptime_seconds, ..Check::default() };
    commands::check(remote, &info, &mut check)?;
    let events = settings::check(remote, &info, &mut check)?;
    if has_functions {
        check_functions(remote, &mut check).await?;
    }
    Ok((check, events))
}

/// Loads the libraries into a database of this process, which has the compiler and the limits of a node.
async fn check_functions(remote: &Remote, check: &mut Check) -> Result<(), Error> {
    let found = match libraries::list(Database { server: Server::Remote(remote), number: 0 }).await
    {
        Err(Stop::Problem(why)) => {
            let message = format!("the libraries of functions cannot be read: {why}");
            check.add(Severity::Unknown, "function", message);
            return Ok(());
        }
        found => found?,
    };
    let loads = Vec::from_iter(found.values().map(|text| command("FUNCTION", ("LOAD", text))));
    let compiler =
        std::thread::Builder::new().stack_size(ScriptHost::STACK_BYTES).spawn(move || {
            Local::new(0, Vec::new()).run(&loads).map_err(|stop| Error::from(stop).to_string())
        })?;
    let replies = compiler.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    for (name, reply) in found.keys().zip(replies.map_err(Error::Failed)?) {
        if let Value::ServerError(error) = reply {
            let (name, why) = (String::from_utf8_lossy(name), error_text(&error));
            let message = format!("Ringfort cannot load the library '{name}': {why}");
            check.add(Severity::Problem, "function", message);
        }
    }
    Ok(())
}
