//! The subscribers of a node, with their channels, patterns and mailboxes. A subscriber is known by the id of its connection.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ringfort_api::Budget;
use ringfort_listener::log_throttle::LogThrottle;
use ringfort_redis::{Error, Result, connection, glob};
use ringfort_request::redis::keys;
use tokio::sync::Notify;

use super::mailbox::{Content, Letter, Mailbox, Total, channel_of};
use crate::metrics::redis::PubSubMetrics;

/// The memory of a subscription besides its name.
const SUBSCRIPTION_BYTES: usize = 256;
const PATTERNS_MAX: usize = 4096;
/// The time that the patterns of one subscriber may take for one channel, in estimated nanoseconds.
const MATCH_WORK_MAX: u64 = 5_000_000;
const PATTERN_WORK: u64 = 20;

static DROPPED: LogThrottle = LogThrottle::new();

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Channel = 0,
    Pattern = 1,
}

/// The ways in which other tasks and threads wake a connection.
#[derive(Default)]
pub(crate) struct Signals {
    /// The connection may have to close, or to check its credentials.
    pub(crate) wake: Notify,
    /// The connection's mailbox is not empty.
    pub(crate) mail: Notify,
}

#[derive(Default)]
struct Subscriber {
    client: connection::Client,
    signals: Arc<Signals>,
    /// By [`Kind`].
    names: [BTreeSet<Bytes>; 2],
    name_bytes: usize,
    mailbox: Mailbox,
}

impl Subscriber {
    /// The patterns that match a channel. `None`: the patterns take too long.
    fn matching(&self, channel: &[u8], work: &mut u64) -> Option<Vec<Bytes>> {
        let (mut found, limit) = (Vec::new(), *work + MATCH_WORK_MAX);
        for pattern in &self.names[Kind::Pattern as usize] {
            *work += PATTERN_WORK;
            let is_match = glob::matches(pattern, channel, |more| {
                *work += more;
                if *work <= limit { Ok(()) } else { Err(Error::Limit(String::new())) }
            });
            found.extend(is_match.ok()?.then(|| pattern.clone()));
        }
        Some(found)
    }

    fn post(&mut self, content: &Arc<Content>, pattern: Option<Bytes>, total: &mut Total) {
        let (content, protocol) = (Arc::clone(content), self.client.protocol);
        self.mailbox.push(Letter { content, pattern, protocol }, total);
        self.signals.mail.notify_one();
    }
}

/// A message that has reached the subscribers of its channel, and the subscribers of patterns whose ids are below `next`.
pub(super) struct Delivery {
    key: Bytes,
    content: Arc<Content>,
    next: u64,
}

#[derive(Default)]
pub(crate) struct Subscribers {
    /// Whether the relay has a position in the history of every shard.
    pub(super) is_open: bool,
    all: BTreeMap<u64, Subscriber>,
    /// The subscribers of each name, by [`Kind`].
    by_name: [BTreeMap<Bytes, BTreeSet<u64>>; 2],
    with_patterns: BTreeSet<u64>,
    name_bytes: usize,
    queued: Total,
    messages: u64,
    dropped: u64,
}

/// For connections.
impl Subscribers {
    /// Gives a connection a mailbox, unless the connection has one.
    pub(crate) fn join(&mut self, id: u64, signals: &Arc<Signals>) {
        self.all.entry(id).or_default().signals = Arc::clone(signals);
    }

    pub(crate) fn leave(&mut self, id: u64) {
        self.unsubscribe_all(id);
        if let Some(left) = self.all.remove(&id) {
            left.mailbox.discard(&mut self.queued);
        }
    }

    pub(crate) fn contains(&self, id: u64) -> bool {
        self.all.contains_key(&id)
    }

    /// Notes a subscriber's present grants, database and protocol.
    pub(crate) fn update(&mut self, id: u64, client: &connection::Client) {
        self.all.entry(id).and_modify(|own| own.client = client.clone());
    }

