//! Clients that keep a local cache with `CLIENT TRACKING`, and the real [`Tracker`] of each node.
//!
//! The clients also read keys that they have cached. A read that differs from an earlier one proves that the earlier value is stale.
//!
//! | promise | check |
//! | --- | --- |
//! | a client reads the writes of its node | no cache has a lower count than a write that the same node has answered |
//! | no client keeps a stale value | the value is gone after [`STALE_MAX`] by the clock of its node. For a value that expires: after the faults |

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_node::KeyRequest;
use ringfort_redis::Protocol;
use ringfort_redis::connection::Sessions;
use ringfort_redis::tracking::{
    Barrier, Escort, Hearing, Mode, Options, SILENCE_MAX, SentRead, Tracker,
};
use ringfort_request::redis::RedisRequest;
use ringfort_request::{Expected, RequestResult};
use ringfort_sim_random::Random;
use ringfort_types::Monotonic;

use super::audit::CLIENT;
use super::link::{Link, Next, release};
use super::replies::Value;
use super::scene::Scene;
use super::task::FIELD_LEASES;
use crate::cluster::mix::{MILLI, SECOND, about};
use crate::cluster::node::{ClientRequest, Reply};
use crate::cluster::report::{Count, Violation};
use crate::cluster::{Mutant, Run};

/// How often the clients and the trackers are polled, besides after each reply.
pub(super) const PAUSE: u64 = 10 * MILLI;
const STALE_MAX: Duration = SILENCE_MAX.saturating_add(Duration::from_secs(1));
/// The arguments of each client's `CLIENT TRACKING`. Client 5 has the id 5, so it redirects to the id 105.
const CLIENTS: [&str; 6] =
    ["ON", "ON OPTIN", "ON NOLOOP", "ON BCAST", "ON BCAST NOLOOP", "ON REDIRECT 105"];
/// The counters that only these clients write.
const OWN: [&str; 2] = ["own0", "own1"];
/// Each key, the command that reads it, and whether its value can expire. Transactions write `left`, and long programs write `order`.
const KEYS: [(&str, &str, bool); 8] = [
    (OWN[0], "GET", false),
    (OWN[1], "GET", false),
    ("count", "GET", false),
    ("left", "GET", false),
    ("order", "LLEN", false),
    ("lease", "GET", true),
    (FIELD_LEASES, "HVALS", true),
    ("v0", "LLEN", true),
];

#[derive(Debug)]
struct Entry {
    value: String,
    /// When the value arrived.
    filled: u64,
    /// When the value was proven stale, by the clock of the client's node.
    stale_since: Option<Monotonic>,
}

/// A command without a reply.
#[derive(Debug)]
struct Call {
    key: &'static str,
    is_write: bool,
    sent: u64,
}

#[derive(Debug)]
enum Step {
    Poll,
    Asked(u64, Arc<RedisRequest>),
    Held(Option<Barrier>, Box<RequestResult>),
}

#[derive(Debug)]
struct Cacher {
    link: Link,
    escort: Escort,
    /// The id of the connection that gets the invalidations.
    receiver: u64,
    step: Step,
    call: Option<Call>,
    next_call: u64,
    cache: BTreeMap<&'static str, Entry>,
}

/// One start of a node.
#[derive(Debug)]
struct Host {
    boot: u64,
    tracker: Tracker,
    sessions: Sessions,
    /// The reads of the feeds, by the number of their request.
    reads: BTreeMap<u64, SentRead>,
    /// The results that have arrived, each with the time at which the host takes it.
    results: BTreeMap<u64, (u64, RequestResult)>,
    /// By their ids.
    cachers: BTreeMap<u64, Cacher>,
    /// The highest count that a write through this node has returned.
    floors: BTreeMap<&'static str, u64>,
}

#[derive(Debug)]
pub(super) struct Caches {
    random: Random,
    hosts: BTreeMap<usize, Host>,
    /// The node of each request without a reply.
    requests: BTreeMap<u64, usize>,
    last_request: u64,
    /// The clients begin no command. With the tiny limits of some seeds, each read is a long program, which appends to the log.
    pub(super) are_resting: bool,
}

