//! Checks the invariants: between replicas during the run, and over the clients' history at its end.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use ringfort_check::{Options, Outcome, Verdict, check_with};
use ringfort_raft::{ReplicationState, Role, Status};
use ringfort_types::{GroupId, Index, ReplicaId, ShardId, Term};

use super::Run;
use super::clients::shard_of;
use super::machine::Machine;
use super::mix::MILLI;
use super::node::ClusterNode;
use super::queue::Event;
use super::report::{Count, Violation};

/// The interval between two checks of the replicas.
const CHECK_INTERVAL: u64 = 100 * MILLI;
/// Hashing a state costs as much as the store is large. Each check may spend this many bytes, or save them for later.
const HASH_BYTES: u64 = 2 << 10;
/// How many state hashes are kept for comparison.
const HASHES_MAX: usize = 4_096;

/// What earlier checks observed.
#[derive(Debug, Default)]
pub(super) struct Observed {
    leaders: BTreeMap<(ShardId, Term), usize>,
    /// `None` stands for the catalog, which is not a shard.
    hashes: BTreeMap<(Option<ShardId>, Index), (u128, usize)>,
    /// The saved budget for hashing, in bytes.
    saved: u64,
    /// For each shard, the greatest commit index, and how long it had no leader that commits, in nanoseconds.
    commits: BTreeMap<ShardId, (Index, u64)>,
    /// Learners that received a snapshot.
    snapshots: BTreeSet<(ShardId, ReplicaId)>,
}

fn broken(name: &'static str, what: String) -> Violation {
    Violation { name, what }
}

impl Run {
    /// Compares the replicas.
    pub(super) fn check_replicas(&mut self) -> Result<(), Violation> {
        self.queue.push(self.now + CHECK_INTERVAL, Event::Check);
        if self.is_measured {
            self.count_map_changes();
            return Ok(());
        }
        let hashed = self.choose_hashed();
        let mut led: BTreeMap<ShardId, (Index, bool)> = BTreeMap::new();
        for node in 0..self.machines.len() {
            let machine = &self.machines[node];
            let Some(process) = machine.original() else { continue };
            for summary in process.shards() {
                let shard = summary.shard;
                let is_placed = self.newest.map().is_none_or(|map| {
                    map.replicas(shard).iter().any(|placed| placed.id == summary.replica)
                });
                if let Some(reason) = &summary.closed
                    && !machine.damaged
                    && is_placed
                    && self.members.has_member(&self.machines, GroupId::of_shard(shard), node)
                {
                    return Err(broken(
                        "undamaged_replicas_serve",
                        format!("node {node}: {reason}"),
                    ));
                }
                let Some(status) = &summary.status else { continue };
                if status.raft.role == Role::Leader {
                    let term = status.raft.term;
                    if !self.observed.leaders.contains_key(&(shard, term)) {
                        self.trace(|| format!("node {node} leads shard {shard} in term {term}"));
                    }
                    let group = GroupId::of_shard(shard);
                    let committed = self.members.committed(group);
                    if machine.is_back
                        && committed.is_some_and(|known| !known.contains(summary.replica))
                    {
                        let what = format!("node {node} leads shard {shard} in term {term}");
                        return Err(broken("removed_nodes_never_lead", what));
                    }
                    let first = *self.observed.leaders.entry((shard, term)).or_insert(node);
                    if first != node {
                        let what = format!("nodes {first} and {node} led shard {shard} in {term}");
                        return Err(broken("one_leader_a_term", what));
                    }
                    let snapshots = self.observed.note_snapshots(shard, &status.raft);
                    self.totals.add(Count::SnapshotsOfMoves, snapshots);
                    let done = status.raft.commit == status.raft.last;
                    let entry = led.entry(shard).or_default();
                    let commits = !machine.paused && done;
                    *entry = (entry.0.max(status.raft.commit), entry.1 || commits);
                }
                if Some(shard) == hashed
                    && let Some((applied, hash)) = process.state(GroupId::of_shard(shard))
                {
                    self.observed.compare(Some(shard), applied.index, hash, node)?;
                }
            }
        }
        self.count_leaderless(&led);
        self.count_map_changes();
        hashed
            .filter(|_| self.options.quotas || self.options.redis)
            .map_or(Ok(()), |it| self.check_counters(it))?;
        hashed
            .filter(|_| self.options.counters)
            .map_or(Ok(()), |it| self.check_stream_figures(it))?;
        self.check_copies()?;
        self.check_room()?;
        self.check_trims()?;
        self.check_catalogs(hashed.is_some())
    }

    /// Replicas of the catalog are equal, and open on every undamaged node. A node that is complete again no longer
    /// counts as damaged.
    fn check_catalogs(&mut self, hashed: bool) -> Result<(), Violation> {
        for node in 0..self.machines.len() {
            if self.machines[node].damaged && self.is_whole(node) {
                self.machines[node].damaged = false;
                self.totals.add(Count::Repaired, 1);
                self.trace(|| format!("node {node} is repaired"));
            }
            let machine = &self.machines[node];
            let Some(process) = machine.original() else { continue };
            // With an old map, a node misses a replica that it has deleted. It may be about to get a new one.
            let is_placed = || {
                let held = process.held().get(&GroupId::CATALOG).map(|held| held.replica);
                let map = self.newest.map();
                map.zip(held).is_none_or(|(map, held)| map.catalog().replica(held).is_some())
            };
            if let Some(reason) =
                process.catalog_damage().filter(|_| !machine.damaged && is_placed())
                && self.members.has_member(&self.machines, GroupId::CATALOG, node)
            {
                let what = format!("node {node}, catalog: {reason}");
                return Err(broken("undamaged_replicas_serve", what));
            }
            if let Some((applied, hash)) = process.state(GroupId::CATALOG).filter(|_| hashed) {
                self.observed.compare(None, applied.index, hash, node)?;
            }
        }
        Ok(())
    }

