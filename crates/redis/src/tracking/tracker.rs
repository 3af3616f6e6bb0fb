//! The tracking of one node: its connections, and the feeds of the databases in which they may have cached keys.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringfort_request::{Expected, HistoryRead, RequestResult};
use ringfort_types::Monotonic;

use super::feed::{Feed, FeedRead, News, SentRead};
use super::mail::{Hearing, Mail};
use super::options::Options;
use super::recent::Recent;
use super::table::{ENTRY_BYTES, MEMBER_BYTES, Member, Table};
use crate::connection::Client;
use crate::error::{Error, Result};
use crate::guard::TrackingGuard;
use crate::reply::Protocol;

/// The reply to `REDIRECT` if the id names no connection of the same user.
pub const UNKNOWN_RECEIVER: Error =
    Error::of("ERR The client ID you want redirect to does not exist");

/// The size of a feed's page. Pages are smaller if many connections broadcast, because each change then costs a step for each of them.
const PAGE_BYTES_MAX: u64 = 256 << 10;
const PAGE_BYTES_MIN: u64 = 2 << 10;
const BROADCASTERS_OF_FULL_PAGES: u64 = 64;
/// The memory that a connection's use of a feed takes.
const USE_BYTES: usize = 32;

/// The state of a tracker, and its counters since its start.
#[derive(Clone, Copy, Debug, Default)]
pub struct TrackingStats {
    /// Connections with tracking on.
    pub connections: u64,
    /// Each key counts once for each connection that tracks it.
    pub keys: u64,
    pub prefixes: u64,
    pub bytes: u64,
    /// Invalidations that were sent: of one key, and of all keys.
    pub invalidations: u64,
    pub flushes: u64,
    /// Keys that were invalidated for lack of memory.
    pub evicted: u64,
    /// Times that a feed had a gap or was silent.
    pub gaps: u64,
}

#[derive(Debug, Default)]
pub struct Tracker {
    pub(super) table: Table,
    /// The feed of each database, with the connections that need it.
    pub(super) feeds: BTreeMap<u32, (Feed, BTreeSet<u64>)>,
    pub(super) recent: Recent,
    /// The number of the last read of any feed.
    pub(super) last_read: u64,
    /// Whether [`Self::poll`] may return a read now.
    pub(super) has_work: bool,
    prefix_bytes: usize,
    broadcasters: u64,
    stats: TrackingStats,
    /// The guard that a mutant lacks.
    pub without: Option<TrackingGuard>,
}

/// For connections.
impl Tracker {
    /// Lets a connection get invalidations, its own or those of others. It has to [leave](Self::leave) in the end.
    pub fn enrol(&mut self, id: u64, client: &Client) {
        let client = Client { tracking: None, ..client.clone() };
        self.table.members.entry(id).or_insert_with(|| Member { client, ..Member::default() });
    }

    /// Turns the tracking of an enrolled connection on or off, or changes its options.
    ///
    /// # Errors
    /// The receiver is no enrolled connection of the same user, or there is no memory for the prefixes.
    pub fn configure(&mut self, id: u64, options: Option<&Options>) -> Result<()> {
        let Some(member) = self.table.members.get(&id) else { return Ok(()) };
        let receiver = options.map(|it| it.redirect.unwrap_or(id));
        let user_of = |id| self.table.members.get(&id).map(|it| &it.client.user);
        if receiver.is_some_and(|receiver| user_of(receiver) != user_of(id)) {
            return Err(UNKNOWN_RECEIVER);
        }
        let old = Vec::from_iter(member.prefixes().cloned());
        let new = Vec::from_iter(options.iter().flat_map(|it| &it.prefixes).cloned());
        let bytes_of =
            |all: &[Bytes]| all.iter().map(|it| 2 * ENTRY_BYTES + it.len()).sum::<usize>();
        let prefix_bytes = self.prefix_bytes + bytes_of(&new) - bytes_of(&old);
        if prefix_bytes > self.prefix_bytes.max(self.table.bytes_max / 2) {
            return Err(Error::of("OOM this node has no memory for further tracked prefixes"));
        }
        self.prefix_bytes = prefix_bytes;
        self.broadcasters =
            self.broadcasters + u64::from(!new.is_empty()) - u64::from(!old.is_empty());
        old.into_iter().for_each(|it| remove_from(&mut self.table.prefixes, &it, id));
        new.into_iter().for_each(|it| _ = self.table.prefixes.entry(it).or_default().insert(id));
        self.set_receiver(id, receiver);
        if options.is_none() {
            self.stop(id);
        }
        self.table.members.entry(id).and_modify(|member| {
            let was_on = member.client.tracking.is_some();
            self.stats.connections =
                self.stats.connections + u64::from(options.is_some()) - u64::from(was_on);
            member.client.tracking = options.cloned().map(Box::new);
        });
        Ok(())
    }

