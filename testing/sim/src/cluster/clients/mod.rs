//! Simulated clients. Each makes one call at a time, retries where that is safe, and records what it asked and what
//! came back.
//!
//! - A request that was refused with `not_applied`, or that reached no node, is retried at another node as the same
//!   operation.
//! - A request of unknown outcome is retried only with an idempotency key or a session. Each attempt is an event of its
//!   own in the history.
//! - Some writes with such an identity are repeated long after their answer, at any node: the answer is remembered for ten
//!   minutes.
//! - The history contains only what a client can know. A connection that broke after the request was sent and a missing
//!   answer are `unknown`.
//! - In the second phase every node that runs has to answer each request. Silence is a violation then.

mod history;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ringfort_check::{Event as Asking, Operation, Outcome};
use ringfort_sim_random::Random;

use super::Run;
use super::calls;
pub(super) use super::calls::{Call, shard_of};
use super::consumers::Consumers;
use super::cuts::Cuts;
use super::generations::Generations;
use super::jobs::Jobs;
use super::listings::Listing;
use super::mix::{MILLI, Mix, SECOND, about};
use super::mutants::Mutant;
use super::node::{ClientRequest, Reply};
use super::probes::Probe;
use super::queue::Event;
use super::redis::Redis;
use super::report::{Count, Violation};
use super::session::Session;
use super::sweeper::{self, Sweeper};
use super::watchers::Watchers;

/// How long a client waits for an answer after the request's timeout.
const GRACE: u64 = 500 * MILLI;
/// The same in the second phase. Clocks still drift, and disks and links are still slow.
const GRACE_HEALED: u64 = 2 * SECOND;
/// A client that is this far behind its rate does not pause between calls. One that is as far ahead pauses twice as
/// long.
const MAKE_UP_SECONDS: u64 = 2;
/// An answered write is repeated after one second, doubled at most this many times. That is well within ten minutes,
/// even with drifting clocks and many attempts.
const DOUBLINGS_MAX: u64 = 7;
/// Additional clients that are active only during a [`Probe`]. The first ones read, the others write, because writes
/// take longer.
const PROBES: usize = 8;
const READERS: usize = 2;

/// What a client's timer triggers.
#[derive(Clone, Copy, Debug)]
pub(super) enum Wake {
    /// A new call.
    Think,
    /// Another attempt of the pending call.
    Again(u64),
    /// The end of the wait for an answer.
    GiveUp(u64),
}

/// A call without an answer so far.
#[derive(Debug)]
struct PendingCall {
    call: Call,
    /// Identifies the call in its batch, its value and its idempotency key.
    number: u64,
    request: u64,
    node: usize,
    tries: u32,
    invoked: u64,
    /// The node runs and no more faults occur, so an answer has to come.
    must_answer: bool,
    /// An earlier attempt of this call was answered completely.
    was_answered: bool,
}

#[derive(Debug)]
struct Client {
    random: Random,
    pending: Option<PendingCall>,
    /// The newest known version of each key, for conditions.
    known: BTreeMap<String, u64>,
    /// Nodes that the client cannot reach.
    unreachable: BTreeSet<usize>,
    /// Answered writes to repeat, by the time when they are due, with their numbers.
    to_repeat: BTreeMap<u64, (u64, Call)>,
    session: Session,
}

/// All clients and their history.
#[derive(Debug)]
pub(super) struct Clients {
    list: Vec<Client>,
    /// By shard, the node that led it at the last answer.
    guesses: Vec<usize>,
    /// The calls of the second phase, each repeated until it is answered.
    pub(super) script: VecDeque<Call>,
    pub(super) history: Vec<Asking>,
    last_number: u64,
    last_request: u64,
    /// Only calls of the script are made.
    pub(super) script_only: bool,
    probe: Option<Probe>,
    pub(super) sweeper: Sweeper,
    pub(super) tenants: Option<super::quotas::Tenants>,
    pub(super) watchers: Watchers,
    pub(super) consumers: Consumers,
    pub(super) generations: Option<Generations>,
    pub(super) jobs: Option<Jobs>,
    pub(super) redis: Option<Redis>,
    pub(super) cuts: Cuts,
}

