//! One stream that a client reads: merges its sources in the order of the keys, while the host gives credit.
//!
//! ```text
//!   resting ── credit ──▶ locating ── all workers have named the leaders ──▶ merging ── last item, end or cancel ──▶ closed
//!      ▲                                                                       │
//!      └─────────────────────────── no credit for a while ─────────────────────┘
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_proto::{OpenStream, ProducerId, StreamId};
use ringfort_request::{
    Code, Consistency, Context, Credit, Page, Principal, Refusal, Scan, StreamEvent, Trace,
};
use ringfort_types::{Key, Monotonic, NodeNumber, ShardId};

use super::source::Source;
use super::{Action, Leaders, Shared};
use crate::guard::NodeGuard;

/// A reader rests after this time without credit.
const REST_AFTER: Duration = Duration::from_secs(1);
/// Another node has this long for an item, and at most half of the item's time. The rest is for this node to read it.
const PATIENCE: Duration = Duration::from_secs(1);
/// Each source has room for this many of its items: one is merged while the next is read.
const WINDOW_ITEMS: u64 = 2;

/// A stream with its position.
#[derive(Debug)]
pub(super) struct Reader {
    principal: Principal,
    trace: Trace,
    /// The time for each item.
    timeout: Duration,
    scan: Scan,
    credit: Credit,
    /// When the last item was sent, or credit came after there was none.
    since: Monotonic,
    last_producer: ProducerId,
    state: State,
}

#[derive(Debug)]
enum State {
    Resting,
    Locating { answers: usize, shards: BTreeMap<NodeNumber, Vec<ShardId>> },
    Merging(Vec<Source>),
    Closed,
}

impl Reader {
    pub(super) fn new(now: Monotonic, stream: StreamId, context: &Context, scan: Scan) -> Self {
        Self {
            principal: context.principal.clone(),
            trace: context.trace.clone(),
            timeout: context.deadline.since(context.arrived),
            scan,
            credit: Credit::default(),
            since: now,
            last_producer: ProducerId { stream, number: 0 },
            state: State::Resting,
        }
    }

    pub(super) fn handle_credit(&mut self, now: Monotonic, bytes: u64, shared: &mut Shared) {
        if !self.credit.is_left() {
            self.since = now;
        }
        self.credit.grant(bytes);
        if self.credit.is_left() && matches!(self.state, State::Resting) {
            self.state = State::Locating { answers: 0, shards: BTreeMap::new() };
            let (stream, list) = (self.last_producer.stream, &self.scan.list);
            let (prefix, is_stale) = (list.prefix.clone(), list.consistency == Consistency::Stale);
            shared.actions.push_back(Action::Locate { stream, prefix, is_stale });
        }
    }

    /// Opens one source for each node once all workers have answered. The sources share the size of an item.
    pub(super) fn handle_leaders(&mut self, leaders: Leaders, shared: &mut Shared) {
        let State::Locating { answers, shards } = &mut self.state else { return };
        for (node, led) in leaders {
            shards.entry(node).or_default().extend(led);
        }
        *answers += 1;
        if *answers < shared.workers {
            return;
        }
        let (shards, mut scan) = (std::mem::take(shards), self.scan.clone());
        scan.list.bytes_max = scan.list.bytes_max.div_ceil(shards.len().max(1)).max(1);
        let open = |(node, shards)| {
            self.last_producer.number += 1;
            let asked = OpenStream {
                principal: self.principal.clone(),
                trace: self.trace.clone(),
                timeout: self.timeout,
                credit: WINDOW_ITEMS * scan.list.bytes_max as u64,
                scan: scan.clone(),
                shards,
            };
            Source::open(node, self.last_producer, asked, shared)
        };
        self.state = State::Merging(shards.into_iter().map(open).collect());
    }

    pub(super) fn handle_item(
        &mut self,
        now: Monotonic,
        from: (NodeNumber, u32),
        after: Option<&Key>,
        page: Page,
        shared: &mut Shared,
    ) {
        let Some(source) = self.source(from) else { return };
        if source.position() == after || !shared.guards.has(NodeGuard::StreamsHaveNoGaps) {
            source.push(now, page);
        } else {
            self.take_over(|source| (source.node, source.producer.number) == from, shared);
        }
    }

    pub(super) fn handle_end(
        &mut self,
        from: (NodeNumber, u32),
        refusal: Refusal,
        shared: &mut Shared,
    ) {
        match self.source(from) {
            Some(source) if source.node == shared.node => source.failure = Some(refusal),
            _ => self.take_over(|source| (source.node, source.producer.number) == from, shared),
        }
    }

