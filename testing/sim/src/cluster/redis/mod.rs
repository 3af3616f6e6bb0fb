//! Redis clients whose real [`Connection`]s run on the nodes, and native clients that write the same keys.
//!
//! A connection dies with its process. A client sends a pipeline of [`Task`]s, and the [`Ledger`] checks the replies. After the faults, every
//! Redis client has to complete one more pipeline, and the [`audit`] reads the stored keys. A [`subscriber`] checks the keyspace events.
//! Further clients keep [`caches`], or call [`functions`]. The [`scripts`] produce rare situations on purpose. In most seeds, most programs are [`long`].

mod audit;
mod caches;
mod database;
mod deliveries;
mod edits;
#[cfg(test)]
mod field_tests;
#[cfg(test)]
mod figure_tests;
#[cfg(test)]
mod function_tests;
mod functions;
mod journal_scripts;
mod ledger;
mod link;
#[cfg(test)]
mod listing_tests;
mod long;
#[cfg(test)]
mod on_disk_tests;
mod replies;
pub(super) mod scene;
mod scripts;
mod subscriber;
mod task;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringfort_redis::Protocol;
use ringfort_redis::connection::Sessions;
use ringfort_request::Code;
use ringfort_request::redis::{Events, keys};
use ringfort_sim_random::Random;
use ringfort_types::FeatureLevel;

use self::caches::Caches;
pub(super) use self::database::{Database, Seen, sent_refill};
pub(super) use self::edits::{is_long_string, sent_edit};
pub(super) use self::functions::{CALL_VERSION, NOT_FOUND, sent_load};
use self::ledger::{Floors, Ledger};
pub(super) use self::link::{Link, Next, release};
pub(super) use self::long::shrink_limits;
pub(super) use self::replies::Value;
pub(super) use self::scripts::play;
use self::subscriber::Subscriber;
pub(super) use self::task::FIELD_LEASES;
use self::task::{Role, Task};
use super::clients::Wake;
use super::mix::{MILLI, Mix, SECOND, about};
use super::node::{ClientRequest, Reply};
use super::queue::Event;
use super::report::{Count, Violation};
use super::{Run, jobs};

/// The number of the first of these clients. The clients of the job queue come before it.
pub(super) const FIRST: usize = jobs::FIRST + 16;
/// The number of the subscriber.
const SUBSCRIBER: usize = FIRST + 32;
/// The number of all clients with caches, and of the feeds of their nodes.
const CACHES: usize = FIRST + 33;
/// Separates the random stream from that of the run.
const STREAM: u64 = 0x72_6564_6973;
/// The shortest mean pause between two pipelines of a client.
const PAUSE: u64 = 40 * MILLI;
/// How often a waiting client looks whether its process has ended.
const LOOK: u64 = 300 * MILLI;

/// A connection, and the start of the node on which it runs.
#[derive(Debug)]
struct Socket {
    link: Link,
    node: usize,
    boot: u64,
}

/// The tasks that a client has sent together, each with its id.
#[derive(Debug)]
struct Pipeline {
    tasks: Vec<(u64, Task)>,
    sent: u64,
    floors: Floors,
    /// The faults had ended when the pipeline was sent.
    is_last: bool,
}

#[derive(Debug)]
struct Member {
    role: Role,
    socket: Option<Socket>,
    /// The mean pause between two pipelines.
    pause: u64,
    pipeline: Option<Pipeline>,
    /// The number of the request whose answer is awaited.
    request: u64,
    is_done: bool,
}

#[derive(Debug)]
pub(super) struct Redis {
    random: Random,
    members: Vec<Member>,
    /// By node, start and worker.
    sessions: BTreeMap<(usize, u64, usize), Sessions>,
    /// The database in which a key moves. Its shard is not that of database 0, if the cluster has another.
    moves_database: u32,
    ledger: Ledger,
    subscriber: Subscriber,
    caches: Caches,
}

/// Gives a cluster tiny limits, usually keyspace events, and the newest feature level from the start.
pub(super) fn prepare(seed: u64, mix: &mut Mix) {
    let formed = Arc::get_mut(&mut mix.formed).expect("no node has started");
    formed.record.settings.feature_level = FeatureLevel::NEWEST;
    if seed % 8 != 7 {
        formed.record.settings.keyspace_events =
            Events::parse(b"KAn").expect("the letters are known").0;
    }
    shrink_limits(seed, &mut mix.limits);
    // No node forwards a request that exceeds this limit.
    mix.unapplied_bytes_max = mix.unapplied_bytes_max.max(16 << 10);
}

