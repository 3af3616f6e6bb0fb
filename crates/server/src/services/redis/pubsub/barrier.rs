//! Waits until the relay has posted the messages that are committed now, so that a reply cannot overtake those messages.
//!
//! The leader of a shard names the messages after the relay's position. The subscribers that wait share one round of such questions.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use ringfort_request::redis::keys;
use ringfort_request::{ChangeKind, HistoryPage, HistoryRead, Refusal, Selector, ShardRequest};
use ringfort_types::ShardId;
use tokio::time::{sleep, timeout};

use crate::services::handles::{HasRedis, Shards};
use crate::services::redis::leader::{context, own_principal};

/// How long replies wait for a shard, which covers an election, and for a shard that was late in the previous round. An unavailable
/// shard must not stop the subscribers of other databases.
const WAIT_MAX: Duration = Duration::from_secs(3);
const LATE_WAIT_MAX: Duration = Duration::from_millis(500);
/// Bounds the work for a client that unsubscribes after each job.
const ROUND_PAUSE: Duration = Duration::from_millis(5);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const READ_TIME: Duration = Duration::from_secs(2);
const PAGE_BYTES: u64 = 64 << 10;

/// The channels of all databases.
pub(super) fn channels() -> Selector {
    Selector { is_channel: true, prefix: Bytes::from_static(keys::PREFIX), ..Selector::default() }
}

/// Releases the held replies of subscribers, until the future is dropped.
pub(super) async fn run(shell: &(impl HasRedis + Shards)) -> Infallible {
    let broker = &shell.redis().broker;
    let shard_of = |database| keys::shard_of(database, shell.info().shards);
    let mut waits = BTreeMap::from_iter((0..keys::DATABASES).map(|it| (shard_of(it), WAIT_MAX)));
    let has_barrier = broker.subscribers().has_barrier.clone();
    loop {
        has_barrier.notified().await;
        let round = broker.subscribers().begin_round();
        let all = waits.iter_mut().map(|(shard, wait)| async move {
let is_late = timeout(*wait, catch_up(shell, *shard)).await.is_err();
if is_late && *wait == WAIT_MAX {
tracing::warn!(%shard, "the messages of a shard are late, so the replies to Redis subscribers do not wait for them");
}
*wait = if is_late { LATE_WAIT_MAX } else { WAIT_MAX };
});
        join_all(all).await;
        broker.subscribers().end_round(round);
        broker.relayed.send_modify(|_| {});
        sleep(ROUND_PAUSE).await;
    }
}

/// Returns when every message that a shard has committed before this call is in the mailboxes. The caller limits the time.
async fn catch_up(shell: &(impl HasRedis + Shards), shard: ShardId) {
    let (broker, index, mut end) = (&shell.redis().broker, shard.0 as usize, u64::MAX);
    let reached = async |least| {
        let mut relayed = broker.relayed.subscribe();
        let all = relayed.wait_for(|all| all.get(index).is_some_and(|at| *at >= least)).await;
        all.expect("the broker has the sender")[index]
    };
    let mut position = 0;
    loop {
        position = position.max(reached(0).await);
        if position >= end {
            return;
        }
        match read(shell, shard, position).await {
            Ok(page) if !page.is_gone => {
                end = end.min(page.end);
                let last = page.changes.iter().rfind(|it| it.kind() == ChangeKind::Message);
                reached(last.map_or(0, |last| last.position)).await;
                position = page.through;
                // The next caller need not read the same records of other watches again.
                broker.relayed.send_if_modified(|all| {
                    all.get_mut(index).into_iter().for_each(|at| *at = position.max(*at));
                    false
                });
            }
            failed => {
                tracing::debug!(%shard, refusal = ?failed.err(), "the newest messages are unknown");
                sleep(RETRY_PAUSE).await;
            }
        }
        if position < end {
            // The watch may have advanced without any message.
            broker.wanted.notify_one();
        }
    }
}

async fn read(shell: &impl Shards, shard: ShardId, after: u64) -> Result<HistoryPage, Refusal> {
    let read = HistoryRead {
        selectors: vec![channels()],
        is_feed: true,
        after: Some(after),
        bytes_max: PAGE_BYTES,
        keys_only: true,
        ..HistoryRead::default()
    };
    let (follow, expected) = read.to_shard(shard);
    let context = context(own_principal(), READ_TIME);
    expected.answer(shell.send(&context, follow.into()).await.0)
}
