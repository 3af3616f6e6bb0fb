//! Tests of the simulators: random Raft groups and whole clusters.

use std::hash::{BuildHasher, Hasher};

mod groups;
mod nodes;

/// The first of the random seeds: `RINGFORT_SEED` or a random number.
fn first_seed() -> u64 {
    let given = std::env::var("RINGFORT_SEED")
        .ok()
        .map(|text| text.parse().expect("RINGFORT_SEED is a number"));
    // The standard library seeds its hash maps from the system.
    let drawn = || std::collections::hash_map::RandomState::new().build_hasher().finish() >> 1;
    given.unwrap_or_else(drawn)
}
