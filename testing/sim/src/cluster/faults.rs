//! Injects faults into processes, power, links, disks and clocks, and ends them.

use ringfort_node::{Connection, MemberInput};
use ringfort_proto::peer::Channel;
use ringfort_types::GroupId;

use super::Run;
use super::lease_attack::LeaseAttack;
use super::mix::{MILLI, SECOND};
use super::network::{LinkId, Network};
use super::queue::Event;
use super::report::Count;

/// The kinds of faults and of disturbances by the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(usize)]
pub(super) enum Fault {
    Crash,
    Power,
    AllPower,
    Pause,
    Partition,
    Cut,
    Slow,
    Stall,
    FailSync,
    CrashAtOperation,
    FullDisk,
    Damage,
    Drift,
    Flush,
    ClientCut,
    LeaseAttack,
    ShortLives,
}

impl Fault {
    pub(super) const ALL: [Self; 17] = [
        Self::Crash,
        Self::Power,
        Self::AllPower,
        Self::Pause,
        Self::Partition,
        Self::Cut,
        Self::Slow,
        Self::Stall,
        Self::FailSync,
        Self::CrashAtOperation,
        Self::FullDisk,
        Self::Damage,
        Self::Drift,
        Self::Flush,
        Self::ClientCut,
        Self::LeaseAttack,
        Self::ShortLives,
    ];

    /// The shortest mean time between two faults of this kind.
    pub(super) fn every_min(self) -> u64 {
        match self {
            Self::Cut | Self::Flush => 500 * MILLI,
            Self::Drift => SECOND,
            Self::Crash
            | Self::Power
            | Self::Partition
            | Self::Slow
            | Self::ClientCut
            | Self::LeaseAttack => 3 * SECOND,
            Self::Pause | Self::Stall | Self::CrashAtOperation | Self::ShortLives => 4 * SECOND,
            Self::FailSync => 6 * SECOND,
            Self::AllPower | Self::FullDisk => 15 * SECOND,
            Self::Damage => 10 * SECOND,
        }
    }
}

/// The end of a fault.
#[derive(Clone, Debug)]
pub(super) enum Undo {
    Resume {
        node: usize,
        boot: u64,
    },
    EndPartition(Vec<(usize, usize)>),
    Quicken(usize, usize),
    Empty(usize),
    ClientJoin(usize, usize),
    /// Unreadable data becomes readable, and the process ends.
    ReadAgain(usize),
    /// The damaged rows of a node's tables become readable, and the process ends.
    RepairTables(usize),
    /// The second part of a lease attack.
    LeaseAttack(LeaseAttack),
    /// The second part of damage: the node, and the replicas that are up to date.
    Damage {
        node: usize,
        whole: Vec<usize>,
    },
}

impl Run {
    /// Schedules the next fault of a kind.
    pub(super) fn plan(&mut self, fault: Fault) {
        let every = self.mix.every(fault);
        if every > 0 {
            let at = self.now + 1 + self.random.below(2 * every);
            self.queue.push(at, Event::Fault(fault));
        }
    }

    pub(super) fn inject(&mut self, fault: Fault) {
        let node = self.victim();
        match fault {
            Fault::Crash => self.end_process(node, false),
            Fault::Power => self.end_process(node, true),
            Fault::AllPower => {
                for node in 0..self.machines.len() {
                    self.end_process(node, true);
                }
            }
            Fault::Pause => self.pause(node),
            Fault::Partition => self.partition(),
            Fault::Cut => self.cut(),
            Fault::Slow => self.slow(),
            Fault::Stall => {
                self.totals.add(Count::Stalls, 1);
                let until = self.now + self.random.between(50 * MILLI, 4 * SECOND);
                let lane = self.random.index(2);
                self.machines[node].stalled_until[lane] = until;
            }
            Fault::FailSync => {
                let syncs = self.random.below(50);
                self.machines[node].disk.fail_sync_in(syncs);
                self.fail_tables(node);
            }
            Fault::CrashAtOperation => {
                let operations = self.random.below(100);
                self.machines[node].disk.crash_in(operations);
            }
            Fault::FullDisk => self.fill_disk(node),
            Fault::Damage => self.damage(node),
            Fault::Drift => {
                let drift = self.drift();
                self.machines[node].clock.set_drift(self.now, drift);
            }
            Fault::Flush => self.flush(node),
            Fault::ClientCut => self.cut_client(node),
            Fault::LeaseAttack => self.begin_lease_attack(),
            Fault::ShortLives => self.begin_short_lives(),
        }
    }

    /// A random node. Every third choice is a leader.
    fn victim(&mut self) -> usize {
        if self.random.one_in(3) {
            let shard = self.any_shard();
            if let Some(leader) = self.leader_of(shard) {
                return leader;
            }
        }
        self.random.index(self.machines.len())
    }

