//! The seed of a test.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};

/// The seed of a default test: `RINGFORT_SEED`, or the same number in every run.
///
/// # Errors
/// The variable is not a number.
pub fn fixed_seed() -> Result<u64> {
    Ok(given()?.unwrap_or(1))
}

/// The seed of a campaign: `RINGFORT_SEED`, or a new one from the clock. The caller prints it, so that the run can be repeated.
///
/// # Errors
/// The variable is not a number.
pub fn seed_from_environment() -> Result<u64> {
    let since = SystemTime::now().duration_since(UNIX_EPOCH)?;
    Ok(given()?.unwrap_or(u64::from(since.subsec_nanos()) ^ (since.as_secs() << 30)))
}

fn given() -> Result<Option<u64>> {
    let parse = |text: String| {
        text.parse().with_context(|| format!("RINGFORT_SEED={text} is not a number"))
    };
    std::env::var("RINGFORT_SEED").ok().map(parse).transpose()
}
