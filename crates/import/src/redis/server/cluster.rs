//! Runs Redis commands on the Ringfort cluster, over its HTTP API.

use bytes::Bytes;
use redis::{Cmd, Value};
use ringfort_client::{Client, Quota};
use ringfort_request::redis::keys;
use ringfort_types::request::Consistency;
use ringfort_types::{Cause, Code, Key, Version};

use crate::cluster::{Cluster, is_cache};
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
    let exceeds_cache = error.refusal_cause() == Some(Cause::QuotaExceeded)
        && are_never_full(&quotas(cluster, database).await?);
    Err(match error.refusal() {
        Some(refusal) if refusal.code == Code::TooLarge || exceeds_cache => {
            Stop::TooLarge(refusal.detail.to_string())
        }
        _ => Stop::Fatal(error.into()),
    })
}

/// Whether only caches that evict have a limit. Such a cache refuses a write only if the write exceeds a share of that limit.
///
/// A refusal does not say in a typed form which quota it comes from. A full quota has to stop the copy, which would otherwise leave out one
/// key after another.
fn are_never_full(quotas: &[Quota]) -> bool {
    let limited = || quotas.iter().filter(|it| it.limit_bytes.is_some() && it.state != "removing");
    limited().next().is_some()
        && limited().all(|it| is_cache(it) && it.state != "paused" && it.blocked_by.is_none())
}

/// The caches that cover a database, or a part of it.
pub(crate) async fn caches(cluster: &Cluster, database: u32) -> Result<Vec<Quota>, Error> {
    Ok(quotas(cluster, database).await?.into_iter().filter(is_cache).collect())
}

async fn quotas(cluster: &Cluster, database: u32) -> Result<Vec<Quota>, Error> {
    let ((mut all, _), names) =
        (cluster.call(crate::cluster::quotas).await?, keys::key(database, b""));
    all.retain(|quota| {
        let prefix = quota.prefix.as_bytes();
        prefix.starts_with(&names) || names.starts_with(prefix)
    });
    Ok(all)
}

pub(super) async fn version(cluster: &Cluster, key: Bytes) -> Result<Option<Version>, Error> {
    let key = Key::new(key).map_err(|error| Error::Failed(error.to_string()))?;
    let (got, _) =
        cluster.call(async |client| client.get(&key, Consistency::Linearizable).await).await?;
    Ok(got.found.map(|found| found.version))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn quota(when_full: &str, state: &str) -> Quota {
        let document = json!({
            "name": "q", "prefix": "", "limit_bytes": 9, "when_full": when_full, "used_bytes": 9, "keys": 1, "state": state,
        });
        serde_json::from_value(document).unwrap()
    }

    #[test]
    fn the_refusal_of_a_quota_that_may_be_full_is_not_taken_for_a_large_write() {
        let (mut counter, mut blocked) = (quota("refuse", "active"), quota("evict", "active"));
        (counter.limit_bytes, blocked.blocked_by) = (None, Some("streams".into()));
        assert!(are_never_full(&[quota("evict", "active"), counter, quota("refuse", "removing")]));
        for other in [quota("refuse", "active"), quota("evict", "paused"), blocked] {
            assert!(!are_never_full(&[quota("evict", "active"), other]));
        }
        assert!(!are_never_full(&[]));
    }
}
