//! Waits for conditions, never for fixed times.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};

/// The pause between two checks of a condition.
const PAUSE: Duration = Duration::from_millis(3);
/// The pause between two requests that only ask a server for its state. Debug builds would spend most of a test on answering.
pub(crate) const POLL_PAUSE: Duration = Duration::from_millis(25);
/// The pause before another attempt.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Evaluates the condition until it returns a value.
///
/// # Errors
/// The condition failed, or returned no value before the deadline. The message names the condition.
pub fn wait_until<T>(
    what: &str,
    deadline: Duration,
    condition: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    wait_until_every(PAUSE, what, deadline, condition)
}

/// Repeats an attempt until it succeeds.
///
/// # Errors
/// No attempt succeeded before the deadline. The message contains the last error.
pub fn retry<T>(
    what: &str,
    deadline: Duration,
    mut attempt: impl FnMut() -> Result<T>,
) -> Result<T> {
    let mut last = anyhow!("no attempt was made");
    let waited = wait_until_every(RETRY_PAUSE, what, deadline, || {
        Ok(attempt().map_err(|error| last = error).ok())
    });
    waited.map_err(|timeout| last.context(timeout))
}

/// Like [`wait_until`] with a given pause, for a condition that is expensive to check.
///
/// # Errors
/// See [`wait_until`].
pub fn wait_until_every<T>(
    pause: Duration,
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
        std::thread::sleep(pause);
    }
}
