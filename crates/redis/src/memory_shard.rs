//! A shard in memory, which runs commands with the code of a node, but without a log or a network.
//!
//! A restore reads the Redis keys of a backup through such a shard, and `redis check` compiles libraries in one. [Tests](crate::testing) use it too.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use ringfort_request::redis::{
    Effect, Listing, Obstacle, RedisAnswer, RedisRequest, Store, Stored, keys,
};
use ringfort_types::limits::{REQUEST_BYTES_MAX_DEFAULT, VALUE_BYTES_MAX_DEFAULT};
use ringfort_types::{Monotonic, ShardTime, Version};

use crate::connection::{Action, Client, Connection, Limits, Sessions};
use crate::{Admission, Leader, Moment, Reply, Round};
use crate::{flush, long, write_back};

/// The keys of all databases.
#[derive(Clone, Debug, Default)]
pub struct MemoryStore {
    pub keys: BTreeMap<Bytes, Stored>,
    /// The messages that were published, each with its channel.
    pub messages: Vec<(Bytes, Bytes)>,
    pub time: ShardTime,
    /// The answer of [`Store::has_copied`].
    pub copies_values: bool,
    revision: u64,
    /// The revision of the last effect on each key.
    touched: BTreeMap<Bytes, Version>,
}

impl MemoryStore {
    pub fn apply(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            self.revision += 1;
            let version = Version(self.revision);
            match effect {
                Effect::Put { key, value, due } => {
                    self.touched.insert(key.clone(), version);
                    self.keys.insert(key, Stored { version, due, value });
                }
                Effect::Patch { key, patch, due } => {
                    assert_eq!(self.keys[&key].version, patch.version);
                    let value = patch.apply(&self.keys[&key].value).expect("the patch fits");
                    self.touched.insert(key.clone(), version);
                    self.keys.insert(key, Stored { version, due, value });
                }
                Effect::Delete { key } => {
                    self.keys.remove(&key);
                    self.touched.insert(key, version);
                }
                Effect::Publish { channel, message } => self.messages.push((channel, message)),
            }
        }
    }

    pub(crate) fn is_alive(&self, stored: &Stored) -> bool {
        stored.due.is_none_or(|due| due > self.time)
    }
}

impl Store for MemoryStore {
    fn get(&mut self, key: &[u8]) -> Result<Option<Stored>, Obstacle> {
        Ok(self.keys.get(key).filter(|stored| self.is_alive(stored)).cloned())
    }

    fn has_copied(&self) -> bool {
        self.copies_values
    }

    fn replaces(&mut self, key: &[u8]) -> Result<Option<usize>, Obstacle> {
        Ok(self.get(key)?.map(|stored| stored.value.len()))
    }

