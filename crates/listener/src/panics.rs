//! A panic on any thread ends the process.

/// Exit code after a panic: an invariant was broken.
const EXIT_BROKEN: i32 = 70;

/// Runs a thread's work. A panic means that an invariant is broken: the state that it touched cannot be trusted, so the
/// process ends, and what is durable is replayed at the next start.
pub fn guard<T>(work: impl FnOnce() -> T) -> T {
    match std::panic::catch_unwind(std::panic::AssertUnwindSafe(work)) {
        Ok(result) => result,
        Err(_) => {
            // The panic's message was printed when it happened.
            tracing::error!("a thread of the server panicked, the process ends");
            std::process::exit(EXIT_BROKEN);
        }
    }
}
