//! Replicas of one group over engines and logs in memory, in one thread and from one seed. Turns,
//! disks, messages and time run in any order. These conditions are checked throughout:
//!
//! - A request ends once: answered, lost or refused.
//! - Replicas that have applied the same index have the same state.
//! - A read sees every write that was answered before the read began.
//! - At the end, every answered write is present, and no refused one is.
//! - A key does not expire before its deadline, and has expired at the end.

mod expiry;
mod log;
mod node;
mod random;
mod scripts;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringfort_raft::{Body, Configuration, Message, Settings};
use ringfort_replica::command::CommandIdentity;
use ringfort_replica::{Output, ReadResult, Replica, Ticket};
use ringfort_request::{Condition, Operation};
use ringfort_sim_random::Random;
use ringfort_types::{Applied, Index, Key, Monotonic, NodeNumber, ReplicaId};

use crate::support::key;
use node::{Node, Setup};

use crate::support::Enqueue;

/// How a request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Answered,
    Lost,
    Refused,
}

/// The kind of a request.
enum Asked {
    /// A write of a key that must not expire before this time; `None`: never.
    Write(Option<Monotonic>),
    /// The writes that were answered before the read began.
    Read(BTreeSet<Ticket>),
}

/// A group.
struct Cluster {
    nodes: BTreeMap<ReplicaId, Node>,
    network: Vec<Message>,
    now: Monotonic,
    random: Random,
    settings: Settings,
    asked: BTreeMap<Ticket, (ReplicaId, Asked)>,
    ends: BTreeMap<Ticket, End>,
    hashes: BTreeMap<Index, u128>,
    applied: BTreeMap<ReplicaId, Index>,
    /// Isolated replicas.
    cut_off: BTreeSet<ReplicaId>,
    context: String,
}

fn id(counter: u64, node: u16) -> ReplicaId {
    ReplicaId::new(counter, NodeNumber(node))
}

fn key_of(ticket: Ticket) -> Key {
    key(&format!("key-{}", ticket.0))
}

impl Cluster {
    /// A group with `voters` running voters.
    fn new(voters: u16, settings: Settings, seed: u64) -> Self {
        let ids: Vec<_> = (0..voters).map(|node| id(1, node)).collect();
        let initial = Configuration::initial(ids.iter().copied());
        let mut cluster = Self {
            nodes: BTreeMap::new(),
            network: Vec::new(),
            now: Monotonic(1_000_000_000),
            random: Random::new(seed),
            settings,
            asked: BTreeMap::new(),
            ends: BTreeMap::new(),
            hashes: BTreeMap::new(),
            applied: BTreeMap::new(),
            cut_off: BTreeSet::new(),
            context: format!("RINGFORT_SEED={seed} with {voters} voters"),
        };
        for id in ids {
            cluster.add(id, initial.clone());
        }
        cluster
    }

    /// Adds and starts a replica. A blank configuration is that of a replica that joins.
    fn add(&mut self, id: ReplicaId, initial: Configuration) {
        let setup = Setup { initial, settings: self.settings };
        self.nodes.insert(id, Node::new(id, setup));
        self.start(id);
    }

    fn node(&mut self, id: ReplicaId) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    fn replica(&self, id: ReplicaId) -> &Replica {
        self.nodes[&id].replica.as_ref().unwrap()
    }

    fn ids(&self) -> Vec<ReplicaId> {
        self.nodes.keys().copied().collect()
    }

    /// The leader of the newest term.
    fn leader(&self) -> Option<ReplicaId> {
        let running = self.nodes.values().filter_map(|node| node.replica.as_ref());
        let leaders = running.filter(|replica| replica.leads());
        leaders.max_by_key(|replica| replica.raft().leader().term).map(Replica::id)
    }

    // --- inputs ---

    fn start(&mut self, id: ReplicaId) {
        let now = self.now;
        self.node(id).start(now);
        self.applied.remove(&id);
        self.note_applied(id);
    }

    fn crash(&mut self, id: ReplicaId) {
        let pending = self.nodes[&id].writes_pending();
        let durable = self.random.index(pending + 1);
        self.node(id).crash(durable);
        // No client waits for its answers any more.
        for (ticket, (at, _)) in &self.asked {
            if *at == id {
                self.ends.entry(*ticket).or_insert(End::Lost);
            }
        }
    }

