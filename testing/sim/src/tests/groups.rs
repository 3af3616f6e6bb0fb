//! A few random groups. The campaign is `cargo run --release -p ringfort-sim --bin raft-groups`.

use ringfort_sim_raft::campaign::{
    Count, Mutant, Outcome, RunOptions, Totals, mutants, run, try_mutant,
};

const STEPS: u64 = 2000;

fn options(seed: u64) -> RunOptions {
    RunOptions { seed, steps: STEPS, mutant: None, trace: false }
}

/// Runs a seed. A failure names the command that replays it.
fn run_seed(seed: u64) -> Outcome {
    let outcome = run(options(seed));
    if let Some(violation) = &outcome.violation {
        panic!(
            "{violation}\n  cargo run --release -p ringfort-sim --bin raft-groups -- --seed {seed} --steps {STEPS} --trace"
        );
    }
    outcome
}

#[test]
fn fixed_seeds_pass_and_are_deterministic() {
    let mut totals = Totals::default();
    for seed in 0..120 {
        let outcome = run_seed(seed);
        let again = run(options(seed));
        assert_eq!(outcome.hash, again.hash, "seed {seed} is not deterministic");
        assert_eq!(outcome.totals, again.totals, "seed {seed} is not deterministic");
        totals.merge(&outcome.totals);
    }
    println!("{}", totals.text());
    for count in [
        Count::Elections,
        Count::Truncations,
        Count::ChangesEnded,
        Count::SnapshotsResumed,
        Count::SnapshotsInstalled,
        Count::Transfers,
        Count::LeaseReads,
        Count::IndexReads,
        Count::Sleeps,
        Count::Wakes,
        Count::PowerLosses,
        Count::LossesRepaired,
        Count::Promotions,
        Count::Replacements,
    ] {
        assert!(totals.of(count) > 0, "{count:?} never occurred");
    }
}

/// Mutants that need more seeds are left to `--mutants`.
const SEEDS_MAX: u64 = 1000;
const QUICK: [&str; 17] = [
    "a sync is skipped",
    "acknowledged before a quorum has it",
    "reads are not confirmed",
    "no entry at the start of a term",
    "the vote is forgotten at a start",
    "several votes a term",
    "votes for older logs",
    "acknowledged before it is durable",
    "an overwritten write acknowledged",
    "one half of a joint configuration decides",
    "reads before the term's first commit",
    "joint configurations are not left",
    "a removed leader counts itself",
    "a lease survives a transfer",
    "learners do not vote",
    "a blank voter votes",
    "a replica that lost entries votes",
];

#[test]
fn mutants_are_detected() {
    for name in QUICK {
        let known: Option<Mutant> =
            mutants().into_iter().find(|(known, _)| *known == name).map(|(_, mutant)| mutant);
        let trial = try_mutant(known.unwrap(), 0, SEEDS_MAX, 5000);
        let (seed, violation) = trial.caught.unwrap_or_else(|| {
            panic!("{name}: not detected within {SEEDS_MAX} seeds; {} panics", trial.stray)
        });
        println!("{name}: {} seeds, seed {seed}: {}", trial.seeds, violation.name);
        assert_eq!(trial.stray, 0, "{name} ended in a panic that names no invariant");
    }
}

#[test]
fn a_broken_promise_is_detected_before_it_leads_to_two_leaders() {
    let trial = try_mutant(Mutant::Without(ringfort_raft::Guard::PromiseKept), 0, 5000, 5000);
    assert_eq!(trial.caught.expect("no seed has detected the mutant").1.name, "promises_are_kept");
}
