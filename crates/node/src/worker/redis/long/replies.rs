//! The replies of long programs, until their connections have fetched them.
//!
//! The reply to a read is here, in the leader's memory. The reply to a write is in the shard, and only the times of its use are here.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use ringfort_request::redis::RedisAnswer;
use ringfort_types::{GroupId, Monotonic};

/// A reply is freed after this time, even if its connection still fetches pieces.
const AGE_MAX: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug)]
struct Use {
    first: Monotonic,
    last: Monotonic,
    is_released: bool,
}

impl Use {
    fn new(now: Monotonic) -> Self {
        Self { first: now, last: now, is_released: false }
    }

    fn is_over(self, now: Monotonic, idle_max: Duration) -> bool {
        self.is_released || now.since(self.last) >= idle_max || now.since(self.first) >= AGE_MAX
    }
}

/// The reply to a read.
struct Held {
    id: u64,
    group: GroupId,
    answer: RedisAnswer,
    /// The pieces that the connection may still need, with their numbers.
    pieces: VecDeque<(u32, Bytes)>,
    used: Use,
}

impl Held {
    fn bytes(&self) -> usize {
        self.answer.replies.len()
            + self.pieces.front().map_or(0, |(_, first)| first.len() * self.pieces.len())
    }
}

#[derive(Default)]
pub(in crate::worker::redis) struct Replies {
    /// By the random number of the request.
    held: BTreeMap<u64, Held>,
    /// By the id of the program.
    stored: BTreeMap<u64, (GroupId, Use)>,
    /// A reply is freed when no piece has been fetched for this long.
    pub(super) idle_max: Duration,
}

impl Replies {
    /// The answer to a read that has run as a long program.
    pub(in crate::worker::redis) fn answer(
        &mut self,
        now: Monotonic,
        request: u64,
    ) -> Option<RedisAnswer> {
        let held = self.held.get_mut(&request)?;
        held.used.last = now;
        if held.pieces.is_empty() {
            self.held.remove(&request).map(|it| it.answer)
        } else {
            Some(held.answer.clone())
        }
    }

    /// Notes that a connection asks for a piece, and returns the piece if it is in memory. The earlier pieces have arrived.
    pub(in crate::worker::redis) fn piece(
        &mut self,
        now: Monotonic,
        id: u64,
        number: u32,
    ) -> Option<Bytes> {
        self.stored.entry(id).and_modify(|(_, used)| used.last = now);
        let held = self.held.values_mut().find(|held| held.id == id)?;
        let position = held.pieces.iter().position(|piece| piece.0 == number)?;
        held.used.last = now;
        held.pieces.drain(..position);
        Some(held.pieces[0].1.clone())
    }

    pub(in crate::worker::redis) fn release(&mut self, id: u64) {
        self.held.retain(|_, held| held.id != id);
        self.stored.entry(id).and_modify(|(_, used)| used.is_released = true);
    }

    pub(super) fn hold(
        &mut self,
        now: Monotonic,
        group: GroupId,
        id: u64,
        request: u64,
        answer: RedisAnswer,
        pieces: VecDeque<Bytes>,
    ) {
        let pieces = (0..).zip(pieces).collect();
        self.held.insert(request, Held { id, group, answer, pieces, used: Use::new(now) });
    }

    /// Whether a reply that a shard has stored is to be freed. A new leader counts from the moment at which it first asks.
    pub(super) fn is_over(&mut self, now: Monotonic, group: GroupId, id: u64) -> bool {
        self.stored.entry(id).or_insert((group, Use::new(now))).1.is_over(now, self.idle_max)
    }

    /// Forgets the stored replies of a group that no longer exist.
    pub(super) fn retain_stored(&mut self, group: GroupId, exists: impl Fn(u64) -> bool) {
        self.stored.retain(|id, (own, _)| *own != group || exists(*id));
    }

    /// Frees the replies in memory whose time is over, or that have not been used for `idle_max`.
    pub(super) fn expire(&mut self, now: Monotonic, idle_max: Duration) {
        self.held.retain(|_, held| !held.used.is_over(now, idle_max.min(self.idle_max)));
    }

    pub(super) fn has_held(&self, group: GroupId) -> bool {
        self.held.values().any(|held| held.group == group)
    }

    /// The size of the replies in memory.
    pub(super) fn bytes(&self) -> usize {
        self.held.values().map(Held::bytes).sum()
    }
}
