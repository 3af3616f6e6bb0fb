//! `CONFIG`: the settings of this node and its cluster, under the names that Redis has for them.

use std::time::Duration;

use bytes::Bytes;
use ringfort_auth::Verb;
use ringfort_node::Wait;
use ringfort_redis::connection::error_of;
use ringfort_redis::{Error, Reply, Result, SLOW_WORK, glob};
use ringfort_request::quota::Quota;
use ringfort_request::redis::Events;
use ringfort_request::redis::keys::{self, DATABASES};

use super::arguments::{forbidden, lower, unsupported};
use super::other_nodes;
use crate::services::handles::{Catalog, HasRedis, Members, NodeView, Workers};
use crate::services::redis::clients::Client;
use crate::services::redis::events::{self, EVENTS};
use crate::services::redis::leader::context;
use crate::services::redis::slow_log;

/// Longer patterns, or more of them, name no setting that a client could want.
const PATTERN_BYTES_MAX: usize = 128;
const PATTERNS_MAX: usize = 128;
/// A change may have to wait for an election in the catalog.
const CHANGE_TIME: Duration = Duration::from_secs(15);

pub(super) async fn run(
    shell: &(impl HasRedis + Workers + Catalog + Members),
    client: &Client,
    database: u32,
    arguments: &[Bytes],
) -> Result<Reply> {
    match (lower(&arguments[0]).as_str(), &arguments[1..]) {
        ("get", patterns) if (1..=PATTERNS_MAX).contains(&patterns.len()) => {
            Ok(get(shell, database, patterns))
        }
        ("set", [name, letters]) if lower(name) == EVENTS => {
            set_events(shell, client, letters).await
        }
        ("set", pairs @ [_, _, ..]) => {
            let mut names = pairs.iter().step_by(2).map(|name| lower(name));
            let name = names.find(|name| name != EVENTS).unwrap_or_else(|| EVENTS.into());
            Err(format!("ERR Unknown option or number of arguments for CONFIG SET - '{name}'. Ringfort sets only {EVENTS}.").into())
        }
        (name @ ("get" | "set"), _) => Err(Error::arity(&format!("config|{name}"))),
        (name, _) => Err(unsupported("CONFIG", name, "GET and SET")),
    }
}

/// Changes the setting for the whole cluster. Many programs set it at each start, so a request for events that are on already needs no
/// permission. Without the permission, such a request leaves the other events on.
async fn set_events(
    shell: &(impl HasRedis + Catalog + Members),
    client: &Client,
    letters: &[u8],
) -> Result<Reply> {
    let events = Events::parse(letters).map_err(|letter| {
        format!(
            "ERR CONFIG SET failed (possibly related to argument '{EVENTS}') - Invalid event class character '{}'. Use 'Ag$lshzxetdnKE'.",
            letter.escape_ascii()
        )
    })?;
    let (context, failed) =
        (context(client.login.principal(), CHANGE_TIME), |why| Error::from(error_of(&why)));
    shell.wait(Wait::Visible, context.deadline).await.map_err(failed)?;
    let user = client.description.borrow().user().to_owned();
    let present = shell.map().settings().keyspace_events;
    if present == events.0 {
        if shell.redis().denied_events.of(&user).is_some() {
            other_nodes::deny_events(shell, user, Events::default()).await.map_err(failed)?;
        }
        return Ok(Reply::OK);
    }
    if !client.login.may(Verb::Cluster) {
        if events.is_on() {
            if events.0 & !present == 0 {
                return Ok(Reply::OK);
            }
            other_nodes::deny_events(shell, user, events).await.map_err(failed)?;
        }
        return Err(forbidden(client.description.borrow().user(), "config|set"));
    }
    let changed = events::set(shell, &context, client.login.actor(), events).await;
    changed.map(|()| Reply::OK).map_err(failed)
}

fn get(shell: &(impl HasRedis + Workers), database: u32, patterns: &[Bytes]) -> Reply {
    let (limit, policy) = memory_settings(shell, quota_of(shell, database).as_ref());
    let connections_max = shell.clients().metrics().connections_max * shell.workers() as u64;
    let settings = [
        ("appendfsync", "always".to_owned()),
        ("appendonly", "yes".to_owned()),
        ("cluster-enabled", "no".to_owned()),
        ("databases", DATABASES.to_string()),
        ("maxclients", connections_max.to_string()),
        ("maxmemory", limit.to_string()),
        ("maxmemory-policy", policy.to_owned()),
        (EVENTS, Events(shell.map().settings().keyspace_events).to_string()),
        ("proto-max-bulk-len", shell.info().limits.value_bytes_max.to_string()),
        ("save", String::new()),
        ("slowlog-log-slower-than", SLOW_WORK.as_micros().to_string()),
        ("slowlog-max-len", slow_log::ENTRIES_MAX.to_string()),
        ("timeout", "0".to_owned()),
    ];
    let patterns = patterns.iter().filter(|pattern| pattern.len() <= PATTERN_BYTES_MAX);
    let patterns: Vec<_> = patterns.map(|pattern| pattern.to_ascii_lowercase()).collect();
    let is_wanted = |name: &str| {
        patterns.iter().any(|it| glob::matches(it, name.as_bytes(), |_| Ok(())) == Ok(true))
    };
    let wanted = settings.into_iter().filter(|(name, _)| is_wanted(name));
    Reply::Map(wanted.map(|(name, value)| (Reply::bulk(name), Reply::bulk(value))).collect())
}

/// The quota that covers a whole database.
pub(super) fn quota_of(shell: &impl NodeView, database: u32) -> Option<Quota> {
    let map = shell.map();
    let quota = &map.quotas().list[map.quotas().position_of(&keys::key(database, b""))?];
    (!quota.is_removing).then(|| quota.clone())
}

/// The values of `maxmemory` and `maxmemory-policy` for a database with this quota.
pub(super) fn memory_settings(shell: &impl NodeView, quota: Option<&Quota>) -> (u64, &'static str) {
    let policy = match quota {
        Some(quota) if quota.evicts() => "allkeys-lru",
        // A node that evicts removes the keys that are closest to their expiry.
        _ if shell.info().evicts => "volatile-ttl",
        _ => "noeviction",
    };
    let limit = quota.and_then(Quota::enforced_limit);
    (limit.unwrap_or_else(|| shell.memory_limit()), policy)
}
