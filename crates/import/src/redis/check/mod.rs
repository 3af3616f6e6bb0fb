//! Reads a Redis server, and finds what would not work on Ringfort: the work of `ringfort redis check`.
//!
//! An import makes the same check first, except for the keys, which the import checks against the cluster's own limits while it copies them.

mod commands;
mod findings;
mod keys;
mod settings;

pub use findings::{Check, Finding, Severity};
use redis::Value;
use ringfort_redis::ScriptHost;

use super::key::{Stop, command, error_text};
use super::libraries;
use super::report::Direction;
use super::server::{Address, Credentials, Database, Local, Remote, Server, field};
use super::transfer::Transfer;
use crate::error::Error;
use crate::host::Host;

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
