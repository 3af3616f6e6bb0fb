//! Waits for a condition of the cluster, and says what is still missing.

use std::time::Duration;

use ringfort_client::{ConnectError, Error, Failure as ClientFailure};
use ringfort_types::{Code, format_duration};
use tokio::time::{Instant, MissedTickBehavior};

use crate::exit::Failure;
use crate::output::{self, Format};

const ASK_EVERY: Duration = Duration::from_millis(250);
/// A reason with a count changes often, so new reasons are shown at most once in this time.
const SHOW_EVERY: Duration = Duration::from_secs(2);

/// The result of one look at the cluster.
pub(super) enum Look<T> {
    Done(T),
    /// What is missing, for people.
    Waiting(String),
}

/// Repeats `look` until it is done. A node that does not answer is waited for too.
///
/// # Errors
/// The time has passed, or a call has failed in a way that waiting cannot repair.
pub(super) async fn until<T>(
    timeout: Option<Duration>,
    format: Format,
    look: impl AsyncFn() -> Result<Look<T>, Error>,
) -> Result<T, Failure> {
    let mut reason = "no node has answered".to_owned();
    let looks = async {
        let mut ticks = tokio::time::interval(ASK_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut shown, mut next) = (String::new(), Instant::now());
        loop {
            ticks.tick().await;
            reason = match look().await {
                Ok(Look::Done(result)) => return Ok(result),
                Ok(Look::Waiting(reason)) => reason,
                Err(error) if is_lasting(&error) => return Err(Failure::of_call(&error, format)),
                Err(error) => error.to_string(),
            };
            if format == Format::Table && reason != shown && Instant::now() >= next {
                output::say(&format!("waiting: {reason}"));
                (shown, next) = (reason.clone(), Instant::now() + SHOW_EVERY);
            }
        }
    };
    let Some(timeout) = timeout else { return looks.await };
    let ended = tokio::time::timeout(timeout, looks).await;
    ended.unwrap_or_else(|_| {
        let after = format_duration(timeout);
        Err(Failure::not_done(format_args!("not done after {after}: {reason}")))
    })
}

/// Whether the command itself is wrong: its credentials, its CA or its endpoint.
fn is_lasting(error: &Error) -> bool {
    matches!(error.code(), Some(Code::Unauthenticated | Code::PermissionDenied))
        || matches!(error.failure, ClientFailure::Invalid(_) | ClientFailure::Malformed(_))
        || error.connect_error().is_some_and(ConnectError::is_tls_mismatch)
}
