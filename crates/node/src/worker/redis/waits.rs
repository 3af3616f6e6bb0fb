//! The blocked Redis commands that wait at the shards of this worker. Owns their waits.
//!
//! A wait takes nothing. It ends when its key has an element, and the connection then sends its command again. One wait ends for each
//! element, the oldest first. If the elements are still there after [`RETURN_TIME`], because a woken client has gone, as many further
//! waits end as have ended so far.
//!
//! The consumers of each consumer group wait in a line of their own, whose elements are the entries that the group has not delivered.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use ringfort_redis::Leader;
use ringfort_request::redis::keys::{self, CollectionHead};
use ringfort_request::redis::{RedisRequest, RedisWait, RedisWoken};
use ringfort_request::{Cause, Refusal, RequestResult};
use ringfort_types::{GroupId, Monotonic, Version};

use super::sight::{Lookout, Sight};
use crate::worker::Replicas;
use crate::worker::requests::waiter::Waiter;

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
/// A Ringfort key, and the name of a consumer group.
type LineId = (Bytes, Option<Bytes>);
type Answers = Vec<(Waiter, RequestResult)>;

struct Wait {
    group: GroupId,
    keys: Vec<Bytes>,
    consumer_group: Option<Bytes>,
    kind: u32,
    after_revision: Option<Version>,
    until: Monotonic,
    waiter: Waiter,
}

impl Wait {
    fn bytes(&self) -> usize {
        WAIT_BYTES
            + PLACE_BYTES * self.keys.len()
            + self.consumer_group.as_ref().map_or(0, Bytes::len)
    }
}

/// The waits for one key.
struct Line {
    group: GroupId,
    waits: BTreeSet<WaitId>,
    /// The number of connections that were woken and have not come back, and when the last one was woken.
    woken: u64,
    woken_at: Monotonic,
    /// The stream's fingerprint when the consumer group last had nothing to deliver.
    drained: Option<u64>,
}

#[derive(Default)]
pub(super) struct Waits {
    waits: BTreeMap<WaitId, Wait>,
    lines: BTreeMap<LineId, Line>,
    deadlines: BTreeSet<(Monotonic, WaitId)>,
    /// The number of waits of each group.
    groups: BTreeMap<GroupId, usize>,
    /// The keys to read in the next poll, and those to read after the next tick.
    changed: BTreeSet<Bytes>,
    postponed: BTreeSet<Bytes>,
    last: u64,
    bytes: usize,
    /// The number of waits with a consumer group.
    pub(super) consumers: usize,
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
        group: GroupId,
        wait: &RedisWait,
        until: Monotonic,
        waiter: Waiter,
    ) -> Vec<Bytes> {
        self.last += 1;
        let waited = wait.waited_ms.saturating_mul(1_000_000);
        let id = (Monotonic(now.0.saturating_sub(waited)), self.last);
        let names = wait.names.iter().filter(|name| name.len() <= keys::NAME_BYTES_MAX);
        let mut keys = Vec::with_capacity(wait.names.len());
        // A slice would keep a whole buffer alive.
        let consumer_group = wait.group.as_deref().map(Bytes::copy_from_slice);
        for name in names {
            let entry = self.lines.entry((keys::key(wait.database, name), consumer_group.clone()));
            keys.push(entry.key().0.clone());
            let line = entry.or_insert_with_key(|(key, _)| {
                self.bytes += LINE_BYTES + key.len();
                Line { group, waits: BTreeSet::new(), woken: 0, woken_at: now, drained: None }
            });
            line.waits.insert(id);
        }
        self.deadlines.insert((until, id));
        *self.groups.entry(group).or_default() += 1;
        let (kind, after_revision) = (wait.kind, wait.after_revision.map(Version));
        let wait =
            Wait { group, keys: keys.clone(), consumer_group, kind, after_revision, until, waiter };
        self.bytes += wait.bytes();
        self.consumers += usize::from(wait.consumer_group.is_some());
        self.waits.insert(id, wait);
        keys
    }

    /// Has the next poll read these keys.
    pub(super) fn handle_changed(&mut self, keys: Vec<Bytes>) {
        if self.lines.is_empty() {
            return;
        }
        for first in keys.into_iter().map(|key| (key, None)) {
            if self.lines.range(&first..).next().is_some_and(|((key, _), _)| *key == first.0) {
                self.changed.insert(first.0);
            }
        }
    }

    /// Has the next poll read all keys of a database for which commands wait.
    pub(super) fn handle_unlocked(&mut self, database: u32) {
        let prefix = keys::key(database, b"");
        let keys = self.lines.range((prefix.clone(), None)..).map(|((key, _), _)| key);
        self.changed.extend(keys.take_while(|key| key.starts_with(&prefix)).cloned());
    }

    /// The round of a request has ended. Until now, the applied state still had the element for which its connection was woken.
    pub(super) fn handle_returned(&mut self, request: &RedisRequest) {
        if let Some(key) = request.woken_for.as_ref().map(|name| keys::key(request.database, name))
            && let Some(line) = self.lines.get_mut(&(key.clone(), request.woken_group.clone()))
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
    pub(super) fn poll(
        &mut self,
        now: Monotonic,
        replicas: &mut Replicas,
        leader: &mut Leader,
    ) -> Answers {
        let (mut ended, mut lookout) = (Vec::new(), Lookout::new(now, replicas, leader));
        while let Some(key) = self.changed.pop_first() {
            let (lines, mut woken) = (self.lines.range_mut((key.clone(), None)..), Vec::new());
            for ((_, consumer_group), line) in lines.take_while(|((it, _), _)| *it == key) {
                let sight = match consumer_group {
                    Some(name) => lookout.at_group((line.group, &key), name, &mut line.drained),
                    None => lookout.at_key(line.group, &key),
                };
                match sight {
                    Sight::Unknown => {}
                    Sight::Nothing => line.woken = 0,
                    Sight::Closed => woken.extend(&line.waits),
                    Sight::Collection(head, version) => {
                        woken.extend(line.choose(now, &self.waits, head, version));
                    }
                }
                if line.woken > 0 || matches!(sight, Sight::Unknown) {
                    self.postponed.insert(key.clone());
                }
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
        self.bytes -= wait.bytes();
        self.consumers -= usize::from(wait.consumer_group.is_some());
        for key in &wait.keys {
            let line_id = (key.clone(), wait.consumer_group.clone());
            if self
                .lines
                .get_mut(&line_id)
                .is_some_and(|line| line.waits.remove(&id) && line.waits.is_empty())
            {
                self.lines.remove(&line_id);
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
