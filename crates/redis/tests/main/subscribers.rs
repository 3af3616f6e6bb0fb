//! Simulates nodes that count each other's subscribers, while notes are lost and overtaken, and nodes are cut off, paused and restarted.
//!
//! `RINGFORT_TEST_SEEDS=100..5000` chooses other seeds.

#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use ringfort_redis::connection::Client;
use ringfort_redis::pubsub::{Kind, LEASE, Peers, subscription};
use ringfort_request::redis::{Grants, SubscriberNote};
use ringfort_types::random::Random;
use ringfort_types::{Monotonic, NodeNumber};

const STEP: Duration = Duration::from_millis(20);

struct Node {
    peers: Peers,
    /// The channels of the node's subscribers. No channel is used twice.
    channels: BTreeSet<u64>,
    /// The open questions, each with the channels that all nodes had when the question was asked.
    questions: Vec<(u64, Vec<u64>)>,
    paused_until: Monotonic,
}

struct World {
    random: Random,
    now: Monotonic,
    nodes: Vec<Node>,
    /// By arrival and number: sender, receiver and note.
    notes: BTreeMap<(Monotonic, u64), (usize, usize, SubscriberNote)>,
    broken_until: BTreeMap<(usize, usize), Monotonic>,
    is_faulty: bool,
    last_number: u64,
    /// How many questions were settled, and how many subscribers have lost their lease.
    settled: u64,
    lapsed: usize,
}

impl World {
    fn new(seed: u64, count: usize) -> Self {
        let (nodes, notes, broken_until) = Default::default();
        let (random, now) = (Random::new(seed), Monotonic(1));
        let mut world = Self {
            random,
            now,
            nodes,
            notes,
            broken_until,
            is_faulty: false,
            last_number: 0,
            settled: 0,
            lapsed: 0,
        };
        world.nodes = (0..count).map(|node| world.start(node, count)).collect();
        world
    }

    fn start(&mut self, node: usize, count: usize) -> Node {
        let mut peers = Peers::new(number(node), self.random.next(), self.now);
        // The catalog has an odd number of voters.
        let [members, voters] =
            [count, count - (count + 1) % 2].map(|end| BTreeSet::from_iter((0..end).map(number)));
        peers.set_members(self.now, &members, voters);
        peers.report_bytes = 8 << self.random.below(8);
        Node { peers, channels: BTreeSet::new(), questions: Vec::new(), paused_until: self.now }
    }

    /// Returns the channel of the new subscriber. `None`: the node has no lease yet.
    fn subscribe(&mut self, node: usize) -> Option<u64> {
        self.last_number += 1;
        let (own, channel) = (&mut self.nodes[node], self.last_number);
        own.peers.request_lease(self.now).then(|| {
            own.channels.insert(channel);
            own.peers.add(subscription(&Client::default(), Kind::Channel, name(channel)), 1);
            channel
        })
    }

    fn unsubscribe(&mut self, node: usize, count: usize) {
        let own = &mut self.nodes[node];
        for channel in std::iter::from_fn(|| own.channels.pop_last()).take(count) {
            own.peers.add(subscription(&Client::default(), Kind::Channel, name(channel)), -1);
        }
    }

    fn ask(&mut self, node: usize) {
        let channels = self.nodes.iter().flat_map(|node| node.channels.iter().copied()).collect();
        let question = self.nodes[node].peers.ask(self.now);
        self.nodes[node].questions.push((question, channels));
    }

    fn count(&self, node: usize, channel: u64) -> u64 {
        self.nodes[node]
            .peers
            .all()
            .map(|it| it.subscribers(Kind::Channel, &name(channel), &Client::default()))
            .sum()
    }

    fn step(&mut self) {
        self.now = self.now + STEP;
        for node in 0..self.nodes.len() {
            // The subscribers of a paused node have lost their lease too, although they learn that only later.
            if self.nodes[node].peers.poll_lapse(self.now) {
                self.lapsed += self.nodes[node].channels.len();
                self.unsubscribe(node, usize::MAX);
            }
        }
        let (now, nodes) = (self.now, &self.nodes);
        let arrived = self
            .notes
            .extract_if(..(now, u64::MAX), |_, (_, to, _)| nodes[*to].paused_until <= now);
        for (_, (from, to, note)) in Vec::from_iter(arrived) {
            self.nodes[to].peers.handle_note(now, number(from), note);
        }
        for node in 0..self.nodes.len() {
            if self.nodes[node].paused_until <= now {
                self.send(node);
                self.check_questions(node);
            }
        }
    }

    fn send(&mut self, from: usize) {
        for (to, note) in self.nodes[from].peers.poll(self.now).0 {
            let to = usize::from(to.0);
            let copies =
                if self.is_faulty { [0, 1, 1, 1, 1, 1, 1, 2][self.random.index(8)] } else { 1 };
            let is_broken =
                self.broken_until.get(&(from, to)).is_some_and(|until| *until > self.now);
            for _ in 0..if is_broken { 0 } else { copies } {
                let longest_ms =
                    if self.is_faulty && self.random.below(50) == 0 { 15_000 } else { 40 };
                let arrival = self.now + Duration::from_millis(self.random.below(longest_ms));
                self.last_number += 1;
                self.notes.insert((arrival, self.last_number), (from, to, note.clone()));
            }
        }
    }