    /// The shard whose replicas are hashed now, if the budget is sufficient.
    fn choose_hashed(&mut self) -> Option<ShardId> {
        let shard = self.any_shard();
        let stored = |machine: &Machine| {
            let shards = machine.process.as_ref().map_or_default(ClusterNode::shards);
            shards.iter().find(|summary| summary.shard == shard).map_or(0, |of| of.stored.bytes)
        };
        self.observed.saved += HASH_BYTES;
        let cost = 1 + self.machines.iter().map(stored).sum::<u64>();
        let enough = self.observed.saved >= cost;
        self.observed.saved -= if enough { cost } else { 0 };
        enough.then_some(shard)
    }

    /// A shard has a working leader if that leader has committed its whole log, or more than at the last check.
    fn count_leaderless(&mut self, led: &BTreeMap<ShardId, (Index, bool)>) {
        for shard in (0..self.mix.shards).map(ShardId) {
            let (commit, done) = led.get(&shard).copied().unwrap_or_default();
            let (newest, leaderless) = self.observed.commits.entry(shard).or_default();
            if !done && commit <= *newest {
                *leaderless += CHECK_INTERVAL;
                self.leaderless = self.leaderless.max(*leaderless);
            }
            *newest = (*newest).max(commit);
        }
    }

    /// The node that leads a shard in the newest term, if any.
    pub(super) fn leader_of(&self, shard: ShardId) -> Option<usize> {
        let holders = self.holders(shard);
        let leaders = holders.filter_map(|node| {
            let process = self.machines[node].process.as_ref()?;
            let summary = process.shards().into_iter().find(|summary| summary.shard == shard)?;
            summary.leads.then(|| (summary.status.map(|status| status.raft.term), node))
        });
        leaders.max().map(|(_, node)| node)
    }

    /// Runs the checker over the clients' history.
    pub(super) fn check_history(&mut self) -> Result<(), Violation> {
        let options = Options { expiry_late_us: self.expiry_late_us(), ..Options::default() };
        let report = check_with(&self.clients.history, &options);
        self.totals.set(Count::OperationsChecked, self.clients.history.len() as u64);
        self.totals.set(Count::Acknowledged, report.acknowledged as u64);
        self.totals.set(Count::Unknown, report.unknown as u64);
        match report.verdict() {
            Verdict::Violated => return Err(broken("history", report.to_string())),
            Verdict::Undecided => self.totals.add(Count::Undecided, 1),
            Verdict::Passed => {}
        }
        self.check_watchers()?;
        self.check_consumers()?;
        self.check_jobs()?;
        self.check_cuts()?;
        self.versions_are_used_once()
    }

    /// How late a key may expire: the contract's bound, the time during which some shard had no leader, drift, and a stopped clock.
    /// Where nodes evict, the history has the least time to live for each key, so the longest one is added.
    pub(super) fn expiry_late_us(&self) -> u64 {
        let drift = super::calls::TTL_MAX_MS * 1_000 * 3 * self.mix.drift / 1_000_000;
        1_000_000
            + u64::from(self.sizes.evicts) * super::calls::TTL_MAX_MS * 1_000
            + drift
            + self.stops.longest() / 1_000
            + self.leaderless / 1_000
            + super::clock::nanos(self.mix.settings.election_timeout) / 500
    }

    /// Two writes to one shard never get the same version.
    fn versions_are_used_once(&self) -> Result<(), Violation> {
        let mut used: BTreeMap<(ShardId, u64), (&str, Option<u64>)> = BTreeMap::new();
        for event in self.clients.history.iter().filter(|event| event.is_write()) {
            let Outcome::Written { version } = event.outcome else { continue };
            let shard = shard_of(&event.key, self.mix.shards);
            let write = (event.key.as_str(), event.write);
            let first = *used.entry((shard, version)).or_insert(write);
            if first != write {
                let what = format!("shard {shard}, version {version}: {first:?} and {write:?}");
                return Err(broken("versions_are_used_once", what));
            }
        }
        Ok(())
    }
}

impl Observed {
    /// Notes the learners that receive a snapshot. Returns the number of new ones.
    fn note_snapshots(&mut self, shard: ShardId, leader: &Status) -> u64 {
        let receives = |id: ReplicaId| {
            let mut peers = leader.peers.iter().filter(|peer| peer.id == id);
            peers.any(|peer| matches!(peer.state, ReplicationState::Snapshot { .. }))
        };
        let learners = leader.configuration.learners().iter().map(|learner| learner.id);
        let new = learners.filter(|id| receives(*id) && self.snapshots.insert((shard, *id)));
        new.count() as u64
    }

    fn compare(
        &mut self,
        shard: Option<ShardId>,
        applied: Index,
        hash: u128,
        node: usize,
    ) -> Result<(), Violation> {
        let (known, first) = *self.hashes.entry((shard, applied)).or_insert((hash, node));
        if known != hash {
            let what = format!("nodes {first} and {node}, shard {shard:?}, applied {applied}");
            return Err(broken("replicas_are_equal", what));
        }
        if self.hashes.len() > HASHES_MAX {
            self.hashes.pop_first();
        }
        Ok(())
    }
}
