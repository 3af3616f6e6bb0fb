//! The modules and the settings of a server on which applications depend.

pub(super) use ringfort_request::redis::Events;

use super::findings::{Check, Severity};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::redis::key::{Stop, command};
use crate::redis::server::{Database, Remote, Server, field};

const EVENTS: &str = "notify-keyspace-events";

/// Takes the reply to `INFO ALL`. Returns the keyspace events that are on, as far as Ringfort has them.
pub(super) fn check(
    remote: &Remote,
    info: &str,
    check: &mut Check,
) -> Result<Option<Events>, Error> {
    let modules =
        info.lines().filter_map(|line| line.strip_prefix("module:name=")?.split(',').next());
    // Valkey runs its scripts in this module.
    let modules = Vec::from_iter(modules.filter(|name| *name != "lua")).join(", ");
    if !modules.is_empty() {
        let message = format!(
            "Ringfort lacks these modules, which matters only if their commands or types are used: {modules}"
        );
        check.add(Severity::Note, "module", message);
    }
    if let Some(limit) = field(info, "maxmemory").filter(|limit| *limit != "0") {
        let policy = field(info, "maxmemory_policy").unwrap_or("noeviction");
        let flag = if policy == "noeviction" {
            ""
        } else {
            ", and add --evict for a database that is only a cache"
        };
        let message = format!(
            "maxmemory is {limit} bytes with the policy {policy}, which is not copied. Limit each database with `ringfort quota set NAME --redis N --limit SIZE`{flag}"
        );
        check.add(Severity::Note, "setting", message);
    }
    let Some(letters) = remote.event_setting()? else {
        let message = format!(
            "the server forbids CONFIG GET, so {EVENTS} is not copied. If your applications need keyspace events, send Ringfort CONFIG SET with the same value"
        );
        check.add(Severity::Unknown, "setting", message);
        return Ok(None);
    };
    let mut events = Events::default();
    for letter in letters.bytes() {
        match Events::parse(&[letter]) {
            Ok(class) => events.0 |= class.0,
            Err(_) => {
                let letter = char::from(letter);
                let message = format!(
                    "{EVENTS} has the class '{letter}', whose events Ringfort does not publish"
                );
                check.add(Severity::Problem, "setting", message);
            }
        }
    }
    Ok(events.is_on().then_some(events))
}

/// Turns on events in the whole cluster, and turns none off. An import needs no permission for settings, so a failure is only reported.
pub(super) async fn copy_events(cluster: &Cluster, events: Events) {
    let database = Database { server: Server::Cluster(cluster), number: 0 };
    let copy = async {
        let (_, present): (String, String) =
            database.ask(command("CONFIG", ("GET", EVENTS))).await?;
        let present = Events::parse(present.as_bytes()).unwrap_or_default();
        let all = Events(present.0 | events.0);
        if all != present {
            database.ask::<()>(command("CONFIG", ("SET", EVENTS, all.to_string()))).await?;
            cluster.host.notice(&format!("{EVENTS} is now {all} in Ringfort"));
        }
        Ok::<_, Stop>(())
    };
    if let Err(error) = copy.await.map_err(Error::from) {
        cluster.host.notice(&format!(
            "problem: the source publishes keyspace events, and that setting cannot be copied: {error}. Before you switch, send Ringfort `CONFIG SET {EVENTS} {events}` as a user with the permission cluster"
        ));
    }
}