    fn check_questions(&mut self, node: usize) {
        let Node { peers, questions, .. } = &mut self.nodes[node];
        let settled = questions.extract_if(.., |(id, _)| peers.unsettled(*id).next().is_none());
        for (_, channels) in Vec::from_iter(settled) {
            self.settled += 1;
            let lasts = |channel: &&u64| self.nodes.iter().any(|it| it.channels.contains(channel));
            let missed =
                channels.iter().filter(lasts).find(|channel| self.count(node, **channel) != 1);
            assert_eq!(missed, None, "node {node} misses a subscriber at {:?}", self.now);
        }
    }

    fn pass(&mut self, time: Duration) {
        (0..time.as_millis() / STEP.as_millis()).for_each(|_| self.step());
    }

    fn act(&mut self) {
        let count = self.nodes.len();
        let (node, other) = (self.random.index(count), self.random.index(count));
        let until = self.now + Duration::from_millis(self.random.below(25_000));
        match self.random.below(2000) {
            0 => self.nodes[node] = self.start(node, count),
            1 => self.nodes[node].paused_until = until,
            2..=4 => _ = self.broken_until.insert((node, other), until),
            5 => self
                .broken_until
                .extend((0..count).flat_map(|it| [((node, it), until), ((it, node), until)])),
            _ if self.nodes[node].paused_until > self.now => {}
            6..=12 => self.unsubscribe(node, usize::MAX),
            13..=15 => self.nodes[node].peers.handle_stop(),
            16..200 => _ = self.subscribe(node),
            200..300 => self.unsubscribe(node, 1),
            300..400 => self.ask(node),
            _ => {}
        }
    }

    /// Subscribes as soon as the node has its lease.
    fn await_subscription(&mut self, node: usize) -> u64 {
        let attempt = |_| {
            self.step();
            self.subscribe(node)
        };
        (0..20).find_map(attempt).unwrap()
    }

    /// Asks a question, and returns the time until it is settled.
    fn await_answer(&mut self, node: usize) -> Option<Duration> {
        self.ask(node);
        let is_settled = |_: &u32| {
            self.step();
            self.nodes[node].questions.is_empty()
        };
        (1..1000).find(is_settled).map(|steps| steps * STEP)
    }
}

fn number(node: usize) -> NodeNumber {
    NodeNumber(node.try_into().unwrap())
}

fn name(channel: u64) -> Bytes {
    channel.to_string().into()
}

#[test]
fn a_settled_question_misses_no_subscriber_and_the_counts_become_exact() {
    let (mut settled, mut lapsed) = (0, 0);
    for seed in crate::seeds(0..12) {
        println!("seed {seed}");
        let mut world = World::new(seed, [2, 3, 3, 4, 5][usize::try_from(seed % 5).unwrap()]);
        world.is_faulty = true;
        for _ in 0..5000 {
            world.act();
            world.step();
        }
        world.is_faulty = false;
        world.pass(4 * LEASE);
        let all = BTreeSet::from_iter(
            world.nodes.iter().flat_map(|it| it.channels.iter().copied().map(name)),
        );
        for node in 0..world.nodes.len() {
            let caller = Client::default();
            let known = world.nodes[node]
                .peers
                .all()
                .flat_map(|it| it.names(Kind::Channel, &caller))
                .cloned();
            assert_eq!(BTreeSet::from_iter(known), all, "node {node}");
            assert!(world.await_answer(node).is_some_and(|time| time < 10 * STEP));
        }
        (settled, lapsed) = (settled + world.settled, lapsed + world.lapsed);
    }
    assert!(settled > 1000 && lapsed > 10, "{settled} questions, {lapsed} subscribers");
}

#[test]
fn a_question_waits_for_a_silent_node_only_while_that_node_may_have_a_lease() {
    for (has_subscriber, is_stopped, seconds) in
        [(true, false, 9..=11), (true, true, 0..=0), (false, false, 0..=0)]
    {
        let mut world = World::new(1, 3);
        world.pass(2 * LEASE);
        let channel = has_subscriber.then(|| world.await_subscription(2));
        if is_stopped {
            world.unsubscribe(2, 1);
            world.nodes[2].peers.handle_stop();
        }
        world.pass(10 * STEP);
        world.nodes[2].paused_until = Monotonic(u64::MAX);
        let waited = world.await_answer(0).unwrap();
        assert!(seconds.contains(&waited.as_secs()), "{waited:?}");
        assert!(channel.is_none_or(|channel| world.count(0, channel) == 0));
    }
}