    /// A random drift within the bound, often at its limits.
    pub(super) fn drift(&mut self) -> i64 {
        let most = i64::try_from(self.mix.drift).unwrap_or(0);
        match self.random.index(4) {
            0 => -most,
            1 => most,
            2 => 0,
            _ if most == 0 => 0,
            _ => i64::try_from(self.random.below(2 * self.mix.drift)).unwrap_or(0) - most,
        }
    }

    /// Ends a process, or also the power of its machine.
    pub(super) fn end_process(&mut self, node: usize, power: bool) {
        let Some(process) = self.machines[node].end() else { return };
        self.machines[node].clock.resume(self.now);
        match (self.machines[node].runs_copy, self.is_member(node)) {
            (true, _) => {}
            (false, true) => {
                self.members.note(&process);
                self.copies.note(node, &process);
            }
            (false, false) => self.copies.note_removed(&process),
        }
        let machine = &mut self.machines[node];
        if power {
            self.totals.add(Count::PowerLosses, 1);
            machine.lose_power();
        } else {
            self.totals.add(Count::Crashes, 1);
            machine.disk.process_crash();
        }
        self.restore_original(node);
        self.totals.count_interrupted(&process.shards());
        self.collect_counts(&process);
        if power {
            let base = self.random.below(SECOND);
            let drift = self.drift();
            self.machines[node].clock = super::clock::Clock::new(base, self.now, drift);
            self.machines[node].power_losses += 1;
        }
        self.cut_off(node, power);
        self.set_relays(node, &ringfort_cluster::Relays::new());
        self.break_clients(node, power);
        let down =
            if self.healed { 50 * MILLI } else { self.random.between(20 * MILLI, 5 * SECOND) };
        let down = if self.random.one_in(3) { down } else { down / 8 };
        self.queue.push(self.now + down, Event::Start { node });
        self.trace(|| format!("node {node} ends, power lost: {power}"));
    }

    fn cut_off(&mut self, node: usize, power: bool) {
        for link in self.network.links_of(node) {
            let (from, _) = self.network.ends(link);
            // If only the process ends, the kernel still sends what it has accepted.
            let drains = from == node && !power;
            let until =
                if drains { self.now + self.random.below(self.mix.latency + 1) } else { self.now };
            if from == node {
                self.network.forget(link);
            }
            self.cut_link(link, until);
        }
    }

    fn cut_link(&mut self, link: LinkId, drains_until: u64) {
        if !self.network.cut(link, drains_until) {
            return;
        }
        self.plan_connect(link);
        let (from, to) = self.network.ends(link);
        let channel = Network::channel(link);
        if channel == Channel::Snapshots {
            return self.notify_connection(from, to, Connection::SnapshotsDown);
        }
        self.notify_connection(from, to, Connection::RequestsDown);
        self.notify_connection(to, from, Connection::RequestsDown);
        if channel == Channel::Consensus {
            self.notify_connection(from, to, Connection::ConsensusDown);
        }
    }

    pub(super) fn plan_connect(&mut self, link: LinkId) {
        let wait = self.random.between(10 * MILLI, 400 * MILLI);
        self.queue.push(self.now + wait, Event::Connect(link));
    }

    fn pause(&mut self, node: usize) {
        let time = self.random.between(20 * MILLI, 4 * SECOND);
        self.pause_machine_for(node, time);
    }

    pub(super) fn pause_for(&mut self, node: usize, time: u64) {
        let machine = &mut self.machines[node];
        if machine.process.is_none() || machine.paused {
            return;
        }
        machine.paused = true;
        self.totals.add(Count::Pauses, 1);
        let boot = machine.boot;
        self.trace(|| format!("node {node} is paused"));
        self.queue.push(self.now + time, Event::Undo(Undo::Resume { node, boot }));
    }

    /// Separates some nodes from the others, in one direction or both.
    fn partition(&mut self) {
        let nodes = self.machines.len();
        let some: Vec<bool> = (0..nodes).map(|_| self.random.one_in(2)).collect();
        let (there, back) =
            [(true, true), (true, true), (true, false), (false, true)][self.random.index(4)];
        let mut pairs = Vec::new();
        for from in 0..nodes {
            for to in 0..nodes {
                if (there && some[from] && !some[to]) || (back && !some[from] && some[to]) {
                    pairs.push((from, to));
                }
            }
        }
        if pairs.is_empty() {
            return;
        }
        self.totals.add(Count::Partitions, 1);
        self.trace(|| format!("partition of {pairs:?}"));
        self.network.begin_partition(&pairs);
        // Half of the partitions also break the connections.
        if self.random.one_in(2) {
            for (from, to) in &pairs {
                self.cut_between(*from, *to);
            }
        }
        let until = self.now + self.random.between(50 * MILLI, 8 * SECOND);
        self.queue.push(until, Event::Undo(Undo::EndPartition(pairs)));
    }