    /// Checks that a connection may add these subscriptions. One connection gets half of `bytes_max`. Subscriptions reserve nothing
    /// in a [`Budget`], because they last, and the largest requests need nearly all of a small budget.
    pub(crate) fn check(
        &self,
        id: u64,
        kind: Kind,
        names: &[Bytes],
        bytes_max: usize,
    ) -> Result<()> {
        let own = self.all.get(&id);
        let is_new = |name: &&Bytes| own.is_none_or(|it| !it.names[kind as usize].contains(*name));
        let new = || names.iter().filter(is_new);
        let bytes: usize = new().map(|name| SUBSCRIPTION_BYTES + name.len()).sum();
        let error = if names.iter().any(|name| name.len() > keys::NAME_BYTES_MAX) {
            format!("ERR a channel or pattern may have at most {} bytes", keys::NAME_BYTES_MAX)
        } else if kind == Kind::Pattern
            && self.counts(id)[kind as usize] + new().count() > PATTERNS_MAX
        {
            format!("ERR a connection may subscribe to at most {PATTERNS_MAX} patterns")
        } else if self.name_bytes + bytes > bytes_max
            || own.map_or(0, |own| own.name_bytes) + bytes > bytes_max / 2
        {
            "OOM the subscriptions of this connection or node exceed their share of limits.inflight_bytes".into()
        } else {
            return Ok(());
        };
        Err(error.into())
    }

    pub(crate) fn subscribe(&mut self, id: u64, kind: Kind, name: &[u8]) {
        let Some(own) = self.all.get_mut(&id) else { return };
        // A slice would keep the whole input buffer alive.
        let (name, bytes) = (Bytes::copy_from_slice(name), SUBSCRIPTION_BYTES + name.len());
        if self.by_name[kind as usize].entry(name.clone()).or_default().insert(id) {
            own.names[kind as usize].insert(name);
            own.name_bytes += bytes;
            self.name_bytes += bytes;
            self.with_patterns.extend((kind == Kind::Pattern).then_some(id));
        }
    }

    pub(crate) fn unsubscribe(&mut self, id: u64, kind: Kind, name: &[u8]) {
        let Some(own) = self.all.get_mut(&id) else { return };
        let Some(_) = own.names[kind as usize].take(name) else { return };
        own.name_bytes -= SUBSCRIPTION_BYTES + name.len();
        self.name_bytes -= SUBSCRIPTION_BYTES + name.len();
        let by_name = &mut self.by_name[kind as usize];
        if by_name.get_mut(name).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
            by_name.remove(name);
        }
        if own.names[Kind::Pattern as usize].is_empty() {
            self.with_patterns.remove(&id);
        }
    }

    pub(crate) fn unsubscribe_all(&mut self, id: u64) {
        for kind in [Kind::Channel, Kind::Pattern] {
            self.names(id, kind).iter().for_each(|name| self.unsubscribe(id, kind, name));
        }
    }

    /// Adds encoded replies to a mailbox.
    pub(crate) fn post_replies(&mut self, id: u64, replies: Vec<u8>, budget: &Budget) {
        let Some(own) = self.all.get_mut(&id).filter(|_| !replies.is_empty()) else { return };
        let content = Content::new(None, replies.into_boxed_slice().into(), budget);
        self.queued.hold(&content);
        own.post(&content, None, &mut self.queued);
    }

    /// The next bytes of a mailbox. `None`: the subscriber has been dropped.
    pub(crate) fn take(&mut self, id: u64) -> Option<Vec<u8>> {
        self.all.get_mut(&id).map(|own| own.mailbox.take(&own.client, &mut self.queued))
    }
}

/// Figures.
impl Subscribers {
    pub(crate) fn names(&self, id: u64, kind: Kind) -> Vec<Bytes> {
        self.all.get(&id).iter().flat_map(|own| own.names[kind as usize].iter().cloned()).collect()
    }

    /// The numbers of a connection's channels and patterns.
    pub(crate) fn counts(&self, id: u64) -> [usize; 2] {
        self.all.get(&id).map_or([0; 2], |own| own.names.each_ref().map(BTreeSet::len))
    }

    /// The number and the size of the messages and replies that wait for a connection.
    pub(crate) fn backlog(&self, id: u64) -> (usize, usize) {
        self.all.get(&id).map_or((0, 0), |own| (own.mailbox.len(), own.mailbox.bytes))
    }

    /// The channels or patterns that have subscribers, of which the caller can see at least one.
    pub(crate) fn visible(&self, kind: Kind, caller: &connection::Client) -> Vec<Bytes> {
        let names = self.by_name[kind as usize].keys();
        let is_visible =
            |name: &&Bytes| caller.grants.is_none() || self.count(kind, name, caller) > 0;
        names.filter(is_visible).cloned().collect()
    }

    /// Counts the subscribers of a name. The caller sees a subscriber if the caller may read the name in that subscriber's database.
    pub(crate) fn count(&self, kind: Kind, name: &[u8], caller: &connection::Client) -> usize {
        let all = self.of(kind, name);
        all.filter(|one| {
            caller.grants.is_none() || caller.may_read(&keys::key(one.client.database, name))
        })
        .count()
    }

