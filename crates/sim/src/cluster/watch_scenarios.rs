//! Watchers and consumers in whole clusters.

use ringfort_node::ShardSummary;

use super::mix::SECOND;
use super::report::Count;
use super::script::usual_cluster;
use super::{Run, RunOptions, run};

#[test]
fn watchers_and_consumers_miss_nothing_under_faults() {
    for (seed, on_disk) in [(4, false), (5, true), (6, false)] {
        let outcome = run(RunOptions {
            seed,
            seconds: 30,
            mutant: None,
            on_disk,
            outages: false,
            counters: true,
            sites: false,
            trace: false,
        });
        assert_eq!(outcome.violation, None);
        assert!(
            [Count::ChangesWatched, Count::WatchesResumed, Count::Deliveries]
                .iter()
                .all(|count| outcome.totals.of(*count) > 0)
        );
    }
}

/// The tokens need marks.
#[test]
fn quiet_watchers_get_progress_and_wake_no_shard() {
    let mut run = usual_cluster(1, 3, 320, |formed| formed);
    run.until(Run::has_detectors);
    run.start_watchers();
    run.pass(10 * SECOND);
    (run.clients.script_only, run.healed) = (true, true);
    let sleeps =
        |shard: &ShardSummary| shard.status.as_ref().is_some_and(|status| status.raft.quiesced);
    let all_sleep = |run: &Run| {
        let awake = run
            .machines
            .iter()
            .flat_map(|machine| machine.process.as_ref().unwrap().shards())
            .filter(|shard| !sleeps(shard))
            .count();
        if awake == 0 { Ok(()) } else { Err(format!("{awake} replicas are awake")) }
    };
    run.pass(20 * SECOND);
    run.until(all_sleep);
    for _ in 0..10 {
        run.pass(SECOND);
        all_sleep(&run).unwrap();
    }
    run.finish_watchers(run.now + 5 * SECOND).unwrap();
    all_sleep(&run).unwrap();
    assert!(run.totals.of(Count::WatchesResumed) > 0);
    run.check();
}

#[test]
fn a_read_that_waits_for_a_majority_takes_no_turns() {
    let mut run = usual_cluster(1, 3, 1, |formed| formed);
    run.until(Run::has_detectors);
    run.start_watchers();
    run.pass(5 * SECOND);
    let leads = |node: &usize| run.machines[*node].process.as_ref().unwrap().shards()[0].leads;
    let leader = (0..3).find(leads).unwrap();
    (0..3).filter(|node| *node != leader).for_each(|node| run.power_off(node));
    let before = run.totals.of(Count::Events);
    run.pass(3 * SECOND);
    // A worker that spins takes 60,000 turns a second.
    assert!(
        run.totals.of(Count::Events) - before < 10_000,
        "{}",
        run.totals.of(Count::Events) - before
    );
}
