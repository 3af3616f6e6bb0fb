//! The reader's end of one producer: the items that have arrived, and the credit that was granted.

use std::collections::VecDeque;

use ringfort_proto::{OpenStream, ProducerId, StreamMessage};
use ringfort_request::{Credit, Item, Page, Scan, aged};
use ringfort_types::{Key, Monotonic, NodeNumber, ShardId};

use super::shared::{Action, Shared};

/// The keys of some shards, in order.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) node: NodeNumber,
    pub(super) producer: ProducerId,
    pub(super) shards: Vec<ShardId>,
    /// The scan. Its position is advanced past the items that have arrived.
    scan: Scan,
    /// The total credit that was granted to the producer.
    granted: u64,
    /// The items that have arrived. An item is removed once its keys are taken, except for the producer's last item.
    items: VecDeque<Received>,
    /// The time at which the producer last showed that it is running.
    pub(super) heard: Monotonic,
    /// Nothing more can be expected of the producer. The keys that have arrived are still delivered.
    pub(super) is_lost: bool,
}

#[derive(Debug)]
struct Received {
    keys: VecDeque<Item>,
    /// The cost of the item. The full cost counts until the last key is taken, because the keys share a buffer.
    cost: u64,
    is_last: bool,
    at: Monotonic,
    staleness_ms: Option<u64>,
}

impl Source {
    /// Opens a producer on a node.
    pub(super) fn open(
        now: Monotonic,
        (node, producer): (NodeNumber, ProducerId),
        asked: OpenStream,
        shared: &mut Shared,
    ) -> Self {
        let (shards, scan, granted) = (asked.shards.clone(), asked.scan.clone(), asked.credit);
        shared.actions.push_back(Action::Send(node, producer, StreamMessage::Open(asked.into())));
        let items = VecDeque::new();
        Self { node, producer, shards, scan, granted, items, heard: now, is_lost: false }
    }

    /// Ends the producer.
    pub(super) fn cancel(&self, shared: &mut Shared) {
        if !self.has_all() {
            self.send(StreamMessage::Cancel, shared);
        }
    }

    /// The position after the items that have arrived.
    pub(super) fn position(&self) -> Option<&Key> {
        self.scan.list.after.as_ref()
    }

    pub(super) fn push(&mut self, now: Monotonic, mut page: Page) {
        let cost = Credit::cost(&page);
        self.scan.advance(&mut page);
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

    /// When the next key has arrived.
    pub(super) fn next_arrived(&self) -> Option<Monotonic> {
        self.items.front().filter(|item| !item.keys.is_empty()).map(|item| item.at)
    }

    /// Takes the next key. After the last one of an item, the producer gets its credit back.
    pub(super) fn take(&mut self, shared: &mut Shared) -> Option<Item> {
        let key = self.items.front_mut()?.keys.pop_front();
        let used = self.items.pop_front_if(|item| item.keys.is_empty() && !item.is_last);
        if let Some(used) = used.filter(|_| !self.has_all() && !self.is_lost) {
            self.granted += used.cost;
            self.send(StreamMessage::Credit(self.granted), shared);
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

    fn send(&self, message: StreamMessage, shared: &mut Shared) {
        shared.actions.push_back(Action::Send(self.node, self.producer, message));
    }
}
