//! How many connections of one node have each subscription.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ringfort_request::redis::{Subscription, keys};

use super::Kind;
use super::patterns::Patterns;
use crate::connection::Client;
use crate::{Error, glob};

/// The time that the patterns of one subscriber may take for one channel, in estimated nanoseconds.
pub const MATCH_WORK_MAX: u64 = 5_000_000;
const PATTERN_WORK: u64 = 100;

/// The database of a Ringfort channel, its kind, and the name that Redis clients have for it. `None`: they have no such channel.
#[must_use]
pub fn channel_of(key: &[u8]) -> Option<(u32, Kind, &[u8])> {
    match keys::split(key)? {
        (database, [keys::NAMES, name @ ..]) => Some((database, Kind::Channel, name)),
        (database, [keys::INTERNAL, keys::SHARD_CHANNELS, name @ ..]) => {
            Some((database, Kind::ShardChannel, name))
        }
        _ => None,
    }
}

/// The Ringfort channel to which the words of a call publish.
#[must_use]
pub fn published_channel(database: u32, words: &[Bytes]) -> Option<Bytes> {
    match words {
        [_, name, _] if name.len() > keys::NAME_BYTES_MAX => None,
        [verb, name, _] if verb.eq_ignore_ascii_case(b"publish") => Some(keys::key(database, name)),
        [verb, name, _] if verb.eq_ignore_ascii_case(b"spublish") => {
            Some(keys::shard_channel(database, name))
        }
        _ => None,
    }
}

/// The subscription of a client. Of the client's grants, it keeps only those that can cover one of its channels.
#[must_use]
pub fn subscription(client: &Client, kind: Kind, name: Bytes) -> Subscription {
    let is_pattern = kind == Kind::Pattern;
    let readable = client.grants.as_ref().map(|grants| {
        let start = if is_pattern { glob::literal_prefix(&name) } else { name.to_vec() };
        let may_cover = |prefix: &&Bytes| match channel_of(prefix) {
            Some((_, _, granted)) => {
                start.starts_with(granted) || is_pattern && granted.starts_with(&start)
            }
            None => prefix.starts_with(keys::PREFIX) || keys::PREFIX.starts_with(prefix),
        };
        grants.read.iter().filter(may_cover).cloned().collect()
    });
    let (database, is_limited) = (client.database, readable.is_some());
    Subscription {
        kind: kind.into(),
        name,
        database,
        is_limited,
        readable: readable.unwrap_or_default(),
    }
}

#[derive(Debug, Default)]
pub struct Counts {
    all: BTreeMap<Arc<Subscription>, u64>,
    patterns: Patterns,
}

impl Counts {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// The patterns that may match a channel.
    #[must_use]
    pub fn candidates(&self, channel: &[u8]) -> Vec<Bytes> {
        self.patterns.candidates(channel)
    }

    /// Counts the deliveries of a message to a Ringfort channel. Once `work` is large, each candidate counts without a match.
    pub fn receivers(&self, key: &[u8], work: &mut u64) -> u64 {
        let Some((database, kind, channel)) = channel_of(key).filter(|_| !self.is_empty()) else {
            return 0;
        };
        let key = keys::key(database, channel);
        let count = |kind: Kind, name: Bytes| {
            self.count(kind, &name, |it| {
                !it.is_limited || it.readable.iter().any(|prefix| key.starts_with(prefix))
            })
        };
        let mut sum = count(kind, Bytes::copy_from_slice(channel));
        if kind == Kind::ShardChannel {
            return sum;
        }
        for pattern in self.candidates(channel) {
            *work += PATTERN_WORK;
            let is_match = glob::matches(&pattern, channel, |more| {
                *work += more;
                if *work <= MATCH_WORK_MAX { Ok(()) } else { Err(Error::Limit(String::new())) }
            });
            sum += if is_match == Ok(false) { 0 } else { count(Kind::Pattern, pattern) };
        }
        sum
    }

    /// Counts the subscribers of a channel that the caller can see.
    #[must_use]
    pub fn subscribers(&self, kind: Kind, channel: &Bytes, caller: &Client) -> u64 {
        self.count(kind, channel, |it| sees(caller, it))
    }

    /// The channels or patterns that have a subscriber which the caller can see. A name can appear several times.
    pub fn names<'a>(&'a self, kind: Kind, caller: &'a Client) -> impl Iterator<Item = &'a Bytes> {
        let all = self.from(kind, Bytes::new()).map(|(subscription, _)| subscription);
        all.filter(|it| sees(caller, it)).map(|it| &it.name)
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn get(&self, subscription: &Subscription) -> u64 {
        self.all.get(subscription).copied().unwrap_or_default()
    }

    pub(super) fn set(&mut self, subscription: &Arc<Subscription>, count: u64) {
        let (is_pattern, name) = (subscription.kind() == Kind::Pattern, &subscription.name);
        match count {
            0 => self.all.remove(subscription),
            _ => self.all.insert(Arc::clone(subscription), count),
        };
        match (is_pattern, count) {
            (true, 1..) => self.patterns.insert(name),
            (true, 0) if self.count(Kind::Pattern, name, |_| true) == 0 => {
                self.patterns.remove(name);
            }
            _ => {}
        }
    }

    fn count(&self, kind: Kind, name: &Bytes, counts: impl Fn(&Subscription) -> bool) -> u64 {
        let all = self.from(kind, name.clone()).take_while(|(it, _)| it.name == *name);
        all.filter(|(it, _)| counts(it)).fold(0, |sum, (_, count)| sum.saturating_add(count))
    }

    /// The channels or the patterns from a name on.
    fn from(&self, kind: Kind, name: Bytes) -> impl Iterator<Item = (&Subscription, u64)> {
        let first = Subscription { kind: kind.into(), name, ..Subscription::default() };
        let all = self.all.range::<Subscription, _>(first..).map(|(it, count)| (&**it, *count));
        all.take_while(move |(it, _)| it.kind() == kind)
    }
}

/// The caller sees a subscriber if the caller may read the name in that subscriber's database.
fn sees(caller: &Client, subscription: &Subscription) -> bool {
    caller.grants.is_none()
        || caller.may_read(&keys::key(subscription.database, &subscription.name))
}
