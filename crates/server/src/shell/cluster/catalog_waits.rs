//! Passes a [`Wait`] to the first worker's driver, from any thread, and returns its result.

use ringfort_listener::clock;
use ringfort_node::{Wait, WaitResult};
use ringfort_request::{Code, Refusal};
use ringfort_types::Monotonic;
use tokio::sync::oneshot;

use crate::shell::worker::host::Host;

/// Waits for the catalog or for other nodes.
///
/// # Errors
/// The condition does not hold at the deadline, the first worker hangs, or the server is stopping.
pub(crate) async fn wait(host: &Host, wait: Wait, deadline: Monotonic) -> WaitResult {
    let (sender, receiver) = oneshot::channel();
    let begin = move |host: &Host| {
        if let Some(id) = host.with_driver(|driver| driver.wait(clock::now(), wait, deadline)) {
            host.changes.waits.add(id, sender);
        }
        receiver
    };
    // A wait changes nothing, so its failure has no outcome.
    host.await_first(deadline, begin).await.map_err(|why| Refusal::new(why.code, why.detail))?
}

pub(crate) fn mismatch() -> Refusal {
    Refusal::unknown(Code::Internal, "the result belongs to another kind of wait")
}
