//! One scan that a client reads: merges its sources in the order of the keys, while the host gives credit.
//!
//! ```text
//!   resting ── credit ──▶ locating ── all workers have named the leaders ──▶ merging ── last item, end or cancel ──▶ closed
//!      ▲                                                                       │
//!      └─────────────────────────── no credit for a while ─────────────────────┘
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_proto::{OpenStream, ProducerId, StreamId, StreamMessage};
use ringfort_request::{
    Code, Consistency, Context, Credit, Page, Principal, Refusal, Scan, StreamEvent, Trace,
};
use ringfort_types::{Monotonic, NodeNumber, ShardId};

use super::shared::{Action, Leaders, Shared};
use super::source::Source;
use crate::guard::NodeGuard;

/// A reader rests after this time without credit.
const REST_AFTER: Duration = Duration::from_secs(1);
/// Another node may be silent for this long while its item is awaited. Also if it is busy, it has only half of the item's time: it may
/// be cut off from a new leader that this node can reach.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// Keys that have waited this long for the keys of other sources to be delivered are read again.
const AGE_MAX: Duration = Duration::from_secs(1);
/// The reader waits this much longer than its producers, because their refusals have the cause.
const GRACE: Duration = Duration::from_millis(50);
/// The number of items that each source may buffer: one item is merged while the next is read.
const WINDOW_ITEMS: u64 = 2;

/// A scan with its position.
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

    /// Opens one source for each node once all workers have answered.
    pub(super) fn handle_leaders(&mut self, now: Monotonic, leaders: Leaders, shared: &mut Shared) {
        let State::Locating { answers, shards } = &mut self.state else { return };
        for (node, led) in leaders {
            shards.entry(node).or_default().extend(led);
        }
        *answers += 1;
        if *answers == shared.workers {
            let (count, shards) = (shards.len(), std::mem::take(shards));
            let open = |part| self.open_source(now, part, count, shared);
            self.state = State::Merging(shards.into_iter().map(open).collect());
        }
    }

    /// Handles a message of a producer.
    pub(super) fn handle_message(
        &mut self,
        now: Monotonic,
        from: (NodeNumber, ProducerId),
        message: StreamMessage,
        shared: &mut Shared,
    ) {
        let (is_wanted, has_time) = (self.credit.is_left(), now.since(self.since) < self.timeout);
        let mut open = self.sources().iter_mut().filter(|of| !of.has_all() && !of.is_lost);
        let Some(source) = open.find(|of| (of.node, of.producer) == from) else { return };
        source.heard = now;
        let ignores_gaps = !shared.guards.has(NodeGuard::StreamsHaveNoGaps);
        match message {
            StreamMessage::Busy => {}
            StreamMessage::Item { after, page }
                if after.as_ref() == source.position() || ignores_gaps =>
            {
                source.push(now, page);
            }
            StreamMessage::End { refusal, .. } if source.node == shared.node && source.waits() => {
                // A page that was read ahead gets another attempt, also if its time began before that of the item.
                source.is_lost = !is_wanted || has_time && refusal.code == Code::Timeout;
                if !source.is_lost {
                    self.end(refusal, shared);
                }
            }
            _ => source.is_lost = true,
        }
    }

    pub(super) fn handle_loss(&mut self, node: NodeNumber) {
        self.sources().iter_mut().for_each(|source| source.is_lost |= source.node == node);
    }

    pub(super) fn handle_tick(&mut self, now: Monotonic, shared: &mut Shared) {
        let (since, is_late) = (self.since, now.since(self.since) >= self.timeout / 2);
        if !self.credit.is_left() {
            if now.since(since) >= REST_AFTER {
                self.rest_without_credit(shared);
            }
        } else if now.since(since) >= self.timeout + GRACE {
            let detail = "the next keys of the scan were not read in time";
            self.end(Refusal::new(Code::Timeout, detail), shared);
        } else {
            for source in
                self.sources().iter_mut().filter(|of| of.waits() && of.node != shared.node)
            {
                source.is_lost |= is_late || now.since(source.heard.max(since)) >= SILENCE_MAX;
            }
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
            // Only directly after an item: otherwise two slow sources could outdate each other for ever.
            let may_refresh = self.since == now;
            self.open_again(now, may_refresh, shared);
            let State::Merging(sources) = &mut self.state else { return };
            if sources.iter().any(Source::waits) {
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

    /// Ends the scan before it is complete.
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

    fn sources(&mut self) -> &mut [Source] {
        if let State::Merging(sources) = &mut self.state { sources } else { &mut [] }
    }

    /// Replaces each source that is needed and lost with one on this node. With `may_refresh`, also those whose keys are old.
    fn open_again(&mut self, now: Monotonic, may_refresh: bool, shared: &mut Shared) {
        let count = self.sources().len();
        for index in 0..count {
            let source = &mut self.sources()[index];
            let is_old = source.next_arrived().is_some_and(|at| now.since(at) >= AGE_MAX);
            if source.is_lost && source.waits() || is_old && may_refresh {
                let node = if source.is_lost { shared.node } else { source.node };
                shared.stats.taken_over += u64::from(node != source.node);
                source.cancel(shared);
                let part = (node, std::mem::take(&mut source.shards));
                self.sources()[index] = self.open_source(now, part, count, shared);
            }
        }
    }

    /// Opens one of `count` sources at the position of the scan. They share the size of an item.
    fn open_source(
        &mut self,
        now: Monotonic,
        (node, shards): (NodeNumber, Vec<ShardId>),
        count: usize,
        shared: &mut Shared,
    ) -> Source {
        let mut scan = self.scan.clone();
        scan.list.bytes_max = scan.list.bytes_max.div_ceil(count).max(1);
        scan.list.limit = scan.list.limit.div_ceil(count);
        let asked = OpenStream {
            principal: self.principal.clone(),
            trace: self.trace.clone(),
            timeout: self.timeout,
            waited: now.since(self.since),
            credit: WINDOW_ITEMS * scan.list.bytes_max as u64,
            scan,
            shards,
        };
        self.last_producer.number += 1;
        Source::open(now, (node, self.last_producer), asked, shared)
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