    /// Breaks all connections from one node to another.
    pub(super) fn cut_between(&mut self, from: usize, to: usize) {
        for link in self.network.links_between(from, to) {
            self.cut_link(link, self.now);
        }
    }

    /// Breaks the connections that one node has dialled to another, including those of tunnels.
    pub(super) fn reset_direct(&mut self, from: usize, to: usize) {
        for link in self.network.links_over(|hop| hop == (from, to)) {
            self.cut_link(link, self.now);
        }
    }

    fn cut(&mut self) {
        let (from, to) = self.two_nodes();
        let until = self.now + self.random.below(2 * self.mix.latency);
        for link in self.network.links_between(from, to) {
            if self.random.one_in(2) {
                self.cut_link(link, until);
            }
        }
    }

    fn two_nodes(&mut self) -> (usize, usize) {
        let from = self.random.index(self.machines.len());
        let other = 1 + self.random.index(self.machines.len().max(2) - 1);
        (from, (from + other) % self.machines.len())
    }

    fn slow(&mut self) {
        let (from, to) = self.two_nodes();
        let by = self.random.between(MILLI, 500 * MILLI);
        self.network.slow(from, to, by);
        let until = self.now + self.random.between(200 * MILLI, 5 * SECOND);
        self.queue.push(until, Event::Undo(Undo::Quicken(from, to)));
    }

    fn flush(&mut self, node: usize) {
        let count = 1 + self.random.below(self.mix.shards.into());
        let groups: Vec<_> = (0..count).map(|_| GroupId::of_shard(self.any_shard())).collect();
        if let Some(process) = &mut self.machines[node].process {
            process.want_flush(&groups);
        }
        self.plan_turns(node);
    }

    /// Separates a client from a node.
    fn cut_client(&mut self, node: usize) {
        let client = self.random.index(self.mix.clients);
        self.clients.set_unreachable(client, node, true);
        let until = self.now + self.random.between(100 * MILLI, 5 * SECOND);
        self.queue.push(until, Event::Undo(Undo::ClientJoin(client, node)));
    }

    pub(super) fn undo(&mut self, undo: Undo) {
        match undo {
            Undo::Resume { node, boot } => {
                if self.machines[node].boot == boot {
                    self.machines[node].paused = false;
                    self.machines[node].clock.resume(self.now);
                    self.trace(|| format!("node {node} resumes"));
                    self.plan_turns(node);
                }
            }
            Undo::EndPartition(pairs) => {
                self.trace(|| format!("end of the partition of {pairs:?}"));
                let arrivals = self.network.end_partition(self.now, &pairs, &self.mix);
                self.push_arrivals(arrivals);
            }
            Undo::Quicken(from, to) => self.network.slow(from, to, 0),
            Undo::Empty(node) => {
                self.machines[node].disk.set_capacity(None);
                self.machines[node].tables.set_full(false);
            }
            Undo::ClientJoin(client, node) => self.clients.set_unreachable(client, node, false),
            Undo::ReadAgain(node) => {
                self.machines[node].disk.read_again();
                if !self.healed {
                    self.end_process(node, false);
                }
            }
            Undo::RepairTables(node) => {
                self.machines[node].tables.repair();
                self.end_process(node, false);
            }
            Undo::LeaseAttack(attack) => self.end_lease_attack(attack),
            Undo::Damage { node, whole } => self.damage_newest(node, &whole),
        }
    }

    /// Ends all faults.
    pub(super) fn end_faults(&mut self) {
        self.healed = true;
        self.plan_operator();
        self.network.healed = true;
        self.network.firewalled.clear();
        let nodes = self.machines.len();
        let pairs: Vec<_> =
            (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to))).collect();
        for _ in 0..self.network.partitions() {
            let arrivals = self.network.end_partition(self.now, &pairs, &self.mix);
            self.push_arrivals(arrivals);
        }
        for node in 0..nodes {
            if self.machines[node].runs_copy {
                self.end_process(node, false);
            }
            if std::mem::take(&mut self.machines[node].impairments).clock_ms != 0 {
                self.tell_member(node, MemberInput::WallClock(self.unix_ms()));
            }
            let machine = &mut self.machines[node];
            machine.disk.heal();
            machine.tables.heal();
            machine.paused = false;
            machine.clock.resume(self.now);
            machine.stalled_until = [self.now; 2];
            machine.sync_delay = 0;
            if machine.held_until > self.now {
                self.queue.push(self.now + 1, Event::Start { node });
            }
            self.plan_turns(node);
            for client in 0..self.mix.clients {
                self.clients.set_unreachable(client, node, false);
            }
        }
    }
}
