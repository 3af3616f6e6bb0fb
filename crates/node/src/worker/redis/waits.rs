//! The blocked Redis commands that wait at the shards of this worker. Owns their waits.
//!
//! A wait takes nothing. It ends when its key has an element, and the connection then sends its command again. One wait ends for each
//! element, the oldest first. If the elements are still there after [`RETURN_TIME`], because a woken client has gone, as many further
//! waits end as have ended so far.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use ringfort_replica::{Reading, RedisReader};
use ringfort_request::redis::keys::{self, CollectionHead};
use ringfort_request::redis::{RedisRequest, RedisWait, RedisWoken, Store};
use ringfort_request::{Cause, Refusal, RequestResult};
use ringfort_types::{GroupId, Monotonic, Version};

use crate::worker::Waiter;
use crate::worker::replicas::table::Replicas;

/// The most memory that the waits of a worker may take.
const BYTES_MAX: usize = 32 << 20;
/// The memory of a wait, of its place in the line of one key, and of a line besides its key. All waits for a key share the key's bytes.
const WAIT_BYTES: usize = 256;
const PLACE_BYTES: usize = 64;
const LINE_BYTES: usize = 384;
/// The time within which a woken connection is expected to pop.
const RETURN_TIME: Duration = Duration::from_millis(100);

/// When the command began to wait, and a number. Older waits sort first.
type WaitId = (Monotonic, u64);
type Answers = Vec<(Waiter, RequestResult)>;

struct Wait {
    group: GroupId,
    keys: Vec<Bytes>,
    kind: u32,
    after_revision: Option<Version>,
    until: Monotonic,
    waiter: Waiter,
}

/// The waits for one key.
struct Line {
    group: GroupId,
    waits: BTreeSet<WaitId>,
    /// The number of connections that were woken and have not come back, and when the last one was woken.
    woken: u64,
    woken_at: Monotonic,
}

pub(super) struct Waits {
    waits: BTreeMap<WaitId, Wait>,
    lines: BTreeMap<Bytes, Line>,
    deadlines: BTreeSet<(Monotonic, WaitId)>,
    /// The number of waits of each group.
    groups: BTreeMap<GroupId, usize>,
    /// The keys to read in the next poll, and those to read after the next tick.
    changed: BTreeSet<Bytes>,
    postponed: BTreeSet<Bytes>,
    last: u64,
    bytes: usize,
}

impl Default for Waits {
    fn default() -> Self {
        let (waits, lines, deadlines, groups, changed, postponed) = Default::default();
        Self { waits, lines, deadlines, groups, changed, postponed, last: 0, bytes: 0 }
    }
}

impl Waits {
    /// Whether a wait for so many keys is refused. Half of the memory is kept for waits with few keys.
    pub(super) fn is_full(&self, keys: usize) -> bool {
        self.bytes >= if keys > 64 { BYTES_MAX / 2 } else { BYTES_MAX }
    }

    /// Adds a wait, and returns its keys.
    pub(super) fn insert(
        &mut self,
        now: Monotonic,
        (group, wait, until): (GroupId, RedisWait, Monotonic),
        waiter: Waiter,
    ) -> Vec<Bytes> {
        self.last += 1;
        let waited = wait.waited_ms.saturating_mul(1_000_000);
        let id = (Monotonic(now.0.saturating_sub(waited)), self.last);
        let names = wait.names.iter().filter(|name| name.len() <= keys::NAME_BYTES_MAX);
        let mut keys = Vec::with_capacity(wait.names.len());
        for name in names {
            let entry = self.lines.entry(keys::key(wait.database, name));
            keys.push(entry.key().clone());
            let line = entry.or_insert_with_key(|key| {
                self.bytes += LINE_BYTES + key.len();
                Line { group, waits: BTreeSet::new(), woken: 0, woken_at: now }
            });
            line.waits.insert(id);
        }
        self.bytes += WAIT_BYTES + PLACE_BYTES * keys.len();
        self.deadlines.insert((until, id));
        *self.groups.entry(group).or_default() += 1;
        let (kind, after_revision) = (wait.kind, wait.after_revision.map(Version));
        self.waits
            .insert(id, Wait { group, keys: keys.clone(), kind, after_revision, until, waiter });
        keys
    }

    /// Has the next poll read these keys.
    pub(super) fn handle_changed(&mut self, keys: Vec<Bytes>) {
        self.changed.extend(keys.into_iter().filter(|key| self.lines.contains_key(key)));
    }

    /// Has the next poll read all keys of a database for which commands wait.
    pub(super) fn handle_unlocked(&mut self, database: u32) {
        let prefix = keys::key(database, b"");
        let keys = self.lines.range(prefix.clone()..).map(|(key, _)| key);
        self.changed.extend(keys.take_while(|key| key.starts_with(&prefix)).cloned());
    }

    /// The round of a request has ended. Until now, the applied state still had the element for which its connection was woken.
    pub(super) fn handle_returned(&mut self, request: &RedisRequest) {
        if let Some(key) = request.woken_for.as_ref().map(|name| keys::key(request.database, name))
            && let Some(line) = self.lines.get_mut(&key)
        {
            line.woken = line.woken.saturating_sub(1);
            self.changed.insert(key);
        }
    }