    /// Counts the deliveries of a message to a Ringfort channel. Once `work` is large, each subscriber of patterns counts without a match.
    pub(crate) fn receivers(&self, key: &[u8], work: &mut u64) -> usize {
        let Some(channel) = channel_of(key) else { return 0 };
        let may_read = |one: &&Subscriber| one.client.may_read(key);
        let mut count = self.of(Kind::Channel, channel).filter(may_read).count();
        for one in self.with_patterns.iter().filter_map(|id| self.all.get(id)).filter(may_read) {
            let matching = if *work < MATCH_WORK_MAX { one.matching(channel, work) } else { None };
            count += matching.map_or(1, |patterns| patterns.len());
        }
        count
    }

    pub(crate) fn metrics(&self) -> PubSubMetrics {
        let [channels, patterns] = self.by_name.each_ref().map(|names| names.len() as u64);
        PubSubMetrics {
            subscribers: self.all.len() as u64,
            channels,
            patterns,
            queued_bytes: self.queued.0 as u64,
            messages: self.messages,
            dropped: self.dropped,
        }
    }

    /// The memory of all mailboxes.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.queued.0
    }

    fn of(&self, kind: Kind, name: &[u8]) -> impl Iterator<Item = &Subscriber> {
        self.by_name[kind as usize]
            .get(name)
            .into_iter()
            .flatten()
            .filter_map(|id| self.all.get(id))
    }
}

/// For the relay.
impl Subscribers {
    /// Posts a message to the subscribers of its channel. `None`: no subscriber can want the message.
    pub(super) fn begin(
        &mut self,
        key: &[u8],
        payload: &[u8],
        budget: &Budget,
    ) -> Option<Delivery> {
        let ids = self.by_name[Kind::Channel as usize].get(channel_of(key)?);
        if ids.is_none() && self.with_patterns.is_empty() {
            return None;
        }
        let key = Bytes::copy_from_slice(key);
        let content = Content::new(Some(key.clone()), Bytes::copy_from_slice(payload), budget);
        self.queued.hold(&content);
        for id in ids.into_iter().flatten() {
            self.all.entry(*id).and_modify(|one| one.post(&content, None, &mut self.queued));
            self.messages += 1;
        }
        Some(Delivery { key, content, next: 0 })
    }

    /// Posts a message to the next subscriber of patterns. `None`: the delivery is complete.
    pub(super) fn advance(&mut self, delivery: Delivery) -> Option<Delivery> {
        let Some(&id) = self.with_patterns.range(delivery.next..).next() else {
            self.queued.release(delivery.content);
            return None;
        };
        let one = self.all.get_mut(&id).expect("a subscriber with patterns is listed");
        if let Some(patterns) = one.matching(channel_of(&delivery.key).unwrap_or_default(), &mut 0)
        {
            self.messages += patterns.len() as u64;
            for pattern in patterns {
                one.post(&delivery.content, Some(pattern), &mut self.queued);
            }
        } else {
            self.drop_one(
                id,
                "its patterns take more than 5 ms for one message: use simpler patterns",
            );
        }
        Some(Delivery { next: id + 1, ..delivery })
    }

    /// Drops the subscribers that are furthest behind, until the mailboxes have at most so many bytes. Stops at a subscriber that has taken
    /// something within `stalled_min`.
    pub(super) fn shed(&mut self, bytes_max: usize, stalled_min: Duration) {
        let mut behind =
            BTreeSet::from_iter(self.all.iter().map(|(id, one)| (one.mailbox.bytes, *id)));
        while self.queued.0 > bytes_max
            && let Some((1.., id)) = behind.pop_last()
            && self.all[&id].mailbox.stalled() >= stalled_min
        {
            self.drop_one(id, "it reads its messages too slowly");
        }
    }

    /// The watch has ended.
    pub(super) fn close(&mut self, why: &str) {
        self.is_open = false;
        while let Some(&id) = self.all.keys().next() {
            self.drop_one(id, why);
        }
    }

    fn drop_one(&mut self, id: u64, why: &str) {
        if let Some(suppressed) = DROPPED.due(Instant::now()) {
            tracing::warn!(suppressed, id, "the connection of a Redis subscriber is closed: {why}");
        }
        self.all.entry(id).and_modify(|one| one.signals.wake.notify_one());
        self.dropped += 1;
        self.leave(id);
    }
}
