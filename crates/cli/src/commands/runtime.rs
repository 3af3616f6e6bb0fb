//! The asynchronous runtime on which a command runs.

use std::future::Future;

use crate::exit::Failure;

/// Runs a future on a runtime of this thread.
pub(super) fn block_on<F: Future>(future: F) -> Result<F::Output, Failure> {
    let runtime = build()?;
    let output = runtime.block_on(future);
    // To drop it would be to wait for names that are still being looked up.
    runtime.shutdown_background();
    Ok(output)
}

/// A runtime of this thread alone: a command waits for one thing, or for few.
pub(super) fn build() -> Result<tokio::runtime::Runtime, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime
        .map_err(|error| Failure::not_done(format_args!("the runtime cannot be started: {error}")))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    /// A name is looked up on a thread that nothing can interrupt.
    #[test]
    fn a_command_does_not_wait_for_what_it_gave_up() {
        let (release, released) = mpsc::channel();
        let (start, started) = tokio::sync::oneshot::channel();
        let lookup =
            move || start.send(()).map(|()| released.recv_timeout(Duration::from_secs(20)));
        let command = async {
            drop(tokio::task::spawn_blocking(lookup));
            started.await
        };
        block_on(command).unwrap().unwrap();
        assert!(release.send(()).is_ok(), "the thread has ended before the command");
    }
}