#[test]
fn a_late_report_of_an_earlier_process_does_not_hide_the_present_process() {
    let mut world = World::new(1, 2);
    world.subscribe(1);
    let (_, late) = world.nodes[1].peers.poll(world.now).0.remove(0);
    world.nodes[1] = world.start(1, 2);
    let channel = world.await_subscription(1);
    let question = world.nodes[0].peers.ask(world.now);
    world.pass(10 * STEP);
    world.nodes[0].peers.handle_note(world.now, number(1), late);
    assert_eq!(world.nodes[0].peers.unsettled(question).count(), 1);
    world.pass(2 * LEASE);
    assert_eq!((world.count(0, channel), world.lapsed), (1, 0));
}

#[test]
fn a_node_behind_one_broken_link_keeps_its_subscribers_and_is_never_counted_as_empty() {
    let mut world = World::new(1, 3);
    world.await_subscription(2);
    world.broken_until.extend([((0, 2), Monotonic(u64::MAX)), ((2, 0), Monotonic(u64::MAX))]);
    assert_eq!((world.await_answer(0), world.lapsed), (None, 0));
}

#[test]
fn half_of_the_nodes_keep_their_subscribers_if_they_are_a_majority_of_the_voters() {
    let mut world = World::new(1, 4);
    let channels = [1, 3].map(|node| world.await_subscription(node));
    world.nodes[2..].iter_mut().for_each(|node| node.paused_until = Monotonic(u64::MAX));
    world.await_answer(0).unwrap();
    assert_eq!((channels.map(|channel| world.count(0, channel)), world.lapsed), ([1, 0], 1));
}

#[test]
fn new_voters_prove_nothing_about_the_leases_of_the_earlier_voters() {
    let mut world = World::new(1, 4);
    let forever = Monotonic(u64::MAX);
    world
        .broken_until
        .extend([1, 3].into_iter().flat_map(|it| [((0, it), forever), ((it, 0), forever)]));
    world.await_subscription(0);
    world.pass(3 * LEASE);
    let (members, voters) =
        (BTreeSet::from([0, 1, 2, 3].map(number)), BTreeSet::from([0, 1, 3].map(number)));
    for node in &mut world.nodes[1..] {
        node.peers.set_members(world.now, &members, voters.clone());
    }
    assert!(world.await_answer(1).is_some_and(|time| time >= LEASE) && world.lapsed == 1);
}

#[test]
fn a_large_copy_becomes_complete_while_many_subscriptions_end() {
    let mut world = World::new(1, 2);
    world.nodes[1].peers.report_bytes = 2000;
    world.await_subscription(1);
    (0..10_000).for_each(|_| _ = world.subscribe(1).unwrap());
    let question = world.nodes[0].peers.ask(world.now);
    let is_settled = |_| {
        (0..20).for_each(|_| _ = world.subscribe(1).unwrap());
        world.unsubscribe(1, 20);
        world.step();
        world.nodes[0].peers.unsettled(question).next().is_none()
    };
    assert!((0..1000).any(is_settled));
}

#[test]
fn a_copy_that_has_missed_many_ended_subscriptions_begins_again() {
    let mut world = World::new(1, 2);
    world.nodes[1].peers.report_bytes = 1000;
    let kept = world.await_subscription(1);
    (0..3000).for_each(|_| _ = world.subscribe(1).unwrap());
    world.await_answer(0).unwrap();
    world.unsubscribe(1, 3000);
    world.await_answer(0).unwrap();
    let caller = Client::default();
    let known =
        Vec::from_iter(world.nodes[0].peers.all().flat_map(|it| it.names(Kind::Channel, &caller)));
    assert_eq!(known, [&name(kept)]);
}

#[test]
fn a_cluster_without_subscribers_sends_no_notes() {
    let mut world = World::new(1, 3);
    world.await_subscription(0);
    world.unsubscribe(0, 1);
    world.pass(2 * LEASE);
    assert!(world.nodes.iter_mut().all(|node| node.peers.poll(world.now) == (Vec::new(), None)));
}

#[test]
fn another_node_counts_only_the_receivers_that_may_read_the_channel() {
    let mut world = World::new(1, 2);
    world.await_subscription(1);
    let read = vec!["{redis0}/news:a".into(), "{redis1}".into(), "other/".into()];
    let limited = Client { grants: Some(Grants { read, write: vec![] }), ..Client::default() };
    for (client, is_pattern, name) in
        [(&limited, true, "news:*"), (&limited, false, "news:b"), (&Client::default(), true, "*:b")]
    {
        world.nodes[1]
            .peers
            .add(subscription(client, Kind::ALL[usize::from(is_pattern)], name.into()), 1);
    }
    world.await_answer(0).unwrap();
    let receivers = |key: &str| {
        world.nodes[0].peers.all().map(|it| it.receivers(key.as_bytes(), &mut 0)).sum::<u64>()
    };
    let keys = ["{redis0}/news:a", "{redis0}/news:b", "{redis1}/news:b", "{redis2}/news:a"];
    assert_eq!(keys.map(receivers), [1, 1, 3, 0]);
}
