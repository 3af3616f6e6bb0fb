//! Runs Redis commands on the Ringfort cluster, over its HTTP API.

use bytes::Bytes;
use redis::{Cmd, Value};
use ringfort_client::Client;
use ringfort_types::request::Consistency;
use ringfort_types::{Code, Key, Version};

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
    let (reply, is_repeated) = cluster.call(call).await.map_err(|error| match error.refusal() {
        Some(refusal) if refusal.code == Code::TooLarge => {
            Stop::TooLarge(refusal.detail.to_string())
        }
        _ => Stop::Fatal(error.into()),
    })?;
    Ok((parse(redis::parse_redis_value(&reply).ok())?, is_repeated))
}

pub(super) async fn version(cluster: &Cluster, key: Bytes) -> Result<Option<Version>, Error> {
    let key = Key::new(key).map_err(|error| Error::Failed(error.to_string()))?;
    let (got, _) =
        cluster.call(async |client| client.get(&key, Consistency::Linearizable).await).await?;
    Ok(got.found.map(|found| found.version))
}