    /// Ends the waits whose time has passed, and those of shards that this node no longer leads.
    pub(super) fn handle_tick(&mut self, now: Monotonic, replicas: &Replicas) -> Answers {
        self.changed.append(&mut self.postponed);
        let mut ended = Vec::new();
        while let Some(&(_, id)) = self.deadlines.first().filter(|(until, _)| *until <= now) {
            ended.extend(self.remove(id).map(|waiter| (waiter, Ok(RedisWoken::default().into()))));
        }
        let is_led = |group: GroupId| replicas.get(group).is_ok_and(|open| open.replica.serves());
        if !self.groups.keys().all(|group| is_led(*group)) {
            let lost = self.waits.iter().filter(|(_, wait)| !is_led(wait.group));
            for id in Vec::from_iter(lost.map(|(id, _)| *id)) {
                let refusal = Refusal::of(Cause::NoLeader);
                ended.extend(self.remove(id).map(|waiter| (waiter, Err(refusal))));
            }
        }
        ended
    }

    /// Ends the waits for which a changed key has elements.
    pub(super) fn poll(&mut self, now: Monotonic, replicas: &mut Replicas) -> Answers {
        let mut ended = Vec::new();
        while let Some(key) = self.changed.pop_first() {
            let Some(line) = self.lines.get_mut(&key) else { continue };
            let woken = match look(now, replicas, line.group, &key) {
                Sight::Unknown => {
                    self.postponed.insert(key);
                    continue;
                }
                Sight::Nothing => {
                    line.woken = 0;
                    continue;
                }
                Sight::Closed => Vec::from_iter(line.waits.iter().copied()),
                Sight::Collection(head, version) => line.choose(now, &self.waits, head, version),
            };
            if line.woken > 0 {
                self.postponed.insert(key.clone());
            }
            let name = keys::split(&key).map(|(_, name)| key.slice_ref(&name[1..]));
            for id in woken {
                let woken = RedisWoken { name: name.clone() };
                ended.extend(self.remove(id).map(|waiter| (waiter, Ok(woken.into()))));
            }
        }
        ended
    }

    fn remove(&mut self, id: WaitId) -> Option<Waiter> {
        let wait = self.waits.remove(&id)?;
        self.deadlines.remove(&(wait.until, id));
        if let Some(count) = self.groups.remove(&wait.group).filter(|count| *count > 1) {
            self.groups.insert(wait.group, count - 1);
        }
        self.bytes -= WAIT_BYTES + PLACE_BYTES * wait.keys.len();
        for key in &wait.keys {
            if self
                .lines
                .get_mut(key)
                .is_some_and(|line| line.waits.remove(&id) && line.waits.is_empty())
            {
                self.lines.remove(key);
                self.bytes -= LINE_BYTES + key.len();
            }
        }
        Some(wait.waiter)
    }
}

impl Line {
    /// The waits that end because their key is this collection.
    fn choose(
        &mut self,
        now: Monotonic,
        waits: &BTreeMap<WaitId, Wait>,
        head: CollectionHead,
        version: Version,
    ) -> Vec<WaitId> {
        let is_overdue = self.woken > 0 && now.since(self.woken_at) >= RETURN_TIME;
        let woken_max = head.elements.max(if is_overdue { 2 * self.woken } else { 0 });
        let mut chosen = Vec::new();
        for (id, wait) in self.waits.iter().filter_map(|id| Some((*id, waits.get(id)?))) {
            match wait.after_revision {
                _ if wait.kind != head.kind as u32 => {}
                Some(revision) => chosen.extend((version > revision).then_some(id)),
                None if self.woken >= woken_max => break,
                None => {
                    (self.woken, self.woken_at) = (self.woken + 1, now);
                    chosen.push(id);
                }
            }
        }
        chosen
    }
}

/// What a key shows to the commands that wait for it.
enum Sight {
    Collection(CollectionHead, Version),
    Nothing,
    /// The key cannot be read at the moment.
    Unknown,
    /// The shard is no primary. The commands have to learn that.
    Closed,
}

fn look(now: Monotonic, replicas: &mut Replicas, group: GroupId, key: &[u8]) -> Sight {
    let Ok((open, engine)) = replicas.with_engine(group) else { return Sight::Unknown };
    if open.replica.not_primary().is_some() {
        return Sight::Closed;
    }
    if !open.replica.has_applied_to_current_term() {
        return Sight::Unknown;
    }
    let reading =
        Reading { is_round: true, blocking_reads: None, sees_locks: false, sees_removals: true };
    // If the engine has failed, the next request or entry closes the replica.
    match RedisReader::new((&open.replica, engine), now, reading).get(key) {
        Ok(stored) => stored
            .and_then(|it| {
                Some(Sight::Collection(CollectionHead::decode(&it.value)?.0, it.version))
            })
            .unwrap_or(Sight::Nothing),
        Err(_) => Sight::Unknown,
    }
}