impl Clients {
    pub(super) fn new(mix: &Mix, random: &mut Random) -> Self {
        let client = |_| Client {
            random: random.fork(),
            pending: None,
            known: BTreeMap::new(),
            unreachable: BTreeSet::new(),
            to_repeat: BTreeMap::new(),
            session: Session::default(),
        };
        Self {
            list: (0..mix.clients + PROBES).map(client).collect(),
            guesses: (0..mix.shards).map(|shard| shard as usize % mix.nodes).collect(),
            script: VecDeque::new(),
            history: Vec::new(),
            last_number: 0,
            last_request: 0,
            script_only: false,
            probe: None,
            sweeper: Sweeper::default(),
            tenants: None,
            watchers: Watchers::default(),
            consumers: Consumers::default(),
            generations: None,
            jobs: None,
            redis: None,
            cuts: Cuts::default(),
        }
    }

    pub(super) fn set_unreachable(&mut self, client: usize, node: usize, unreachable: bool) {
        if unreachable {
            self.list[client].unreachable.insert(node);
        } else {
            self.list[client].unreachable.remove(&node);
        }
    }

    /// Whether the probe clients are active, or about to be.
    pub(super) fn is_probing(&self, now: u64) -> bool {
        self.probe.as_ref().is_some_and(|probe| now < probe.until)
    }

    /// Whether any client waits for an answer.
    pub(super) fn is_busy(&self) -> bool {
        self.list.iter().any(|client| client.pending.is_some())
    }

    /// A client's current listing, and when it requested the current page.
    pub(super) fn listing(&self, client: usize) -> Option<(Listing, u64)> {
        let pending = self.list[client].pending.as_ref()?;
        Some((pending.call.list.clone()?, pending.invoked))
    }

    /// Prepares the request for the next page: at any node, and for a stream usually at the same. Returns the number of the previous request.
    pub(super) fn next_page(&mut self, client: usize, after: Option<String>, nodes: usize) -> u64 {
        let Client { random, pending, .. } = &mut self.list[client];
        let Some(pending) = pending else { return 0 };
        let Some(listing) = &mut pending.call.list else { return 0 };
        listing.after = after;
        if listing.stream.is_none() || pending.call.node.is_none() && random.one_in(8) {
            pending.node = random.index(nodes);
        }
        pending.tries = 0;
        pending.must_answer = false;
        pending.request
    }

    /// Expects no answer to the calls that a node had when it went down.
    pub(super) fn excuse(&mut self, node: usize) {
        self.list
            .iter_mut()
            .flat_map(|it| &mut it.pending)
            .for_each(|it| it.must_answer &= it.node != node);
    }

    /// Describes the unanswered calls, for the report of a violation.
    pub(super) fn waiting(&self) -> Vec<String> {
        let of = |(number, client): (usize, &Client)| {
            let pending = client.pending.as_ref()?;
            Some(format!("client {number} asks node {} for {:?}", pending.node, pending.call))
        };
        self.list.iter().enumerate().filter_map(of).collect()
    }
}

impl Run {
    pub(super) fn wake_client(&mut self, client: usize, wake: Wake) -> Result<(), Violation> {
        if client == sweeper::CLIENT {
            self.wake_sweeper(wake);
            return Ok(());
        }
        let waits = |run: &Self, request| {
            let pending = run.clients.list[client].pending.as_ref();
            pending.is_some_and(|pending| pending.request == request)
        };
        match wake {
            Wake::Think => self.begin(client),
            Wake::Again(request) if waits(self, request) => self.send(client),
            Wake::GiveUp(request) if waits(self, request) => self.end_wait(client)?,
            Wake::Again(_) | Wake::GiveUp(_) => {}
        }
        Ok(())
    }

    /// Ends the wait for an answer.
    fn end_wait(&mut self, client: usize) -> Result<(), Violation> {
        let pending = self.clients.list[client].pending.as_ref();
        if let Some(pending) = pending.filter(|pending| pending.must_answer) {
            let waited = (self.now - pending.invoked) / MILLI;
            let what = format!("client {client}, {waited} ms: {pending:?}\n{}", self.describe());
            return Err(Violation { name: "requests_are_answered", what });
        }
        // Probe clients use very short timeouts.
        let waited = !self.healed && client < self.mix.clients;
        self.totals.add(Count::GivenUp, waited.into());
        self.finish_call(client, None, None)
    }

