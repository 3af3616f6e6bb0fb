//! Waits for conditions, never for fixed times.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// The pause between two checks of a condition.
const PAUSE: Duration = Duration::from_millis(3);

/// Evaluates the condition until it returns a value.
///
/// # Errors
/// The condition failed, or returned no value before the deadline. The message names the condition.
pub fn wait_until<T>(
    what: &str,
    deadline: Duration,
    mut condition: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    let end = Instant::now() + deadline;
    loop {
        if let Some(answer) = condition()? {
            return Ok(answer);
        }
        if Instant::now() >= end {
            bail!("timeout after {deadline:?} while waiting for {what}");
        }
        std::thread::sleep(PAUSE);
    }
}
