//! The replicas of one group and the network between them.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ringfort_raft::{
    Body, Change, ChangeError, Config, Configuration, Effects, Guards, Message, Position,
    ProposeError, ReadId, Role, Settings,
};
use ringfort_types::{Index, Monotonic, ReplicaId};

use super::checks::{Checks, Violation};
use super::disk::GroupDisk;
use super::node::{Crash, Node, ReadState};

#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// The founding voters.
    pub voters: Vec<ReplicaId>,
    /// The settings of all replicas.
    pub settings: Settings,
    /// The active guards.
    pub guards: Guards,
    /// The seed of the replicas' random numbers.
    pub seed: u64,
}

/// A message in flight.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InFlight {
    /// Increases with each message sent.
    pub number: u64,
    pub message: Message,
}

/// A simulated group.
#[derive(Clone, Debug)]
pub struct Cluster {
    options: ClusterOptions,
    /// All replicas, running or not.
    pub nodes: BTreeMap<ReplicaId, Node>,
    /// The messages in flight.
    pub network: Vec<InFlight>,
    /// The simulated time.
    pub now: Monotonic,
    /// The invariants.
    pub checks: Checks,
    sent: u64,
    read_ids: u64,
}

impl Cluster {
    /// A group with all founding voters running.
    #[must_use]
    pub fn new(options: ClusterOptions) -> Self {
        let configuration = Configuration::initial(options.voters.iter().copied());
        let mut cluster = Self {
            nodes: BTreeMap::new(),
            network: Vec::new(),
            now: Monotonic(1_000_000_000),
            checks: Checks::default(),
            sent: 0,
            read_ids: 0,
            options,
        };
        for id in configuration.voters() {
            cluster.add(*id, GroupDisk::founded(configuration.clone()));
        }
        cluster
    }

    /// Adds a replica with its disk and starts it. A replica that joins has a blank disk.
    pub fn add(&mut self, id: ReplicaId, disk: GroupDisk) {
        let mut config = Config::new(id, self.options.seed);
        config.settings = self.options.settings;
        config.guards = self.options.guards;
        let mut node = Node::new(config, disk);
        node.start(self.now);
        self.nodes.insert(id, node);
    }