    pub(super) fn handle_loss(&mut self, node: NodeNumber, shared: &mut Shared) {
        self.take_over(|source| source.node == node, shared);
    }

    pub(super) fn handle_tick(&mut self, now: Monotonic, shared: &mut Shared) {
        let waited = now.since(self.since);
        if !self.credit.is_left() {
            if waited >= REST_AFTER {
                self.rest_without_credit(shared);
            }
        } else if waited >= self.timeout {
            let detail = "the next keys of the scan were not read in time";
            self.end(Refusal::new(Code::Timeout, detail), shared);
        } else if waited >= PATIENCE.min(self.timeout / 2) {
            self.take_over(Source::waits, shared);
        }
    }

    /// Gives up the sources and what they have read ahead, unless the host waits for an item.
    pub(super) fn rest_without_credit(&mut self, shared: &mut Shared) {
        if !self.credit.is_left() && matches!(self.state, State::Merging(_)) {
            shared.stats.rests += 1;
            self.leave(State::Resting, shared);
        }
    }

    /// Sends items for as long as there is credit, and the smallest key is known.
    pub(super) fn send_items(&mut self, now: Monotonic, shared: &mut Shared) {
        while self.credit.is_left() || !shared.guards.has(NodeGuard::StreamsNeedCredit) {
            let State::Merging(sources) = &mut self.state else { return };
            let mut waiting = sources.iter_mut().filter(|source| source.waits()).peekable();
            if waiting.peek().is_some() {
                if let Some(refusal) = waiting.find_map(|source| source.failure.take()) {
                    self.end(refusal, shared);
                }
                return;
            }
            let mut page = merge(now, &self.scan, sources, shared);
            self.scan.advance(&mut page);
            self.credit.spend(&page);
            self.since = now;
            if !page.more {
                self.close(shared);
            }
            self.emit(StreamEvent::Item(page), shared);
        }
    }

    /// Ends the stream before it is complete.
    pub(super) fn end(&mut self, refusal: Refusal, shared: &mut Shared) {
        self.close(shared);
        self.emit(StreamEvent::End { position: self.scan.list.after.clone(), refusal }, shared);
    }

    pub(super) fn close(&mut self, shared: &mut Shared) {
        self.leave(State::Closed, shared);
    }

    pub(super) fn is_closed(&self) -> bool {
        matches!(self.state, State::Closed)
    }

    /// The bytes that were read ahead.
    pub(super) fn bytes(&self) -> u64 {
        let State::Merging(sources) = &self.state else { return 0 };
        sources.iter().map(Source::bytes).sum()
    }

    fn leave(&mut self, next: State, shared: &mut Shared) {
        if let State::Merging(sources) = std::mem::replace(&mut self.state, next) {
            sources.iter().for_each(|source| source.cancel(shared));
        }
    }

    /// The source of a producer that has more to send.
    fn source(&mut self, from: (NodeNumber, u32)) -> Option<&mut Source> {
        let State::Merging(sources) = &mut self.state else { return None };
        let mut open = sources.iter_mut().filter(|source| !source.has_all());
        open.find(|source| (source.node, source.producer.number) == from)
    }

    /// Has this node produce some sources of other nodes.
    fn take_over(&mut self, which: impl Fn(&Source) -> bool, shared: &mut Shared) {
        let State::Merging(sources) = &mut self.state else { return };
        for source in sources {
            if source.node != shared.node && !source.has_all() && which(source) {
                self.last_producer.number += 1;
                source.take_over(self.last_producer, shared);
            }
        }
    }

    fn emit(&self, event: StreamEvent, shared: &mut Shared) {
        shared.actions.push_back(Action::Event(self.last_producer.stream, event));
    }
}

/// Takes the smallest keys, until the page is full or a source waits. None waits at the beginning.
fn merge(now: Monotonic, scan: &Scan, sources: &mut [Source], shared: &mut Shared) -> Page {
    let staleness_ms = sources.iter().filter_map(|source| source.staleness_ms(now)).max();
    let (list, mut items, mut bytes) = (scan.next_page(), Vec::new(), 0);
    while let Some(source) = sources
        .iter_mut()
        .filter(|source| source.next_key().is_some())
        .min_by(|a, b| a.next_key().cmp(&b.next_key()))
        && let Some(item) = source.take(shared)
    {
        bytes += item.key.as_bytes().len() + item.value.len();
        items.push(item);
        if source.waits() || items.len() >= list.limit || bytes >= list.bytes_max {
            break;
        }
    }
    let more = sources.iter().any(|source| source.waits() || source.next_key().is_some());
    Page { items, more, staleness_ms }
}
