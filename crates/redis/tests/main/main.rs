//! Tests of the Redis protocol and its commands, on a database in memory.

mod any_input;
mod any_pages;
mod cold;
mod costs;
mod differential;
mod fields;
mod flushes;
mod general;
mod groups;
mod hyperloglog;
mod idle_times;
mod keys;
mod long;
mod manual;
mod pages;
mod parser;
mod pipelines;
mod queries;
mod random_key;
mod replies;
mod retries;
mod scans;
#[cfg(feature = "lua")]
mod scripts;
mod series;
mod strings;
mod subscribers;
mod tracking;
mod trials;
mod types;

/// The seeds of `RINGFORT_TEST_SEEDS`, or else the default ones.
#[expect(clippy::disallowed_methods, reason = "the environment chooses the seeds")]
fn seeds(default: std::ops::Range<u64>) -> std::ops::Range<u64> {
    let Ok(seeds) = std::env::var("RINGFORT_TEST_SEEDS") else { return default };
    let range = seeds
        .split_once("..")
        .and_then(|(first, end)| Some(first.parse().ok()?..end.parse().ok()?));
    range.expect("a range such as 0..100")
}
