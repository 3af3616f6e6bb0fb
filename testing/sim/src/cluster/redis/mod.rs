//! Redis clients whose real [`Connection`]s run on the nodes, and native clients that write the same keys.
//!
//! A connection dies with its process. A client sends a pipeline of [`Task`]s, and the [`Ledger`] checks the replies. After the faults, every
//! Redis client has to complete one more pipeline. The workload's own random stream leaves the other choices of a seed unchanged.

mod ledger;
mod replies;
mod task;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringfort_node::KeyRequest;
use ringfort_redis::Protocol;
use ringfort_redis::connection::{Action, Connection, Sessions};
use ringfort_redis::testing::Server;
use ringfort_request::redis::{RedisRequest, keys};
use ringfort_request::{Code, Expected};
use ringfort_types::FeatureLevel;

use self::ledger::{Floors, Ledger};
use self::task::{Role, Task};
use super::clients::Wake;
use super::mix::{MILLI, SECOND, about};
use super::node::{ClientRequest, Reply};
use super::queue::Event;
use super::report::{Count, Violation};
use super::{Run, jobs};
use crate::Random;

/// The number of the first of these clients. The clients of the job queue come before it.
pub(super) const FIRST: usize = jobs::FIRST + 16;
/// Separates the random stream from that of the run.
const STREAM: u64 = 0x72_6564_6973;
/// The mean pause between two pipelines of a client.
const PAUSE: u64 = 40 * MILLI;
/// How often a waiting client looks whether its process has ended.
const LOOK: u64 = 300 * MILLI;

/// A connection, and the start of the node on which it runs.
#[derive(Debug)]
struct Link {
    connection: Connection,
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
    link: Option<Link>,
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
}

impl Redis {
    fn begin(&mut self, client: usize, now: u64, is_last: bool) -> &Pipeline {
        let member = &mut self.members[client - FIRST];
        let tasks = member.role.choose(&mut self.random, is_last);
        let tasks = tasks.into_iter().map(|task| (self.ledger.begin(task), task)).collect();
        member.pipeline.insert(Pipeline { tasks, sent: now, floors: self.ledger.floors(), is_last })
    }
}