    /// The settings of all replicas.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.options.settings
    }

    /// Advances the time without notifying the replicas.
    pub fn advance(&mut self, passed: Duration) {
        self.now = self.now + passed;
    }

    /// Ticks a replica.
    pub fn tick(&mut self, id: ReplicaId) {
        let now = self.now;
        self.with(id, |node, _| {
            let now = node.clock(now);
            if let Some(group) = &mut node.group {
                group.handle_tick(now);
            }
        });
    }

    /// Runs a function on a node. Returns `None` if it does not exist.
    pub fn with<R>(
        &mut self,
        id: ReplicaId,
        run: impl FnOnce(&mut Node, Monotonic) -> R,
    ) -> Option<R> {
        let now = self.now;
        self.nodes.get_mut(&id).map(|node| run(node, now))
    }

    /// Takes a replica's effects: writes go to the disk's cache, messages to the network, the rest is queued. Returns
    /// the effects.
    ///
    /// # Errors
    /// An invariant is violated.
    pub fn poll(&mut self, id: ReplicaId) -> Result<Effects, Violation> {
        let mut taken = Effects::default();
        if let Some(node) = self.nodes.get_mut(&id)
            && let Some(group) = &mut node.group
        {
            let effects = group.poll_effects();
            if let Some(persist) = effects.persist.clone() {
                node.disk.written.push_back(persist);
            }
            node.snapshots.extend(effects.snapshots.iter().cloned());
            node.to_apply.extend(effects.apply.iter().cloned());
            effects.reads.iter().for_each(|ready| node.confirm(*ready));
            node.reads_lost.extend(effects.reads_lost.iter().copied());
            for message in &effects.messages {
                self.sent += 1;
                self.network.push(InFlight { number: self.sent, message: message.clone() });
            }
            taken = effects;
        }
        self.check(id)?;
        Ok(taken)
    }

    /// Checks the invariants that a step of this replica can violate.
    ///
    /// # Errors
    /// An invariant is violated.
    pub fn check(&mut self, id: ReplicaId) -> Result<(), Violation> {
        self.checks.check(&self.nodes, id, self.now)
    }

    /// Makes the oldest write of a replica durable without reporting it.
    pub fn sync(&mut self, id: ReplicaId) -> bool {
        self.with(id, |node, _| !node.stalled && node.disk.sync_one()).unwrap_or(false)
    }

    /// Reports the oldest durable write to its replica.
    pub fn report(&mut self, id: ReplicaId) -> bool {
        let reported = self.with(id, |node, _| {
            let persist = node.disk.unreported.pop_front()?;
            node.group.as_mut()?.handle_persisted(persist);
            Some(())
        });
        reported.flatten().is_some()
    }

    /// Applies one committed entry of a replica.
    pub fn apply(&mut self, id: ReplicaId) -> bool {
        self.with(id, |node, _| node.apply_one()).unwrap_or(false)
    }

    /// Delivers a message by its position in `network`. It is lost if the receiver does not run.
    pub fn deliver(&mut self, place: usize) -> Option<Message> {
        if place >= self.network.len() {
            return None;
        }
        let message = self.network.remove(place).message;
        self.receive(message.clone());
        Some(message)
    }

    /// Passes a message to its receiver.
    pub fn receive(&mut self, message: Message) {
        self.with(message.to, |node, now| {
            let now = node.clock(now);
            if let Some(group) = &mut node.group {
                group.handle_message(now, message);
            }
        });
    }

    /// Proposes a payload.
    ///
    /// # Errors
    /// The replica refuses the proposal. `None` if it does not run.
    pub fn propose(
        &mut self,
        id: ReplicaId,
        payload: Bytes,
    ) -> Option<Result<Position, ProposeError>> {
        self.with(id, |node, now| {
            let now = node.clock(now);
            node.group.as_mut().map(|group| group.propose(now, payload))
        })
        .flatten()
    }

    /// Proposes a change of the membership.
    pub fn change(
        &mut self,
        id: ReplicaId,
        changes: &[Change],
    ) -> Option<Result<Position, ChangeError>> {
        self.with(id, |node, now| {
            let now = node.clock(now);
            node.group.as_mut().map(|group| group.propose_change(now, changes))
        })
        .flatten()
    }

    /// Starts a read. It has to see everything that any replica has committed by now.
    pub fn read(&mut self, id: ReplicaId) -> Option<Result<ReadId, ProposeError>> {
        self.read_ids += 1;
        let read = ReadId(self.read_ids);
        let must_see = self.checks.committed();
        self.with(id, |node, now| {
            let now = node.clock(now);
            let started = node.group.as_mut()?.read(now, read);
            Some(started.map(|()| {
                node.reads.insert(read, ReadState { must_see, confirmed: None });
                read
            }))
        })
        .flatten()
    }

    /// Ends a replica's process, or also its power.
    pub fn crash(&mut self, id: ReplicaId, crash: Crash) {
        self.with(id, |node, _| node.crash(crash));
        self.checks.forget(id);
    }

    /// Starts a stopped replica.
    pub fn restart(&mut self, id: ReplicaId) {
        self.with(id, super::node::Node::start);
    }

    /// Wipes a replica's disk. If the replica starts again, its disk is blank.
    pub fn wipe(&mut self, id: ReplicaId) {
        self.crash(id, Crash::Process);
        if let Some(disk) = self.with(id, |node, _| std::mem::take(&mut node.disk)) {
            self.checks.forget_disk(id, disk.last().index);
        }
    }

    /// Executes all work of a replica's host: effects, disk, applying, snapshots. Messages stay in the network.
    ///
    /// # Errors
    /// An invariant is violated.
    pub fn settle(&mut self, id: ReplicaId) -> Result<(), Violation> {
        loop {
            let effects = self.poll(id)?;
            let mut busy = !effects.is_empty();
            while self.sync(id) || self.report(id) || self.apply(id) {
                busy = true;
            }
            busy |= self.with(id, super::node::Node::snapshot_one).unwrap_or(false);
            if !busy {
                return self.check(id);
            }
        }
    }

    /// Settles all replicas and delivers all messages until no work is left.
    ///
    /// # Errors
    /// An invariant is violated.
    pub fn stabilize(&mut self) -> Result<(), Violation> {
        loop {
            for id in self.ids() {
                self.settle(id)?;
            }
            if self.network.is_empty() {
                return Ok(());
            }
            for flight in std::mem::take(&mut self.network) {
                self.receive(flight.message);
            }
        }
    }

    /// All replicas.
    #[must_use]
    pub fn ids(&self) -> Vec<ReplicaId> {
        self.nodes.keys().copied().collect()
    }

    /// The leader of the newest term.
    #[must_use]
    pub fn leader(&self) -> Option<ReplicaId> {
        let groups = self.nodes.values().filter_map(|node| node.group.as_ref());
        let leaders = groups.filter(|group| group.role() == Role::Leader);
        leaders.max_by_key(|group| group.leader().term).map(ringfort_raft::Group::id)
    }

    /// The commit index of a replica.
    #[must_use]
    pub fn commit(&self, id: ReplicaId) -> Index {
        let group = self.nodes.get(&id).and_then(|node| node.group.as_ref());
        group.map_or(Index(0), ringfort_raft::Group::commit)
    }

    /// Whether only a leader sends such a message.
    #[must_use]
    pub fn is_from_leader(message: &Message) -> bool {
        matches!(message.body, Body::Append { .. } | Body::Heartbeat { .. } | Body::Snapshot { .. })
    }
}
