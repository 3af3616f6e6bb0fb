//! `WAIT` and `WAITAOF`. Every answered write is on the disks of a majority already, so nothing is left to wait for.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_api::Serving;
use ringfort_listener::clock;
use ringfort_redis::number::integer;
use ringfort_redis::{Error, Reply, Result, connection};
use ringfort_request::redis::{RedisRequest, keys};

use crate::services::handles::{NodeView, Shards};
use crate::services::redis::leader::Leaders;

/// A write across distant sites ends within this time. With less, a client that repeats a short `WAIT` might never learn of a new replica.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// Replies with the followers in a majority. This node's map may be outdated, so a smaller majority that a leader reports counts.
pub(super) async fn wait(
    (shell, leaders): (&impl NodeView, &Leaders<impl Shards, impl Serving>),
    state: &mut connection::Client,
    arguments: &[Bytes],
) -> Result<Reply> {
    integer(&arguments[0])?;
    let not_a_time = |_| Error::of("ERR timeout is not an integer or out of range");
    let timeout = match u64::try_from(integer(&arguments[1]).map_err(not_a_time)?) {
        Ok(0) => Duration::MAX,
        Ok(millis) => Duration::from_millis(millis).max(TIMEOUT_MIN),
        Err(_) => return Err(Error::of("ERR timeout is negative")),
    };
    let began = clock::now();
    let shard = keys::shard_of(state.database, shell.info().shards);
    let followers = shell.map().replicas(shard).iter().filter(|it| it.is_voter()).count() / 2;
    // The voters may have grown since a write. The answer to an empty write has the present majority, which has all earlier writes.
    let behind =
        Vec::from_iter(state.copies.reported().filter(|(_, copies)| *copies as usize <= followers));
    for (database, _) in behind {
        let Some(left) = timeout.checked_sub(clock::now().since(began)) else { break };
        let session = leaders.name_read();
        let empty = RedisRequest { database, session, sequence: 1, ..RedisRequest::default() };
        // Without an answer, the earlier report is still a lower bound.
        let Ok(answer) = leaders.execute_own_within(Arc::new(empty), left).await else { break };
        state.copies.note(database, answer.copies);
    }
    let reported = state.copies.fewest().map_or(followers, |copies| copies as usize - 1);
    Ok(Reply::count(followers.min(reported)))
}

/// One replica of the majority counts as the local one.
pub(super) async fn waitaof(
    node: (&impl NodeView, &Leaders<impl Shards, impl Serving>),
    state: &mut connection::Client,
    arguments: &[Bytes],
) -> Result<Reply> {
    if !(0..=1).contains(&integer(&arguments[0])?) {
        return Err(Error::of("ERR value is out of range, value must between 0 and 1"));
    }
    if !integer(&arguments[1]).is_ok_and(|replicas| replicas >= 0) {
        return Err(Error::of("ERR value is out of range, must be positive"));
    }
    Ok(Reply::Array(vec![Reply::Integer(1), wait(node, state, &arguments[1..]).await?]))
}
