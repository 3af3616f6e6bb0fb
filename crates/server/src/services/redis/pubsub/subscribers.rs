//! The subscribers of a node, with their channels, patterns and mailboxes. A subscriber is known by the id of its connection.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ringfort_api::Budget;
use ringfort_listener::log_throttle::LogThrottle;
use ringfort_redis::pubsub::{MATCH_WORK_MAX, Peers, subscription};
use ringfort_redis::{Error, Result, connection, glob};
use ringfort_request::redis::keys;
use tokio::sync::Notify;

use crate::services::redis::signal::Signal;

use super::Kind;
use super::held::Name;
use super::mailbox::{Content, Letter, Mailbox, Origin, Total};
use crate::metrics::redis::PubSubMetrics;

/// The memory of a subscription besides its name.
const SUBSCRIPTION_BYTES: usize = 256;
const PATTERNS_MAX: usize = 4096;
/// A pattern that takes less time for a channel is charged to no subscriber, in estimated nanoseconds.
const CHEAP_WORK: u64 = MATCH_WORK_MAX / PATTERNS_MAX as u64;

static DROPPED: LogThrottle = LogThrottle::new();

/// The ways in which other tasks and threads wake a connection.
#[derive(Default)]
pub(crate) struct Signals {
    /// The connection may have to close, or to check its credentials.
    pub(crate) wake: Signal,
    /// The connection's mailbox is not empty.
    pub(crate) mail: Signal,
    /// The connection has invalidations.
    pub(crate) invalidated: Signal,
}

#[derive(Default)]
struct Subscriber {
    client: connection::Client,
    signals: Arc<Signals>,
    /// By [`Kind`].
    names: [BTreeSet<Bytes>; 3],
    name_bytes: usize,
    mailbox: Mailbox,
}

impl Subscriber {
    fn post(&mut self, content: &Arc<Content>, pattern: Option<Bytes>, total: &mut Total) {
        let (content, protocol) = (Arc::clone(content), self.client.protocol);
        self.mailbox.push(Letter { content, pattern, protocol }, total);
        self.signals.mail.raise();
    }
}

/// A message that has reached the subscribers of its channel.
pub(super) struct Delivery {
    channel: Bytes,
    content: Arc<Content>,
    /// The patterns that may match, and have not been tried. The last one is next.
    patterns: Vec<Bytes>,
    /// The time that the patterns of each subscriber have taken.
    work: BTreeMap<u64, u64>,
}

/// The subscribers whose barriers wait for the same questions to the leaders.
#[derive(Default)]
pub(super) struct Round {
    number: u64,
    ids: BTreeSet<u64>,
}

pub(crate) struct Subscribers {
    /// Whether the relay has a position in the history of every shard.
    pub(super) is_open: bool,
    /// The subscriptions of all nodes. The part of this node always agrees with `all`.
    pub(super) peers: Peers,
    /// Wakes the task that sends notes, and how many turns that task has had.
    has_news: Arc<Notify>,
    pub(super) turns: u64,
    all: BTreeMap<u64, Subscriber>,
    /// The subscribers of each name, by [`Kind`]. A subscription that has ended stays here while the confirmation of its end is held.
    by_name: [BTreeMap<Bytes, BTreeSet<u64>>; 3],
    /// The patterns among those ended subscriptions, which `peers` no longer has.
    ending_patterns: BTreeSet<(Bytes, u64)>,
    /// The next round of barriers, and the signal that asks for that round.
    round: Round,
    pub(super) has_barrier: Arc<Notify>,
    name_bytes: usize,
    queued: Total,
    messages: u64,
    dropped: u64,
}

/// For connections.
impl Subscribers {
    pub(super) fn new(peers: Peers, has_news: Arc<Notify>) -> Self {
        Self {
            is_open: false,
            peers,
            has_news,
            turns: 0,
            all: BTreeMap::new(),
            by_name: Default::default(),
            ending_patterns: BTreeSet::new(),
            round: Round::default(),
            has_barrier: Arc::default(),
            name_bytes: 0,
            queued: Total::default(),
            messages: 0,
            dropped: 0,
        }
    }

    /// Gives a connection a mailbox, unless the connection has one.
    pub(crate) fn join(&mut self, id: u64, signals: &Arc<Signals>) {
        self.all.entry(id).or_default().signals = Arc::clone(signals);
    }