    fn set_receiver(&mut self, id: u64, receiver: Option<u64>) {
        let members = &mut self.table.members;
        let old = members.get_mut(&id).and_then(|it| std::mem::replace(&mut it.receiver, receiver));
        if let Some(old) = old.and_then(|old| members.get_mut(&old)) {
            old.senders.remove(&id);
        }
        if let Some(new) = receiver.filter(|new| *new != id).and_then(|new| members.get_mut(&new)) {
            new.senders.insert(id);
        }
    }

    /// Frees what only the tracking of a connection has needed.
    fn stop(&mut self, id: u64) {
        self.table.forget(id);
        self.table.end_write(id, &[]);
        let Some(member) = self.table.members.get_mut(&id) else { return };
        for database in std::mem::take(&mut member.databases) {
            let is_unused =
                |(_, users): &mut (Feed, BTreeSet<u64>)| users.remove(&id) && users.is_empty();
            if self.feeds.get_mut(&database).is_some_and(is_unused) {
                self.feeds.remove(&database);
            }
        }
        if self.feeds.is_empty() {
            self.recent.clear();
        }
        let has_only_own_mail = member.senders.is_empty();
        self.table.post(has_only_own_mail.then_some(id), |mail| *mail = Mail::default());
    }

    /// Notes a connection's present user and grants. Returns whether the connection has to be closed, because it is one end of a
    /// redirection and has become another user.
    #[must_use]
    pub fn update(&mut self, id: u64, client: &Client) -> bool {
        let Some(member) = self.table.members.get_mut(&id) else { return false };
        let is_other_user = member.client.user != client.user;
        if !is_other_user && member.client.grants == client.grants {
            return false;
        }
        let is_redirected =
            member.receiver.is_some_and(|it| it != id) || !member.senders.is_empty();
        if is_other_user && is_redirected {
            self.leave(id);
            return true;
        }
        member.client.user.clone_from(&client.user);
        member.client.grants.clone_from(&client.grants);
        member.has_new_grants =
            member.prefixes().next().is_some() && !member.databases.contains(&client.database);
        self.invalidate_any(id);
        false
    }

    /// A connection has closed. Another connection that got its invalidations learns that no further ones will come.
    pub fn leave(&mut self, id: u64) {
        self.invalidate_any(id);
        let senders = self.table.members.get_mut(&id).map(|it| std::mem::take(&mut it.senders));
        for sender in senders.into_iter().flatten() {
            self.set_receiver(sender, None);
            self.table.forget(sender);
            self.table.post(Some(sender), |mail| mail.broken = Some(id));
        }
        self.configure(id, None).expect("tracking can always be turned off");
        if let Some(turn) = self.table.members.remove(&id).and_then(|left| left.turn) {
            self.end_turn(turn);
        }
    }

    /// Invalidates everything, if the connection may have cached anything.
    fn invalidate_any(&mut self, id: u64) {
        let may_cache = |it: &Member| it.databases.iter().any(|database| it.may_cache(*database));
        if self.table.members.get(&id).is_some_and(may_cache) {
            self.table.invalidate_all(id);
        }
    }

    /// Whether the connection that got this connection's invalidations has closed.
    #[must_use]
    pub fn is_broken(&self, id: u64) -> bool {
        let member = self.table.members.get(&id);
        member.is_some_and(|it| it.client.tracking.is_some() && it.receiver.is_none())
    }

    /// The connections that have got mail since the last call. Each of them needs a [turn](Self::begin_turn).
    pub fn take_woken(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.table.turns.woken)
    }

    /// Begins the turn of a woken connection. The host then sends as much mail as the connection can take without waiting, and
    /// [ends](Self::end_turn) the turn. The rest of the mail follows as soon as possible, without a further turn.
    pub fn begin_turn(&mut self, id: u64) -> Option<u64> {
        self.table.members.get_mut(&id)?.turn.take()
    }

    pub fn end_turn(&mut self, turn: u64) {
        self.table.turns.open.remove(&turn);
    }

    #[must_use]
    pub fn has_mail(&self, id: u64) -> bool {
        self.table.members.get(&id).is_some_and(|member| !member.mail.is_empty())
    }

    /// Appends a piece of a connection's mail to its output, which has to end with a whole reply. Returns whether the connection can
    /// take a further piece.
    pub fn take_mail(&mut self, id: u64, hearing: Hearing, out: &mut Vec<u8>) -> bool {
        let can_hear = hearing.protocol == Protocol::Resp3 || hearing.is_subscribed;
        let Some(Member { mail, client, .. }) =
            self.table.members.get_mut(&id).filter(|_| can_hear)
        else {
            return false;
        };
        self.table.bytes -= mail.bytes;
        let (keys, is_all) = mail.take(hearing, |key| client.may_read(key), out);
        self.table.bytes += mail.bytes;
        self.stats.invalidations += keys as u64;
        self.stats.flushes += u64::from(is_all);
        !mail.is_empty()
    }
}