fn require(holds: bool, name: &'static str, what: &str) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation { name, what: what.into() }) }
}

impl Redis {
    fn begin(&mut self, client: usize, now: u64, mut is_last: bool) -> &Pipeline {
        let has_sleeper = self.members.iter().any(|it| it.role == Role::Sleeper && !it.is_done);
        let member = &mut self.members[client - FIRST];
        let mut tasks = member.role.choose(&mut self.random, is_last);
        if member.role == Role::Producer && has_sleeper {
            tasks.extend(self.ledger.sleeping.map(Task::Wake));
            is_last = false;
        }
        let tasks = tasks.into_iter().map(|task| (self.ledger.begin(task, now), task)).collect();
        member.pipeline.insert(Pipeline { tasks, sent: now, floors: self.ledger.floors(), is_last })
    }
}

impl Run {
    pub(super) fn start_redis(&mut self) {
        let shard_of = |database| keys::shard_of(database, self.mix.shards);
        let moves_database = (1..keys::DATABASES).find(|it| shard_of(*it) != shard_of(0));
        let mut random = Random::new(self.options.seed ^ STREAM);
        let members = Role::CLIENTS.map(|role| {
            let pause = PAUSE << random.below(4);
            Member { role, socket: None, pause, pipeline: None, request: 0, is_done: false }
        });
        for client in (FIRST..FIRST + Role::CLIENTS.len()).chain([SUBSCRIBER, CACHES]) {
            self.queue.push(self.now, Event::Client { client, wake: Wake::Think });
        }
        self.clients.redis = Some(Redis {
            caches: Caches::new(Random::new(random.next_u64())),
            random,
            members: members.into(),
            sessions: BTreeMap::new(),
            moves_database: moves_database.unwrap_or(1),
            ledger: Ledger::default(),
            subscriber: Subscriber::default(),
        });
    }

    /// Whether every Redis client has completed a pipeline after the faults.
    pub(super) fn redis_is_done(&self) -> Result<(), String> {
        let mut members = self.clients.redis.iter().flat_map(|redis| &redis.members);
        match members.find(|member| member.role != Role::Native && !member.is_done) {
            Some(member) => Err(format!("a Redis client waits: {member:?}")),
            None => Ok(()),
        }
    }

    /// Ends the clients, and compares the stored keys with their replies.
    pub(super) fn check_redis(&mut self) -> Result<(), Violation> {
        self.check_caches()?;
        let Some(Redis { ledger, subscriber, .. }) = self.clients.redis.take() else {
            return Ok(());
        };
        let database = self.swept_database()?;
        let pages = database.0.keys().filter(|key| keys::page_of(key).is_some());
        self.totals.add(Count::RedisPages, pages.count() as u64);
        self.totals.add(Count::RedisEdits, ledger.seen.edits.len() as u64);
        self.totals.add(Count::RedisDeliveries, ledger.work.popped.len() as u64);
        self.totals.add(Count::RedisFunctions, ledger.function_calls);
        ledger.check(&database)?;
        self.run_until(self.now + 30 * SECOND, Self::no_program_is_left)?;
        self.check_subscriber(subscriber, &database)
    }

    /// Stops or continues the commands of the clients with caches. Replicas can only be compared while nothing is appended to their logs.
    pub(super) fn rest_caches(&mut self, are_resting: bool) {
        if let Some(redis) = &mut self.clients.redis {
            redis.caches.are_resting = are_resting;
        }
    }

    /// Lets the clients read their cached keys again, and waits until they have dropped the stale values.
    fn check_caches(&mut self) -> Result<(), Violation> {
        self.rest_caches(false);
        let (earliest, deadline) = (self.now + 2 * SECOND, self.now + 30 * SECOND);
        while let Some(fresh) = self.clients.redis.as_ref().map(|it| it.caches.are_fresh()) {
            if self.now >= deadline || self.now >= earliest && fresh.is_ok() {
                return fresh;
            }
            self.idle(caches::PAUSE)?;
        }
        Ok(())
    }

