//! A short simulation, for a build without optimization. `cargo xtask system-tests` runs more seeds, and the scenarios.

use ringfort_sim::cluster::{self, Count, RunOptions};
use ringfort_sim_raft::campaign;

#[test]
fn a_cluster_under_faults_keeps_its_promises_and_repeats_exactly() {
    let options = RunOptions { seed: 0, seconds: 5, counters: true, ..RunOptions::default() };
    let outcome = cluster::run(options);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
    assert!(outcome.history.len() > 100, "{} events", outcome.history.len());
    assert!(outcome.totals.of(Count::Elections) > 0);
    assert_eq!(cluster::run(options).hash, outcome.hash);
}

#[test]
fn raft_groups_under_faults_keep_their_invariants() {
    let mut totals = campaign::Totals::default();
    for seed in 0..20 {
        let outcome =
            campaign::run(campaign::RunOptions { seed, steps: 2000, mutant: None, trace: false });
        assert_eq!(outcome.violation, None, "seed {seed}");
        totals.merge(&outcome.totals);
    }
    assert!(totals.of(campaign::Count::PowerLosses) > 0);
}