/// For the task that runs the feeds.
impl Tracker {
    /// Limits the memory of the tracked keys and of the mail. Prefixes may take half as much again.
    pub fn set_limit(&mut self, bytes: usize) {
        self.table.bytes_max = bytes;
        self.table.shed();
    }

    /// Whether a read has become due since the last call.
    pub fn take_has_work(&mut self) -> bool {
        std::mem::take(&mut self.has_work)
    }

    /// Whether the writes of a database need a [barrier](Self::barrier).
    #[must_use]
    pub fn has_feed(&self, database: u32) -> bool {
        self.feeds.contains_key(&database)
    }

    #[must_use]
    pub fn has_feeds(&self) -> bool {
        !self.feeds.is_empty()
    }

    pub fn fed_databases(&self) -> impl Iterator<Item = u32> {
        self.feeds.keys().copied()
    }

    /// Returns the reads that are due. While there are feeds, the host also has to call this several times a second.
    pub fn poll(&mut self, now: Monotonic, shards: u32) -> Vec<FeedRead> {
        let silent = self.feeds.iter().filter(|(_, (feed, _))| feed.is_silent(now));
        for database in Vec::from_iter(silent.map(|(database, _)| *database)) {
            self.handle_gap(now, database);
        }
        let bytes_max = PAGE_BYTES_MAX * BROADCASTERS_OF_FULL_PAGES / self.broadcasters.max(1);
        let bytes_max = bytes_max.clamp(PAGE_BYTES_MIN, PAGE_BYTES_MAX);
        let reads = self.feeds.iter_mut().filter_map(|(&database, (feed, _))| {
            let sent = SentRead { database, number: self.last_read + 1, at: now };
            feed.poll(sent, shards, bytes_max).inspect(|_| self.last_read += 1)
        });
        reads.collect()
    }

    /// Handles the result of a [`FeedRead`]. The host then polls again.
    pub fn handle_result(&mut self, now: Monotonic, sent: SentRead, result: RequestResult) {
        let Some((feed, _)) = self.feeds.get_mut(&sent.database) else { return };
        match feed.handle_result(now, sent, Expected::<HistoryRead>::default().answer(result)) {
            News::None => {}
            News::Opened(has_failed) => {
                // The reads that are under way have an earlier number.
                self.recent.add(b"");
                feed.since = self.recent.last;
                if has_failed {
                    self.invalidate_database(sent.database);
                }
            }
            News::Changes(changes) => {
                for change in changes {
                    self.recent.add(&change.key);
                    self.table.handle_change(sent.database, &change.key);
                    self.table.shed();
                }
            }
            News::Gap => self.handle_gap(now, sent.database),
        }
    }

    /// Invalidates everything in a database whose feed may lack a change, and begins that feed again.
    pub fn handle_gap(&mut self, now: Monotonic, database: u32) {
        let Some((feed, _)) = self.feeds.get_mut(&database) else { return };
        self.stats.gaps += u64::from(feed.is_open());
        feed.fail(now);
        self.invalidate_database(database);
    }

    pub(super) fn invalidate_database(&mut self, database: u32) {
        let feed = self.feeds.get(&database).filter(|_| self.has(TrackingGuard::GapsInvalidate));
        for id in feed.iter().flat_map(|(_, users)| users) {
            if self.table.members[id].may_cache(database) {
                self.table.invalidate_all(*id);
            }
        }
    }

    pub(super) fn has(&self, guard: TrackingGuard) -> bool {
        !cfg!(debug_assertions) || self.without != Some(guard)
    }

    #[must_use]
    pub fn stats(&self) -> TrackingStats {
        let Table { members, holders, prefixes, bytes, evicted, .. } = &self.table;
        let uses: usize = self.feeds.values().map(|(_, users)| users.len()).sum();
        let fixed = MEMBER_BYTES * members.len() + USE_BYTES * uses + self.prefix_bytes;
        TrackingStats {
            keys: holders.len() as u64,
            prefixes: prefixes.len() as u64,
            bytes: (bytes + fixed + self.recent.bytes()) as u64,
            evicted: *evicted,
            ..self.stats
        }
    }
}

fn remove_from(all: &mut BTreeMap<Bytes, BTreeSet<u64>>, prefix: &Bytes, id: u64) {
    if all.get_mut(prefix).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
        all.remove(prefix);
    }
}
