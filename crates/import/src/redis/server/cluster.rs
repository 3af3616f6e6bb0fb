//! Runs Redis commands on the Ringfort cluster, over its HTTP API.

use bytes::Bytes;
use redis::{Cmd, Value};
use ringfort_client::{Client, Quota};
use ringfort_request::redis::keys;
use ringfort_types::request::Consistency;
use ringfort_types::{Cause, Code, Key, Version};

use crate::cluster::Cluster;
use crate::error::Error;
use crate::redis::key::{Stop, encode, parse};

/// Returns the replies, and whether an earlier attempt may have been applied too.
pub(super) async fn run(
    cluster: &Cluster,
    database: u32,
    commands: &dyn Fn() -> Vec<Cmd>,
) -> Result<(Vec<Value>, bool), Stop> {
    let call = async |client: &Client| match encode(&commands()) {
        body if body.is_empty() => Ok(Bytes::from_static(b"*0\r\n")),
        body => client.redis_call(database, body.into()).await,
    };
    let error = match cluster.call(call).await {
        Ok((reply, is_repeated)) => {
            return Ok((parse(redis::parse_redis_value(&reply).ok())?, is_repeated));
        }
        Err(error) => error,
    };
    // A cache makes space for every write, unless the write exceeds a share of its limit, or the cache cannot evict what fills it.
    let exceeds_cache = error.refusal_cause() == Some(Cause::QuotaExceeded)
        && caches(cluster, database).await?.iter().any(|cache| cache.blocked_by.is_none());
    Err(match error.refusal() {
        Some(refusal) if refusal.code == Code::TooLarge || exceeds_cache => {
            Stop::TooLarge(refusal.detail.to_string())
        }
        _ => Stop::Fatal(error.into()),
    })
}

/// The caches that cover a database, or a part of it.
pub(crate) async fn caches(cluster: &Cluster, database: u32) -> Result<Vec<Quota>, Error> {
    let ((mut caches, _), names) =
        (cluster.call(crate::cluster::caches).await?, keys::key(database, b""));
    caches.retain(|cache| {
        let prefix = cache.prefix.as_bytes();
        prefix.starts_with(&names) || names.starts_with(prefix)
    });
    Ok(caches)
}

pub(super) async fn version(cluster: &Cluster, key: Bytes) -> Result<Option<Version>, Error> {
    let key = Key::new(key).map_err(|error| Error::Failed(error.to_string()))?;
    let (got, _) =
        cluster.call(async |client| client.get(&key, Consistency::Linearizable).await).await?;
    Ok(got.found.map(|found| found.version))
}
