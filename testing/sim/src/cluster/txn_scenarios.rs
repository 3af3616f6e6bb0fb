//! Scripted transactions: situations that random faults rarely produce, and failures that other systems had.

use ringfort_check::{Condition, Operation, Outcome};
use ringfort_cluster::control::Command;
use ringfort_node::NodeGuard;
use ringfort_types::ShardId;

use super::clients::{Call, Wake, shard_of};
use super::mix::{MILLI, SECOND};
use super::queue::Event;
use super::script::{TIMEOUT, cluster, id, usual_cluster};
use super::script_calls::put;
use super::{Mutant, Run};

const SHARDS: u32 = 12;
/// Shorter than a lease.
const SLOW: u64 = 200 * MILLI;

/// A key, and the node that leads its shard.
#[derive(Clone)]
struct Place {
    key: String,
    shard: ShardId,
    node: usize,
}

impl Place {
    fn with(&self, operation: Operation) -> (String, Operation) {
        (self.key.clone(), operation)
    }

    fn put(&self) -> (String, Operation) {
        self.with(put(20, None))
    }

    fn delete(&self) -> (String, Operation) {
        self.with(Operation::Delete { condition: Condition::Always })
    }
}

/// A quiet cluster with two keys whose leaders differ.
struct Scene {
    run: Run,
    other: Place,
    home: Place,
}

impl Scene {
    fn new(seed: u64, without: Option<NodeGuard>) -> Self {
        let mut run = usual_cluster(seed, 3, SHARDS, |formed| formed);
        run.options.mutant = without.map(Mutant::WithoutNode);
        Self::of(run)
    }

    /// Neither key is led by the first node, which has the catalog.
    fn of(mut run: Run) -> Self {
        run.pass(10 * SECOND);
        run.clients.script_only = true;
        run.await_calls();
        run.pass(20 * SECOND);
        run.mix.timeout = 50 * SECOND;
        let place = |shard| {
            let key = (0..).map(|n| format!("t{n}")).find(|key| shard_of(key, SHARDS) == shard)?;
            Some(Place { key, shard, node: run.leader_of(shard).filter(|node| *node > 0)? })
        };
        let places: Vec<_> = (0..SHARDS).map(ShardId).filter_map(place).collect();
        let (other, home) =
            (&places[0], places.iter().rfind(|it| it.node != places[0].node).unwrap());
        let mut scene = Self { run, other: other.clone(), home: home.clone() };
        // The shards wake up, and their leaders get leases.
        scene.single(scene.other.delete());
        scene.single(scene.home.delete());
        scene
    }

    fn send(&mut self, node: usize, operations: Vec<(String, Operation)>, is_repeated: bool) {
        self.run.clients.script.push_back(Call {
            batch: (operations.len() > 1).then_some(true),
            operations,
            stale: false,
            keyed: is_repeated,
            list: None,
            node: (!is_repeated).then_some(node),
            until_answered: is_repeated,
        });
        for client in 0..self.run.mix.clients {
            self.run.queue.push(self.run.now + 1, Event::Client { client, wake: Wake::Think });
        }
    }

    /// Begins a transaction at the home's leader.
    fn txn(&mut self, operations: [(String, Operation); 2]) {
        self.send(self.home.node, operations.into(), false);
    }

    /// Sends a request to its leader, and gives it the time that it needs if no lock is in its way.
    fn single(&mut self, operation: (String, Operation)) {
        let node = if operation.0 == self.home.key { self.home.node } else { self.other.node };
        self.send(node, vec![operation], false);
        self.run.pass(30 * MILLI);
    }

    fn locks(&self) -> usize {
        let machines = self.run.machines.iter();
        machines.filter_map(|it| Some(it.process.as_ref()?.locks(it.clock.at(self.run.now)))).sum()
    }

    fn until(&mut self, holds: impl Fn(&Self) -> bool) {
        let end = self.run.now + TIMEOUT;
        while !holds(self) {
            assert!(self.run.now < end, "the scene does not continue:\n{}", self.run.describe());
            self.run.must_step();
        }
    }

    /// Delays everything that the home's leader receives.
    fn slow_to_home(&mut self, by: u64) {
        (0..3).for_each(|from| self.run.network.slow(from, self.home.node, by));
    }