    fn ask(&mut self, at: ReplicaId, asked: Asked) -> Ticket {
        let ticket = Ticket(self.asked.len() as u64 + 1);
        self.asked.insert(ticket, (at, asked));
        ticket
    }

    /// Queues a write at a leader.
    fn write(&mut self, at: ReplicaId) -> Ticket {
        self.write_for(at, None)
    }

    /// Queues a write of a key with a time to live.
    fn write_for(&mut self, at: ReplicaId, ttl: Option<Duration>) -> Ticket {
        let now = self.now;
        let ticket = self.ask(at, Asked::Write(ttl.map(|ttl| now + ttl)));
        // Some values are longer than many snapshot chunks.
        let value = "value".repeat(if ticket.0 % 8 == 3 { 200 } else { 1 }).into();
        let operation =
            Operation::Put { key: key_of(ticket), value, ttl, condition: Condition::Always };
        let Node { replica, engine, .. } = self.node(at);
        let identity = CommandIdentity::None;
        let replica = replica.as_mut().unwrap();
        replica.enqueue(engine, now, ticket, &identity, false, &[operation]).unwrap();
        ticket
    }

    /// Queues a read.
    fn read(&mut self, at: ReplicaId) -> Ticket {
        let answered = self.ends.iter().filter(|(_, end)| **end == End::Answered);
        let must_see = answered.map(|(ticket, _)| *ticket);
        let must_see = must_see.filter(|ticket| matches!(self.asked[ticket].1, Asked::Write(_)));
        let must_see = must_see.collect();
        let ticket = self.ask(at, Asked::Read(must_see));
        let now = self.now;
        self.node(at).replica.as_mut().unwrap().enqueue_read(now, ticket);
        ticket
    }

    /// Lets time pass for all replicas.
    fn pass(&mut self, time: Duration) {
        self.now = self.now + time;
        let now = self.now;
        for node in self.nodes.values_mut() {
            if let Some(replica) = &mut node.replica {
                replica.handle_tick(&mut node.engine, now).unwrap();
                node.clock = replica.clock_mark().or(node.clock);
            }
        }
    }

    /// Runs a turn of a replica.
    fn turn(&mut self, at: ReplicaId) {
        let now = self.now;
        let out = self.node(at).turn(now);
        let Output { messages, answers, reads, lost, refused, .. } = out;
        for (_, message) in &messages {
            if let Body::Snapshot { data, .. } = &message.body {
                assert!(
                    data.len() < 2 * self.settings.snapshot_chunk_bytes,
                    "it is too large for a frame"
                );
            }
        }
        self.network.extend(messages.into_iter().map(|(_, message)| message));
        for (ticket, ..) in answers {
            self.end(ticket, End::Answered);
        }
        for ticket in reads {
            self.check_read(at, ticket);
            self.end(ticket, End::Answered);
        }
        for ticket in lost {
            self.end(ticket, End::Lost);
        }
        for (ticket, _) in refused {
            self.end(ticket, End::Refused);
        }
        self.note_applied(at);
    }

    /// Delivers the message at this position.
    fn deliver(&mut self, place: usize) {
        let message = self.network.remove(place);
        let cut = self.cut_off.contains(&message.from) || self.cut_off.contains(&message.to);
        let now = self.now;
        if !cut && let Some(node) = self.nodes.get_mut(&message.to) {
            node.receive(now, message);
        }
    }

    /// Runs turns, disks and messages in order until nothing is left to do. No time passes.
    fn settle(&mut self) {
        for _ in 0..10_000 {
            let mut busy = false;
            for id in self.ids() {
                self.turn(id);
                if self.node(id).is_installing() {
                    self.node(id).flush();
                }
                while self.node(id).sync() {
                    busy = true;
                    self.turn(id);
                }
            }
            for _ in 0..self.network.len() {
                busy = true;
                self.deliver(0);
            }
            if !busy {
                return;
            }
        }
        panic!("{}: the cluster never becomes idle", self.context);
    }