    fn list(
        &mut self,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Listing, Obstacle> {
        let mut listing = self.list_stored(prefix, after, limit)?;
        listing.keys.retain(|key| self.is_alive(&self.keys[key]));
        Ok(listing)
    }

    fn list_stored(
        &mut self,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Listing, Obstacle> {
        let after = after.filter(|after| *after >= prefix);
        let start = after.map_or(Bound::Included(prefix), Bound::Excluded);
        let range = self.keys.range::<[u8], _>((start, Bound::Unbounded));
        let range = range.take_while(|(key, _)| key.starts_with(prefix));
        let examined: Vec<_> = range.take(limit.max(1)).collect();
        let last = examined.last().filter(|_| examined.len() >= limit);
        let keys = examined.iter().map(|(key, _)| Bytes::clone(key)).collect();
        Ok(Listing { keys, resume_after: last.map(|(key, _)| Bytes::clone(key)) })
    }

    fn prefetch(&mut self, _: &[u8]) -> bool {
        true
    }

    fn key_count(&self) -> u64 {
        self.keys.len() as u64
    }

    fn revision(&self) -> Version {
        Version(self.revision)
    }

    fn has_existed_since(&mut self, key: &[u8], revision: Version) -> Result<bool, Obstacle> {
        Ok(self.touched.get(key).is_some_and(|touched| *touched > revision))
    }
}

/// A leader with one connection. Each request is a round of its own. The timeout of a blocked command passes at once, and without a
/// timeout the client hangs up.
#[derive(Debug)]
pub struct MemoryShard {
    pub store: MemoryStore,
    pub leader: Leader,
    pub connection: Connection,
    /// The wall clock at the store's time 0, in milliseconds of Unix time.
    pub epoch_ms: u64,
    /// Whether a program that exceeds the limits of a round runs as a long program.
    pub allows_long: bool,
    /// The number of slices that long programs have had.
    pub slices: u64,
    /// The pieces of the last long reply.
    pieces: Vec<Bytes>,
    sessions: Sessions,
    now: Monotonic,
}

impl MemoryShard {
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let mut leader = Leader::new(seed);
        (leader.clock_id, leader.allows_trials) = (Some(1), true);
        Self {
            store: MemoryStore::default(),
            leader,
            connection: Self::connect(),
            epoch_ms: 1_800_000_000_000,
            allows_long: false,
            slices: 0,
            pieces: Vec::new(),
            sessions: Sessions::new(seed),
            now: Monotonic(0),
        }
    }

    /// A connection with all permissions and the default limits. A caller with several clients swaps it with [`Self::connection`].
    #[must_use]
    pub fn connect() -> Connection {
        let limits = Limits {
            value_bytes_max: VALUE_BYTES_MAX_DEFAULT,
            request_bytes_max: REQUEST_BYTES_MAX_DEFAULT,
        };
        Connection::new(Client { is_authenticated: true, ..Client::default() }, limits)
    }

    /// Passes bytes to the connection, and returns its output.
    pub fn feed(&mut self, input: &[u8]) -> Vec<u8> {
        self.connection.input().extend_from_slice(input);
        let mut output = Vec::new();
        loop {
            let action = self.connection.poll(self.now, &mut self.sessions, &|_| 0);
            self.connection.take_finished().for_each(drop);
            output.append(self.connection.output());
            match action {
                Action::Read | Action::Close => return output,
                Action::Continue => {}
                Action::Sleep(until) => self.now = until,
                Action::Wait(..) => match self.connection.blocked_until() {
                    Some(until) => self.now = until,
                    None => self.connection.handle_end_of_input(),
                },
                Action::Run(..) => self.connection.handle_reply(&Reply::OK),
                Action::Send { request, .. } => {
                    let answer = self.execute(&request);
                    drop(request);
                    self.connection.handle_answer(self.now, &mut self.sessions, Ok(answer));
                }
            }
        }
    }

    /// Runs a request as one round, and applies its effects.
    pub fn execute(&mut self, request: &RedisRequest) -> RedisAnswer {
        if let Some(number) = request.piece.and_then(|piece| piece.number) {
            return RedisAnswer {
                replies: self.pieces[number as usize].clone(),
                ..RedisAnswer::default()
            };
        }
        if request.finds_empty {
            let empty =
                flush::empty_databases(&mut self.store, request.database, 0..keys::DATABASES);
            let empty_databases = empty.expect("a store in memory has no obstacles");
            return RedisAnswer { empty_databases, ..RedisAnswer::default() };
        }
        self.write_back();
        let mut answer = Err(Obstacle::Replay);
        while answer == Err(Obstacle::Replay) {
            let mut round = Round::reusing(self.moment(), &mut self.leader);
            round.allows_long = self.allows_long;
            answer =
                round.run((&mut self.store, &mut self.leader), request, &mut |_| Admission::Admit);
            answer.iter_mut().for_each(|answer| round.report_writes(request, answer));
            let effects = round.finish();
            self.store.apply(effects.to_vec());
            self.leader.recycle(effects);
        }
        answer.unwrap_or_else(|obstacle| {
            assert_eq!(obstacle, Obstacle::Long, "a store in memory has no obstacles");
            self.execute_long(request).unwrap_or_else(|error| long::answer_with(&error.into()))
        })
    }

    fn execute_long(&mut self, request: &RedisRequest) -> crate::Result<RedisAnswer> {
        let mut outcome = match long::Listing::of(request, self.leader.limits) {
            Some(listing) => self.list(listing)?,
            None => self.run_slices(request)?,
        };
        outcome.place_reply(
            0,
            if request.takes_pieces { self.leader.limits.piece_bytes } else { usize::MAX },
        );
        if outcome.flushes {
            let prefix = keys::key(request.database, b"");
            let flushed = self.store.keys.keys().filter(|key| key.starts_with(&prefix));
            self.store.apply(flushed.map(|key| Effect::Delete { key: key.clone() }).collect());
        }
        self.store.apply(outcome.take_effects(usize::MAX).0);
        self.pieces = std::mem::take(&mut outcome.reply).into();
        Ok(std::mem::take(&mut outcome.answer))
    }

    fn list(&self, mut listing: long::Listing) -> crate::Result<long::Outcome> {
        let (prefix, store) = (listing.prefix(), &self.store);
        for (key, stored) in &store.keys {
            if key.starts_with(&prefix) && store.is_alive(stored) {
                listing.add(key, stored.due.map(|due| due.millis_since(store.time)))?;
            }
        }
        Ok(listing.finish(std::time::Duration::ZERO))
    }

    fn run_slices(&mut self, request: &RedisRequest) -> crate::Result<long::Outcome> {
        let (moment, free_bytes) = (self.moment(), self.leader.free_bytes);
        let mut run = long::Run::new(&mut self.leader, request.clone().into(), moment, free_bytes)?;
        loop {
            self.slices += 1;
            if let Ok(result) = run.resume(&mut self.store) {
                return result;
            }
        }
    }

    /// Runs one small step for each journal that is due. Returns whether any journal was due.
    pub fn write_back(&mut self) -> bool {
        let due = self.leader.trees.due(|_| true);
        for (tree, _) in &due {
            let mut round = Round::new(self.moment());
            let on = (&mut self.store as &mut dyn Store, &mut self.leader);
            // A step that fails changes nothing, and the commands on its tree report the failure.
            if round.run_internal(on, tree.database, |db| write_back(db, tree.id, 2)).is_ok() {
                self.store.apply(round.finish().to_vec());
            }
        }
        !due.is_empty()
    }

    pub(crate) fn moment(&self) -> Moment {
        let time = self.store.time;
        Moment { time, unix_ms: self.epoch_ms + time.0 }
    }
}
