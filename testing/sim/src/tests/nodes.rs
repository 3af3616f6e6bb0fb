//! A few simulated clusters. The campaign is `cargo run --release -p ringfort-sim --bin cluster -- --campaign`.
//!
//! The counts are printed also on success, so that CI shows what its runs covered.

use std::io::Write as _;

use crate::cluster::{
    Count, Mutant, Outcome, POINTS, RunOptions, Totals, mutants, run, try_mutant,
};

const SECONDS: u64 = 30;
/// The number of fixed seeds.
const FIXED: u64 = 8;
/// Seeds whose nodes all have an engine on disk.
const ON_DISK: [u64; 4] = [5, 7, 25, 33];
/// Seeds in which memories run full.
const SMALL_MEMORIES: [u64; 3] = [37, 48, 61];

fn options(seed: u64) -> RunOptions {
    RunOptions {
        seed,
        seconds: SECONDS,
        mutant: None,
        on_disk: false,
        outages: false,
        counters: false,
        sites: false,
        redis: false,
        quotas: false,
        stopped_clocks: false,
        clocks: false,
        trace: false,
    }
}

/// Prints the counts. The test harness hides the output of `println!` for a passing test, so this writes directly.
fn show(title: &str, totals: &Totals) {
    let mut out = std::io::stdout().lock();
    write!(out, "\n{title}, {SECONDS} s each\n{}", totals.text())
        .expect("standard output takes it");
}

/// Runs a seed. A failure names the command that replays it.
fn run_seed(seed: u64) -> Outcome {
    run_with(options(seed))
}

fn run_with(options: RunOptions) -> Outcome {
    let outcome = run(options);
    let RunOptions { seed, on_disk, outages, counters, sites, .. } = options;
    if let Some(violation) = &outcome.violation {
        let on_disk = if on_disk { " --on-disk" } else { "" };
        let outages = if outages { " --outages" } else { "" };
        let counters = if counters { " --counters" } else { "" };
        let sites = if sites { " --sites" } else { "" };
        panic!(
            "{violation}\n  cargo run --release -p ringfort-sim --bin cluster -- --seed {seed} --seconds {SECONDS}{on_disk}{outages}{counters}{sites} --trace"
        );
    }
    outcome
}

#[test]
fn clusters_over_three_sites_pass() {
    let history =
        (0..6).flat_map(|seed| run_with(RunOptions { sites: true, ..options(seed) }).history);
    assert!(history.filter(|event| event.staleness_us.is_some()).count() > 100);
}

#[test]
fn counters_are_exact() {
    let history =
        (0..4).flat_map(|seed| run_with(RunOptions { counters: true, ..options(seed) }).history);
    let counted =
        history.filter(|event| event.operation.is_of_counter() && event.named_version().is_some());
    assert!(counted.count() > 100);
}

#[test]
fn fixed_seeds_pass_and_are_deterministic() {
    let mut totals = Totals::default();
    for seed in 0..FIXED {
        let outcome = run_seed(seed);
        let again = run(options(seed));
        assert_eq!(outcome.hash, again.hash, "seed {seed} is not deterministic");
        assert_eq!(outcome.totals, again.totals, "seed {seed} is not deterministic");
        assert_eq!(outcome.history, again.history, "seed {seed} is not deterministic");
        totals.merge(&outcome.totals);
    }
    show(&format!("fixed seeds 0..{FIXED}, twice"), &totals);
    for count in [
        Count::Elections,
        Count::LeaseReads,
        Count::IndexReads,
        Count::SnapshotsInstalled,
        Count::Recycled,
        Count::EntriesRewritten,
        Count::Flushes,
        Count::Crashes,
        Count::PowerLosses,
        Count::Partitions,
        Count::Replayed,
        Count::AskedAgain,
        // The next step, a corrected stale map, occurs in one seed of ten. The campaign requires it.
        Count::StaleMaps,
        Count::EpochsDiffered,
        Count::CatalogsSaved,
        Count::CatalogsFound,
        Count::Unknown,
        Count::Listings,
        Count::LeaseAttacks,
        Count::StoppedClocks,
        Count::MembershipChanges,
        Count::Joins,
        Count::Moves,
        Count::SnapshotsOfMoves,
    ] {
        assert!(totals.of(count) > 0, "{count:?} never occurred");
    }
    // Too rare for so few seeds.
    let rare = [
        Count::ChunksUrgent,
        Count::SpilledReads,
        Count::WakesPutOff,
        Count::ExpiresFull,
        Count::SegmentWaits,
        Count::AppendsGivenUp,
        Count::TablesDamaged,
        Count::StoresConverted,
    ];
    for count in POINTS.iter().filter(|count| !rare.contains(count)) {
        assert!(totals.of(*count) > 0, "{count:?} never occurred");
    }
}

#[test]
fn nodes_with_engines_on_disk() {
    let mut totals = Totals::default();
    for seed in ON_DISK {
        totals.merge(&run_with(RunOptions { on_disk: true, ..options(seed) }).totals);
    }
    show("engines on disk", &totals);
    for count in [Count::EngineJobs, Count::FlushesFailed, Count::SnapshotsInstalled] {
        assert!(totals.of(count) > 0, "{count:?} never occurred");
    }
}

#[test]
fn nodes_with_small_memories() {
    let mut totals = Totals::default();
    for seed in SMALL_MEMORIES {
        totals.merge(&run_seed(seed).totals);
    }
    show("small memories", &totals);
    for count in [Count::StorageFull, Count::KeysEvicted, Count::MemoriesFilled] {
        assert!(totals.of(count) > 0, "{count:?} never occurred");
    }
}

/// In this seed, Raft refuses many trims of the history because too much is uncommitted.
#[test]
fn a_refused_trim_is_repeated_before_the_history_displaces_a_cache() {
    let outcome = run(RunOptions { seconds: 8, counters: true, ..options(7_100_287) });
    assert_eq!((outcome.violation, outcome.totals.of(Count::MemoriesFilled)), (None, 1));
}

/// Mutants that need more or longer runs are left to `--mutants`.
const MUTANT_SEEDS_MAX: u64 = 60;
const MUTANT_SECONDS: u64 = 30;
const QUICK: &[&str] = &[
    "a sync is skipped",
    "tables are opened without their last flush",
    "rows and applied position are apart",
    "buffers end before their flush",
    "acknowledged before a quorum has it",
    "answers are lost",
    "requests between nodes arrive twice",
    "the retry table is dropped from snapshots",
    "a sleeper is forgotten",
    "the old voter leaves first",
    "an outdated copy is admitted",
    "puts ignore full memory",
    "eviction sees one worker",
];

#[test]
fn a_skipped_sync_and_a_missing_quorum_are_detected() {
    detect(&["a sync is skipped", "acknowledged before a quorum has it"]);
}

#[test]
#[ignore = "slow: a campaign for each mutant"]
fn slow_mutants_are_detected() {
    detect(QUICK);
}

fn detect(names: &[&str]) {
    for &name in names {
        let known: Option<Mutant> =
            mutants().into_iter().find(|(known, _)| *known == name).map(|(_, mutant)| mutant);
        let trial =
            try_mutant(known.expect("a mutant has this name"), 0, MUTANT_SEEDS_MAX, MUTANT_SECONDS);
        let (seed, violation) = trial
            .caught
            .unwrap_or_else(|| panic!("{name}: not detected within {MUTANT_SEEDS_MAX} seeds"));
        println!("{name}: {} seeds, seed {seed}: {}", trial.seeds, violation.name);
    }
}
