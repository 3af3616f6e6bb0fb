//! The second phase: all faults end, and everything has to work again within a bounded time. Then one node is lost for
//! good, and the others have to continue without it.

use std::collections::BTreeSet;

use ringfort_check::{Condition, Operation};
use ringfort_node::{CatchUp, PeerReports, ShardSummary};
use ringfort_placement::ShardPlacement;
use ringfort_raft::Status;
use ringfort_types::{NodeNumber, ShardId};

use super::Run;
use super::calls;
use super::clients::{Call, shard_of};
use super::clock::nanos;
use super::listings::Listing;
use super::mix::{MILLI, SECOND};
use super::node::ClusterNode;
use super::report::{Count, Violation};

/// The time limit besides some election timeouts: disks are slow, and replicas may have much to catch up with.
const HEAL: u64 = 60 * SECOND;
const ELECTIONS: u64 = 20;

impl Run {
    /// Ends all faults and waits until every shard accepts writes, every key is readable, and the replicas agree.
    pub(super) fn heal(&mut self) -> Result<(), Violation> {
        let began = self.now;
        self.end_faults();
        self.clients.script_only = true;
        let deadline = self.now + HEAL + ELECTIONS * self.mix.election();
        self.run_until(deadline, |run| match run.clients.is_busy() {
            true => Err(format!("clients wait: {:#?}", run.clients.waiting())),
            false => run.all_up(),
        })?;
        self.serve_all(deadline)?;
        self.run_until(deadline, |run| run.clients.consumers.are_done())?;
        self.run_until(deadline, Self::jobs_are_done)?;
        self.run_until(deadline, Self::redis_is_done)?;
        let deadline = self.finish_watchers(deadline)?;
        self.rest_caches(true);
        self.run_with_snapshots_until(deadline, |run| {
            run.opinions_agree()?;
            run.replicas_agree()?;
            run.all_caught_up()?;
            run.no_lock_is_left()?;
            run.placement_is_final()
        })?;
        let took = (self.now - began) / MILLI;
        self.totals.set(Count::HealMillis, took);
        self.totals.set(Count::HealMillisMax, took);
        Ok(())
    }

    /// Stops a node for good if every shard has two other replicas, and waits until everything is served without it. If
    /// groups quiesce, the node stops just after one has: the other nodes may not have noticed yet that they have to
    /// monitor the leader's node.
    pub(super) fn lose_a_node(&mut self) -> Result<(), Violation> {
        self.count_map_changes();
        let members: Vec<_> =
            (0..self.machines.len()).filter(|node| self.is_member(*node)).collect();
        let is_down = |node: &usize| self.machines[*node].process.is_none();
        let Some(map) = self.newest.map() else { return Ok(()) };
        let has_three = |(_, placed): (_, &ShardPlacement)| placed.voters().count() >= 3;
        if members.iter().any(is_down) || !map.groups().all(has_three) {
            return Ok(());
        }
        self.operator.stop();
        // The level rises only while all nodes run, which the faults may have prevented.
        self.run_until(self.now + HEAL, Self::members_are_upgraded)?;
        let quiesce_after = nanos(self.mix.settings.quiesce_after);
        let latest = self.now + if quiesce_after > 0 { 2 * quiesce_after + SECOND } else { 0 };
        let mut leader = None;
        while leader.is_none() && self.now < latest {
            self.step()?;
            leader = self.sleeping_leader();
        }
        let dozes = self.now + self.random.below(2 * nanos(self.mix.settings.heartbeat));
        while leader.is_some() && self.now < dozes {
            self.step()?;
        }
        let lost = leader.unwrap_or_else(|| members[self.random.index(members.len())]);
        if leader.is_some() && self.random.one_in(2) {
            self.hang_until_replaced(lost)?;
        }
        self.machines[lost].is_gone = true;
        self.end_process(lost, false);
        self.totals.add(Count::NodesLost, 1);
        let deadline = self.now + HEAL + ELECTIONS * self.mix.election();
        self.write_script();
        self.start_clients();
        self.await_detection(lost)?;
        self.await_clients(deadline)?;
        self.await_repair(lost, deadline)
    }

    /// Pauses a node until other nodes lead all shards. A node that hangs breaks no connection, so no early election helps them.
    fn hang_until_replaced(&mut self, lost: usize) -> Result<(), Violation> {
        let time = HEAL + ELECTIONS * self.mix.election();
        self.pause_for(lost, 2 * time);
        self.run_until(self.now + time, |run| {
            let others = run.machines.iter().enumerate().filter(|(node, _)| *node != lost);
            let processes = others.filter_map(|(_, machine)| machine.process.as_ref());
            let replicas = processes.flat_map(ClusterNode::shards);
            let led = BTreeSet::from_iter(replicas.filter(|it| it.leads).map(|it| it.shard));
            match (0..run.mix.shards).find(|shard| !led.contains(&ShardId(*shard))) {
                Some(shard) => Err(format!("shard {shard} has no leader while node {lost} hangs")),
                None => Ok(()),
            }
        })
    }

    /// A node that leads a quiesced group.
    fn sleeping_leader(&self) -> Option<usize> {
        let sleeps = |shard: ShardSummary| {
            shard.leads && shard.status.is_some_and(|status| status.raft.quiesced)
        };
        let leads = |node: &usize| {
            let process = self.machines[*node].process.as_ref();
            process.is_some_and(|process| process.shards().into_iter().any(sleeps))
        };
        (0..self.machines.len()).find(leads)
    }

