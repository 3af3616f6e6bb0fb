//! Tenants that overfill two caches and a refusing quota, while an [`admin`] sets, pauses and removes quotas.
//!
//! The keys of all other clients get quotas that only count. The tenants also write keys that have to stay: next to the caches, and below
//! the prefixes of removed caches. The [`audit`] looks for those keys, and compares the counters with a recount.

mod admin;
mod audit;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_node::KeyRequest;
use ringfort_redis::connection::Sessions;
use ringfort_request::{Batch, Cause, Condition, Identity, Operation};
use ringfort_sim_random::Random;
use ringfort_types::{Key, Monotonic};

use super::Run;
use super::clients::Wake;
use super::mix::{MILLI, SECOND, about};
use super::node::{ClientRequest, Reply};
use super::queue::Event;
use super::redis::{self, Link, Next, release};
use super::report::{Count, Violation};

/// The number of the tenants among the clients.
pub(super) const CLIENT: usize = redis::FIRST + 128;
/// All native keys of the tenants begin with this.
pub(super) const PREFIX: &str = "~";
/// The prefix of the quota that refuses.
const LIMITED: &str = "~limited/";
/// The Redis database whose keys below `cache:` form a cache.
const DATABASE: u32 = 200;
/// Separates the random stream from that of the run.
const STREAM: u64 = 0x7175_6f74_6173;

/// A Redis connection. It is replaced if its node does not answer.
#[derive(Debug)]
struct Socket {
    link: Link,
    sessions: Sessions,
    node: usize,
    /// The open request, and when that request was sent.
    request: Option<(u64, u64)>,
}

#[derive(Debug)]
pub(super) struct Tenants {
    random: Random,
    /// The number of caches over all shards that have been removed. Each has a prefix of its own.
    generation: u64,
    is_cache_removing: bool,
    last_request: u64,
    sockets: [Option<Socket>; 2],
    /// The keys that have to stay, by the request that wrote them, and whether that write was acknowledged.
    kept: BTreeMap<u64, (Key, bool)>,
}

fn cache_prefix(generation: u64) -> String {
    format!("{PREFIX}cache{generation}/")
}

fn key(name: &str) -> Key {
    Key::new(name.to_owned()).expect("the name is short")
}

fn put(name: &str, bytes: usize) -> Operation {
    Operation::Put {
        key: key(name),
        value: vec![b'v'; bytes].into(),
        ttl: None,
        condition: Condition::Always,
    }
}

fn batch(operations: Vec<Operation>) -> Batch {
    Batch { operations, atomic: false, identity: Identity::None }
}

impl Tenants {
    fn operation(&mut self) -> Operation {
        let (random, cache) = (&mut self.random, cache_prefix(self.generation));
        let prefix = [&cache, &cache, LIMITED, &format!("{{redis{DATABASE}}}/cache:")]
            [random.index(4)]
        .to_owned();
        let name = format!("{prefix}{}", random.below(60));
        let ttl = Some(Duration::from_millis(random.between(1, 2000)));
        match random.below(16) {
            0 => Operation::Delete { key: key(&name), condition: Condition::Always },
            1 => Operation::Expire { key: key(&name), ttl, condition: Condition::Always },
            2 => Operation::Append { key: key(&prefix), value: "job".into(), ttl, delay: None },
            3..6 => Operation::Get { key: key(&name) },
            _ => put(&name, random.index(200)),
        }
    }

    fn native_request(&mut self) -> KeyRequest {
        let number = self.last_request + 1;
        if self.random.one_in(8) {
            let places = [
                format!("{PREFIX}cache{}0", self.generation),
                format!("{{redis{DATABASE}}}/cache"),
                self.generation.checked_sub(1).map_or(LIMITED.into(), cache_prefix),
            ];
            let name = format!("{}kept{number}", places[self.random.index(3)]);
            self.kept.insert(number, (key(&name), false));
            return KeyRequest::Batch(batch(vec![put(&name, 1)]));
        }
        let operations = batch((0..=self.random.below(4)).map(|_| self.operation()).collect());
        if self.random.one_in(4) {
            KeyRequest::Txn(operations)
        } else {
            KeyRequest::Batch(operations)
        }
    }

