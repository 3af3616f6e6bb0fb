//! The reader's end of one producer: the items that have arrived, and the credit that was granted.

use std::collections::VecDeque;

use ringfort_proto::{OpenStream, ProducerId, StreamMessage};
use ringfort_request::{Credit, Item, Page, Refusal, aged};
use ringfort_types::{Key, Monotonic, NodeNumber};

use super::{Action, Shared};

/// The keys of some shards, in order.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) node: NodeNumber,
    pub(super) producer: ProducerId,
    /// What the producer was asked for, with the position behind the items that have arrived.
    asked: OpenStream,
    /// The bytes that may wait here.
    window: u64,
    /// The cost of all items of the present producer.
    received: u64,
    /// Only the last item of the producer stays when its keys are taken.
    items: VecDeque<Received>,
    /// Why this node's own producer has ended. The keys before that are still delivered.
    pub(super) failure: Option<Refusal>,
}

#[derive(Debug)]
struct Received {
    keys: VecDeque<Item>,
    /// It counts whole until the last key is taken, because the keys share a buffer.
    cost: u64,
    is_last: bool,
    at: Monotonic,
    staleness_ms: Option<u64>,
}

impl Source {
    /// Opens a producer on a node.
    pub(super) fn open(
        node: NodeNumber,
        producer: ProducerId,
        asked: OpenStream,
        shared: &mut Shared,
    ) -> Self {
        let (window, items) = (asked.credit, VecDeque::new());
        let source = Self { node, producer, asked, window, received: 0, items, failure: None };
        source.send(StreamMessage::Open(Box::new(source.asked.clone())), shared);
        source
    }

    /// Replaces the producer with one on this node, which continues behind the items that have arrived.
    pub(super) fn take_over(&mut self, producer: ProducerId, shared: &mut Shared) {
        self.cancel(shared);
        shared.stats.taken_over += 1;
        (self.node, self.producer) = (shared.node, producer);
        self.received = 0;
        self.asked.credit = self.credit();
        self.send(StreamMessage::Open(Box::new(self.asked.clone())), shared);
    }

    /// Ends the producer.
    pub(super) fn cancel(&self, shared: &mut Shared) {
        if !self.has_all() {
            self.send(StreamMessage::Cancel, shared);
        }
    }

    /// The position behind the items that have arrived.
    pub(super) fn position(&self) -> Option<&Key> {
        self.asked.scan.list.after.as_ref()
    }

    pub(super) fn push(&mut self, now: Monotonic, mut page: Page) {
        let cost = Credit::cost(&page);
        self.received += cost;
        self.asked.scan.advance(&mut page);
        let Page { items, more, staleness_ms } = page;
        let keys = items.into();
        self.items.push_back(Received { keys, cost, is_last: !more, at: now, staleness_ms });
    }

    /// Whether the last item has arrived.
    pub(super) fn has_all(&self) -> bool {
        self.items.back().is_some_and(|item| item.is_last)
    }

    /// Whether the next key is unknown until an item arrives.
    pub(super) fn waits(&self) -> bool {
        self.items.is_empty()
    }

    /// The next key. `None`: it waits, or has no more.
    pub(super) fn next_key(&self) -> Option<&Key> {
        Some(&self.items.front()?.keys.front()?.key)
    }

    /// Takes the next key. After the last one of an item, the producer gets its credit back.
    pub(super) fn take(&mut self, shared: &mut Shared) -> Option<Item> {
        let key = self.items.front_mut()?.keys.pop_front();
        let used = self.items.pop_front_if(|item| item.keys.is_empty() && !item.is_last);
        if used.is_some() && !self.has_all() && self.failure.is_none() {
            self.send(StreamMessage::Credit(self.credit()), shared);
        }
        key
    }

    /// The bytes that wait here.
    pub(super) fn bytes(&self) -> u64 {
        self.items.iter().map(|item| item.cost).sum()
    }

    /// For a stale scan: a bound of the age of all keys that wait here.
    pub(super) fn staleness_ms(&self, now: Monotonic) -> Option<u64> {
        let age = |item: &Received| aged(item.staleness_ms, now.since(item.at));
        self.items.iter().filter_map(age).max()
    }

    /// The sum of the credit with which the present producer fills the window.
    fn credit(&self) -> u64 {
        (self.received + self.window).saturating_sub(self.bytes())
    }

    fn send(&self, message: StreamMessage, shared: &mut Shared) {
        shared.actions.push_back(Action::Send(self.node, self.producer, message));
    }
}
