//! How long writes pause when a leader fails, and which failures cause no early election.

use std::ops::Range;
use std::time::Duration;

use ringfort_check::Operation;
use ringfort_raft::Guard;
use ringfort_types::{GroupId, ShardId, Term};

use super::Run;
use super::clients::shard_of;
use super::formed::Formed;
use super::mix::{MILLI, SECOND};
use super::mutants::Mutant;
use super::probes::Probe;
use super::script::usual_cluster;
use super::script_calls::put;
use super::sites::lead_in;

const SEEDS: u64 = 8;
/// The seeds of the tests that bound a pause tightly. The simulator delays a few syncs and frames fiftyfold, and about one failover in a
/// hundred exceeds those bounds.
const TIMED_SEEDS: Range<u64> = 8..16;
const KEY: &str = "timed";
/// Long enough for groups without requests to quiesce.
const IDLE: u64 = 5 * SECOND;

/// Starts a cluster whose clients make no random calls. Returns the cluster with the node that leads the shard of [`KEY`].
fn started(mut run: Run) -> (Run, usize) {
    run.clients.script_only = true;
    run.pass(15 * SECOND);
    run.time_put(0);
    let leader = run.leader_of(shard_of(KEY, run.mix.shards)).unwrap();
    (run, leader)
}

fn three_nodes(seed: u64) -> Run {
    usual_cluster(seed, 3, 4, |formed| formed)
}

/// Three nodes that ask for a lease of 900 ms, except those whose bit is set in `short_leases`.
fn with_long_leases(seed: u64, short_leases: u64) -> Run {
    let mut run = three_nodes(seed);
    (run.mix.settings.lease, run.mix.settings.lease_margin) =
        (Duration::from_millis(900), Duration::from_millis(100));
    run.mix.short_leases = short_leases;
    run
}

impl Run {
    /// Ends a process permanently. Its last frames may arrive after its connections have broken.
    fn kill(&mut self, node: usize) {
        self.end_process(node, false);
        self.machines[node].is_gone = true;
    }

    fn quiesced_shards(&self, node: usize) -> usize {
        let shards = self.machines[node].process.as_ref().unwrap().shards();
        shards
            .iter()
            .filter(|shard| shard.status.as_ref().is_some_and(|status| status.raft.quiesced))
            .count()
    }

    fn reads_by_round(&self) -> u64 {
        let processes = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        let replicas = processes.flat_map(super::node::ClusterNode::members);
        replicas.map(|(_, _, status)| status.counters.reads_by_round).sum()
    }
}

#[test]
fn writes_resume_within_half_a_second_after_the_leader_dies() {
    for (seed, idle) in TIMED_SEEDS.flat_map(|seed| [(seed, 0), (seed, IDLE)]) {
        let (mut run, leader) = started(three_nodes(seed));
        run.pass(idle + seed % SEEDS * 13 * MILLI);
        assert!(idle == 0 || run.quiesced_shards(leader) == 4);
        run.kill(leader);
        let pause_ms = run.time_put((leader + 1) % 3) / MILLI;
        assert!((200..500).contains(&pause_ms), "seed {seed}, idle for {idle} ns: {pause_ms} ms");
    }
}

#[test]
fn a_leader_that_dies_while_its_shard_quiesces_is_replaced_as_quickly() {
    for millis in (2_900..3_300).step_by(20) {
        let mut run = three_nodes(millis);
        // This delay is constant. The simulator would make a few frames with a latency of 5 ms take a quarter of a second.
        (0..9).for_each(|pair| run.network.slow(pair / 3, pair % 3, 5 * MILLI));
        let (mut run, leader) = started(run);
        run.pass(millis * MILLI);
        run.kill(leader);
        let pause_ms = run.time_put((leader + 1) % 3) / MILLI;
        assert!(pause_ms < 900, "{millis} ms after the last write: {pause_ms} ms");
    }
}

#[test]
fn an_early_election_waits_for_slow_disks() {
    for seed in 0..SEEDS {
        let (mut run, leader) = started(three_nodes(seed));
        let terms = run.terms();
        run.machines.iter_mut().for_each(|machine| machine.sync_delay = 300 * MILLI);
        run.kill(leader);
        run.until(|run| {
            let is_replaced = run.leader_of(shard_of(KEY, 4)).is_some_and(|node| node != leader);
            is_replaced.then_some(()).ok_or("there is no new leader".into())
        });
        let term_of = |terms: Vec<(usize, GroupId, Term)>| {
            let own =
                terms.into_iter().filter(|(_, group, _)| group.shard() == Some(shard_of(KEY, 4)));
            own.map(|(_, _, term)| term.0).max().unwrap()
        };
        assert_eq!(term_of(run.terms()), term_of(terms) + 1, "seed {seed}");
    }
}

