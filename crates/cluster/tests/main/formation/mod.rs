//! Tests of formation: the same seeds never form two clusters, and eventually form one, despite lost messages, crashes and operators.

mod discovery;
mod scenarios;
mod world;

use world::{Counts, Plan, World};

/// `RINGFORT_SEEDS` sets the number of random runs, and `RINGFORT_SEED` repeats a single one.
#[test]
fn random_runs_form_exactly_one_cluster() {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let seeds = match number("RINGFORT_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("RINGFORT_SEEDS").unwrap_or(300),
    };
    let mut counts = Counts::default();
    for seed in seeds.clone() {
        let mut world = World::new(Plan::random(seed));
        world.run();
        counts.add(&world.counts);
    }
    println!("{} seeds: {counts:?}", seeds.end - seeds.start);
    if seeds.end - seeds.start >= 1000 {
        assert!(counts.all_seen(), "some events never occurred: {counts:?}");
    }
}