    /// Handles a timer of a client, or the reply to one of its requests.
    pub(super) fn handle_redis_event(
        &mut self,
        client: usize,
        wake: Wake,
        reply: Option<Reply>,
    ) -> Result<(), Violation> {
        let Some(mut redis) = self.clients.redis.take() else { return Ok(()) };
        if client == SUBSCRIBER {
            let result = self.poll_subscriber(&mut redis.subscriber);
            self.wake_after(client, subscriber::PAUSE);
            self.clients.redis = Some(redis);
            return result;
        }
        if client == CACHES {
            match wake {
                Wake::GiveUp(request) => redis.caches.handle_reply(self.now, request, reply),
                _ => self.wake_after(client, caches::PAUSE),
            }
            let result = self.poll_caches(&mut redis.caches, client);
            self.clients.redis = Some(redis);
            return result;
        }
        let member = &redis.members[client - FIRST];
        let result = match wake {
            Wake::GiveUp(request) if request != member.request => Ok(()),
            Wake::GiveUp(_) if member.role == Role::Native => {
                self.end_native(&mut redis, client, reply)
            }
            Wake::GiveUp(_) => {
                self.answer_connection(&mut redis, client, reply);
                Ok(())
            }
            _ if member.role == Role::Native => {
                self.begin_native(&mut redis, client);
                Ok(())
            }
            _ => self.poll_connection(&mut redis, client),
        };
        self.clients.redis = Some(redis);
        result
    }

    fn wake_after(&mut self, client: usize, pause: u64) {
        self.queue.push(self.now + pause, Event::Client { client, wake: Wake::Think });
    }

    fn begin_native(&mut self, redis: &mut Redis, client: usize) {
        if self.healed {
            return;
        }
        let (_, task) = redis.begin(client, self.now, false).tasks[0];
        let (request, nodes) = (redis.members[client - FIRST].request, self.nodes_to_try());
        let (timeout, body) = (Duration::from_secs(1), task.native_request(redis.moves_database));
        let inbound = ClientRequest { client, request, timeout, body, stream: None };
        let node = nodes[redis.random.index(nodes.len())];
        self.queue.push(self.now + self.mix.latency, Event::Request { node, inbound });
        let wake = Wake::GiveUp(request);
        self.queue.push(self.now + SECOND + LOOK, Event::Client { client, wake });
    }

    fn end_native(
        &mut self,
        redis: &mut Redis,
        client: usize,
        reply: Option<Reply>,
    ) -> Result<(), Violation> {
        let member = &mut redis.members[client - FIRST];
        member.request += 1;
        self.wake_after(client, about(&mut redis.random, member.pause));
        match (member.pipeline.take(), reply) {
            (Some(mut pipeline), Some(reply)) => {
                redis.ledger.handle_native(pipeline.tasks[0].1, &mut pipeline.floors, reply)
            }
            _ => Ok(()),
        }
    }

    /// Connects to a random node, if that node runs.
    fn connect_redis(&self, redis: &mut Redis, role: Role) -> Option<Socket> {
        let nodes = self.nodes_to_try();
        let node = nodes[redis.random.index(nodes.len())];
        let mut link = Link::new(if role.sees_moves() { redis.moves_database } else { 0 });
        link.connection.client.protocol = [Protocol::Resp2, Protocol::Resp3][redis.random.index(2)];
        let machine = &self.machines[node];
        machine.process.is_some().then_some(Socket { link, node, boot: machine.boot })
    }

    /// After the faults, clients leave the nodes that were removed.
    fn is_open(&self, socket: &Socket) -> bool {
        self.machines[socket.node].boot == socket.boot
            && (!self.healed || self.is_member(socket.node))
    }

    /// Passes the answer to a request to its connection. Without a reply, the client only looks whether the process still runs.
    fn answer_connection(&mut self, redis: &mut Redis, client: usize, reply: Option<Reply>) {
        let member = &mut redis.members[client - FIRST];
        let Some(socket) = &mut member.socket else { return };
        let worker = (socket.node, socket.boot, client % usize::from(self.mix.workers));
        let may_hang_up = member.role == Role::Consumer && socket.link.is_waiting;
        let hangs_up = may_hang_up && (!self.is_open(socket) || redis.random.one_in(8));
        if hangs_up {
            socket.link.connection.handle_end_of_input();
            redis.ledger.deliveries.pops_in_doubt -= 1;
            self.totals.add(Count::RedisHangUps, 1);
        }
        match (redis.sessions.get_mut(&worker).filter(|_| self.is_open(socket)), reply) {
            (Some(sessions), Some(reply)) => {
                let result = reply.into_other();
                self.trace(|| format!("the connection of client {client} gets {result:?}"));
                let is_retried =
                    matches!(&result, Err(refusal) if refusal.code == Code::Unavailable);
                self.totals.add(Count::RedisRetries, is_retried.into());
                self.totals.add(Count::RedisWaits, socket.link.is_waiting.into());
                socket.link.handle_result(
                    self.machines[socket.node].clock.at(self.now),
                    sessions,
                    result,
                );
            }
            (Some(_), None) if !hangs_up => {
                let wake = Wake::GiveUp(member.request);
                return self.queue.push(self.now + LOOK, Event::Client { client, wake });
            }
            _ => {}
        }
        member.request += 1;
        self.wake_after(client, 0);
    }

