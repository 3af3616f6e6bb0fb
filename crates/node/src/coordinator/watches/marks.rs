//! Marks: the positions of all shards, stored as a message of a stream because they are too many for a token.
//!
//! A token then has the id of a mark, and the positions that differ from it. If too many differ, it leaves out those that are ahead, and a
//! new mark is written.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ringfort_request::{Identity, MARKS_STREAM, Operation, Request, Seen, Write};
use ringfort_types::{Key, Monotonic};

use super::token::{Token, fingerprint_of};

/// The least time between two marks, unless a watcher has no token at all.
const INTERVAL: Duration = Duration::from_secs(5);
/// How long a mark is still used after a new one is due.
const GRACE: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct Mark {
    id: u64,
    positions: Vec<Seen>,
    written: Monotonic,
}

#[derive(Debug, Default)]
pub(super) struct Marks {
    age_max: Duration,
    positions_max: usize,
    latest: Option<Mark>,
    /// The positions for the next mark, and whether a watcher waits for it.
    wanted: Option<(Vec<Seen>, bool)>,
    writing: Option<Vec<Seen>>,
    begun: Monotonic,
}

pub(super) fn stream() -> Key {
    Key::new(MARKS_STREAM).expect("it is a name")
}

/// The positions in a stored mark.
pub(super) fn decode(mark: Bytes) -> Option<Vec<u64>> {
    Some(Token::decode(mark).ok()?.positions().collect())
}

impl Marks {
    pub(super) fn new(age_max: Duration, positions_max: usize) -> Self {
        Self { age_max, positions_max, ..Self::default() }
    }

    /// A token that is nowhere ahead of `positions`, and nowhere before `floor`, where the watch began. `None`: a new mark is needed.
    pub(super) fn token(
        &mut self,
        now: Monotonic,
        origin: u32,
        positions: Vec<Seen>,
        floor: &[Seen],
        is_urgent: bool,
    ) -> Option<String> {
        let mark =
            self.latest.as_ref().filter(|mark| now.since(mark.written) < self.age_max + GRACE);
        let with = |is_named: &dyn Fn(usize, u64) -> bool| {
            let (mut shards, mut own, mut meant) =
                (Vec::new(), Vec::new(), mark?.positions.clone());
            for (shard, marked) in meant.iter_mut().enumerate() {
                if is_named(shard, marked.position) {
                    *marked = positions[shard];
                    shards.push(u32::try_from(shard).ok()?);
                    own.push(*marked);
                }
            }
            let token = Token::new(origin, mark?.id, shards, &own);
            Token { fingerprint: fingerprint_of(meant), ..token }.to_text(self.positions_max)
        };
        let exact = with(&|shard, marked| marked != positions[shard].position);
        let is_good =
            exact.is_some() && mark.is_some_and(|mark| now.since(mark.written) < self.age_max);
        let token = exact.or_else(|| {
            with(&|shard, marked| {
                !(floor[shard].position..=positions[shard].position).contains(&marked)
            })
        });
        if !is_good && !self.has_work() {
            self.wanted = Some((positions, is_urgent && token.is_none()));
        }
        token
    }

    /// Whether a watcher waits for a mark that is not being written.
    pub(super) fn has_work(&self) -> bool {
        self.writing.is_none() && matches!(self.wanted, Some((_, true)))
    }

    /// The request that writes the next mark, if one is due.
    pub(super) fn poll(&mut self, now: Monotonic) -> Option<Request> {
        let is_due = |(_, is_urgent): &mut (_, bool)| {
            self.writing.is_none() && (*is_urgent || now.since(self.begun) >= INTERVAL)
        };
        let (positions, _) = self.wanted.take_if(is_due)?;
        let value = Token::new(0, 0, Vec::new(), &positions).encode_to_vec().into();
        (self.writing, self.begun) = (Some(positions), now);
        let operation = Operation::Append {
            key: stream(),
            value,
            ttl: Some(2 * (self.age_max + GRACE)),
            delay: None,
        };
        Some(Request::Write(Write { operation, identity: Identity::None }))
    }

    /// Handles the end of a write, with the id if it has succeeded.
    pub(super) fn handle_written(&mut self, id: Option<u64>) {
        self.wanted = None;
        if let Some((positions, id)) = self.writing.take().zip(id) {
            self.latest = Some(Mark { id, positions, written: self.begun });
        }
    }
}
