//! The signals that stop a backup or a restore.

use tokio::signal::unix::{SignalKind, signal};

use crate::exit::Failure;

/// `None`: SIGINT or SIGTERM has come first, and the work is dropped.
pub(super) async fn unless_stopped<T>(work: impl Future<Output = T>) -> Result<Option<T>, Failure> {
    let stopped = stop_signal()?;
    Ok(tokio::select! {
        done = work => Some(done),
        () = stopped => None,
    })
}

pub(super) fn stop_signal() -> Result<impl Future<Output = ()>, Failure> {
    let handle = |kind| {
        signal(kind)
            .map_err(|error| Failure::not_done(format_args!("signals cannot be handled: {error}")))
    };
    let (mut interrupt, mut terminate) =
        (handle(SignalKind::interrupt())?, handle(SignalKind::terminate())?);
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}
