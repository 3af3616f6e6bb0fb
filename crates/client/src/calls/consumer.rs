//! The loop of a consumer: claim, work, acknowledge.

use std::convert::Infallible;
use std::time::Duration;

use crate::calls::messages::{Delivery, MessageStream};
use crate::clock;
use crate::error::Error;

const WAIT: Duration = Duration::from_secs(30);
/// The longest pause during an outage.
const PAUSE: Duration = Duration::from_millis(500);

impl MessageStream<'_> {
    /// Passes the messages of a group to a handler, one at a time, and outlasts outages. Drop the future to end it.
    ///
    /// The handler returns whether its work is done. Then the message is acknowledged. Otherwise it is delivered again after the lease.
    ///
    /// # Errors
    /// The handler's error, or a refusal that does not pass, such as a missing permission.
    pub async fn consume<E: From<Error>, F: Future<Output = Result<bool, E>>>(
        &self,
        group: &str,
        lease: Duration,
        mut handler: impl FnMut(Delivery) -> F,
    ) -> Result<Infallible, E> {
        loop {
            for delivery in persist(|| self.claim(group, 1, lease, WAIT)).await?.items {
                let receipt = delivery.receipt.clone();
                if handler(delivery).await? {
                    let receipts = [receipt.as_str()];
                    persist(|| self.ack(group, &receipts)).await?;
                }
            }
        }
    }
}

async fn persist<T, F: Future<Output = Result<T, Error>>>(
    call: impl Fn() -> F,
) -> Result<T, Error> {
    loop {
        match call().await {
            Err(error) if error.is_transient() => clock::sleep(clock::jittered(PAUSE)).await,
            result => return result,
        }
    }
}
