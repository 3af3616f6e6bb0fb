//! Watchers and consumers in whole clusters.

use ringfort_node::{ShardSummary, WatchId};
use ringfort_request::{FROM_STATE, Note, Selector, Watch, WatchBatch, WatchFrom};

use super::mix::{MILLI, SECOND};
use super::mutants::{Mutant, try_mutant};
use super::report::Count;
use super::script::usual_cluster;
use super::{Run, RunOptions, run};

#[test]
fn watchers_and_consumers_miss_nothing_under_faults() {
    let mut unseen = vec![
        Count::TrimsByAge,
        Count::TrimsBySize,
        Count::WatchesGone,
        Count::OldGenerations,
        Count::OldReceipts,
    ];
    for (seed, on_disk) in [(4, false), (5, true), (6, false)] {
        let outcome =
            run(RunOptions { seed, seconds: 30, on_disk, counters: true, ..RunOptions::default() });
        assert_eq!(outcome.violation, None);
        assert!(
            [Count::ChangesWatched, Count::WatchesResumed, Count::Deliveries]
                .iter()
                .all(|count| outcome.totals.of(*count) > 0)
        );
        unseen.retain(|count| outcome.totals.of(*count) == 0);
    }
    assert!(unseen.is_empty(), "{unseen:?}");
}

/// In this seed, a watcher at another site has pages with one record, and is still catching up at the usual deadline.
#[test]
#[ignore = "slow: two simulated minutes with a tiny cache"]
fn slow_a_watcher_with_tiny_pages_catches_up() {
    let usual = RunOptions { seed: 10_504_103, seconds: 120, ..RunOptions::default() };
    let options = RunOptions { outages: true, counters: true, sites: true, quotas: true, ..usual };
    let outcome = run(options);
    assert_eq!(outcome.violation, None);
}

#[test]
#[ignore = "slow: a campaign for each mutant"]
fn slow_history_that_ends_early_and_streams_that_inherit_are_caught() {
    for (mutant, name) in [
        (Mutant::HistoryTooYoung, "history_is_kept"),
        (Mutant::HistoryTooSmall, "history_is_kept"),
        (Mutant::HistoryDenied, "history_gone_is_true"),
        (Mutant::GenerationReused, "a_generation_is_one_stream"),
        (Mutant::ReceiptInherited, "receipts_end_with_their_stream"),
    ] {
        let caught = try_mutant(mutant, 0, 40, 10).caught;
        assert_eq!(caught.map(|(_, broken)| broken.name), Some(name), "{mutant:?}");
    }
}

/// The tokens need marks.
#[test]
fn quiet_watchers_get_progress_and_wake_no_shard() {
    let mut run = usual_cluster(1, 3, 320, |formed| formed);
    run.until(Run::is_upgraded);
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
    run.until(Run::is_upgraded);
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

/// Opens a watch at the first node.
fn open(run: &mut Run, prefix: String, from: WatchFrom) -> (usize, WatchId) {
    let selector = Selector { prefix: prefix.into(), ..Selector::default() };
    let watch = Watch { selector, from, keys_only: false };
    let now = run.machines[0].clock.at(run.now);
    let id = run.machines[0].process.as_mut().unwrap().open_watch(now, 0, &watch).unwrap();
    run.plan_turns(0);
    id
}

fn pull(run: &mut Run, id: (usize, WatchId)) -> Option<WatchBatch> {
    let now = run.machines[0].clock.at(run.now);
    let batch = run.machines[0].process.as_mut().unwrap().pull_watch(now, id);
    run.plan_turns(0);
    batch
}

/// Each new prefix replaces the waiting read of the feed before its time is over.
#[test]
fn a_quiet_watch_goes_on_while_others_keep_opening() {
    let mut run = usual_cluster(1, 3, 1, |formed| formed);
    run.until(Run::is_upgraded);
    let first = open(&mut run, "quiet/".to_owned(), WatchFrom::Now);
    let mut notes = Vec::new();
    for name in 'a'..='o' {
        run.pass(900 * MILLI);
        notes.extend(std::iter::from_fn(|| pull(&mut run, first)).take(10).map(|batch| batch.note));
        open(&mut run, format!("other/{name}"), WatchFrom::Now);
    }
    assert!(notes.len() >= 4, "{notes:?}");
    assert!(notes.iter().all(|note| matches!(note, Some(Note::Progress(..3_000)))), "{notes:?}");
}

#[test]
fn progress_confirms_nothing_before_the_state_is_complete() {
    let mut run = usual_cluster(1, 3, 1, |formed| formed);
    run.mix.limits.watch_page_bytes = 1;
    run.until(Run::is_upgraded);
    run.pass(5 * SECOND);
    let id = open(&mut run, String::new(), WatchFrom::State);
    let mut notes = Vec::new();
    for _ in 0..4 {
        run.pass(2 * SECOND);
        let batch = pull(&mut run, id).filter(|batch| batch.token.as_deref() == Some(FROM_STATE));
        notes.extend(batch.and_then(|batch| batch.note));
    }
    assert!(!notes.is_empty());
    assert!(notes.iter().all(|note| matches!(note, Note::Progress(9_999_999_999))), "{notes:?}");
}
