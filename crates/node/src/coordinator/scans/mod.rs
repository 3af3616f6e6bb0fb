//! The scans of one worker: those that its clients read, and those that it produces for a reader on any node.
//!
//! ```text
//!   host ── credit ──▶ Reader ─┬─ Source ── credit ──▶ Producer on this worker ─── pages of the shards that this node leads
//!        ◀── items ──   merges └─ Source ◀── items ─── Producer on another node ── pages of the shards that it leads
//! ```
//!
//! - **Any node can produce any part**, because a producer reads ordinary pages of a listing. So the reader has one remedy for all that
//!   can happen to another node or on the way: it opens the part again on its own node, at the position that it has reached.
//! - **Bytes are bounded.** A producer stops when its credit is used up. A reader whose host gives no credit *rests*: it keeps only its
//!   position. All readers of a worker share a limit.
//! - **Nothing outlives its reader.** A producer whose cancellation is lost ends after a silence.
//!
//! Sources: RFD 22; `docs/formats/peer.md`.

mod producers;
mod reader;
mod shared;
mod source;

use std::collections::{BTreeMap, VecDeque};

use producers::Producers;
use reader::Reader;
use ringfort_proto::{ProducerId, StreamId, StreamMessage};
use ringfort_request::{Code, Context, Page, Refusal, Scan};
use ringfort_types::{Monotonic, NodeNumber};
pub use shared::ScanStats;
use shared::Shared;
pub(super) use shared::{Action, Leaders, PageRead};

use crate::worker::WorkerConfig;

/// What the host says about a scan that it reads.
#[derive(Clone, Copy, Debug)]
pub enum ScanInput {
    /// The scan may send this many more bytes, as [`Credit::cost`](ringfort_request::Credit::cost) counts them.
    Credit(u64),
    /// The reader is gone.
    Cancel,
}

/// The scans of one worker.
#[derive(Debug)]
pub(super) struct Scans {
    shared: Shared,
    /// The limit of readers, and of producers for other nodes.
    count_max: usize,
    bytes_max: u64,
    last: StreamId,
    readers: BTreeMap<StreamId, Reader>,
    producers: Producers,
}

impl Scans {
    pub(super) fn new(config: &WorkerConfig) -> Self {
        let (node, workers, guards) = (config.node, config.workers.into(), config.guards);
        let (stats, actions) = (ScanStats::default(), VecDeque::new());
        // Other nodes may still produce scans for an earlier process.
        let counter = u64::try_from(config.boot.0 % u128::from(StreamId::COUNTER_MAX));
        Self {
            shared: Shared { node, workers, guards, stats, actions },
            count_max: config.requests_max,
            bytes_max: config.unapplied_bytes_max as u64,
            last: StreamId::new(config.source.0, counter.unwrap_or_default()),
            readers: BTreeMap::new(),
            producers: Producers::default(),
        }
    }

    /// Opens a scan without credit. Each item has as much time as the context gives its request.
    pub(super) fn open(
        &mut self,
        now: Monotonic,
        context: &Context,
        scan: Scan,
    ) -> Result<StreamId, Refusal> {
        if self.readers.len() >= self.count_max {
            return Err(too_many());
        }
        self.last = StreamId::new(self.last.worker(), self.last.counter() + 1);
        self.readers.insert(self.last, Reader::new(now, self.last, context, scan));
        Ok(self.last)
    }

    /// Handles an input of the host. The scan may have ended.
    pub(super) fn handle_input(&mut self, now: Monotonic, id: StreamId, input: ScanInput) {
        self.update(now, id, |reader, shared| match input {
            ScanInput::Credit(bytes) => reader.handle_credit(now, bytes, shared),
            ScanInput::Cancel => reader.close(shared),
        });
    }

    /// Handles a worker's answer to [`Action::Locate`].
    pub(super) fn handle_leaders(&mut self, now: Monotonic, id: StreamId, leaders: Leaders) {
        self.update(now, id, |reader, shared| reader.handle_leaders(now, leaders, shared));
    }

