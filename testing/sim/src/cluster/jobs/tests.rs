use super::QueueDefect;
use crate::cluster::mutants::{Mutant, try_mutant};
use crate::cluster::report::{Count, Totals};
use crate::cluster::{RunOptions, run};

const SECONDS: u64 = 20;

#[test]
fn job_queues_keep_their_promises_under_faults() {
    let situations = [
        Count::JobsDelayedInTxns,
        Count::JobGroupsLate,
        Count::LeasesExtended,
        Count::JobsReleased,
        Count::ReceiptsRefused,
        Count::JobsRetried,
        Count::JobsDiscarded,
        Count::JobsDiscardedIf,
        Count::JobsDead,
        Count::JobsMissed,
        Count::JobsTrimmed,
        Count::JobsRemoved,
        Count::StreamRecounts,
    ];
    let mut totals = Totals::default();
    let has_seen_all = (0..30).any(|seed| {
        let outcome = run(RunOptions {
            seed,
            seconds: SECONDS,
            on_disk: seed % 2 == 1,
            counters: true,
            ..RunOptions::default()
        });
        assert_eq!(outcome.violation, None, "seed {seed}");
        situations.iter().for_each(|count| totals.add(*count, outcome.totals.of(*count)));
        situations.iter().all(|count| totals.of(*count) > 0)
    });
    assert!(has_seen_all, "{totals:?}");
}

/// This seed has a cache of 4 KiB, and timeouts of at most 535 ms.
#[test]
fn dead_jobs_are_listed_with_a_small_cache_and_a_short_timeout() {
    let outcome = run(RunOptions {
        seed: 11_111_741,
        seconds: 60,
        counters: true,
        quotas: true,
        sites: true,
        outages: true,
        ..RunOptions::default()
    });
    assert_eq!(outcome.violation, None);
}

#[test]
#[ignore = "slow: a campaign for each mutant"]
fn slow_each_defect_of_a_queue_breaks_its_guarantee() {
    for (defect, names) in [
        (QueueDefect::DelayIgnored, &["not_early"][..]),
        (QueueDefect::ExtensionLost, &["leased", "not_early"]),
        (QueueDefect::BackoffIgnored, &["leased", "not_early"]),
        (QueueDefect::MissedNotCounted, &["missed_are_counted"]),
        (QueueDefect::ConditionIgnored, &["leased"]),
        (QueueDefect::DeadRemoved, &["retained", "at_least_once", "missed_are_counted"]),
    ] {
        let caught = try_mutant(Mutant::Queue(defect), 0, 40, SECONDS).caught;
        let is_named = caught.as_ref().is_some_and(|(_, broken)| names.contains(&broken.name));
        assert!(is_named, "{defect:?}: {caught:?}");
    }
}
