//! A power loss of all nodes at each point of an eviction. The same run without it shows which keys have to stay.

use std::collections::BTreeSet;

use ringfort_check::{Operation, Outcome};
use ringfort_node::NodeGuard;
use ringfort_types::ShardId;

use super::Run;
use super::clients::shard_of;
use super::mix::SECOND;
use super::mutants::Mutant;
use super::node::ClusterNode;
use super::script::usual_cluster;
use super::script_calls::put;
use super::sizes::Size;

const SHARDS: u32 = 4;
/// The deadlines of the keys rise with their numbers.
const KEYS: usize = 36;
/// The first keys have no deadline.
const PERMANENT: usize = 4;
const VALUE_BYTES: usize = 8_000;
/// Eviction keeps a quarter of it, which is about half of the keys.
const LIMIT: u64 = 600 << 10;

/// Numbers of keys.
type Keys = BTreeSet<usize>;

fn key(number: usize) -> String {
    format!("cache/{number}")
}

/// A cluster with all keys, whose first node has just become short of memory. Nodes have two workers.
fn short_of_memory(nodes: usize, mutant: Option<Mutant>) -> Run {
    let mut run = usual_cluster(1, nodes, SHARDS, |formed| formed);
    (run.options.mutant, run.mix.workers, run.clients.script_only) = (mutant, 2, true);
    run.until(Run::is_upgraded);
    run.pass(3 * SECOND);
    for (number, minutes) in (0..KEYS).zip(60..) {
        let ttl_ms = (number >= PERMANENT).then_some(minutes * 60_000);
        run.send_once(0, key(number), put(VALUE_BYTES, ttl_ms));
    }
    run.await_calls();
    assert_eq!(run.written_and_unknown(), (KEYS, 0));
    run.pass(SECOND);
    run.sizes.set(0, Size::Small { limit: LIMIT, base: 0 });
    start_eviction(&mut run);
    run
}

fn start_eviction(run: &mut Run) {
    run.machines[0].process.as_mut().unwrap().start_eviction();
}

/// The number of keys that each replica has applied, in the order of nodes and shards.
fn counts(run: &Run) -> Vec<(ShardId, u64)> {
    let processes = run.machines.iter().filter_map(|machine| machine.process.as_ref());
    processes.flat_map(ClusterNode::shards).map(|of| (of.shard, of.size.keys)).collect()
}

/// The keys that clients find once the replicas agree.
fn read_keys(run: &mut Run) -> Keys {
    run.pass(5 * SECOND);
    run.until_settled();
    let mut exists = |number: &usize| {
        let recorded = run.clients.history.len();
        run.send_once(0, key(*number), Operation::Get);
        run.await_calls();
        run.clients.history.get(recorded).expect("it is answered").outcome != Outcome::Absent
    };
    (0..KEYS).filter(&mut exists).collect()
}

/// The keys of a shard that were not evicted if it has this many: the permanent ones, and those with the latest deadlines.
fn latest_of(shard: ShardId, count: u64) -> Keys {
    let order = (0..PERMANENT).chain((PERMANENT..KEYS).rev());
    let of_shard = order.filter(|number| shard_of(&key(*number), SHARDS) == shard);
    of_shard.take(usize::try_from(count).unwrap()).collect()
}

/// Cuts the power, and starts all nodes without eviction. Checks which keys they have, and then that the eviction is completed.
fn crash(mut run: Run, kept: &Keys) -> Result<Keys, String> {
    let (nodes, before) = (run.machines.len(), counts(&run));
    (0..nodes).for_each(|node| run.power_off(node));
    (0..nodes).for_each(|node| run.power_on(node));
    let left = read_keys(&mut run);
    if !left.is_superset(kept) {
        return Err(format!("too much is evicted: {left:?} are left, not {kept:?}"));
    }
    for ((shard, count), (_, count_before)) in counts(&run).into_iter().zip(before) {
        let of_shard = left.iter().filter(|number| shard_of(&key(**number), SHARDS) == shard);
        if count > count_before {
            return Err(format!("evicted keys are back in shard {shard}: {left:?}"));
        }
        if !of_shard.eq(&latest_of(shard, count)) {
            return Err(format!("shard {shard} has evicted out of order: {left:?}"));
        }
    }
    start_eviction(&mut run);
    match read_keys(&mut run) {
        completed if completed == *kept => Ok(left),
        completed => Err(format!("the eviction ends with {completed:?}, not {kept:?}")),
    }
}

/// Crashes after each event at which the eviction has made progress on a disk or in a replica. Returns what the crashes have left.
fn crash_everywhere(nodes: usize, mutant: Option<Mutant>) -> Result<BTreeSet<Keys>, String> {
    let mut whole = short_of_memory(nodes, mutant);
    let progress = |run: &Run| {
        let processes = run.machines.iter().filter_map(|machine| machine.process.as_ref());
        let durable = processes.flat_map(ClusterNode::members).map(|(_, _, of)| of.durable);
        (durable.collect::<Vec<_>>(), counts(run))
    };
    let (until, mut last) = (whole.now + SECOND, progress(&whole));
    let (mut events, mut points) = (0, vec![0]);
    while whole.now < until {
        whole.must_step();
        events += 1;
        if std::mem::replace(&mut last, progress(&whole)) != last {
            points.push(events);
        }
    }
    let kept = read_keys(&mut whole);
    let first = KEYS + PERMANENT - kept.len();
    if !kept.iter().copied().eq((0..PERMANENT).chain(first..KEYS)) {
        return Err(format!("the earliest deadlines have not gone first: {kept:?}"));
    }
    assert!((KEYS / 3..2 * KEYS / 3).contains(&kept.len()), "{kept:?}");
    let crash_after = |events| {
        let mut run = short_of_memory(nodes, mutant);
        (0..events).for_each(|_| run.must_step());
        crash(run, &kept).map_err(|what| format!("a crash after {events} events: {what}"))
    };
    points.into_iter().map(crash_after).collect()
}

#[test]
fn a_crash_during_an_eviction_loses_no_other_key_and_brings_none_back() {
    survive_crashes(1);
}

#[test]
#[ignore = "slow: a run of three nodes for each point of a crash"]
fn slow_a_crash_of_three_nodes_during_an_eviction_loses_no_other_key() {
    survive_crashes(3);
}

fn survive_crashes(nodes: usize) {
    let left = crash_everywhere(nodes, None).unwrap_or_else(|what| panic!("{nodes}: {what}"));
    assert!(left.len() > 2, "no crash has interrupted the eviction: {left:?}");
}

#[test]
fn mutants_bring_evicted_keys_back_or_evict_the_wrong_ones() {
    for (mutant, expected) in [
        (Mutant::DurableAtOnce, "evicted keys are back"),
        (Mutant::WithoutNode(NodeGuard::EvictionSpansWorkers), "have not gone first"),
    ] {
        let what = crash_everywhere(1, Some(mutant)).unwrap_err();
        assert!(what.contains(expected), "{mutant:?}: {what}");
    }
}
