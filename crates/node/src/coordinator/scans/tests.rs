//! The scans of two nodes, with one shard each. The first node has the readers.

use std::time::Duration;

use bytes::Bytes;
use ringfort_request::{Consistency, Credit, Item, List, Principal, StreamEvent, Trace};
use ringfort_types::{Key, ShardId, Version};

use super::*;
use crate::guard::NodeGuards;

const HERE: NodeNumber = NodeNumber(0);
const THERE: NodeNumber = NodeNumber(1);
const KEYS: u32 = 200;
const VALUE_BYTES: usize = 1000;
const ITEM_BYTES: usize = 4 * VALUE_BYTES;
const TIMEOUT: Duration = Duration::from_secs(5);

type PageToRead = Box<(PageRead, Context, List, Vec<ShardId>)>;

struct Pair {
    nodes: [Scans; 2],
    now: Monotonic,
    /// Messages between the nodes, with their receivers.
    wire: VecDeque<(NodeNumber, ProducerId, StreamMessage)>,
    /// Pages of the second shard are refused after this key.
    refuses_after: Option<Key>,
    /// While this is present, it takes the reads of the second node.
    slow_reads: Option<Vec<PageToRead>>,
    /// The deadlines of all reads.
    deadlines: Vec<Monotonic>,
    events: Vec<(StreamId, StreamEvent)>,
}

fn key(number: u32) -> Key {
    Key::new(format!("{number:03}")).unwrap()
}

fn page(list: &List, shards: &[ShardId]) -> Page {
    let keys = (0..KEYS).filter(|number| shards.contains(&ShardId(number % 3 % 2))).map(key);
    let mut keys = keys.filter(|key| Some(key) > list.after.as_ref());
    let value = Bytes::from_static(&[7; VALUE_BYTES]);
    let item = |key| Item { key, version: Version(1), value: value.clone(), ttl_ms: None };
    let count = list.limit.min(list.bytes_max.div_ceil(VALUE_BYTES));
    let items = keys.by_ref().take(count).map(item).collect();
    let staleness_ms = (list.consistency == Consistency::Stale).then_some(7);
    Page { items, more: keys.next().is_some(), staleness_ms }
}

impl Pair {
    fn new(bytes_max: u64) -> Self {
        let scans = |node| Scans {
            shared: Shared {
                node,
                workers: 1,
                guards: NodeGuards::default(),
                stats: ScanStats::default(),
                actions: VecDeque::new(),
            },
            count_max: 3,
            bytes_max,
            last: StreamId::default(),
            readers: BTreeMap::new(),
            producers: Producers::default(),
        };
        let (nodes, now, wire) = ([HERE, THERE].map(scans), Monotonic(0), VecDeque::new());
        Self {
            nodes,
            now,
            wire,
            refuses_after: None,
            slow_reads: None,
            deadlines: Vec::new(),
            events: Vec::new(),
        }
    }

    fn open(&mut self, consistency: Consistency, keys_max: u64) -> Result<StreamId, Refusal> {
        let (prefix, start, bytes_max) = (Bytes::new(), Bytes::new(), ITEM_BYTES);
        let (end, after, limit, keys_only) = (None, None, 1000, false);
        let list = List {
            prefix,
            start,
            end,
            after,
            limit,
            bytes_max,
            keys_only,
            consistency,
            reverse: false,
            of_streams: false,
            max_staleness: None,
        };
        let (arrived, principal, trace) = (self.now, Principal::default(), Trace::default());
        let context = Context { arrived, deadline: arrived + TIMEOUT, principal, trace };
        self.nodes[0].open(self.now, &context, Scan { list, keys_max })
    }

    fn open_with(&mut self, credit: u64) -> StreamId {
        let id = self.open(Consistency::Linearizable, u64::MAX).unwrap();
        self.grant(id, credit);
        id
    }

    fn grant(&mut self, id: StreamId, bytes: u64) {
        self.nodes[0].handle_input(self.now, id, ScanInput::Credit(bytes));
        self.act();
    }

    /// Does what the nodes ask for, except that messages between them stay on the wire.
    fn act(&mut self) {
        for (own, node) in [HERE, THERE].into_iter().zip(&mut self.nodes) {
            while let Some(action) = node.poll_action() {
                match action {
                    Action::Send(to, id, message) if to == own => {
                        node.handle_message(self.now, own, id, message);
                    }
                    Action::Send(to, id, message) => self.wire.push_back((to, id, message)),
                    Action::Locate { stream, .. } => {
                        let leaders = vec![(HERE, vec![ShardId(0)]), (THERE, vec![ShardId(1)])];
                        node.handle_leaders(self.now, stream, leaders);
                    }
                    Action::Read(read) => {
                        if let Some(slow) = self.slow_reads.as_mut().filter(|_| own == THERE) {
                            slow.push(read);
                            continue;
                        }
                        let (read, context, list, shards) = *read;
                        self.deadlines.push(context.deadline);
                        let limit = self.refuses_after.as_ref().filter(|_| shards == [ShardId(1)]);
                        let page = match limit.is_some() && list.after.as_ref() >= limit {
                            true => Err(Refusal::new(Code::Unavailable, "no leader")),
                            false => Ok(page(&list, &shards)),
                        };
                        node.handle_page(self.now, read, page);
                    }
                    Action::Event(id, event) => self.events.push((id, event)),
                }
            }
        }
    }