/// What the clients of a node have done in one poll.
#[derive(Default)]
struct Deeds {
    requests: Vec<(u64, KeyRequest, Duration)>,
    /// The key, the value, and when the read was sent.
    reads: Vec<(&'static str, String, u64)>,
    invalidations: u64,
}

/// One poll of a node.
struct Turn<'a> {
    /// The time of the simulation, and that of the node's clock.
    time: u64,
    now: Monotonic,
    shards: u32,
    is_healed: bool,
    are_resting: bool,
    random: &'a mut Random,
    last_request: &'a mut u64,
    deeds: Deeds,
}

impl Turn<'_> {
    fn ask(&mut self, body: KeyRequest, timeout: Duration) -> u64 {
        *self.last_request += 1;
        self.deeds.requests.push((*self.last_request, body, timeout));
        *self.last_request
    }
}

/// Whether the client with this id uses an option.
fn uses(id: u64, option: &str) -> bool {
    CLIENTS[usize::try_from(id).expect("the id is small")].contains(option)
}

impl Cacher {
    fn begin_call(&mut self, turn: &mut Turn<'_>) {
        let is_write = !turn.is_healed && turn.random.one_in(4);
        let keys = if is_write || turn.random.one_in(2) { OWN.len() } else { KEYS.len() };
        let (key, read, _) = KEYS[turn.random.index(keys)];
        let verb = if is_write { "INCR" } else { read };
        let command = match turn.random.below(5) {
            0 => format!("MULTI;{verb} {key};EXEC"),
            1 if is_write => format!(r#"EVAL "return redis.call('incr', '{key}')" 0"#),
            1 => format!(r#"EVAL_RO "return redis.call('{verb}', '{key}')" 0"#),
            2 if is_write => format!("FCALL write 0 INCR {key}"),
            2 => format!("FCALL_RO read 0 {verb} {key}"),
            _ => format!("{verb} {key}"),
        };
        let opts_in = self.link.connection.client.tracking.iter().any(|it| it.mode == Mode::OptIn);
        self.link.send(&if opts_in { format!("CLIENT CACHING YES;{command}") } else { command });
        self.call = Some(Call { key, is_write, sent: turn.time });
    }

    fn take_mail(&mut self, tracker: &mut Tracker, turn: &mut Turn<'_>) {
        let hearing = Hearing { protocol: Protocol::Resp3, is_subscribed: false, is_trusted: true };
        let (mut mail, number) = (Vec::new(), tracker.begin_turn(self.receiver));
        while tracker.take_mail(self.receiver, hearing, &mut mail) {}
        number.into_iter().for_each(|number| tracker.end_turn(number));
        for line in String::from_utf8_lossy(&mail).lines() {
            let concerns = |key: &str| line == key || line == "_";
            let before = self.cache.len();
            self.cache.retain(|key, _| !concerns(key));
            turn.deeds.invalidations += (before - self.cache.len()) as u64;
        }
    }
}

impl Host {
    fn connect(&mut self, id: u64) {
        let words = CLIENTS[usize::try_from(id).expect("the id is small")].split(' ');
        let options = Options::parse(None, &Vec::from_iter(words.map(Bytes::from)));
        let (options, mut link) = (options.expect("the options are valid"), Link::new(0));
        let receiver = options.as_ref().and_then(|it| it.redirect).unwrap_or(id);
        [id, receiver].into_iter().for_each(|id| self.tracker.enrol(id, &link.connection.client));
        self.tracker.configure(id, options.as_ref()).expect("the tracker has memory");
        link.connection.client.tracking = options.map(Box::new);
        let (escort, step, cache) = (Escort::new(id), Step::Poll, BTreeMap::new());
        let cacher = Cacher { link, escort, receiver, step, call: None, next_call: 0, cache };
        self.cachers.insert(id, cacher);
    }

    fn poll(&mut self, turn: &mut Turn<'_>) {
        for (number, sent) in self.reads.clone() {
            if let Some(result) = self.take_result(number, turn.time) {
                self.reads.remove(&number);
                self.tracker.handle_result(turn.now, sent, result);
            }
        }
        self.poll_feeds(turn);
        for id in Vec::from_iter(self.cachers.keys().copied()) {
            self.deliver(turn);
            let mut cacher = self.cachers.remove(&id).expect("the id is listed");
            if self.advance(id, &mut cacher, turn) {
                self.cachers.insert(id, cacher);
            } else {
                [id, cacher.receiver].into_iter().for_each(|id| self.tracker.leave(id));
            }
        }
        self.deliver(turn);
        self.poll_feeds(turn);
        if let Some(body) = release(turn.now, &mut self.sessions, turn.shards) {
            turn.ask(body, Duration::from_secs(1));
        }
    }

    fn poll_feeds(&mut self, turn: &mut Turn<'_>) {
        for read in self.tracker.poll(turn.now, turn.shards) {
            self.reads.insert(turn.ask(read.follow.into(), read.timeout), read.sent);
        }
    }

    fn take_result(&mut self, number: u64, time: u64) -> Option<RequestResult> {
        self.results.get(&number).filter(|(due, _)| *due <= time)?;
        self.results.remove(&number).map(|(_, result)| result)
    }

    fn deliver(&mut self, turn: &mut Turn<'_>) {
        let woken = self.tracker.take_woken();
        for cacher in self.cachers.values_mut().filter(|it| woken.contains(&it.receiver)) {
            cacher.take_mail(&mut self.tracker, turn);
        }
    }

    /// Does what the server's session does. Returns whether the connection stays open.
    fn advance(&mut self, id: u64, cacher: &mut Cacher, turn: &mut Turn<'_>) -> bool {
        if let Step::Asked(number, request) = &cacher.step
            && let Some(result) = self.take_result(*number, turn.time)
        {
            let answer = Expected::<Arc<RedisRequest>>::default().answer(result.clone()).ok();
            let connection = &cacher.link.connection;
            let barrier =
                cacher.escort.end(&mut self.tracker, connection, request, answer.as_ref());
            cacher.step = Step::Held(barrier, result.into());
        }
        if let Step::Held(barrier, result) = &mut cacher.step
            && barrier.as_mut().is_none_or(|barrier| self.tracker.passes(turn.now, barrier))
        {
            cacher.link.handle_result(turn.now, &mut self.sessions, (**result).clone());
            cacher.step = Step::Poll;
        }
        if cacher.call.is_none() && turn.time >= cacher.next_call && !turn.are_resting {
            cacher.begin_call(turn);
        }
        if cacher.call.is_none() || !matches!(cacher.step, Step::Poll) {
            return true;
        }
        let next = cacher.link.poll(turn.now, &mut self.sessions, turn.shards);
        if !cacher.escort.is_ready(&mut self.tracker, turn.now, &cacher.link.connection) {
            return true;
        }
        match next {
            Next::Ask(body, timeout) => {
                let KeyRequest::Redis(_, request) = &*body else { unreachable!("nothing blocks") };
                let request = Arc::clone(request);
                cacher.escort.begin(&mut self.tracker, &request);
                cacher.step = Step::Asked(turn.ask(*body, timeout), request);
            }
            Next::Sleep(_) => {}
            Next::Idle => {
                self.end_call(id, cacher, turn);
                return turn.is_healed || !turn.random.one_in(100);
            }
            Next::Closed => return false,
        }
        true
    }

    fn end_call(&mut self, id: u64, cacher: &mut Cacher, turn: &mut Turn<'_>) {
        let Call { key, is_write, sent } = cacher.call.take().expect("a call ends");
        let reply = Value::last_of(&cacher.link.take_output()).filter(|it| !it.starts_with('-'));
        match reply {
            Some(count) if is_write => {
                let floor = self.floors.entry(key).or_default();
                *floor = count_of(&count).max(*floor);
                // With `NOLOOP`, a client applies its own write to its cache.
                let skips_own = uses(id, "NOLOOP");
                if let Some(entry) = cacher.cache.get_mut(key).filter(|_| skips_own) {
                    let value = (count_of(&entry.value) + 1).to_string();
                    *entry = Entry { value, filled: turn.time, stale_since: None };
                }
            }
            Some(value) => {
                turn.deeds.reads.push((key, value.clone(), sent));
                let entry = Entry { value, filled: turn.time, stale_since: None };
                cacher.cache.entry(key).or_insert(entry);
            }
            None => {}
        }
        cacher.escort.track(&mut self.tracker);
        cacher.take_mail(&mut self.tracker, turn);
        cacher.next_call = turn.time + about(turn.random, 60 * MILLI);
    }

    fn check(&self, node: usize, now: Monotonic) -> Result<(), Violation> {
        // A write under `NOLOOP` holds back the changes of its key.
        let is_settled = |(id, it): &(&u64, &Cacher)| {
            !uses(**id, "NOLOOP") || it.call.as_ref().is_none_or(|call| !call.is_write)
        };
        for (id, cacher) in self.cachers.iter().filter(is_settled) {
            for (key, entry) in &cacher.cache {
                let expires = KEYS.iter().any(|it| it.0 == *key && it.2);
                let name = if self.floors.get(key).is_some_and(|it| count_of(&entry.value) < *it) {
                    "redis_caches_have_local_writes"
                } else if !expires && entry.stale_since.is_some_and(|it| now.since(it) > STALE_MAX)
                {
                    "redis_caches_are_invalidated"
                } else {
                    continue;
                };
                let floors = &self.floors;
                let what = format!("client {id} of node {node} has {key}: {entry:?}, {floors:?}");
                return Err(Violation { name, what });
            }
        }
        Ok(())
    }
}

fn count_of(value: &str) -> u64 {
    value.parse().unwrap_or(0)
}

impl Caches {
    pub(super) fn new(random: Random) -> Self {
        let (hosts, requests) = Default::default();
        Self { random, hosts, requests, last_request: 0, are_resting: false }
    }

    /// Takes a reply. Some replies wait, as they would behind the other work of a busy thread.
    pub(super) fn handle_reply(&mut self, time: u64, request: u64, reply: Option<Reply>) {
        let host = self.requests.remove(&request).and_then(|node| self.hosts.get_mut(&node));
        let is_awaited = |host: &&mut Host| {
            let asks = |it: &Cacher| matches!(it.step, Step::Asked(number, _) if number == request);
            host.reads.contains_key(&request) || host.cachers.values().any(asks)
        };
        if let Some((host, reply)) = host.filter(is_awaited).zip(reply) {
            let delay = if self.random.one_in(4) { self.random.below(100 * MILLI) } else { 0 };
            host.results.insert(request, (time + delay, reply.into_other()));
        }
    }

    /// Whether no client has a value that is known to be stale.
    pub(super) fn are_fresh(&self) -> Result<(), Violation> {
        let cachers = self.hosts.values().flat_map(|host| host.cachers.values());
        match cachers.flat_map(|it| &it.cache).find(|(_, entry)| entry.stale_since.is_some()) {
            Some(stale) => {
                Err(Violation { name: "redis_caches_are_invalidated", what: format!("{stale:?}") })
            }
            None => Ok(()),
        }
    }
}

impl Run {
    /// Polls the trackers and their clients, whose requests have the number `client`.
    pub(super) fn poll_caches(
        &mut self,
        caches: &mut Caches,
        client: usize,
    ) -> Result<(), Violation> {
        let nodes = self.nodes_to_try();
        caches.hosts.retain(|node, host| {
            let machine = &self.machines[*node];
            machine.boot == host.boot && machine.process.is_some() && nodes.contains(node)
        });
        self.connect_cachers(caches, &nodes);
        let mut reads = Vec::new();
        for (&node, host) in &mut caches.hosts {
            let machine = &self.machines[node];
            if machine.paused {
                continue;
            }
            let mut turn = Turn {
                time: self.now,
                now: machine.clock.at(self.now),
                shards: self.mix.shards,
                is_healed: self.healed,
                are_resting: caches.are_resting,
                random: &mut caches.random,
                last_request: &mut caches.last_request,
                deeds: Deeds::default(),
            };
            host.poll(&mut turn);
            host.check(node, turn.now)?;
            self.totals.add(Count::RedisInvalidations, turn.deeds.invalidations);
            reads.append(&mut turn.deeds.reads);
            for (request, body, timeout) in turn.deeds.requests {
                caches.requests.insert(request, node);
                self.arrive_request(
                    node,
                    ClientRequest { client, request, timeout, body, stream: None },
                );
            }
        }
        for (key, value, sent) in reads {
            self.trace(|| format!("a client with a cache has read {value} from {key}"));
            for (node, host) in &mut caches.hosts {
                let entries = host.cachers.values_mut().filter_map(|it| it.cache.get_mut(key));
                for entry in entries.filter(|it| it.filled < sent && it.value != value) {
                    entry.stale_since.get_or_insert(self.machines[*node].clock.at(self.now));
                }
            }
        }
        Ok(())
    }

    /// Most clients choose one of the first nodes, so that they meet there.
    fn connect_cachers(&self, caches: &mut Caches, nodes: &[usize]) {
        let Caches { random, hosts, .. } = caches;
        for id in 0..CLIENTS.len() as u64 {
            if hosts.values().any(|host| host.cachers.contains_key(&id)) {
                continue;
            }
            let node = nodes[random.index(nodes.len()).min(random.index(nodes.len()))];
            let machine = &self.machines[node];
            if machine.process.is_none() || machine.paused {
                continue;
            }
            let new = || {
                let (mut tracker, sessions) =
                    (Tracker::default(), Sessions::new(random.next_u64()));
                // The lower limit fits the prefixes, and about ten keys.
                tracker.set_limit([2 << 10, 1 << 20][random.index(2)]);
                if let Some(Mutant::WithoutTracking(guard)) = self.options.mutant {
                    tracker.without = Some(guard);
                }
                let (reads, results, cachers, floors) = Default::default();
                Host { boot: machine.boot, tracker, sessions, reads, results, cachers, floors }
            };
            hosts.entry(node).or_insert_with(new).connect(id);
        }
    }
}

/// Cuts off a node whose clients have cached a counter, while the clients of other nodes go on counting. Random faults rarely last that long.
pub(super) fn cut_off_a_node(seed: u64, mutant: Option<Mutant>) -> Result<(), Violation> {
    let Scene { mut run, .. } = Scene::with(seed, 3, |run| run.options.mutant = mutant);
    let (mut caches, mut next_poll, mut end) = (Caches::new(Random::new(seed)), 0, None);
    while end.is_none_or(|end| run.now < end) {
        if let Some((request, reply)) = run.step_or_reply()? {
            caches.handle_reply(run.now, request, Some(reply));
        } else if run.now >= next_poll {
            run.poll_caches(&mut caches, CLIENT)?;
            next_poll = run.now + PAUSE;
        }
        let is_chosen = |(_, host): &(&usize, &Host)| {
            host.cachers.len() <= CLIENTS.len() / 2
                && host.cachers.values().any(|it| OWN.iter().any(|key| it.cache.contains_key(key)))
        };
        if let (None, Some((&node, _))) = (end, caches.hosts.iter().find(is_chosen)) {
            let others = (0..3).filter(|other| *other != node);
            run.partition_for(
                others.flat_map(|it| [(node, it), (it, node)]).collect(),
                12 * SECOND,
            );
            end = Some(run.now + 12 * SECOND);
        }
    }
    Ok(())
}