#[test]
fn a_connection_that_breaks_and_returns_wakes_no_shard() {
    for seed in 0..SEEDS {
        let (mut run, leader) = started(three_nodes(seed));
        run.pass(IDLE);
        let (terms, follower) = (run.terms(), (leader + 1) % 3);
        run.cut_between(follower, leader);
        run.pass(2 * IDLE);
        assert_eq!((run.quiesced_shards(follower), run.terms()), (4, terms), "seed {seed}");
    }
}

#[test]
fn a_silent_leader_keeps_the_election_timeout() {
    for (seed, idle) in (0..SEEDS).flat_map(|seed| [(seed, 0), (seed, IDLE)]) {
        let (mut run, leader) = started(three_nodes(seed));
        run.pass(idle);
        let terms = run.terms();
        // One follower also loses its connections, and asks the other follower for its vote.
        run.refuse_connections(leader, &[(leader + 1) % 3]);
        run.pause_for(leader, 700 * MILLI);
        run.pass(3 * SECOND);
        let of_leader =
            |(_, group, _): &&(usize, GroupId, _)| group.shard() == Some(shard_of(KEY, 4));
        let changed = run.terms().iter().filter(of_leader).any(|term| !terms.contains(term));
        assert!(!changed, "seed {seed}, idle for {idle} ns");
    }
}

#[test]
fn followers_wait_for_the_longer_lease_of_their_leader() {
    for (seed, idle) in TIMED_SEEDS.flat_map(|seed| [(seed, 0), (seed, IDLE)]) {
        let (mut run, leader) = started(with_long_leases(seed, 0b110));
        run.pass(idle);
        run.kill(leader);
        let pause_ms = run.time_put((leader + 1) % 3) / MILLI;
        let expected = if leader == 0 { 750..1_050 } else { 200..1_050 };
        assert!(expected.contains(&pause_ms), "seed {seed}, leader {leader}: {pause_ms} ms");
    }
}

/// Returns whether clients see a stale read while the followers' connections to a living leader are refused.
fn reads_stale(seed: u64, idle: u64, mutant: Option<Mutant>) -> bool {
    let mut run = with_long_leases(seed, seed);
    run.options.mutant = mutant;
    let (mut run, leader) = started(run);
    run.pass(idle);
    let others = vec![(leader + 1) % 3, (leader + 2) % 3];
    run.refuse_connections(leader, &others);
    run.clients.script_only = false;
    let (from, until) = (run.now + 60 * MILLI, run.now + 2 * SECOND);
    run.begin_probes(Probe { key: KEY.into(), leader, others, ttl_max_ms: None, from, until });
    run.pass(2 * SECOND);
    run.heal().and_then(|()| run.check_history()).is_err()
}

#[test]
fn refused_connections_to_a_living_leader_cause_no_stale_read() {
    let mutant = Some(Mutant::Without(Guard::EarlyElectionKeepsLease));
    for idle in [0, IDLE] {
        assert_eq!((0..SEEDS).find(|seed| reads_stale(*seed, idle, None)), None);
        assert!((0..SEEDS).any(|seed| reads_stale(seed, idle, mutant)), "idle for {idle} ns");
    }
}

#[test]
fn reads_stay_local_with_a_round_trip_of_100_ms_while_shards_quiesce_and_wake() {
    let mut run = usual_cluster(1, 3, 16, Formed::in_sites);
    run.mix.site_delays = [50 * MILLI; 3];
    run.clients.script_only = true;
    run.until(Run::is_upgraded);
    run.command(lead_in(&[0])).unwrap();
    run.until(|run| {
        let is_near = (0..16).all(|shard| run.leader_of(ShardId(shard)) == Some(0));
        is_near.then_some(()).ok_or("a leader is in another site".into())
    });
    run.pass(IDLE);
    let before = run.reads_by_round();
    // The writes wake one shard after the other, so the set of quiesced shards changes with most heartbeats.
    for number in 0..1_500 {
        if number % 20 == 0 && number < 1_000 {
            run.send_once(0, format!("key{number}"), put(10, None));
        }
        run.send_once(0, format!("key{}", number % 50 * 20), Operation::Get);
        run.pass(5 * MILLI);
    }
    run.await_calls();
    assert!(run.quiesced_shards(0) > 0);
    assert_eq!(run.reads_by_round(), before);
}