    pub(crate) fn leave(&mut self, id: u64) {
        self.round.ids.remove(&id);
        self.release(id, u64::MAX);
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
        let Some(own) = self.all.get_mut(&id) else { return };
        let before = std::mem::replace(&mut own.client, client.clone());
        if (before.database, &before.grants) != (client.database, &client.grants) {
            for (kind, names) in Kind::ALL.into_iter().zip(&own.names) {
                for name in names {
                    self.peers.add(subscription(client, kind, name.clone()), 1);
                    self.peers.add(subscription(&before, kind, name.clone()), -1);
                }
            }
            self.has_news.notify_one();
        }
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
            own.name_bytes += bytes;
            self.name_bytes += bytes;
        }
        if own.names[kind as usize].insert(name.clone()) {
            own.mailbox.add_change((kind, name.clone()), true, &mut self.queued);
            self.peers.add(subscription(&own.client, kind, name), 1);
            self.has_news.notify_one();
        }
    }

    pub(crate) fn unsubscribe(&mut self, id: u64, kind: Kind, name: &[u8]) {
        let Some(own) = self.all.get_mut(&id) else { return };
        let Some(taken) = own.names[kind as usize].take(name) else { return };
        own.mailbox.add_change((kind, taken.clone()), false, &mut self.queued);
        self.ending_patterns.extend((kind == Kind::Pattern).then(|| (taken.clone(), id)));
        self.peers.add(subscription(&own.client, kind, taken.clone()), -1);
        self.has_news.notify_one();
        self.finish_change(id, &(kind, taken));
    }

    pub(crate) fn unsubscribe_all(&mut self, id: u64) {
        for kind in Kind::ALL {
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

/// Barriers.
impl Subscribers {
    /// Holds a subscriber's further replies until the messages that are committed now are in its mailbox.
    pub(crate) fn add_barrier(&mut self, id: u64) {
        if self.counts(id) != [0; 3]
            && let Some(own) = self.all.get_mut(&id)
        {
            own.mailbox.add_barrier(self.round.number, &mut self.queued);
            self.round.ids.insert(id);
            self.has_barrier.notify_one();
        }
    }

    pub(crate) fn is_held(&self, id: u64) -> bool {
        self.all.get(&id).is_some_and(|own| !own.mailbox.held.is_empty())
    }

    pub(super) fn begin_round(&mut self) -> Round {
        let next = Round { number: self.round.number + 1, ids: BTreeSet::new() };
        std::mem::replace(&mut self.round, next)
    }

    pub(super) fn end_round(&mut self, round: Round) {
        round.ids.into_iter().for_each(|id| self.release(id, round.number));
    }

    fn release(&mut self, id: u64, round: u64) {
        let Some(own) = self.all.get_mut(&id) else { return };
        own.signals.mail.raise();
        let changed = own.mailbox.release(round, &mut self.queued);
        changed.iter().for_each(|name| self.finish_change(id, name));
    }

    /// Stops the messages of a subscription that has ended, once none of its confirmations is held.
    fn finish_change(&mut self, id: u64, changed @ (kind, name): &Name) {
        let own = self.all.get_mut(&id).filter(|own| !own.mailbox.held.has_change(changed));
        let (Some(own), by_name) = (own, &mut self.by_name[*kind as usize]) else { return };
        if *kind == Kind::Pattern {
            self.ending_patterns.remove(&(name.clone(), id));
        }
        if !own.names[*kind as usize].contains(name)
            && let Some(ids) = by_name.get_mut(name)
            && ids.remove(&id)
        {
            own.name_bytes -= SUBSCRIPTION_BYTES + name.len();
            self.name_bytes -= SUBSCRIPTION_BYTES + name.len();
            if ids.is_empty() {
                by_name.remove(name);
            }
        }
    }
}

/// Figures.
impl Subscribers {
    pub(crate) fn names(&self, id: u64, kind: Kind) -> Vec<Bytes> {
        self.all.get(&id).iter().flat_map(|own| own.names[kind as usize].iter().cloned()).collect()
    }

    /// The connections that subscribe to a channel.
    pub(crate) fn of_channel(&self, channel: &[u8]) -> BTreeSet<u64> {
        let ids = self.by_name[Kind::Channel as usize].get(channel).into_iter().flatten().copied();
        ids.filter(|id| self.all[id].names[Kind::Channel as usize].contains(channel)).collect()
    }

    /// The numbers of a connection's subscriptions, by [`Kind`].
    pub(crate) fn counts(&self, id: u64) -> [usize; 3] {
        self.all.get(&id).map_or([0; 3], |own| own.names.each_ref().map(BTreeSet::len))
    }

    /// The number and the size of the messages and replies that wait for a connection.
    pub(crate) fn backlog(&self, id: u64) -> (usize, usize) {
        self.all.get(&id).map_or((0, 0), |own| (own.mailbox.len(), own.mailbox.bytes))
    }

    /// Counts the deliveries of a message to a Ringfort channel on all nodes. The counts of other nodes may lag.
    pub(crate) fn receivers(&self, key: &[u8], work: &mut u64) -> usize {
        let counts = self.peers.all().map(|counts| counts.receivers(key, work));
        counts.fold(0, u64::saturating_add).try_into().unwrap_or(usize::MAX)
    }

    pub(crate) fn metrics(&self) -> PubSubMetrics {
        let [channels, patterns, shard_channels] =
            self.by_name.each_ref().map(|names| names.len() as u64);
        PubSubMetrics {
            subscribers: self.all.len() as u64,
            channels,
            patterns,
            shard_channels,
            queued_bytes: self.queued.0 as u64,
            messages: self.messages,
            dropped: self.dropped,
        }
    }

    /// The memory of all mailboxes.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.queued.0
    }
}

/// For the relay.
impl Subscribers {
    /// Posts a message to the subscribers of its channel. `None`: no subscriber can want the message.
    pub(super) fn begin(
        &mut self,
        origin: Origin,
        payload: &[u8],
        budget: &Budget,
    ) -> Option<Delivery> {
        let channel = origin.channel.clone();
        let (ids, mut patterns) = (self.by_name[origin.kind as usize].get(&channel), Vec::new());
        if origin.kind == Kind::Channel {
            patterns = self.peers.own().candidates(&channel);
            patterns.extend(self.ending_patterns.iter().map(|(pattern, _)| pattern.clone()));
        }
        if ids.is_none() && patterns.is_empty() {
            return None;
        }
        patterns.sort_unstable_by(|one, other| other.cmp(one));
        patterns.dedup();
        let content = Content::new(Some(origin), Bytes::copy_from_slice(payload), budget);
        self.queued.hold(&content);
        for id in ids.into_iter().flatten() {
            self.all.entry(*id).and_modify(|one| one.post(&content, None, &mut self.queued));
            self.messages += 1;
        }
        Some(Delivery { channel, content, patterns, work: BTreeMap::new() })
    }

    /// Posts a message to the subscribers of the next pattern, if that pattern matches. `None`: the delivery is complete.
    pub(super) fn advance(&mut self, mut delivery: Delivery) -> Option<Delivery> {
        let Some(pattern) = delivery.patterns.pop() else {
            self.queued.release(delivery.content);
            return None;
        };
        let Some(ids) = self.by_name[Kind::Pattern as usize].get(&pattern) else {
            return Some(delivery);
        };
        let (mut work, mut too_costly) = (0, Vec::new());
        let is_match = glob::matches(&pattern, &delivery.channel, |more| {
            work += more;
            if work <= MATCH_WORK_MAX { Ok(()) } else { Err(Error::Limit(String::new())) }
        });
        for id in ids.iter().take_while(|_| work > CHEAP_WORK) {
            let total = delivery.work.entry(*id).or_default();
            *total += work;
            too_costly.extend((*total > MATCH_WORK_MAX).then_some(*id));
        }
        for id in ids.iter().take_while(|_| is_match == Ok(true)) {
            let Some(one) = self.all.get_mut(id) else { continue };
            one.post(&delivery.content, Some(pattern.clone()), &mut self.queued);
            self.messages += 1;
        }
        for id in too_costly {
            self.drop_one(
                id,
                "its patterns take more than 5 ms for one message: use simpler patterns",
            );
        }
        Some(delivery)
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
        self.drop_all(why);
    }

    pub(super) fn drop_all(&mut self, why: &str) {
        while let Some(&id) = self.all.keys().next() {
            self.drop_one(id, why);
        }
    }

    fn drop_one(&mut self, id: u64, why: &str) {
        if let Some(suppressed) = DROPPED.due(Instant::now()) {
            tracing::warn!(suppressed, id, "the connection of a Redis subscriber is closed: {why}");
        }
        self.all.entry(id).and_modify(|one| one.signals.wake.raise());
        self.dropped += 1;
        self.leave(id);
    }
}

#[cfg(test)]
mod tests {
    use ringfort_types::{Monotonic, NodeNumber};

    use super::*;

    #[test]
    fn barriers_and_held_changes_count_as_memory_until_they_are_released() {
        let mut all = Subscribers::new(Peers::new(NodeNumber(1), 1, Monotonic(0)), Arc::default());
        let name = [b'n'; 1000];
        for id in [1, 2] {
            all.join(id, &Arc::default());
            all.subscribe(id, Kind::Channel, &name);
        }
        for _ in 0..100 {
            [1, 2].into_iter().for_each(|id| all.add_barrier(id));
            all.unsubscribe(2, Kind::Channel, &name);
            all.subscribe(2, Kind::Channel, &name);
        }
        let [pinging, changing] = [1, 2].map(|id| all.backlog(id).1);
        assert!(pinging >= 100 * 64 && changing >= 100 * name.len(), "{pinging}, {changing}");
        assert_eq!(all.queued_bytes(), pinging + changing);
        all.leave(2);
        let round = all.begin_round();
        all.end_round(round);
        assert_eq!((all.queued_bytes(), all.backlog(1).1), (0, 0));
    }
}
