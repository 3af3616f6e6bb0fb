//! Waits until the relay has posted the messages that are committed now, so that a reply cannot overtake those messages.
//!
//! The leader of a shard names the messages after the relay's position. The subscribers that wait share one round of such questions.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use ringfort_redis::connection::PATIENCE;
use ringfort_request::redis::keys;
use ringfort_request::{
    ChangeKind, HistoryPage, HistoryRead, Principal, Refusal, Selector, ShardRequest,
};
use ringfort_types::ShardId;
use tokio::time::{sleep, timeout};

use crate::redis::leader::context;
use crate::worker::backend::NodeBackend;
use crate::worker::host::Host;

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
pub(super) async fn run(host: &Rc<Host>) -> Infallible {
    let broker = &host.shared.redis.broker;
    let shard_of = |database| keys::shard_of(database, host.shared.shards);
    let shards: BTreeSet<_> = (0..keys::DATABASES).map(shard_of).collect();
    let has_barrier = broker.subscribers().has_barrier.clone();
    loop {
        has_barrier.notified().await;
        let round = broker.subscribers().begin_round();
        let all = join_all(shards.iter().map(|shard| catch_up(host, *shard)));
        let has_caught_up = timeout(PATIENCE, all).await.is_ok();
        broker.subscribers().end_round(round, has_caught_up);
        broker.relayed.send_modify(|_| {});
        sleep(ROUND_PAUSE).await;
    }
}

/// Returns when every message that a shard has committed before this call is in the mailboxes. The caller limits the time.
async fn catch_up(host: &Rc<Host>, shard: ShardId) {
    let (broker, index, mut end) = (&host.shared.redis.broker, shard.0 as usize, u64::MAX);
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
        match read(host, shard, position).await {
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

async fn read(host: &Rc<Host>, shard: ShardId, after: u64) -> Result<HistoryPage, Refusal> {
    let read = HistoryRead {
        selectors: vec![channels()],
        is_feed: true,
        after: Some(after),
        bytes_max: PAGE_BYTES,
        keys_only: true,
        ..HistoryRead::default()
    };
    let ((follow, expected), worker) =
        (read.to_shard(shard), host.shared.layout().worker_of(shard));
    // A leader with authentication refuses anonymous requests of other nodes. No user can have this name.
    let context = context(Principal(Some("(subscribers)".into())), READ_TIME);
    let backend = NodeBackend::new(Rc::clone(host));
    expected.answer(backend.execute(host, worker, &context, follow.into()).await)
}
