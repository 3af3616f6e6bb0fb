//! A cluster without faults or clients of its own, in which a script opens Redis connections and sends native requests.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_node::KeyRequest;
use ringfort_redis::connection::Sessions;
use ringfort_request::redis::keys;
use ringfort_types::{FeatureLevel, ShardId};

use super::audit::CLIENT;
use super::{Link, Next, Value, require};
use crate::cluster::Run;
use crate::cluster::mix::SECOND;
use crate::cluster::node::{ClientRequest, Reply};
use crate::cluster::report::Violation;
use crate::cluster::script::{TIMEOUT, usual_cluster};

pub(super) const SHARDS: u32 = 4;

pub(super) struct Client {
    pub(super) link: Link,
    /// The last reply to the last commands, once all replies have arrived.
    pub(super) reply: Option<String>,
    sessions: Sessions,
    node: usize,
    /// The request whose result the connection awaits.
    request: Option<u64>,
}

pub(in crate::cluster) struct Scene {
    pub(in crate::cluster) run: Run,
    /// The database of new connections. Its shard is the first, which is never the home of a transaction across shards.
    pub(in crate::cluster) database: u32,
    /// The node that led that shard at the beginning, and the next node.
    pub(in crate::cluster) leader: usize,
    pub(in crate::cluster) follower: usize,
    pub(super) clients: Vec<Client>,
    /// By the number of the request.
    pub(in crate::cluster) replies: BTreeMap<u64, Reply>,
    last_request: u64,
}

/// The first database of a shard.
pub(super) fn database_in(shard: u32) -> u32 {
    let is_there = |database: &u32| keys::shard_of(*database, SHARDS) == ShardId(shard);
    (0..keys::DATABASES).find(is_there).expect("each shard has databases")
}

impl Scene {
    #[cfg(test)]
    pub(super) fn new(seed: u64, nodes: usize, mutant: Option<crate::cluster::Mutant>) -> Self {
        Self::with(seed, nodes, |run| run.options.mutant = mutant)
    }

    /// `prepare` changes the cluster before its nodes start.
    pub(in crate::cluster) fn with(
        seed: u64,
        nodes: usize,
        prepare: impl FnOnce(&mut Run),
    ) -> Self {
        let mut run = usual_cluster(seed, nodes, SHARDS, |mut formed| {
            formed.record.settings.feature_level = FeatureLevel::NEWEST;
            formed
        });
        (run.options.redis, run.clients.script_only) = (true, true);
        run.mix.limits.redis_page_bytes = 128;
        prepare(&mut run);
        // The leaders have been balanced by then.
        run.pass(20 * SECOND);
        let leader = run.leader_of(ShardId(0)).expect("the shard has a leader");
        let (database, follower) = (database_in(0), (leader + 1) % nodes);
        let (clients, replies) = Default::default();
        let mut scene = Self { run, database, leader, follower, clients, replies, last_request: 0 };
        // The shard wakes up, and its leader gets a lease.
        scene.call(follower, "DEL nothing");
        scene
    }

    /// Sends commands on a new connection, and returns the number of the client.
    pub(in crate::cluster) fn begin(&mut self, node: usize, commands: &str) -> usize {
        let (link, client) = (Link::new(self.database), self.clients.len());
        let sessions = Sessions::new(self.run.random.next_u64());
        self.clients.push(Client { link, reply: None, sessions, node, request: None });
        self.send(client, commands);
        client
    }

    pub(super) fn send(&mut self, client: usize, commands: &str) {
        self.clients[client].link.send(commands);
        self.clients[client].reply = None;
    }

    /// Sends commands on a new connection, and waits for the last reply.
    pub(in crate::cluster) fn call(&mut self, node: usize, commands: &str) -> String {
        let client = self.begin(node, commands);
        self.reply(client, TIMEOUT).expect("the commands are answered")
    }

    /// Opens a connection, and repeats a command that changes nothing, so that the next such command is a trial.
    pub(super) fn invite_trials(&mut self, node: usize, command: &str) -> usize {
        let client = self.begin(node, "PING");
        self.reply(client, TIMEOUT);
        // The first call of a script stores that script.
        for _ in 0..4 {
            self.send(client, command);
            self.reply(client, TIMEOUT).expect("the command is answered");
        }
        client
    }

    /// Waits at most this long for the last reply.
    pub(in crate::cluster) fn reply(&mut self, client: usize, time: u64) -> Option<String> {
        self.within(time, |scene| scene.clients[client].reply.is_some());
        self.clients[client].reply.clone()
    }

    /// Requires that a client gets a reply within a time. `name` is the promise that is broken otherwise.
    pub(super) fn expect(
        &mut self,
        client: usize,
        time: u64,
        expected: &str,
        name: &'static str,
    ) -> Result<(), Violation> {
        let reply = self.reply(client, time);
        require(
            reply.as_deref() == Some(expected),
            name,
            &format!("{reply:?} instead of {expected}"),
        )
    }

    /// Sends a native request to the leader, and returns the number of the request.
    pub(in crate::cluster) fn native(&mut self, body: KeyRequest) -> u64 {
        self.ask(self.leader, body, Duration::from_secs(5))
    }

    /// Sends a native request to the leader, and waits for the reply.
    pub(in crate::cluster) fn answer(&mut self, body: KeyRequest) -> Reply {
        let request = self.native(body);
        self.until(|scene| scene.replies.contains_key(&request));
        self.replies.remove(&request).expect("the reply has come")
    }

    /// Delays all frames between the nodes.
    pub(in crate::cluster) fn slow(&mut self, by: u64) {
        let nodes = self.run.machines.len();
        (0..nodes * nodes).for_each(|pair| self.run.network.slow(pair / nodes, pair % nodes, by));
    }

    pub(in crate::cluster) fn pass(&mut self, time: u64) {
        self.within(time, |_| false);
    }

    pub(in crate::cluster) fn until(&mut self, holds: impl Fn(&Self) -> bool) {
        self.within(TIMEOUT, &holds);
        assert!(holds(self), "the scene does not continue:\n{}", self.run.describe());
    }

    fn within(&mut self, time: u64, holds: impl Fn(&Self) -> bool) {
        let end = self.run.now + time;
        loop {
            (0..self.clients.len()).for_each(|client| self.poll(client));
            if holds(self) || self.run.now >= end {
                return;
            }
            let reply = self.run.step_or_reply().unwrap_or_else(|violation| panic!("{violation}"));
            self.replies.extend(reply);
        }
    }

    fn poll(&mut self, client: usize) {
        let Client { link, reply, sessions, node, request } = &mut self.clients[client];
        let (node, now) = (*node, self.run.machines[*node].clock.at(self.run.now));
        if let Some(result) = request.and_then(|request| self.replies.remove(&request)) {
            link.handle_result(now, sessions, result.into_other());
            *request = None;
        }
        if request.is_some() || reply.is_some() {
            return;
        }
        match link.poll(now, sessions, SHARDS) {
            Next::Ask(body, timeout) => {
                self.clients[client].request = Some(self.ask(node, *body, timeout));
            }
            Next::Sleep(_) => {}
            Next::Idle | Next::Closed => {
                *reply = Some(Value::last_of(&link.take_output()).unwrap_or_default());
            }
        }
    }

    fn ask(&mut self, node: usize, body: KeyRequest, timeout: Duration) -> u64 {
        self.last_request += 1;
        let request = self.last_request;
        self.run.arrive_request(
            node,
            ClientRequest { client: CLIENT, request, timeout, body, stream: None },
        );
        request
    }
}
