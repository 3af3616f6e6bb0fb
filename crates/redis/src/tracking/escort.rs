//! Orders the requests of one connection with the invalidations of the node.
//!
//! ```text
//!   is_ready ─▶ begin ─▶ the leader ─▶ end ─▶ the barrier passes ─▶ the reply is in order ─▶ track
//! ```

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use ringfort_request::redis::{Ending, Grants, Program, RedisAnswer, RedisRequest, keys};
use ringfort_types::Monotonic;

use super::feed::Feed;
use super::options::Mode;
use super::table::OwnWrite;
use super::tracker::Tracker;
use super::writes::written_keys;
use crate::command::Command;
use crate::commands;
use crate::connection::Connection;
use crate::guard::TrackingGuard;

/// A write waits at most this long for the turns of connections, and later writes do not wait for those turns again. So a worker that
/// hangs stops no other worker.
pub const TURNS_TIME_MAX: Duration = Duration::from_secs(1);

/// The state of one connection's request.
#[derive(Debug, Default)]
pub struct Escort {
    id: u64,
    /// The number of the last change before the first attempt of the request.
    began: Option<u64>,
    reads: Option<Box<Reads>>,
}

/// The keys of replies that have not left yet.
#[derive(Debug)]
struct Reads {
    database: u32,
    began: u64,
    /// The grants with which the request ran.
    grants: Option<Grants>,
    /// `None`: a script has read unknown keys.
    keys: Option<Vec<Bytes>>,
}

/// What the reply to a write waits for.
#[derive(Debug)]
pub struct Barrier {
    database: u32,
    /// A read of the feed with at least this number has to reach the end of the history.
    read: u64,
    /// The connection, and the keys whose changes it does not hear of.
    own: Option<(u64, Vec<Bytes>)>,
    /// After that read, the turns up to this number have to end, or this time has to pass.
    turns: Option<(u64, Monotonic)>,
}

impl Escort {
    #[must_use]
    pub fn new(id: u64) -> Self {
        Self { id, ..Self::default() }
    }

    /// Opens the feed that a connection with tracking needs. Until this returns true, the host sends neither output nor a request.
    pub fn is_ready(&self, tracker: &mut Tracker, now: Monotonic, connection: &Connection) -> bool {
        let (client, database) = (&connection.client, connection.client.database);
        let broadcasts = client.tracking.as_ref().is_some_and(|it| it.mode == Mode::Broadcast);
        let needs_feed = (broadcasts || connection.tracked_programs().any(|it| it))
            && client.has_grant_in(database);
        let Some(member) = tracker.table.members.get_mut(&self.id).filter(|_| needs_feed) else {
            return true;
        };
        let (feed, users) = tracker.feeds.entry(database).or_insert_with(|| {
            tracker.has_work = true;
            (Feed::new(now, tracker.last_read + 1), BTreeSet::new())
        });
        if member.databases.insert(database) {
            users.insert(self.id);
        }
        let is_ready = feed.is_open() || feed.has_failed();
        // Through other connections, the client may have used its new grants already.
        if is_ready && std::mem::take(&mut member.has_new_grants) {
            tracker.table.invalidate_all(self.id);
        }
        is_ready
    }

    /// A connection with tracking sends an attempt of a request.
    pub fn begin(&mut self, tracker: &mut Tracker, request: &RedisRequest) {
        // After an earlier attempt, the request's own change may have passed already.
        if self.began.is_none()
            && request.reports_writes
            && let Some(member) = tracker.table.members.get_mut(&self.id)
        {
            let mut write = Box::<OwnWrite>::default();
            write.unchanged.extend(written_keys(request).0);
            member.write = Some(write);
        }
        self.began.get_or_insert(tracker.recent.last);
    }

    /// An attempt has ended, and the connection has not got its answer yet. The connection needs no tracking if its request writes.
    pub fn end(
        &mut self,
        tracker: &mut Tracker,
        connection: &Connection,
        request: &RedisRequest,
        answer: Option<&RedisAnswer>,
    ) -> Option<Barrier> {
        let answer = answer.filter(|it| !matches!(it.ending, Some(Ending::Running(()))));
        if let Some(answer) = answer
            && let Some(began) = self.began.take()
            && !request.programs.is_empty()
            && request.database != keys::LIBRARIES
        {
            let keys = read_keys(connection, request, answer);
            let grants = request.grants.clone();
            let reads = Reads { database: request.database, began, grants, keys };
            self.reads = reads.keys.as_ref().is_none_or(|it| !it.is_empty()).then(|| reads.into());
        }
        let mut barrier = answer.and_then(|answer| tracker.barrier(request, answer));
        match (&mut barrier, answer) {
            (Some(barrier), Some(answer)) if request.reports_writes => {
                let written = answer.used_keys.iter().flat_map(|it| &it.written);
                let written = written.map(|name| keys::key(request.database, name));
                barrier.own = Some((self.id, written.collect()));
            }
            _ => tracker.table.end_write(self.id, &[]),
        }
        barrier
    }