    /// Waits until every shard has accepted a write through each running node, and every key has been read.
    fn serve_all(&mut self, deadline: u64) -> Result<(), Violation> {
        self.write_script();
        self.start_clients();
        self.await_clients(deadline)
    }

    /// Waits until the clients have made all planned calls.
    pub(super) fn await_clients(&mut self, deadline: u64) -> Result<(), Violation> {
        self.run_until(deadline, |run| {
            match run.clients.is_busy() || !run.clients.script.is_empty() {
                true => Err(format!(
                    "{} calls are left, and clients wait: {:#?}",
                    run.clients.script.len(),
                    run.clients.waiting()
                )),
                false => Ok(()),
            }
        })
    }

    /// Processes events until a condition holds.
    pub(super) fn run_until(
        &mut self,
        deadline: u64,
        condition: impl Fn(&Self) -> Result<(), String>,
    ) -> Result<(), Violation> {
        loop {
            match condition(self) {
                Ok(()) => return Ok(()),
                Err(what) if self.now > deadline => {
                    let shards = self.describe();
                    return Err(Violation { name: "liveness", what: format!("{what}\n{shards}") });
                }
                Err(_) => {}
            }
            let until = self.now + 20 * MILLI;
            while self.now < until {
                self.step()?;
            }
        }
    }

    pub(super) fn all_up(&self) -> Result<(), String> {
        let down = |node: &usize| {
            let machine = &self.machines[*node];
            machine.process.is_none() && !machine.damaged && self.is_member(*node)
        };
        if let Some(node) = (0..self.machines.len()).find(down) {
            return Err(format!("node {node} is not up"));
        }
        let map = self.newest.map().ok_or("no map is known")?;
        match self.operator.is_busy() || self.choose_to_settle(map).is_some() {
            true => Err("the operator is not done".to_owned()),
            false => Ok(()),
        }
    }

    /// Whether every running member passes the check that a rolling restart waits for.
    fn all_caught_up(&self) -> Result<(), String> {
        for (number, (node, machine)) in (0..).zip(self.machines.iter().enumerate()) {
            let Some(process) = machine.process.as_ref().filter(|_| self.is_member(node)) else {
                continue;
            };
            let open: Vec<_> = process.members().collect();
            let mut catch_up = CatchUp::default();
            // The verdict needs two looks.
            for _ in 0..2 {
                catch_up.handle_groups(0, open.iter().map(|(group, _, status)| (*group, status)));
            }
            let check = catch_up.check(NodeNumber(number), process.map(), PeerReports::Current);
            if !check.ok {
                return Err(format!("node {node} has not caught up: {}", check.detail));
            }
        }
        Ok(())
    }

    /// Plans a write to each shard through each node, a read of every key, and a listing.
    fn write_script(&mut self) {
        let one = |key: String, operation, node| Call {
            operations: vec![(key, operation)],
            batch: None,
            stale: false,
            keyed: false,
            list: None,
            node,
            until_answered: true,
        };
        for shard in (0..self.mix.shards).map(ShardId) {
            let key =
                (0..).map(|n| format!("h{n}")).find(|k| shard_of(k, self.mix.shards) == shard);
            for node in 0..self.machines.len() {
                if self.machines[node].process.is_none() || !self.is_member(node) {
                    continue;
                }
                let condition = Condition::Always;
                let put = Operation::Put { value: String::new(), condition, ttl_ms: None };
                self.clients.script.extend(key.clone().map(|key| one(key, put, Some(node))));
            }
        }
        let keys: BTreeSet<&String> = self.clients.history.iter().map(|event| &event.key).collect();
        let reads: Vec<_> =
            keys.into_iter().map(|key| one(key.clone(), Operation::Get, None)).collect();
        self.clients.script.extend(reads);
        // Lists all remaining keys.
        let listing = Listing {
            era: None,
            after: None,
            limit: 100,
            bytes_max: 4 << 20,
            stream: None,
            reverse: false,
        };
        self.clients.script.push_back(calls::list(listing, true));
    }

    /// Describes every replica, for the report of a violation.
    pub(super) fn describe(&self) -> String {
        let mut out = String::new();
        for (node, machine) in self.machines.iter().enumerate() {
            let Some(process) = &machine.process else {
                out += &format!("node {node} is down\n");
                continue;
            };
            let epoch = process.map().epoch();
            let catalog = match (process.catalog(), process.catalog_damage()) {
                (Some(raft), _) => describe_raft(&raft),
                (None, Some(_)) => " quarantined".to_owned(),
                (None, None) => " not here".to_owned(),
            };
            out += &format!("node {node} epoch {epoch} catalog{catalog}\n");
            for ShardSummary { shard, replica, status, .. } in process.shards() {
                let status = status.map(|status| describe_raft(&status.raft));
                let status = status.unwrap_or_else(|| " closed".to_owned());
                out += &format!("node {node} shard {shard} replica {replica}{status}\n");
            }
        }
        out
    }
}

fn describe_raft(raft: &Status) -> String {
    let Status { role, term, last, durable, commit, applied, .. } = raft;
    let mut out = format!(
        " {role:?} term {term} last {last} durable {durable} commit {commit} applied {applied}"
    );
    if let Some(bytes) = raft.staged {
        out += &format!(" staged {bytes}");
    }
    for peer in &raft.peers {
        out += &format!(" {}:{:?}", peer.id, peer.state);
    }
    out
}