    /// Starts the clients at different times.
    pub(super) fn start_clients(&mut self) {
        self.start_sweeper();
        for client in 0..self.mix.clients {
            let at = self.now + self.random.below(SECOND);
            self.queue.push(at, Event::Client { client, wake: Wake::Think });
        }
    }

    /// Starts the probe clients.
    pub(super) fn begin_probes(&mut self, probe: Probe) {
        let at = probe.from;
        self.clients.probe = Some(probe);
        for client in self.mix.clients..self.mix.clients + PROBES {
            self.queue.push(at, Event::Client { client, wake: Wake::Think });
        }
    }

    fn begin(&mut self, client: usize) {
        let clients = &mut self.clients;
        if clients.list[client].pending.is_some() {
            return;
        }
        clients.last_number += 1;
        let number = clients.last_number;
        let call = if client >= self.mix.clients {
            let probe = clients
                .probe
                .as_ref()
                .filter(|probe| self.now < probe.until && !clients.script_only);
            let random = &mut clients.list[client].random;
            let writes = client >= self.mix.clients + READERS;
            probe.map(|probe| probe.call(random, writes, number, self.options.counters))
        } else if clients.script_only {
            clients.script.pop_front().map(|call| calls::renamed(call, number))
        } else {
            let Client { random, known, to_repeat, .. } = &mut clients.list[client];
            if let Some(due) = to_repeat.first_entry().filter(|due| *due.key() <= self.now) {
                let (number, call) = due.remove();
                let node = random.index(self.machines.len());
                self.totals.add(Count::AskedAgain, 1);
                return self.ask_node(client, call, number, node, true);
            }
            Some(calls::choose_any(
                random,
                known,
                &self.mix,
                self.now,
                number,
                self.options.counters,
            ))
        };
        let Some(call) = call else { return };
        let node = call.node.unwrap_or_else(|| self.guess(client, &call));
        self.totals.add(Count::Operations, call.operations.len() as u64);
        self.ask_node(client, call, number, node, false);
    }

    fn ask_node(
        &mut self,
        client: usize,
        call: Call,
        number: u64,
        node: usize,
        was_answered: bool,
    ) {
        let (request, tries, invoked, must_answer) = (0, 0, self.now, false);
        let pending =
            PendingCall { call, number, request, node, tries, invoked, must_answer, was_answered };
        self.clients.list[client].pending = Some(pending);
        self.send(client);
    }

    /// Usually the node that led the shard last.
    fn guess(&mut self, client: usize, call: &Call) -> usize {
        let random = &mut self.clients.list[client].random;
        match call.operations.first() {
            Some((key, _)) if !call.stale && !random.one_in(6) => {
                self.clients.guesses[shard_of(key, self.mix.shards).0 as usize]
            }
            _ => random.index(self.machines.len()),
        }
    }

    fn send(&mut self, client: usize) {
        let clients = &mut self.clients;
        clients.last_request += 1;
        let request = clients.last_request;
        let Client { random, pending, unreachable, to_repeat, session, .. } =
            &mut clients.list[client];
        let Some(pending) = pending else { return };
        pending.request = request;
        pending.invoked = self.now;
        pending.tries += 1;
        pending.must_answer = self.healed && self.machines[pending.node].process.is_some();
        let is_stream = pending.call.list.as_ref().is_some_and(|list| list.stream.is_some());
        let timeout = match client < self.mix.clients {
            // All items of a stream have the same time.
            true if is_stream => self.mix.timeout,
            true => random.between(self.mix.timeout / 10, self.mix.timeout),
            false => random.between(20 * MILLI, 100 * MILLI),
        };
        let will_repeat = |call| to_repeat.values().any(|(number, _)| *number == call);
        let identity =
            pending.call.keyed.then(|| session.identity(client, pending.number, will_repeat));
        let body = calls::request_body(&pending.call, identity.unwrap_or_default());
        let inbound = ClientRequest {
            client,
            request,
            timeout: std::time::Duration::from_nanos(timeout),
            body: self.sites.limited(body),
            stream: is_stream.then_some(pending.number),
        };
        let at = self.now + about(random, self.mix.latency);
        if !unreachable.contains(&pending.node) {
            self.queue.push(at, Event::Request { node: pending.node, inbound });
        }
        let grace = match client < self.mix.clients {
            _ if pending.must_answer => GRACE_HEALED,
            true => GRACE,
            false => 0,
        };
        let late = self.now + timeout + grace;
        if self.options.trace {
            let what = format!("{:?} {:?}", pending.call.operations, pending.call.list);
            let (node, stale) = (pending.node, pending.call.stale);
            self.trace(|| {
                format!("client {client} asks node {node} as {request}: {what}, stale: {stale}")
            });
        }
        self.queue.push(late, Event::Client { client, wake: Wake::GiveUp(request) });
        self.totals.add(Count::Requests, 1);
    }

