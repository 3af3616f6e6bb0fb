//! The commands that change the subscriptions of this node's connections, and count those of all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use bytes::Bytes;
use ringfort_auth::Verb;
use ringfort_listener::log_throttle::LogThrottle;
use ringfort_redis::connection::{self, error_of};
use ringfort_redis::pubsub::Peers;
use ringfort_redis::{Error, Reply, Result, glob};
use ringfort_request::redis::Events;

use super::arguments::{lower, unsupported};
use crate::services::handles::HasRedis;
use crate::services::redis::clients::Client;
use crate::services::redis::denied_events::is_silent;
use crate::services::redis::pubsub::Kind;

/// The time for the pattern of `PUBSUB CHANNELS`, in estimated nanoseconds.
const LIST_WORK_MAX: u64 = 50_000_000;
const CLOSING: Error = Error::of("LOADING the connection is being closed");

/// `SUBSCRIBE` and its variants. The confirmations enter the mailbox together with the subscriptions, so no message overtakes them.
pub(super) async fn subscribe(
    shell: &impl HasRedis,
    (client, state): (&Client, &mut connection::Client),
    (command, kind): (&'static str, Kind),
    names: &[Bytes],
) -> Result<Reply> {
    let mut subscribers = tokio::select! {
        biased;
        open = shell.redis().broker.open() => open.map_err(|refusal| error_of(&refusal))?,
        () = client.until_closed() => return Err(CLOSING),
    };
    subscribers.check(client.id, kind, names, shell.info().inflight_bytes / 2)?;
    if kind != Kind::ShardChannel {
        check_events(shell, client, names)?;
    }
    // A subscriber that has been dropped must not get a new mailbox, which would hide its lost messages.
    if !client.has_mailbox.replace(true) {
        subscribers.join(client.id, &client.signals);
        subscribers.update(client.id, state);
    }
    let mut replies = Vec::new();
    for name in names {
        subscribers.subscribe(client.id, kind, name);
        confirm((command, kind), Some(name.clone()), subscribers.counts(client.id), state)
            .encode(state.protocol, &mut replies);
    }
    subscribers.post_replies(client.id, replies, shell.budget());
    Ok(Reply::Several(Vec::new()))
}

/// As in Redis, a client may subscribe to keyspace events before it turns them on, or without needing them. But a user who has asked for
/// events and cannot get them is refused.
fn check_events(shell: &impl HasRedis, client: &Client, names: &[Bytes]) -> Result<()> {
    static SILENT: LogThrottle = LogThrottle::new();
    let present = Events(shell.map().settings().keyspace_events);
    if names.iter().any(|name| is_silent(name, present))
        && let Some(suppressed) = SILENT.due(Instant::now())
    {
        tracing::warn!(
            suppressed,
            address = %client.description.borrow().address,
            "a Redis client subscribes to keyspace events, which are off: as a user with the permission cluster, send CONFIG SET notify-keyspace-events KEA"
        );
    }
    if client.login.may(Verb::Cluster) {
        return Ok(());
    }
    let description = client.description.borrow();
    shell.redis().denied_events.check(description.user(), names, present)
}

/// `UNSUBSCRIBE` and its variants. The subscriptions stop counting at once, but still get the messages that are on their way.
pub(super) fn unsubscribe(
    shell: &impl HasRedis,
    (client, state): (&Client, &mut connection::Client),
    (command, kind): (&'static str, Kind),
    names: &[Bytes],
) -> Reply {
    let mut subscribers = shell.redis().broker.subscribers();
    subscribers.add_barrier(client.id);
    let names = if names.is_empty() { subscribers.names(client.id, kind) } else { names.to_vec() };
    if names.is_empty() {
        return confirm((command, kind), None, subscribers.counts(client.id), state);
    }
    let replies = names.into_iter().map(|name| {
        subscribers.unsubscribe(client.id, kind, &name);
        confirm((command, kind), Some(name), subscribers.counts(client.id), state)
    });
    Reply::Several(replies.collect())
}

pub(super) async fn pubsub(
    shell: &impl HasRedis,
    (client, caller): (&Client, &connection::Client),
    arguments: &[Bytes],
) -> Result<Reply> {
    let names = async |kind| {
        let read = |peers: &Peers| {
            let all = peers.all().flat_map(|counts| counts.names(kind, caller));
            all.cloned().collect::<BTreeSet<_>>()
        };
        count(shell, client, read).await
    };
    let subcommand = lower(&arguments[0]);
    let kind = if subcommand.starts_with("shard") { Kind::ShardChannel } else { Kind::Channel };
    match (subcommand.as_str(), &arguments[1..]) {
        ("channels" | "shardchannels", []) => matching(names(kind).await?, b"*"),
        ("channels" | "shardchannels", [pattern]) => matching(names(kind).await?, pattern),
        ("numpat", []) => Ok(Reply::count(names(Kind::Pattern).await?.len())),
        ("numsub" | "shardnumsub", names) => {
            let read = |peers: &Peers| {
                // Each channel is counted once, however often the command names the channel.
                let mut sums = BTreeMap::new();
                let pairs = names.iter().flat_map(|name| {
                    let counts = peers.all().map(|counts| counts.subscribers(kind, name, caller));
                    let sum =
                        sums.entry(name).or_insert_with(|| counts.fold(0, u64::saturating_add));
                    [Reply::Bulk(name.clone()), Reply::count(*sum)]
                });
                Reply::Array(pairs.collect())
            };
            count(shell, client, read).await
        }
        (name @ ("channels" | "numpat" | "shardchannels"), _) => {
            Err(Error::arity(&format!("pubsub|{name}")))
        }
        (name, _) => Err(unsupported(
            "PUBSUB",
            name,
            "CHANNELS, NUMPAT, NUMSUB, SHARDCHANNELS and SHARDNUMSUB",
        )),
    }
}

/// Reads the subscriptions of all nodes.
async fn count<T>(
    shell: &impl HasRedis,
    client: &Client,
    read: impl FnOnce(&Peers) -> T,
) -> Result<T> {
    let map = shell.map();
    let counting = shell.redis().broker.count(&map, read);
    tokio::select! {
        biased;
        counted = counting => counted.map_err(|refusal| error_of(&refusal).into()),
        () = client.until_closed() => Err(CLOSING),
    }
}

fn matching(channels: BTreeSet<Bytes>, pattern: &[u8]) -> Result<Reply> {
    let (mut found, mut left) = (Vec::new(), LIST_WORK_MAX);
    let mut spend = |work| {
        left = left
            .checked_sub(work)
            .ok_or(Error::of("ERR the pattern takes too long: use a simpler pattern"))?;
        Ok(())
    };
    for channel in channels {
        if glob::matches(pattern, &channel, &mut spend)? {
            found.push(Reply::Bulk(channel));
        }
    }
    Ok(Reply::Array(found))
}

/// Notes the connection's new numbers of subscriptions. As in Redis, the confirmations of shard channels count only shard channels.
fn confirm(
    (command, kind): (&'static str, Kind),
    name: Option<Bytes>,
    [channels, patterns, sharded]: [usize; 3],
    state: &mut connection::Client,
) -> Reply {
    state.subscriptions = channels + patterns + sharded;
    let count = if kind == Kind::ShardChannel { sharded } else { channels + patterns };
    Reply::Push(vec![Reply::bulk(command), Reply::optional(name), Reply::count(count)])
}
