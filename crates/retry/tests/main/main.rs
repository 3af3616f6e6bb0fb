//! Tests of routing and retries. `RINGFORT_SEED` sets the seed of random tests, and `RINGFORT_SEEDS` the number of seeds.

#![expect(clippy::unwrap_used, reason = "a test that fails says where")]
#![expect(clippy::disallowed_methods, reason = "tests take their size from the environment")]

mod outcome;
mod retries;
mod routes;
mod support;