    /// Handles a message of this node or of another one.
    pub(super) fn handle_message(
        &mut self,
        now: Monotonic,
        from: NodeNumber,
        id: ProducerId,
        message: StreamMessage,
    ) {
        let (shared, key) = (&mut self.shared, (from, id));
        match message {
            // Those of this node are bounded by its readers.
            StreamMessage::Open(_)
                if from != shared.node && self.producers.len() >= self.count_max =>
            {
                let end = StreamMessage::End { position: None, refusal: too_many() };
                shared.actions.push_back(Action::Send(from, id, end));
            }
            StreamMessage::Open(open) => self.producers.open(now, key, *open, shared),
            StreamMessage::Credit(total) => self.producers.handle_credit(now, key, total, shared),
            StreamMessage::Cancel => self.producers.cancel(key),
            StreamMessage::Item { .. } | StreamMessage::Busy | StreamMessage::End { .. } => {
                let is_item = matches!(message, StreamMessage::Item { .. });
                shared.stats.items_received += u64::from(is_item && from != shared.node);
                self.update(now, id.stream, |reader, shared| {
                    reader.handle_message(now, key, message, shared);
                });
                if is_item && self.shared.stats.bytes > self.bytes_max {
                    self.keep_limit(now, id.stream);
                }
            }
        }
    }

    /// Handles the result of an [`Action::Read`].
    pub(super) fn handle_page(
        &mut self,
        now: Monotonic,
        read: PageRead,
        page: Result<Page, Refusal>,
    ) {
        self.producers.handle_page(now, read, page, &mut self.shared);
    }

    /// Handles that messages to a node may have been lost.
    pub(super) fn handle_loss(&mut self, now: Monotonic, node: NodeNumber) {
        self.update_all(now, |reader, _| reader.handle_loss(node));
    }

    pub(super) fn handle_tick(&mut self, now: Monotonic) {
        self.update_all(now, |reader, shared| reader.handle_tick(now, shared));
        self.producers.handle_tick(now, &mut self.shared);
    }

    pub(super) fn has_work(&self) -> bool {
        !self.shared.actions.is_empty()
    }

    pub(super) fn poll_action(&mut self) -> Option<Action> {
        self.shared.actions.pop_front()
    }

    pub(super) fn stats(&self) -> ScanStats {
        let (readers, producers) = (self.readers.len() as u64, self.producers.len() as u64);
        ScanStats { readers, producers, ..self.shared.stats }
    }

    /// Handles that an item of a scan has exceeded the limit of bytes. Slow readers give way first. The largest scan does not count,
    /// so that any value passes.
    fn keep_limit(&mut self, now: Monotonic, id: StreamId) {
        self.update_all(now, Reader::rest_without_credit);
        let largest = self.readers.values().map(Reader::bytes).max().unwrap_or_default();
        if self.shared.stats.bytes - largest > self.bytes_max {
            let detail = "streams have reached limits.inflight_bytes: try again later";
            let refusal = Refusal::new(Code::Overloaded, detail);
            self.update(now, id, |reader, shared| reader.end(refusal, shared));
        }
    }

    /// Gives a reader an input, and lets it send what it can.
    fn update(
        &mut self,
        now: Monotonic,
        id: StreamId,
        input: impl FnOnce(&mut Reader, &mut Shared),
    ) {
        if let Some(reader) = self.readers.get_mut(&id)
            && !update(now, reader, &mut self.shared, input)
        {
            self.readers.remove(&id);
        }
    }

    fn update_all(&mut self, now: Monotonic, input: impl Fn(&mut Reader, &mut Shared)) {
        self.readers.retain(|_, reader| update(now, reader, &mut self.shared, &input));
    }
}

/// Returns whether the reader continues.
fn update(
    now: Monotonic,
    reader: &mut Reader,
    shared: &mut Shared,
    input: impl FnOnce(&mut Reader, &mut Shared),
) -> bool {
    shared.stats.bytes -= reader.bytes();
    input(reader, shared);
    reader.send_items(now, shared);
    shared.stats.bytes += reader.bytes();
    !reader.is_closed()
}

fn too_many() -> Refusal {
    Refusal::new(Code::Overloaded, "streams have reached limits.inflight_requests: try again later")
}

#[cfg(test)]
mod tests;
