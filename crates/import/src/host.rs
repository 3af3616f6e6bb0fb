//! What an import or an export needs from the program that runs it.

use std::time::Duration;

use ringfort_client::{Client, Error, Quota};
use tokio::time::Instant;

/// Shows the progress to the user. At most one pass over the keys is under way at a time.
#[async_trait::async_trait(?Send)]
pub trait Host {
    /// A pass begins. `verb` is a word such as "importing", and `total` is the number of keys if that is known.
    fn begin_pass(&self, verb: &str, total: Option<u64>);
    /// This many further keys are done. Outside a pass, the call has no effect.
    fn advance(&self, keys: u64);
    fn end_pass(&self);
    /// The user should know this, and the work continues.
    fn notice(&self, message: &str);
    /// Imported keys belong to this cache, and may be evicted.
    fn warn_of_cache(&self, cache: &Quota);
    /// A call has been failing for some seconds, and is repeated for at most `retry_for` in total.
    fn warn_of_retries(&self, error: &Error, retry_for: Duration);
    /// Waits briefly and returns true if a call that began at `begun` has failed only because its server is still starting.
    async fn awaits_start(&self, client: &Client, begun: Instant, error: &Error) -> bool;
}