    fn deliver(&mut self, (to, id, message): (NodeNumber, ProducerId, StreamMessage)) {
        self.nodes[usize::from(to.0)].handle_message(self.now, NodeNumber(1 - to.0), id, message);
        self.act();
    }

    fn deliver_all(&mut self) {
        while let Some(message) = self.wire.pop_front() {
            self.deliver(message);
        }
    }

    fn pass(&mut self, time: Duration) {
        self.now = self.now + time;
        self.nodes.iter_mut().for_each(|node| node.handle_tick(self.now));
        self.act();
    }

    fn pages(&self, of: StreamId) -> impl Iterator<Item = &Page> {
        self.events.iter().filter_map(move |(id, event)| match event {
            StreamEvent::Item(page) if *id == of => Some(page),
            _ => None,
        })
    }

    fn keys(&self, id: StreamId) -> Vec<Key> {
        self.pages(id).flat_map(|page| &page.items).map(|item| item.key.clone()).collect()
    }

    fn end(&self, of: StreamId) -> Option<(Option<Key>, Code)> {
        self.events.iter().find_map(|(id, event)| match event {
            StreamEvent::End { position, refusal } if *id == of => {
                Some((position.clone(), refusal.code))
            }
            _ => None,
        })
    }

    fn assert_complete(&self, id: StreamId, keys: u32) {
        assert_eq!(self.keys(id), (0..keys).map(key).collect::<Vec<_>>());
        assert_eq!(self.pages(id).position(|page| !page.more), Some(self.pages(id).count() - 1));
    }

    /// Readers, producers and bytes of both nodes.
    fn held(&self) -> [(u64, u64, u64); 2] {
        self.nodes.each_ref().map(Scans::stats).map(|of| (of.readers, of.producers, of.bytes))
    }
}

#[test]
fn a_scan_merges_its_producers_up_to_its_limit_and_leaves_nothing() {
    for (keys_max, keys) in [(u64::MAX, KEYS), (1, 1), (77, 77)] {
        let mut pair = Pair::new(u64::MAX);
        let id = pair.open(Consistency::Linearizable, keys_max).unwrap();
        pair.grant(id, u64::MAX);
        pair.deliver_all();
        pair.assert_complete(id, keys);
        assert!(pair.pages(id).all(|page| page.items.len() <= 4));
        assert_eq!((pair.held(), pair.nodes[0].stats().taken_over), ([(0, 0, 0); 2], 0));
    }
}

#[test]
fn any_message_may_be_lost_repeated_or_overtaken() {
    for (fault, at) in (0..3).flat_map(|fault| (0..60).map(move |at| (fault, at))) {
        let mut pair = Pair::new(u64::MAX);
        let id = pair.open_with(u64::MAX);
        for _ in 0..at {
            let message = pair.wire.pop_front().unwrap();
            pair.deliver(message);
        }
        let message = pair.wire.pop_front().unwrap();
        if fault == 1 {
            pair.deliver(message.clone());
        }
        pair.wire.extend((fault > 0).then_some(message));
        for seconds in [1, 10] {
            pair.deliver_all();
            pair.pass(Duration::from_secs(seconds));
        }
        pair.assert_complete(id, KEYS);
        assert_eq!(pair.held(), [(0, 0, 0); 2], "fault {fault} at {at}");
    }
}

#[test]
fn a_broken_connection_costs_no_time() {
    let mut pair = Pair::new(u64::MAX);
    let id = pair.open_with(u64::MAX);
    pair.nodes[0].handle_loss(pair.now, THERE);
    pair.act();
    pair.assert_complete(id, KEYS);
}

#[test]
fn a_producer_is_replaced_after_a_silence_or_half_of_the_time_and_the_item_keeps_its_deadline() {
    for (is_heard, ticks) in [(false, 4), (true, 10)] {
        let mut pair = Pair::new(u64::MAX);
        pair.slow_reads = Some(Vec::new());
        let id = pair.open_with(u64::MAX);
        pair.deliver_all();
        pair.deadlines.clear();
        for _ in 0..ticks {
            assert_eq!(pair.pages(id).count(), 0);
            pair.pass(Duration::from_millis(250));
            pair.wire.retain(|_| is_heard);
            pair.deliver_all();
        }
        pair.assert_complete(id, KEYS);
        assert_eq!(pair.deadlines[0], Monotonic(0) + TIMEOUT);
    }
}

