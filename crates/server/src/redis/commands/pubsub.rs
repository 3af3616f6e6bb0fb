//! The commands that change and list the subscriptions of this node's connections.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringfort_redis::connection::{self, error_of};
use ringfort_redis::{Error, Reply, Result, glob};

use super::arguments::{lower, unsupported};
use crate::redis::clients::Client;
use crate::redis::pubsub::Kind;
use crate::worker::host::Host;

/// The time for the pattern of `PUBSUB CHANNELS`, in estimated nanoseconds.
const LIST_WORK_MAX: u64 = 50_000_000;

/// `SUBSCRIBE` and `PSUBSCRIBE`. The confirmations enter the mailbox together with the subscriptions, so no message overtakes them.
pub(super) async fn subscribe(
    host: &Host,
    (client, state): (&Client, &mut connection::Client),
    (command, kind): (&'static str, Kind),
    names: &[Bytes],
) -> Result<Reply> {
    let mut subscribers = tokio::select! {
        biased;
        open = host.shared.redis.broker.open() => open.map_err(|refusal| error_of(&refusal))?,
        () = client.until_closed() => return Err(Error::of("LOADING the connection is being closed")),
    };
    subscribers.check(client.id, kind, names, host.shared.inflight_bytes / 2)?;
    // A subscriber that has been dropped must not get a new mailbox, which would hide its lost messages.
    if !client.has_mailbox.replace(true) {
        subscribers.join(client.id, &client.signals);
        subscribers.update(client.id, state);
    }
    let mut replies = Vec::new();
    for name in names {
        subscribers.subscribe(client.id, kind, name);
        state.subscriptions = subscribers.counts(client.id).iter().sum();
        confirmation(command, Some(name.clone()), state).encode(state.protocol, &mut replies);
    }
    subscribers.post_replies(client.id, replies, &host.inflight);
    Ok(Reply::Several(Vec::new()))
}

/// `UNSUBSCRIBE` and `PUNSUBSCRIBE`.
pub(super) fn unsubscribe(
    host: &Host,
    (client, state): (&Client, &mut connection::Client),
    (command, kind): (&'static str, Kind),
    names: &[Bytes],
) -> Reply {
    let mut subscribers = host.shared.redis.broker.subscribers();
    let names = if names.is_empty() { subscribers.names(client.id, kind) } else { names.to_vec() };
    if names.is_empty() {
        return confirmation(command, None, state);
    }
    let replies = names.into_iter().map(|name| {
        subscribers.unsubscribe(client.id, kind, &name);
        state.subscriptions = subscribers.counts(client.id).iter().sum();
        confirmation(command, Some(name), state)
    });
    Reply::Several(replies.collect())
}

pub(super) fn pubsub(
    host: &Host,
    caller: &connection::Client,
    arguments: &[Bytes],
) -> Result<Reply> {
    let broker = &host.shared.redis.broker;
    let visible = |kind| broker.subscribers().visible(kind, caller);
    match (lower(&arguments[0]).as_str(), &arguments[1..]) {
        ("channels", []) => matching(visible(Kind::Channel), b"*"),
        ("channels", [pattern]) => matching(visible(Kind::Channel), pattern),
        ("numpat", []) => Ok(Reply::count(visible(Kind::Pattern).len())),
        ("numsub", names) => {
            // Each channel is counted once, however often the command names the channel.
            let mut counts = BTreeMap::new();
            let pairs = names.iter().flat_map(|name| {
                let count = || broker.subscribers().count(Kind::Channel, name, caller);
                [Reply::Bulk(name.clone()), Reply::count(*counts.entry(name).or_insert_with(count))]
            });
            Ok(Reply::Array(pairs.collect()))
        }
        (name @ ("channels" | "numpat"), _) => Err(Error::arity(&format!("pubsub|{name}"))),
        (name, _) => Err(unsupported("PUBSUB", name, "CHANNELS, NUMPAT and NUMSUB")),
    }
}

fn matching(channels: Vec<Bytes>, pattern: &[u8]) -> Result<Reply> {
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

fn confirmation(command: &'static str, name: Option<Bytes>, state: &connection::Client) -> Reply {
    Reply::Push(vec![
        Reply::bulk(command),
        Reply::optional(name),
        Reply::count(state.subscriptions),
    ])
}