    /// A request arrives at a node.
    pub(super) fn arrive_request(&mut self, node: usize, inbound: ClientRequest) {
        let machine = &mut self.machines[node];
        let now = machine.clock.at(self.now);
        match &mut machine.process {
            Some(process) => {
                process.handle_request(now, inbound);
                self.plan_turns(node);
            }
            None => {
                let at = self.now + about(&mut self.random, self.mix.latency);
                let ClientRequest { client, request, .. } = inbound;
                self.queue.push(at, Event::Broken { client, request, sent: false });
            }
        }
    }

    /// A node sends an answer.
    pub(super) fn send_reply(&mut self, node: usize, client: usize, request: u64, reply: Reply) {
        let lost = self.options.mutant == Some(Mutant::AnswersLost) && self.chance(1);
        if lost || self.clients.list.get(client).is_some_and(|it| it.unreachable.contains(&node)) {
            return;
        }
        self.trace(|| {
            format!("node {node} answers client {client}, {request}: {:?}", reply.results)
        });
        let at = self.now + about(&mut self.random, self.mix.latency);
        self.queue.push(at, Event::Reply { client, request, reply });
    }

    /// Breaks the connections of a process that ended. After a power loss the clients are not notified.
    pub(super) fn break_clients(&mut self, node: usize, power: bool) {
        if power {
            return;
        }
        for client in 0..self.clients.list.len() {
            let pending = self.clients.list[client].pending.as_ref();
            if let Some(pending) = pending.filter(|pending| pending.node == node) {
                let at = self.now + about(&mut self.random, self.mix.latency);
                let request = pending.request;
                self.queue.push(at, Event::Broken { client, request, sent: true });
            }
        }
    }

    pub(super) fn handle_reply(
        &mut self,
        client: usize,
        request: u64,
        reply: &Reply,
    ) -> Result<(), Violation> {
        if client == sweeper::CLIENT {
            return self.answer_sweeper(request, reply);
        }
        let pending = self.clients.list[client].pending.as_ref();
        if pending.is_none_or(|pending| pending.request != request) {
            return Ok(());
        }
        let pending = self.clients.list[client].pending.as_ref();
        let Some(call) = pending.map(|pending| pending.call.clone()) else { return Ok(()) };
        if call.list.is_some() {
            return self.handle_page(client, reply);
        }
        let outcomes = calls::outcomes(&call, reply)?;
        if pending.is_some_and(|pending| pending.was_answered) && !calls::is_remembered(reply) {
            let what = format!("{call:?} was answered before; now the answer is {reply:?}");
            return Err(Violation { name: "answers_are_remembered", what });
        }
        self.totals.count_reply(reply);
        self.finish_call(client, Some(outcomes), reply.staleness_ms)
    }

    pub(super) fn handle_broken(
        &mut self,
        client: usize,
        request: u64,
        sent: bool,
    ) -> Result<(), Violation> {
        let pending = self.clients.list.get(client).and_then(|client| client.pending.as_ref());
        let Some(pending) = pending.filter(|pending| pending.request == request) else {
            return Ok(());
        };
        let refused = vec![Outcome::NotApplied; pending.call.operations.len()];
        let certain = !sent && pending.call.list.is_none();
        self.finish_call(client, certain.then_some(refused), None)
    }