    /// Lets time pass until a condition holds.
    fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        for _ in 0..1000 {
            self.settle();
            if holds(self) {
                return;
            }
            self.pass(Duration::from_millis(20));
        }
        panic!("{}: timeout: {what}", self.context);
    }

    /// Lets time pass until there is a leader.
    fn elect(&mut self) -> ReplicaId {
        self.until("there is a leader", |cluster| {
            let leader = cluster.leader().filter(|id| !cluster.cut_off.contains(id));
            let raft = leader.map(|id| cluster.replica(id).status().raft);
            raft.is_some_and(|raft| raft.applied == raft.last)
        });
        self.leader().unwrap()
    }

    // --- checks ---

    fn end(&mut self, ticket: Ticket, end: End) {
        let before = self.ends.insert(ticket, end);
        assert_eq!(before, None, "{}: {ticket:?} ends as {end:?} too", self.context);
    }

    fn check_read(&self, at: ReplicaId, ticket: Ticket) {
        let Asked::Read(must_see) = &self.asked[&ticket].1 else {
            panic!("{}: {ticket:?} is not a read", self.context);
        };
        for write in must_see {
            let there = self.holds(at, *write) || self.may_be_gone(*write);
            assert!(there, "{}: {ticket:?} misses {write:?}", self.context);
        }
    }

    /// Whether the deadline of a write has passed.
    fn may_be_gone(&self, write: Ticket) -> bool {
        matches!(&self.asked[&write].1, Asked::Write(Some(until)) if *until <= self.now)
    }

    fn holds(&self, at: ReplicaId, write: Ticket) -> bool {
        let node = &self.nodes[&at];
        let replica = node.replica.as_ref().unwrap();
        let reading = replica.get(&node.engine, self.now, &key_of(write)).unwrap();
        matches!(reading, ReadResult::Found(Some(_)))
    }

    /// Checks that replicas with the same applied index have the same state.
    fn note_applied(&mut self, id: ReplicaId) {
        let Some(replica) = &self.nodes[&id].replica else { return };
        let applied = replica.raft().applied();
        if self.applied.insert(id, applied) == Some(applied) {
            return;
        }
        // During the installation of a snapshot, the store is ahead of the replica.
        let (stored, hash) = replica.state().position_and_hash(&self.nodes[&id].engine).unwrap();
        let Applied { index, .. } = stored;
        let known = *self.hashes.entry(index).or_insert(hash);
        assert_eq!(known, hash, "{}: replica {id} has another state at {index}", self.context);
    }

    /// Ends all faults and checks that the promised state is present on every replica.
    fn check_end(&mut self) {
        self.cut_off.clear();
        for id in self.ids() {
            self.node(id).stalled = false;
            if self.nodes[&id].replica.is_none() {
                self.start(id);
            }
        }
        let leader = self.elect();
        let last = self.write(leader);
        let members = self.replica(leader).raft().configuration().members();
        self.until("every member has applied the last write", |cluster| {
            members.iter().all(|id| cluster.holds(*id, last))
        });
        assert_eq!(self.ends[&last], End::Answered);
        for (ticket, end) in &self.ends {
            if !matches!(self.asked[ticket].1, Asked::Write(_)) || *end == End::Lost {
                continue;
            }
            for id in &members {
                let held = self.holds(*id, *ticket);
                let right = held == (*end == End::Answered) || !held && self.may_be_gone(*ticket);
                assert!(right, "{}: {ticket:?} at {id}: {end:?}, held: {held}", self.context);
            }
        }
        self.until("every time to live ends", |cluster| {
            let applied = cluster.replica(leader).raft().applied();
            let ends = |asked: &Asked| matches!(asked, Asked::Write(Some(_)));
            let ending = || cluster.asked.iter().filter(|(_, (_, asked))| ends(asked));
            members.iter().all(|id| {
                cluster.replica(*id).raft().applied() == applied
                    && ending().all(|(ticket, _)| !cluster.holds(*id, *ticket))
            })
        });
        let (index, hash) = (self.replica(leader).raft().applied(), self.nodes[&leader].hash());
        for id in members {
            assert_eq!((self.replica(id).raft().applied(), self.nodes[&id].hash()), (index, hash));
            let (node, status) = (&self.nodes[&id], self.replica(id).status());
            assert_eq!(status.log_bytes, node.durable_log_bytes(), "{}: of {id}", self.context);
        }
    }
}