    /// Whether the history is that of a correct store.
    fn passes(mut self) -> bool {
        self.run.mix.timeout = 5 * SECOND;
        self.run.await_calls();
        self.run.heal().unwrap_or_else(|violation| panic!("{violation}"));
        self.run.check_history().inspect_err(|violation| println!("{violation}")).is_ok()
    }
}

/// Plays a script with all guards, and without one.
fn needs(guard: NodeGuard, script: fn(&mut Scene)) {
    for without in [None, Some(guard)] {
        let mut scene = Scene::new(1, without);
        script(&mut scene);
        assert_eq!(scene.passes(), without.is_none(), "without {without:?}");
    }
}

/// The causal reversal that Jepsen found in a beta of CockroachDB.
#[test]
fn a_snapshot_never_has_a_later_insert_without_an_earlier_one() {
    needs(NodeGuard::SnapshotsReadTwice, |scene| {
        let (other, home) = (scene.other.clone(), scene.home.clone());
        scene.run.network.slow(home.node, other.node, SLOW);
        scene.txn([other.with(Operation::Get), home.with(Operation::Get)]);
        scene.run.pass(10 * MILLI);
        scene.single(home.put());
        scene.single(other.put());
    });
}

/// One of the keys always exists, and each is absent whenever it is read.
#[test]
fn a_snapshot_notices_keys_that_come_and_go() {
    needs(NodeGuard::SnapshotsSeeRemovals, |scene| {
        let (other, home) = (scene.other.clone(), scene.home.clone());
        scene.single(other.put());
        scene.run.network.slow(home.node, other.node, SLOW);
        scene.run.network.slow(other.node, home.node, SLOW);
        let began = scene.run.now;
        scene.txn([other.with(Operation::Get), home.with(Operation::Get)]);
        for (way, (next, last)) in (0..).zip([(&home, &other), (&other, &home), (&home, &other)]) {
            scene.run.pass(began + way * SLOW + SLOW / 3 - scene.run.now);
            scene.single(next.put());
            scene.single(last.delete());
        }
    });
}

#[test]
fn a_key_that_was_checked_stays_until_the_decision() {
    needs(NodeGuard::SharedLocksLast, |scene| {
        let (other, home) = (scene.other.clone(), scene.home.clone());
        scene.slow_to_home(SLOW);
        scene.txn([other.with(Operation::Check { condition: Condition::Absent }), home.put()]);
        scene.run.pass(SLOW + 40 * MILLI);
        scene.single(other.put());
        scene.single(home.with(Operation::Get));
    });
}

/// A rollback after the commit.
#[test]
fn a_deadline_during_the_decision_gives_unknown_and_aborts_nothing() {
    needs(NodeGuard::DoubtIsNoAbort, |scene| {
        let (other, home) = (scene.other.clone(), scene.home.clone());
        scene.run.mix.timeout = 300 * MILLI;
        scene.txn([other.put(), home.put()]);
        let is_logged = |scene: &Scene| {
            let shards = scene.run.machines[home.node].process.as_ref().unwrap().shards();
            let own = shards.into_iter().find(|it| it.shard == home.shard).unwrap().status.unwrap();
            own.raft.last > own.raft.commit
        };
        scene.until(is_logged);
        scene.slow_to_home(700 * MILLI);
        scene.run.await_calls();
        assert_eq!(scene.run.clients.history.last().unwrap().outcome, Outcome::Unknown);
        scene.slow_to_home(0);
        scene.run.mix.timeout = 50 * SECOND;
        scene.run.pass(3 * SECOND);
        scene.single(home.with(Operation::Get));
        scene.single(other.with(Operation::Get));
    });
}

#[test]
fn a_large_write_that_waits_for_a_lock_does_not_hold_back_its_large_decision() {
    let mut scene = Scene::new(1, None);
    let home = scene.home.clone();
    let shard =
        (0..home.shard.0).map(ShardId).find(|it| scene.run.leader_of(*it) == Some(home.node));
    let key =
        (0..).map(|n| format!("t{n}")).find(|key| Some(shard_of(key, SHARDS)) == shard).unwrap();
    scene.slow_to_home(SLOW);
    scene.txn([(key.clone(), put(20, None)), home.with(put(400_000, None))]);
    scene.run.pass(10 * MILLI);
    scene.send(home.node, vec![(key, put(1_100_000, None))], false);
    scene.run.pass(3 * SECOND);
    assert!(!scene.run.clients.is_busy());
    assert!(scene.passes());
}