    fn commands(&mut self) -> String {
        let [one, other, field] = [8, 8, 40].map(|bound| self.random.below(bound));
        match self.random.below(8) {
            0 => format!("RENAME cache:h{one} cache:h{other}"),
            1 => format!("HDEL cache:h{one} {field}"),
            2 => format!("HSTRLEN cache:h{one} {field}"),
            _ => format!("HSET cache:h{one} {field} {field:040} {other} {other:040}"),
        }
    }
}

impl Run {
    pub(super) fn start_tenants(&mut self) {
        let (random, (sockets, kept)) =
            (Random::new(self.options.seed ^ STREAM), Default::default());
        self.clients.tenants = Some(Tenants {
            random,
            generation: 0,
            is_cache_removing: false,
            last_request: 0,
            sockets,
            kept,
        });
        self.queue.push(self.now, Event::Client { client: CLIENT, wake: Wake::Think });
    }

    /// Sends further requests, whether or not the earlier ones have been answered.
    pub(super) fn wake_tenants(&mut self) -> Result<(), Violation> {
        let Some(mut tenants) = self.clients.tenants.take_if(|_| !self.healed) else {
            return Ok(());
        };
        self.change_quotas(&mut tenants);
        let nodes = self.nodes_to_try();
        let (node, body) = (nodes[tenants.random.index(nodes.len())], tenants.native_request());
        self.send_for_tenant(&mut tenants, node, body);
        for number in 0..tenants.sockets.len() {
            let is_alive =
                |it: &Socket| it.request.is_none_or(|(_, sent)| self.now < sent + 2 * SECOND);
            let socket =
                tenants.sockets[number].take().filter(is_alive).unwrap_or_else(|| Socket {
                    link: Link::new(DATABASE),
                    sessions: Sessions::new(tenants.random.next_u64()),
                    node,
                    request: None,
                });
            tenants.sockets[number] = self.poll_socket(&mut tenants, socket)?;
        }
        let at = self.now + about(&mut tenants.random, 20 * MILLI);
        self.queue.push(at, Event::Client { client: CLIENT, wake: Wake::Think });
        self.clients.tenants = Some(tenants);
        Ok(())
    }

    fn poll_socket(
        &mut self,
        tenants: &mut Tenants,
        mut socket: Socket,
    ) -> Result<Option<Socket>, Violation> {
        let (node, now) = (socket.node, Monotonic(self.now));
        if let Some(body) = release(now, &mut socket.sessions, self.mix.shards) {
            self.send_for_tenant(tenants, node, body);
        }
        while socket.request.is_none() {
            match socket.link.poll(now, &mut socket.sessions, self.mix.shards) {
                Next::Ask(body, _) => {
                    socket.request = Some((self.send_for_tenant(tenants, node, *body), self.now));
                }
                Next::Idle => socket.link.send(&tenants.commands()),
                Next::Sleep(_) => break,
                Next::Closed => return Ok(None),
            }
        }
        match socket.link.take_output() {
            what if what.contains("damaged") => {
                Err(Violation { name: "redis_collections_are_whole", what })
            }
            _ => Ok(Some(socket)),
        }
    }

    fn send_for_tenant(&mut self, tenants: &mut Tenants, node: usize, body: KeyRequest) -> u64 {
        tenants.last_request += 1;
        let (request, timeout) = (tenants.last_request, Duration::from_millis(1500));
        let inbound = ClientRequest { client: CLIENT, request, timeout, body, stream: None };
        self.queue.push(self.now + self.mix.latency, Event::Request { node, inbound });
        request
    }

    pub(super) fn answer_tenant(&mut self, request: u64, reply: Reply) {
        let Some(tenants) = &mut self.clients.tenants else { return };
        for result in reply.results.iter().flatten() {
            let is_refused =
                matches!(result, Err(refusal) if refusal.has_cause(&Cause::QuotaExceeded));
            self.totals.add(Count::QuotaRefusals, is_refused.into());
            tenants.kept.entry(request).and_modify(|(_, is_written)| *is_written = result.is_ok());
        }
        let mut sockets = tenants.sockets.iter_mut().flatten();
        if let Some(socket) = sockets.find(|it| it.request.is_some_and(|(own, _)| own == request)) {
            socket.link.handle_result(
                Monotonic(self.now),
                &mut socket.sessions,
                reply.into_other(),
            );
            socket.request = None;
        }
    }
}
