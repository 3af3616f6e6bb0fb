//! Simulates a forwarder in a random cluster with changes of leadership, lost connections, stalled nodes and any responses. The
//! reported outcome of each write is correct, each request receives exactly one response in time, and without faults all requests
//! succeed.
//!
//! `RINGFORT_SEED` repeats a single seed, and `RINGFORT_SEEDS` sets the number of seeds.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringfort_node::{Forwarded, Forwarder, UnsentReason};
use ringfort_proto::ForwardResult;
use ringfort_request::{
    Code, Consistency, Done, GetResult, Identity, OperationResult, Principal, Refusal, Request,
    RequestResult, Response, Write,
};
use ringfort_sim_random::Random;
use ringfort_types::{Epoch, Monotonic, NodeNumber, Outcome, ReplicaId, ShardId, Term, Version};

use super::support::{OWN, at, config, get, on, put, request, shard};

const NODES: u64 = 4;
const SHARDS: u32 = 2;
const CHAOS_MS: u64 = 4000;
const CALM_MS: u64 = 6000;

/// A message in transit.
struct Message {
    arrives: u64,
    node: u16,
    id: u64,
    /// The number of the connection. If the connection is lost, so is the message.
    connection: u32,
    body: Body,
}

enum Body {
    Request { waiter: u32, shard: ShardId, ask: Request },
    Answer(ForwardResult),
}

#[derive(Default)]
struct Shard {
    term: u64,
    leader: Option<u16>,
    /// The leader that each node knows.
    known: BTreeMap<u16, (ReplicaId, Term)>,
}

struct Waiter {
    once: bool,
    write: bool,
    deadline: u64,
    calm: bool,
    executions: u32,
    answer: Option<RequestResult>,
}

struct Model {
    random: Random,
    forwarder: Forwarder<u32>,
    shards: Vec<Shard>,
    connections: BTreeMap<u16, u32>,
    stalled_until: BTreeMap<u16, u64>,
    messages: Vec<Message>,
    waiters: Vec<Waiter>,
    /// The remembered results of writes with an identity, by waiter.
    remembered: BTreeMap<u32, Result<OperationResult, Refusal>>,
    ms: u64,
}

