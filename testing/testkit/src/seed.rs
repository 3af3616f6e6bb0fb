//! The seed of a test.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};

/// The seed from `RINGFORT_SEED`, or one from the clock. A test prints it, so that the run can be repeated.
///
/// # Errors
/// The variable is not a number.
pub fn seed_from_environment() -> Result<u64> {
    match std::env::var("RINGFORT_SEED") {
        Ok(text) => text.parse().with_context(|| format!("RINGFORT_SEED={text} is not a number")),
        Err(_) => {
            let since = SystemTime::now().duration_since(UNIX_EPOCH)?;
            Ok(u64::from(since.subsec_nanos()) ^ (since.as_secs() << 30))
        }
    }
}
