//! Sends the reads of the tracker's feeds, and counts the tracker's memory.

use std::rc::Rc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ringfort_listener::clock;
use ringfort_redis::tracking::FeedRead;
use tokio::time::sleep;

use crate::services::handles::{HasRedis, Shards};
use crate::services::redis::leader::{context, own_principal};

/// The longest pause with a feed, and without one.
const TICK: Duration = Duration::from_millis(50);
const IDLE_TICK: Duration = Duration::from_secs(1);
/// The tracked keys get a quarter of the memory for the first worker's connections, up to this size.
const BYTES_MAX: usize = 128 << 20;

/// Runs on the first worker, until the future is dropped.
pub(crate) async fn run(shell: Rc<impl HasRedis + Shards>) {
    let (shell, mut reads) = (&*shell, FuturesUnordered::new());
    let (tracking, memory) = (&shell.redis().tracking, shell.budget().connections());
    loop {
        let (due, has_feeds, bytes) = tracking.with(|tracker| {
            tracker.set_limit(BYTES_MAX.min(memory.limit() / 4));
            let due = tracker.poll(clock::now(), shell.info().shards);
            due.iter().for_each(|read| tracking.note_feed(tracker, read.sent.database));
            (due, tracker.has_feeds(), tracker.stats().bytes)
        });
        let _charge = memory.charge(bytes.try_into().unwrap_or(usize::MAX));
        tracking.progress.notify_waiters();
        reads.extend(due.into_iter().map(|FeedRead { sent, follow, timeout }| async move {
            (sent, shell.send(&context(own_principal(), timeout), follow.into()).await.0)
        }));
        tokio::select! {
            biased;
            Some((sent, result)) = reads.next() => {
                tracking.with(|tracker| tracker.handle_result(clock::now(), sent, result));
            }
            () = tracking.has_work.notified() => {}
            () = sleep(if has_feeds { TICK } else { IDLE_TICK }) => {}
        }
    }
}