impl Model {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let mut forwarder = Forwarder::new(at(0), config(random.next_u64()));
        forwarder.handle_map(Epoch(1), &[shard(&[1, 2, 3]), shard(&[0, 2, 3])]);
        Self {
            random,
            forwarder,
            shards: (0..SHARDS).map(|_| Shard::default()).collect(),
            connections: BTreeMap::new(),
            stalled_until: BTreeMap::new(),
            messages: Vec::new(),
            waiters: Vec::new(),
            remembered: BTreeMap::new(),
            ms: 0,
        }
    }

    fn one_in(&mut self, chance: u64) -> bool {
        self.random.below(chance) == 0
    }

    fn now(&self) -> Monotonic {
        at(self.ms)
    }

    fn run(&mut self) {
        while self.ms < CHAOS_MS + CALM_MS {
            let calm = self.ms >= CHAOS_MS;
            if self.ms == CHAOS_MS {
                self.heal();
            }
            if !calm {
                self.disturb();
            }
            if self.one_in(5) && self.ms < CHAOS_MS + CALM_MS / 8 {
                self.begin(calm);
            }
            self.deliver(calm);
            if self.forwarder.next_deadline().is_some_and(|due| due <= self.now()) {
                self.forwarder.handle_tick(self.now());
            }
            self.exchange(calm);
            self.ms += 1;
        }
    }

    fn begin(&mut self, calm: bool) {
        let waiter = self.waiters.len() as u32;
        let identity = if self.one_in(2) {
            Identity::None
        } else {
            Identity::IdempotencyKey(Bytes::copy_from_slice(&waiter.to_be_bytes()))
        };
        let once = identity == Identity::None;
        let ask = match self.random.below(8) {
            0 => get(Consistency::Linearizable),
            1 => Request::Operations { identity, operations: vec![(0, put())] },
            _ => Request::Write(Write { operation: put(), identity }),
        };
        let write = !matches!(ask, Request::Get(_));
        let time = if calm { 5000 } else { 1 + self.random.below(2000) };
        let deadline = self.ms + time;
        let shard = ShardId(self.random.below(u64::from(SHARDS)) as u32);
        let principal = Principal(Some(waiter.to_string().into()));
        let forwarded = Forwarded { shard, principal, ..request(ask, at(deadline)) };
        self.waiters.push(Waiter { once, write, deadline, calm, executions: 0, answer: None });
        self.forwarder.begin(self.now(), forwarded, || waiter).unwrap();
    }

    /// Causes random faults.
    fn disturb(&mut self) {
        let node = 1 + self.random.below(NODES - 1) as u16;
        match self.random.below(400) {
            0..2 => {
                let shard = self.random.below(u64::from(SHARDS)) as usize;
                self.shards[shard].leader = None;
            }
            2..5 => self.elect(),
            5 => self.disconnect(node),
            6 => {
                let until = self.ms + self.random.below(1500);
                self.stalled_until.insert(node, until);
            }
            7 => self.forwarder.handle_node_up(NodeNumber(node)),
            // Followers learn their current leader. This node learns any earlier or current one.
            8..20 => {
                let shard = self.random.below(u64::from(SHARDS)) as usize;
                let hearer = self.random.below(NODES) as u16;
                self.hear(shard, hearer);
            }
            _ => {}
        }
    }

    fn elect(&mut self) {
        let place = self.random.below(u64::from(SHARDS)) as usize;
        let nodes = [[1, 2, 3], [0, 2, 3]][place];
        let leader = nodes[self.random.below(3) as usize];
        let shard = &mut self.shards[place];
        shard.term += 1;
        shard.leader = Some(leader);
        self.hear(place, leader);
    }

    fn hear(&mut self, place: usize, hearer: u16) {
        let shard = &mut self.shards[place];
        if let Some(leader) = shard.leader {
            let known = (on(leader), Term(shard.term));
            shard.known.insert(hearer, known);
            if hearer == OWN.0 {
                let now = self.now();
                self.forwarder.handle_leader(now, ShardId(place as u32), known.0, known.1);
            }
        }
    }

    fn disconnect(&mut self, node: u16) {
        *self.connections.entry(node).or_default() += 1;
        self.forwarder.handle_node_down(self.now(), NodeNumber(node));
    }

    /// Ends all faults. The nodes learn about this only as in a real cluster.
    fn heal(&mut self) {
        self.stalled_until.clear();
        for _ in 0..20 {
            self.elect();
        }
        for place in 0..SHARDS as usize {
            if self.shards[place].leader.is_none() {
                self.shards[place].leader = Some(2);
            }
            for node in 1..NODES as u16 {
                self.hear(place, node);
            }
        }
    }

    /// Delivers requests and responses.
    fn deliver(&mut self, calm: bool) {
        let mut due = Vec::new();
        let (ms, stalled) = (self.ms, &self.stalled_until);
        self.messages.retain_mut(|message| {
            let stalls = stalled.get(&message.node).is_some_and(|until| *until > ms);
            let arrives = message.arrives <= ms && !stalls;
            if arrives {
                let body = std::mem::replace(
                    &mut message.body,
                    Body::Answer(ForwardResult::from(Response::Batch(Vec::new()))),
                );
                due.push(Message { body, ..*message });
            }
            !arrives
        });
        for message in due {
            let Message { node, id, connection, body, .. } = message;
            let broken = self.connections.get(&node).copied().unwrap_or_default() != connection;
            match body {
                // Messages that were written before the connection was lost may still have arrived.
                Body::Request { .. } if broken && self.one_in(2) => {}
                Body::Request { waiter, shard, ask } => {
                    let answer = self.serve(calm, node, waiter, shard, &ask);
                    let arrives = self.ms + 1 + self.random.below(3);
                    let body = Body::Answer(answer);
                    self.messages.push(Message { arrives, node, id, connection, body });
                }
                Body::Answer(_) if broken => {}
                Body::Answer(answer) => {
                    let now = self.now();
                    self.forwarder.handle_answer(now, NodeNumber(node), id, answer);
                }
            }
        }
    }

    /// Serves a request on a node.
    fn serve(
        &mut self,
        calm: bool,
        node: u16,
        waiter: u32,
        shard: ShardId,
        ask: &Request,
    ) -> ForwardResult {
        let state = &self.shards[shard.0 as usize];
        if state.leader != Some(node) {
            let known = state.known.get(&node).copied();
            return ForwardResult::NotLeader {
                shard,
                leader: known.map(|(leader, _)| leader).filter(|leader| *leader != on(node)),
                term: known.map_or_default(|(_, term)| term),
                epoch: Epoch(1),
            };
        }
        let result = self.execute(calm, waiter);
        match (ask, result) {
            (Request::Operations { .. }, result) if self.one_in(2) => {
                ForwardResult::from(Response::Batch(vec![result]))
            }
            (_, Err(refusal)) => ForwardResult::Refused(refusal),
            (Request::Get(_), Ok(_)) => ForwardResult::from(Response::Read(GetResult::default())),
            (Request::Operations { .. }, Ok(answered)) => {
                ForwardResult::from(Response::Batch(vec![Ok(answered)]))
            }
            (_, Ok(answered)) => ForwardResult::from(Response::Operation(answered)),
        }
    }

    fn execute(&mut self, calm: bool, waiter: u32) -> Result<OperationResult, Refusal> {
        if let Some(result) = self.remembered.get(&waiter) {
            return result.clone();
        }
        let written = OperationResult { done: Done::Put(Version(7)), replayed: false };
        let Waiter { once, write, .. } = self.waiters[waiter as usize];
        if !write {
            let fails = !calm && self.one_in(4);
            let refusal = || Refusal::new(Code::Unavailable, "");
            return if fails { Err(refusal()) } else { Ok(written) };
        }
        let act = if calm { 9 } else { self.random.below(12) };
        match act {
            0 => return Err(Refusal::not_applied(Code::Unavailable, "")),
            1 => return Err(Refusal::not_applied(Code::Overloaded, "")),
            2 => {
                let condition = Err(Refusal::precondition(Version(3)));
                if !once {
                    self.remembered.insert(waiter, condition.clone());
                }
                return condition;
            }
            3 => return Err(Refusal::unknown(Code::Timeout, "")),
            4 => return Err(Refusal::unknown(Code::Unavailable, "")),
            _ => {}
        }
        self.waiters[waiter as usize].executions += 1;
        if !once {
            self.remembered.insert(waiter, Ok(written.clone()));
        }
        match act {
            5 => Err(Refusal::unknown(Code::Unavailable, "")),
            6 => Err(Refusal::unknown(Code::Internal, "")),
            7 => Err(Refusal::unknown(Code::Timeout, "")),
            _ => Ok(written),
        }
    }

    /// Executes the outputs of the forwarder.
    fn exchange(&mut self, calm: bool) {
        let now = self.now();
        while let Some(sent) = self.forwarder.poll_request(now) {
            let (node, id, shard) = (sent.node.0, sent.id, sent.forwarded.shard);
            assert_ne!(sent.node, OWN);
            // The principal contains the waiter, because the test does not use principals otherwise.
            let waiter = sent.forwarded.principal.as_str().parse().unwrap();
            let ask = sent.forwarded.request.clone();
            let connection = self.connections.get(&node).copied().unwrap_or_default();
            if !calm && self.one_in(10) {
                self.forwarder.handle_unsent(now, id, UnsentReason::Unreachable);
                continue;
            }
            let arrives = self.ms + 1 + self.random.below(3);
            let body = Body::Request { waiter, shard, ask };
            self.messages.push(Message { arrives, node, id, connection, body });
        }
        while let Some(local) = self.forwarder.poll_local() {
            let (waiter, shard) = (local.waiter, local.forwarded.shard);
            if self.shards[shard.0 as usize].leader != Some(OWN.0) {
                let known = self.shards[shard.0 as usize].known.get(&OWN.0).copied();
                self.forwarder.handle_not_local(now, local, known);
                continue;
            }
            let result = self.execute(calm, waiter);
            let settled = result.map_err(|refusal| local.attempts.final_refusal(refusal));
            self.answer(waiter, settled.map(Response::Operation));
        }
        while let Some((waiter, response)) = self.forwarder.poll_response() {
            self.answer(waiter, response);
        }
    }

    fn answer(&mut self, waiter: u32, response: RequestResult) {
        let waiter = &mut self.waiters[waiter as usize];
        assert!(self.ms <= waiter.deadline, "late by {} ms", self.ms - waiter.deadline);
        let earlier = waiter.answer.replace(response);
        assert_eq!(earlier, None, "a request received two responses");
    }

    /// Checks the final state. Returns the numbers of successes, and of failed writes by outcome.
    fn check(&self) -> [u64; 3] {
        let mut counts = [0; 3];
        for (number, waiter) in self.waiters.iter().enumerate() {
            let answer = waiter.answer.as_ref().unwrap_or_else(|| panic!("{number}: no answer"));
            assert!(!waiter.once || waiter.executions <= 1, "{number}: executed twice");
            let refusal = match answer {
                Ok(Response::Batch(each)) => each[0].as_ref().err(),
                Ok(_) => None,
                Err(refusal) => Some(refusal),
            };
            assert!(!waiter.calm || refusal.is_none(), "{number}: {refusal:?}");
            match refusal.map(|refusal| refusal.outcome) {
                None => {
                    counts[0] += 1;
                    assert_eq!(waiter.executions > 0, waiter.write, "{number}: done, or not");
                }
                Some(None) => assert!(!waiter.write, "{number}: no outcome"),
                Some(Some(Outcome::NotApplied)) => {
                    counts[1] += 1;
                    assert_eq!(waiter.executions, 0, "{number}: {refusal:?}");
                }
                Some(Some(Outcome::Unknown)) => counts[2] += 1,
            }
        }
        assert!(self.forwarder.is_empty());
        counts
    }
}

/// Prints how to repeat the seed if the test fails.
struct Seed(u64);

impl Drop for Seed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("failed with RINGFORT_SEED={}", self.0);
        }
    }
}

#[test]
fn reported_outcomes_are_correct_in_random_clusters() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let seeds = match number("RINGFORT_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("RINGFORT_SEEDS").unwrap_or(40),
    };
    let mut counts = [0; 3];
    let mut stats = [0; 3];
    for seed in seeds.clone() {
        let _says = Seed(seed);
        let mut model = Model::new(seed);
        model.run();
        let checked = model.check();
        counts = std::array::from_fn(|place| counts[place] + checked[place]);
        let of = model.forwarder.stats();
        stats[0] += of.not_leader;
        stats[1] += of.lost;
        stats[2] += of.late_answers;
    }
    println!("{counts:?} done, not applied, unknown; {stats:?} not leader, lost, late answers");
    let rare = counts.iter().chain(&stats).min().unwrap();
    assert!(seeds.end - seeds.start < 40 || *rare > 100, "some outcomes are too rare");
}