    /// Ends an attempt. Without `outcomes` the client does not know what happened.
    pub(super) fn finish_call(
        &mut self,
        client: usize,
        outcomes: Option<Vec<Outcome>>,
        staleness_ms: Option<u64>,
    ) -> Result<(), Violation> {
        let Some(pending) = self.clients.list[client].pending.take() else { return Ok(()) };
        let read =
            |operation: &Operation| matches!(operation, Operation::Get | Operation::Check { .. });
        let listed = pending.call.list.is_some() && outcomes.is_some();
        let outcomes = outcomes.unwrap_or_else(|| {
            let unknown = |(_, operation): &(String, Operation)| match read(operation) {
                true => Outcome::NotApplied,
                false => Outcome::Unknown,
            };
            pending.call.operations.iter().map(unknown).collect()
        });
        let not_applied = !listed && outcomes.iter().all(|outcome| *outcome == Outcome::NotApplied);
        let in_doubt = outcomes.contains(&Outcome::Unknown);
        if !not_applied {
            self.record(client, &pending, &outcomes, staleness_ms);
        }
        let until_answered = pending.call.until_answered;
        let tries_max = match (until_answered, pending.call.node) {
            (true, _) => u32::MAX,
            (false, Some(_)) => 1,
            (false, None) => 3 * u32::try_from(self.machines.len()).unwrap_or(1),
        };
        let again = not_applied || (in_doubt && pending.call.keyed);
        if again && pending.tries < tries_max {
            self.retry_elsewhere(client, pending);
            return Ok(());
        }
        self.plan_repeat(client, &pending, &outcomes);
        if in_doubt && until_answered {
            // Its value may have been written already, so it becomes a new call.
            self.clients.script.push_front(pending.call);
        } else if !not_applied
            && pending.call.node.is_none()
            && !pending.call.stale
            && let Some((key, _)) = pending.call.operations.first()
        {
            let shard = shard_of(key, self.mix.shards);
            self.clients.guesses[shard.0 as usize] = pending.node;
        }
        let (script_only, pause) = (self.clients.script_only, self.think_time());
        let random = &mut self.clients.list[client].random;
        let pause = match (script_only, client < self.mix.clients) {
            // Some seeds replicate only one entry in each round trip. Repeating at once could keep their logs growing for ever.
            (true, _) if self.healed && in_doubt && until_answered => {
                about(random, self.mix.timeout)
            }
            (true, _) => 1,
            (false, true) => about(random, pause),
            (false, false) => about(random, 3 * MILLI),
        };
        self.queue.push(self.now + pause, Event::Client { client, wake: Wake::Think });
        Ok(())
    }

    /// Schedules the repetition of some completely answered writes.
    fn plan_repeat(&mut self, client: usize, pending: &PendingCall, outcomes: &[Outcome]) {
        let open = |outcome| matches!(outcome, &Outcome::Unknown | &Outcome::NotApplied);
        // Scripts make no repetitions, so their calls would stay open in the session.
        let may_repeat = pending.call.keyed && !pending.call.until_answered;
        if !may_repeat || pending.was_answered || outcomes.iter().any(open) {
            return;
        }
        let Client { random, to_repeat, .. } = &mut self.clients.list[client];
        if random.one_in(2) {
            let due = self.now + (SECOND << random.below(DOUBLINGS_MAX + 1));
            to_repeat.insert(due, (pending.number, pending.call.clone()));
        }
    }

    /// The pause between two calls. Calls that were missed while no node answered are made up for.
    fn think_time(&self) -> u64 {
        let rate = self.mix.rate;
        let usual = self.mix.clients as u64 * SECOND / rate;
        let done = self.clients.history.len() as u64 + MAKE_UP_SECONDS * rate;
        let due = rate * (self.now / MILLI) / 1_000;
        let ahead = done.saturating_sub(due).min(2 * MAKE_UP_SECONDS * rate);
        usual * ahead / (MAKE_UP_SECONDS * rate) + MILLI
    }

    /// Retries the call at another node.
    fn retry_elsewhere(&mut self, client: usize, mut pending: PendingCall) {
        pending.must_answer = false;
        let nodes = self.nodes_to_try();
        let random = &mut self.clients.list[client].random;
        if pending.call.node.is_none() {
            pending.node = *nodes.iter().find(|node| **node > pending.node).unwrap_or(&nodes[0]);
        }
        // After all nodes have been tried, the client pauses a little.
        let tried_all = (pending.tries as usize).is_multiple_of(nodes.len());
        let pause = if tried_all { about(random, 50 * MILLI) } else { about(random, MILLI) };
        let request = pending.request;
        self.clients.list[client].pending = Some(pending);
        self.queue.push(self.now + pause, Event::Client { client, wake: Wake::Again(request) });
    }
}