    /// Tracks the keys of the last answer. No mail can overtake its replies any more.
    pub fn track(&mut self, tracker: &mut Tracker) {
        let Some(Reads { database, began, grants, keys }) = self.reads.take().map(|it| *it) else {
            return;
        };
        let Some(member) = tracker.table.members.get(&self.id).filter(|it| it.receiver.is_some())
        else {
            return;
        };
        // After a change of the grants, a reply may have a key of which the connection can no longer hear.
        let keys = keys.filter(|_| member.client.grants == grants);
        let Some(mut keys) = keys else { return tracker.table.invalidate_all(self.id) };
        keys.retain(|key| member.client.may_read(key));
        // A broadcast needs no keys in the table. But it may have passed this reply, and is then repeated.
        let broadcasts =
            member.client.tracking.as_ref().is_some_and(|it| it.mode == Mode::Broadcast);
        if broadcasts {
            keys.retain(|key| tracker.table.listeners(database, key).any(|id| id == self.id));
        }
        let feed = tracker.feeds.get(&database).filter(|(_, users)| users.contains(&self.id));
        let is_fed = feed.is_some_and(|(feed, _)| feed.is_open() && feed.since <= began);
        let notices = tracker.has(TrackingGuard::ReadsNoticeChanges);
        for key in keys {
            if !is_fed || notices && tracker.recent.has(&key, began) {
                tracker.table.invalidate(self.id, &key);
            } else if !broadcasts {
                tracker.table.add(self.id, key);
            }
            tracker.table.shed();
        }
    }
}

/// The keys that the tracked programs of an answer have read. `None`: they are unknown.
fn read_keys(
    connection: &Connection,
    request: &RedisRequest,
    answer: &RedisAnswer,
) -> Option<Vec<Bytes>> {
    let has_pieces = matches!(answer.ending, Some(Ending::Pieces(_)));
    let answered = request.programs.iter().take(answer.lengths.len() + usize::from(has_pieces));
    let tracked = answered.zip(connection.tracked_programs()).filter(|(_, is_tracked)| *is_tracked);
    let (mut names, mut has_script) = (Vec::new(), false);
    for call in tracked.flat_map(|(program, _)| Program::calls(program)) {
        let Ok(command) = commands::of_call(call) else { continue };
        has_script |= command.has(Command::IS_SCRIPT);
        if !command.has(Command::IS_SCRIPT | Command::WRITES) {
            names.extend(command.keys_in(call.arguments));
        }
    }
    if has_script {
        names.extend(&answer.used_keys.as_ref().filter(|it| it.has_all_reads)?.read);
    }
    names.retain(|name| name.len() <= keys::NAME_BYTES_MAX);
    Some(names.into_iter().map(|name| keys::key(request.database, name)).collect())
}

impl Tracker {
    /// What the replies of an answer have to wait for, if anything.
    pub fn barrier(&mut self, request: &RedisRequest, answer: &RedisAnswer) -> Option<Barrier> {
        let database = request.database;
        if !request.is_write() || answer.changed_nothing || !self.has_feed(database) {
            return None;
        }
        let (keys, has_others) = written_keys(request);
        let is_tracked = |key| self.table.listeners(database, key).next().is_some();
        if has_others || request.reports_writes || keys.iter().any(is_tracked) {
            return self.barrier_in(database);
        }
        // A read that is under way may still return the earlier value.
        keys.iter().for_each(|key| self.recent.add(key));
        Some(Barrier { database, read: 0, own: None, turns: None })
    }

    /// What the reply to a write has to wait for, if the write may have changed any key of a database, and is in the history.
    pub fn barrier_in(&mut self, database: u32) -> Option<Barrier> {
        let awaits_feed = self.has(TrackingGuard::WritesAwaitTheFeed);
        let (mut read, (feed, _)) = (0, self.feeds.get_mut(&database)?);
        if feed.is_open() && awaits_feed {
            (read, self.has_work) = (self.last_read + 1, true);
            feed.wanted = read;
        } else if feed.has_failed() {
            self.invalidate_database(database);
        }
        Some(Barrier { database, read, own: None, turns: None })
    }

    /// Whether the replies may leave. The host asks again after each poll, and after each turn.
    pub fn passes(&mut self, now: Monotonic, barrier: &mut Barrier) -> bool {
        let feed = self.feeds.get(&barrier.database);
        if feed.is_some_and(|(feed, _)| feed.reached < barrier.read) {
            return false;
        }
        if let Some((id, written)) = barrier.own.take() {
            self.table.end_write(id, &written);
        }
        let turns = &mut self.table.turns;
        let (last, until) = *barrier.turns.get_or_insert((turns.last, now + TURNS_TIME_MAX));
        if now >= until {
            turns.open = turns.open.split_off(&(last + 1));
        }
        feed.is_none() || turns.open.first().is_none_or(|first| *first > last)
    }
}