/// Jepsen found that jetcd applied transactions twice. Here the answer is lost with the home's leader, in each phase.
#[test]
fn a_transaction_that_is_repeated_after_its_coordinator_died_is_applied_once() {
    for phase in 0..16 {
        let mut scene = Scene::new(phase, None);
        let (other, home) = (scene.other.clone(), scene.home.clone());
        scene.run.mix.timeout = 5 * SECOND;
        scene.send(home.node, vec![other.put(), home.put()], true);
        scene.until(|scene| scene.locks() > 0);
        (0..4 * phase).for_each(|_| scene.run.must_step());
        scene.run.power_off(home.node);
        scene.until(|scene| scene.run.leader_of(home.shard).is_some());
        scene.run.await_calls();
        scene.run.power_on(home.node);
        assert!(scene.passes(), "phase {phase}");
    }
}

#[test]
fn a_dead_coordinator_blocks_keys_for_an_election_and_a_second() {
    for phase in 0..16 {
        let mut scene = Scene::new(100 + phase, None);
        let (other, home) = (scene.other.clone(), scene.home.clone());
        scene.txn([other.put(), home.put()]);
        scene.until(|scene| scene.locks() > 0);
        (0..2 * phase).for_each(|_| scene.run.must_step());
        scene.run.power_off(home.node);
        scene.until(|scene| scene.run.leader_of(home.shard).is_some());
        let elected = scene.run.now;
        scene.until(|scene| scene.locks() == 0);
        let waited = (scene.run.now - elected) / MILLI;
        assert!(waited <= 1000, "phase {phase}: {waited} ms");
        scene.run.power_on(home.node);
        assert!(scene.passes(), "phase {phase}");
    }
}

/// The client repeats nothing. A transfer that the cluster itself has chosen is no reason for a refusal.
#[test]
fn a_transaction_commits_although_its_home_is_handed_over_in_any_phase() {
    let mut scene = Scene::new(1, None);
    let (other, home) = (scene.other.clone(), scene.home.clone());
    for phase in 0..12 {
        let (leader, known) =
            (scene.run.leader_of(home.shard).unwrap(), scene.run.clients.history.len());
        scene.send(leader, vec![other.put(), home.put()], false);
        scene.run.pass(phase * MILLI / 2);
        scene.run.machines[leader].process.as_mut().unwrap().want_hand_over();
        scene.run.pass(SECOND);
        let outcomes =
            Vec::from_iter(scene.run.clients.history[known..].iter().map(|it| &it.outcome));
        assert!(
            matches!(outcomes[..], [Outcome::Written { .. }, Outcome::Written { .. }]),
            "phase {phase}: {outcomes:?}"
        );
    }
    assert!(scene.passes());
}

/// Jepsen found that Dgraph lost writes when data moved. Here the lock of a commit moves to a new replica in a snapshot.
#[test]
fn a_shard_moves_with_its_locks() {
    let mut run = cluster(3, 3, 1, SHARDS);
    run.mix.settings.trailing_bytes = 0;
    let mut scene = Scene::of(run);
    let (other, home) = (scene.other.clone(), scene.home.clone());
    scene.txn([other.put(), home.put()]);
    scene.until(|scene| scene.locks() > 0);
    scene.run.network.slow(home.node, other.node, 5 * SECOND);
    scene.run.await_calls();
    assert!(matches!(scene.run.clients.history.last().unwrap().outcome, Outcome::Written { .. }));
    scene.run.power_off(home.node);
    scene.run.pass(15 * SECOND);
    for node in [home.node, other.node] {
        scene.run.command(Command::Drain(id(node))).unwrap();
    }
    scene.until(|scene| scene.run.leader_of(other.shard) == Some(0));
    assert_eq!(scene.locks(), 1);
    scene.run.power_on(home.node);
    assert!(scene.passes());
}