#[test]
fn keys_that_have_waited_for_a_second_are_read_again() {
    let mut pair = Pair::new(u64::MAX);
    let id = pair.open(Consistency::Stale, u64::MAX).unwrap();
    let mut credit = 1;
    for _ in 0..20 {
        pair.grant(id, credit);
        pair.deliver_all();
        credit = Credit::cost(pair.pages(id).last().unwrap());
        pair.pass(Duration::from_millis(900));
    }
    assert_eq!(pair.pages(id).filter_map(|page| page.staleness_ms).max(), Some(907));
    assert_eq!(pair.keys(id), (0..).map(key).take(pair.keys(id).len()).collect::<Vec<_>>());
}

#[test]
fn a_refusal_of_a_page_that_was_read_ahead_does_not_count() {
    let mut pair = Pair::new(u64::MAX);
    pair.refuses_after = Some(key(0));
    let id = pair.open_with(1);
    pair.nodes[0].handle_loss(pair.now, THERE);
    pair.act();
    pair.refuses_after = None;
    pair.grant(id, u64::MAX);
    pair.assert_complete(id, KEYS);
}

#[test]
fn a_reader_without_credit_holds_two_windows_and_then_only_its_position() {
    let mut pair = Pair::new(u64::MAX);
    let id = pair.open_with(1);
    pair.deliver_all();
    assert_eq!(pair.pages(id).count(), 1);
    let [(_, _, bytes), there] = pair.held();
    assert!(bytes > 0 && bytes < 3 * ITEM_BYTES as u64 && there == (0, 1, 0), "{bytes}");
    pair.pass(Duration::from_secs(1));
    pair.deliver_all();
    assert_eq!(pair.held(), [(1, 0, 0), (0, 0, 0)]);
    pair.pass(Duration::from_secs(3600));
    pair.grant(id, u64::MAX);
    pair.pass(Duration::from_millis(20));
    pair.deliver_all();
    pair.assert_complete(id, KEYS);
}

#[test]
fn producers_end_with_their_reader_also_if_they_are_not_told() {
    for is_told in [true, false] {
        let mut pair = Pair::new(u64::MAX);
        let id = pair.open_with(1);
        pair.deliver_all();
        pair.nodes[0].handle_input(pair.now, id, ScanInput::Cancel);
        pair.act();
        if is_told {
            pair.deliver_all();
        } else {
            pair.pass(Duration::from_secs(10));
        }
        assert_eq!((pair.held(), pair.end(id)), ([(0, 0, 0); 2], None));
    }
}

#[test]
fn a_refusal_ends_the_scan_behind_the_keys_that_were_read() {
    let mut pair = Pair::new(u64::MAX);
    pair.refuses_after = Some(key(100));
    let id = pair.open_with(u64::MAX);
    pair.deliver_all();
    assert_eq!(pair.keys(id), (0..=100).map(key).collect::<Vec<_>>());
    assert_eq!(pair.end(id), Some((Some(key(100)), Code::Unavailable)));
    assert_eq!(pair.held(), [(0, 0, 0); 2]);
}

#[test]
fn an_item_that_is_late_ends_the_scan() {
    let mut pair = Pair::new(u64::MAX);
    let id = pair.open_with(1);
    pair.pass(TIMEOUT + Duration::from_millis(50));
    assert_eq!(pair.end(id), Some((None, Code::Timeout)));
}

#[test]
fn slow_readers_give_way_first_and_the_largest_scan_always_fits() {
    let mut pair = Pair::new(1);
    let [first, second] = [u64::MAX; 2].map(|credit| pair.open_with(credit));
    pair.deliver_all();
    pair.assert_complete(first, KEYS);
    assert_eq!(pair.end(second), Some((None, Code::Overloaded)));

    let mut pair = Pair::new(3 * ITEM_BYTES as u64);
    let slow = pair.open_with(1);
    pair.deliver_all();
    let fast = pair.open_with(u64::MAX);
    pair.deliver_all();
    pair.assert_complete(fast, KEYS);
    pair.grant(slow, u64::MAX);
    pair.deliver_all();
    pair.assert_complete(slow, KEYS);
    assert_eq!(pair.nodes[0].stats().rests, 1);
}

#[test]
fn the_number_of_scans_is_limited() {
    let mut pair = Pair::new(u64::MAX);
    let opened = [(); 4].map(|()| pair.open(Consistency::Stale, 1).err().map(|why| why.code));
    assert_eq!(opened, [None, None, None, Some(Code::Overloaded)]);
}

#[test]
fn the_time_in_a_buffer_adds_to_the_staleness() {
    let mut pair = Pair::new(u64::MAX);
    let id = pair.open(Consistency::Stale, u64::MAX).unwrap();
    pair.grant(id, 1);
    pair.deliver_all();
    pair.pass(Duration::from_millis(500));
    let used = pair.pages(id).map(Credit::cost).sum();
    pair.grant(id, used);
    let ages: Vec<_> = pair.pages(id).map(|page| page.staleness_ms).collect();
    assert_eq!(ages, [Some(7), Some(507)]);
}