    /// Lets a connection continue. An idle client first sends a pipeline.
    fn poll_connection(&mut self, redis: &mut Redis, client: usize) -> Result<(), Violation> {
        let Member { role, socket, .. } = &mut redis.members[client - FIRST];
        let (role, socket) = (*role, socket.take());
        let socket = socket.or_else(|| self.connect_redis(redis, role));
        let Some(mut socket) = socket.filter(|socket| self.is_open(socket)) else {
            redis.members[client - FIRST].pipeline = None;
            self.wake_after(client, PAUSE);
            return Ok(());
        };
        if redis.members[client - FIRST].pipeline.is_none() {
            for (id, task) in &redis.begin(client, self.now, self.healed).tasks {
                socket.link.send(&task.commands(*id));
            }
        }
        let (node, machine) = (socket.node, &self.machines[socket.node]);
        let worker = (node, socket.boot, client % usize::from(self.mix.workers));
        let (mut clock, seed) = (machine.clock, redis.random.next_u64());
        // The connection looks again after a while, also if the machine's own clock has stopped.
        clock.resume(self.now);
        let sessions = redis.sessions.entry(worker).or_insert_with(|| Sessions::new(seed));
        let now = clock.at(self.now);
        let next = match machine.paused {
            true => Next::Sleep(now + Duration::from_nanos(PAUSE)),
            false => socket.link.poll(now, sessions, self.mix.shards),
        };
        if let Some(body) = release(now, sessions, self.mix.shards) {
            let (request, timeout) = (u64::MAX, Duration::from_secs(1));
            self.arrive_request(
                node,
                ClientRequest { client, request, timeout, body, stream: None },
            );
        }
        let member = &mut redis.members[client - FIRST];
        match next {
            Next::Sleep(until) => {
                self.wake_after(client, clock.when(until).saturating_sub(self.now));
            }
            Next::Ask(body, timeout) => {
                let (request, body) = (member.request, *body);
                self.totals.count_redis_request(&body);
                let inbound = ClientRequest { client, request, timeout, body, stream: None };
                self.arrive_request(node, inbound);
                let wake = Wake::GiveUp(request);
                self.queue.push(self.now + LOOK, Event::Client { client, wake });
            }
            Next::Idle => return self.end_pipeline(redis, client, socket, false),
            Next::Closed => return self.end_pipeline(redis, client, socket, true),
        }
        member.socket = Some(socket);
        Ok(())
    }

    fn end_pipeline(
        &mut self,
        redis: &mut Redis,
        client: usize,
        mut socket: Socket,
        is_closed: bool,
    ) -> Result<(), Violation> {
        let member = &mut redis.members[client - FIRST];
        let Some(mut pipeline) = member.pipeline.take() else { return Ok(()) };
        let output = socket.link.take_output();
        self.trace(|| format!("client {client} gets {output:?} for {:?}", pipeline.tasks));
        let checked = redis.ledger.handle_output(&mut pipeline, self.now, &output, is_closed)?;
        self.totals.add(Count::RedisTasks, checked as u64);
        member.is_done = pipeline.is_last && checked == pipeline.tasks.len();
        if !member.is_done {
            member.socket = (!is_closed && !redis.random.one_in(50)).then_some(socket);
            let pause = match member.role {
                Role::Pusher => SECOND - self.now % SECOND,
                // Calls rely on an epoch only between two loads.
                Role::Loader => about(&mut redis.random, 4 * member.pause),
                _ => about(&mut redis.random, member.pause),
            };
            self.wake_after(client, pause);
        }
        Ok(())
    }
}