impl Run {
    pub(super) fn start_redis(&mut self) {
        let shard_of = |database| keys::shard_of(database, self.mix.shards);
        let moves_database = (1..keys::DATABASES).find(|it| shard_of(*it) != shard_of(0));
        let member = |role| Member { role, link: None, pipeline: None, request: 0, is_done: false };
        for client in FIRST..FIRST + Role::CLIENTS.len() {
            self.queue.push(self.now, Event::Client { client, wake: Wake::Think });
        }
        self.clients.redis = Some(Redis {
            random: Random::new(self.options.seed ^ STREAM),
            members: Role::CLIENTS.map(member).into(),
            sessions: BTreeMap::new(),
            moves_database: moves_database.unwrap_or(1),
            ledger: Ledger::default(),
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

    pub(super) fn check_redis(&self) -> Result<(), Violation> {
        self.clients.redis.as_ref().map_or(Ok(()), |redis| redis.ledger.check_log())
    }

    /// Handles a timer of a client, or the reply to one of its requests.
    pub(super) fn handle_redis_event(
        &mut self,
        client: usize,
        wake: Wake,
        reply: Option<Reply>,
    ) -> Result<(), Violation> {
        let Some(mut redis) = self.clients.redis.take() else { return Ok(()) };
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
        self.wake_after(client, about(&mut redis.random, PAUSE));
        match (member.pipeline.take(), reply) {
            (Some(mut pipeline), Some(reply)) => {
                redis.ledger.handle_native(pipeline.tasks[0].1, &mut pipeline.floors, reply)
            }
            _ => Ok(()),
        }
    }

    /// Connects to a running node whose feature level allows Redis commands.
    fn connect_redis(&self, redis: &mut Redis, role: Role) -> Option<Link> {
        let nodes = self.nodes_to_try();
        let node = nodes[redis.random.index(nodes.len())];
        let level = self.machines[node].process.as_ref()?.map().settings().feature_level;
        let mut connection = Server::connect();
        connection.client.database = if role.sees_moves() { redis.moves_database } else { 0 };
        connection.client.protocol = [Protocol::Resp2, Protocol::Resp3][redis.random.index(2)];
        let boot = self.machines[node].boot;
        (level == FeatureLevel::NEWEST).then_some(Link { connection, node, boot })
    }

    /// Passes the answer to a request to its connection. Without a reply, the client only looks whether the process still runs.
    fn answer_connection(&mut self, redis: &mut Redis, client: usize, reply: Option<Reply>) {
        let member = &mut redis.members[client - FIRST];
        let Some(Link { connection, node, boot }) = &mut member.link else { return };
        let machine = &self.machines[*node];
        let worker = (*node, *boot, client % usize::from(self.mix.workers));
        if let Some(sessions) = redis.sessions.get_mut(&worker).filter(|_| machine.boot == *boot) {
            let Some(reply) = reply else {
                let wake = Wake::GiveUp(member.request);
                self.queue.push(self.now + LOOK, Event::Client { client, wake });
                return;
            };
            let answer = Expected::<Arc<RedisRequest>>::default().answer(reply.into_other());
            self.trace(|| format!("the connection of client {client} gets {answer:?}"));
            let is_retried = matches!(&answer, Err(refusal) if refusal.code == Code::Unavailable);
            self.totals.add(Count::RedisRetries, is_retried.into());
            connection.handle_answer(machine.clock.at(self.now), sessions, answer);
        }
        member.request += 1;
        self.wake_after(client, 0);
    }

    /// Does what a listener does for a connection. An idle client first sends a pipeline.
    fn poll_connection(&mut self, redis: &mut Redis, client: usize) -> Result<(), Violation> {
        let Member { role, link, .. } = &mut redis.members[client - FIRST];
        let (role, link) = (*role, link.take());
        let link = link.or_else(|| self.connect_redis(redis, role));
        let Some(mut link) = link.filter(|link| self.machines[link.node].boot == link.boot) else {
            redis.members[client - FIRST].pipeline = None;
            self.wake_after(client, PAUSE);
            return Ok(());
        };
        if redis.members[client - FIRST].pipeline.is_none() {
            for (id, task) in &redis.begin(client, self.now, self.healed).tasks {
                link.connection.input().extend_from_slice(task.commands(*id).as_bytes());
            }
        }
        let (node, machine) = (link.node, &self.machines[link.node]);
        let worker = (node, link.boot, client % usize::from(self.mix.workers));
        let (clock, seed) = (machine.clock, redis.random.next_u64());
        let sessions = redis.sessions.entry(worker).or_insert_with(|| Sessions::new(seed));
        let now = clock.at(self.now);
        let action = match machine.paused {
            true => Action::Sleep(now + Duration::from_nanos(PAUSE)),
            false => link.connection.poll(now, sessions, &|_| 0),
        };
        link.connection.take_finished().for_each(drop);
        let member = &mut redis.members[client - FIRST];
        match action {
            Action::Sleep(until) => {
                self.wake_after(client, clock.when(until).saturating_sub(self.now));
            }
            Action::Send { request, deadline } => {
                let body =
                    KeyRequest::Redis(keys::shard_of(request.database, self.mix.shards), request);
                let (request, timeout) = (member.request, deadline.since(now));
                let inbound = ClientRequest { client, request, timeout, body, stream: None };
                self.arrive_request(node, inbound);
                let wake = Wake::GiveUp(request);
                self.queue.push(self.now + LOOK, Event::Client { client, wake });
            }
            Action::Read => return self.end_pipeline(redis, client, link, false),
            Action::Close => return self.end_pipeline(redis, client, link, true),
            other => unreachable!("no task leads to {other:?}"),
        }
        member.link = Some(link);
        Ok(())
    }

    fn end_pipeline(
        &mut self,
        redis: &mut Redis,
        client: usize,
        mut link: Link,
        is_closed: bool,
    ) -> Result<(), Violation> {
        let member = &mut redis.members[client - FIRST];
        let Some(mut pipeline) = member.pipeline.take() else { return Ok(()) };
        let output = std::mem::take(link.connection.output());
        let output = String::from_utf8_lossy(&output);
        self.trace(|| format!("client {client} gets {output:?} for {:?}", pipeline.tasks));
        let checked = redis.ledger.handle_output(&mut pipeline, self.now, &output, is_closed)?;
        self.totals.add(Count::RedisTasks, checked as u64);
        member.is_done = pipeline.is_last && checked == pipeline.tasks.len();
        if !member.is_done {
            member.link = Some(link).filter(|_| !is_closed && !redis.random.one_in(50));
            self.wake_after(client, about(&mut redis.random, PAUSE));
        }
        Ok(())
    }
}
