//! The messages and replies that wait for one subscriber, in their order. All mailboxes share one copy of a message.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use ringfort_api::{Budget, Reservation};
use ringfort_redis::{Protocol, Reply, connection};

use super::Kind;
use super::held::{Held, Name};

/// A connection copies at most so many bytes out of its mailbox at a time.
const PIECE_BYTES: usize = 16 << 10;

/// Where a message was published.
#[derive(Clone)]
pub(super) struct Origin {
    pub(super) kind: Kind,
    /// The name that Redis clients have for the channel.
    pub(super) channel: Bytes,
    /// What a subscriber must be allowed to read: the Ringfort channel, or the key of a keyspace event.
    pub(super) key: Bytes,
}

/// A message, or encoded replies.
pub(super) struct Content {
    /// `None`: the payload consists of replies.
    origin: Option<Origin>,
    payload: Bytes,
    _reservation: Reservation,
}

impl Content {
    pub(super) fn new(origin: Option<Origin>, payload: Bytes, budget: &Budget) -> Arc<Self> {
        let mut content = Self { origin, payload, _reservation: Reservation::default() };
        content._reservation = budget.reserve_anyway(content.bytes());
        Arc::new(content)
    }

    fn bytes(&self) -> usize {
        let names =
            self.origin.as_ref().map_or(0, |origin| origin.channel.len() + origin.key.len());
        2 * size_of::<Self>() + names + self.payload.len()
    }
}

pub(super) struct Letter {
    pub(super) content: Arc<Content>,
    /// The pattern that has matched the channel.
    pub(super) pattern: Option<Bytes>,
    pub(super) protocol: Protocol,
}

impl Letter {
    /// The subscription for which a message is sent. `None`: the letter has replies.
    fn subscription(&self) -> Option<Name> {
        Some(match &self.pattern {
            Some(pattern) => (Kind::Pattern, pattern.clone()),
            None => self.content.origin.as_ref().map(|it| (it.kind, it.channel.clone()))?,
        })
    }

    /// The bytes before and after the payload.
    fn envelope(&self) -> (Vec<u8>, &'static [u8]) {
        let Some(origin) = &self.content.origin else { return (Vec::new(), b"") };
        let channel = origin.channel.clone();
        let words = match self.pattern.clone() {
            Some(pattern) => vec!["pmessage".into(), pattern, channel],
            None if origin.kind == Kind::ShardChannel => vec!["smessage".into(), channel],
            None => vec!["message".into(), channel],
        };
        let kind = if self.protocol == Protocol::Resp3 { '>' } else { '*' };
        let mut head = format!("{kind}{}\r\n", words.len() + 1).into_bytes();
        words.into_iter().for_each(|word| Reply::Bulk(word).encode(self.protocol, &mut head));
        head.extend(format!("${}\r\n", self.content.payload.len()).bytes());
        (head, b"\r\n")
    }
}

/// The memory of all mailboxes of a node, in bytes.
#[derive(Default)]
pub(super) struct Total(pub(super) usize);

impl Total {
    /// Counts a content until its last reference is [released](Self::release).
    pub(super) fn hold(&mut self, content: &Content) {
        self.0 += content.bytes();
    }

    pub(super) fn release(&mut self, content: Arc<Content>) {
        self.0 -= Arc::into_inner(content).map_or(0, |last| last.bytes());
    }
}

#[derive(Default)]
pub(super) struct Mailbox {
    letters: VecDeque<Letter>,
    pub(super) held: Held<Letter>,
    /// How many bytes of the first letter have been taken.
    taken: usize,
    /// Since when letters have waited without any bytes being taken.
    waits_since: Option<Instant>,
    /// The size of all letters, including the held ones, and of the barriers.
    pub(super) bytes: usize,
}

impl Mailbox {
    pub(super) fn len(&self) -> usize {
        self.letters.len()
    }

    /// For how long the subscriber has taken none of its letters.
    pub(super) fn stalled(&self) -> Duration {
        self.waits_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    pub(super) fn push(&mut self, letter: Letter, total: &mut Total) {
        self.bytes += letter.content.bytes();
        total.0 += size_of::<Letter>();
        match self.held.section_of(|| letter.subscription()) {
            Some(section) => section.letters.push(letter),
            None => self.push_ready(letter),
        }
    }

    pub(super) fn add_barrier(&mut self, round: u64, total: &mut Total) {
        let bytes = self.held.add_barrier(round);
        (self.bytes, total.0) = (self.bytes + bytes, total.0 + bytes);
    }

    /// Notes that a subscription starts or ends with the next reply.
    pub(super) fn add_change(&mut self, name: Name, is_start: bool, total: &mut Total) {
        let bytes = self.held.add_change(name, is_start);
        (self.bytes, total.0) = (self.bytes + bytes, total.0 + bytes);
    }

    /// Removes the barriers up to a round. Returns the subscriptions whose start or end is now confirmed.
    pub(super) fn release(&mut self, round: u64, total: &mut Total) -> Vec<Name> {
        let mut changed = Vec::new();
        while let Some(section) = self.held.pop(round) {
            (self.bytes, total.0) = (self.bytes - section.bytes, total.0 - section.bytes);
            section.letters.into_iter().for_each(|letter| self.push_ready(letter));
            changed.extend(section.changed);
        }
        changed
    }

    /// Takes the next bytes, and omits the messages that the client may not read now. Empty: the mailbox is empty.
    pub(super) fn take(&mut self, client: &connection::Client, total: &mut Total) -> Vec<u8> {
        let mut piece = Vec::new();
        while let Some(first) = self.letters.front() {
            let origin = first.content.origin.as_ref();
            if self.taken > 0 || origin.is_none_or(|origin| client.may_read(&origin.key)) {
                let (head, tail) = first.envelope();
                let mut rest = head.as_slice().chain(&first.content.payload[..]).chain(tail);
                rest.advance(self.taken);
                let len = rest.remaining().min(PIECE_BYTES - piece.len());
                bytes::BufMut::put(&mut piece, (&mut rest).take(len));
                self.taken += len;
                if rest.has_remaining() {
                    self.waits_since = Some(Instant::now());
                    return piece;
                }
            }
            self.pop(total);
        }
        self.waits_since = None;
        self.letters.shrink_to(4);
        piece
    }

    pub(super) fn discard(mut self, total: &mut Total) {
        (0..self.len()).for_each(|_| self.pop(total));
    }

    fn push_ready(&mut self, letter: Letter) {
        self.waits_since.get_or_insert_with(Instant::now);
        self.letters.push_back(letter);
    }

    fn pop(&mut self, total: &mut Total) {
        let Some(first) = self.letters.pop_front() else { return };
        (self.taken, self.bytes) = (0, self.bytes - first.content.bytes());
        total.0 -= size_of::<Letter>();
        total.release(first.content);
    }
}
