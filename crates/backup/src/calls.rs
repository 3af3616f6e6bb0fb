//! The calls to a cluster, with their retries.

use std::cell::Cell;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ringfort_request::{BackupCall, BackupRequest, Description, Intent, Origin};
use ringfort_types::limits::SHARDS_MAX;
use tokio::time::Instant;

use crate::Error;

const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A node that is full may get room from its next flush.
const FULL_RETRY_TIMEOUT: Duration = Duration::from_secs(5);

/// The encoded answer to a call.
pub type Reply<'a> = Pin<Box<dyn Future<Output = Result<Bytes, CallError>> + 'a>>;

/// Carries the calls of `POST /v1/backup`.
pub trait Cluster {
    /// Makes one attempt, in bounded time.
    fn call(&self, body: Bytes) -> Reply<'_>;
}

/// A call that has failed.
#[derive(Clone, Debug)]
pub struct CallError {
    /// The HTTP status. `None`: there was no answer.
    pub status: Option<u16>,
    /// The reason, for people.
    pub message: String,
}

/// A cluster that is opened again and again. Once it has answered, silence is an outage instead of a wrong address.
pub(crate) struct ReconnectingCluster<'a> {
    cluster: &'a dyn Cluster,
    has_answered: Cell<bool>,
}

impl<'a> ReconnectingCluster<'a> {
    pub(crate) fn new(cluster: &'a dyn Cluster) -> Self {
        Self { cluster, has_answered: Cell::new(false) }
    }
}

impl Cluster for ReconnectingCluster<'_> {
    fn call(&self, body: Bytes) -> Reply<'_> {
        Box::pin(async move {
            let reply = self.cluster.call(body).await.inspect(|_| self.has_answered.set(true));
            let unavailable = self.has_answered.get().then_some(503);
            reply.map_err(|error| CallError { status: error.status.or(unavailable), ..error })
        })
    }
}

/// Calls to one cluster. They fail when it is replaced or recovered.
#[derive(Clone)]
pub(crate) struct Calls<'a> {
    cluster: &'a dyn Cluster,
    origin: Option<Origin>,
    /// How long a call is repeated.
    pub(crate) retry_timeout: Duration,
}

impl<'a> Calls<'a> {
    /// Asks a cluster what it is.
    pub(crate) async fn open(
        cluster: &'a dyn Cluster,
        intent: Intent,
        retry_timeout: Duration,
    ) -> Result<(Self, Description), Error> {
        let mut calls = Self { cluster, origin: None, retry_timeout };
        let description: Description = calls.call(0, intent).await?;
        if !(1..=SHARDS_MAX).contains(&description.shards) {
            return Err(malformed());
        }
        calls.origin = Some(description.origin.clone());
        Ok((calls, description))
    }

    pub(crate) async fn call<R: BackupRequest>(
        &self,
        shard: u32,
        request: R,
    ) -> Result<R::Answer, Error> {
        let call =
            BackupCall { origin: self.origin.clone(), shard, step: Some(request.into_step()) };
        let (body, began, mut pause) =
            (Bytes::from(call.encode_to_vec()), Instant::now(), PAUSE_MIN);
        drop(call);
        loop {
            let CallError { status, message } = match self.cluster.call(body.clone()).await {
                Ok(answer) => return R::Answer::decode(answer).map_err(|_| malformed()),
                Err(error) => error,
            };
            let retry_timeout = match status {
                Some(410) => return Err(Error::Gap(message)),
                Some(404) => {
                    return Err(Error::Cluster(format!(
                        "backups need version 0.2 or later on all nodes and routers: {message}"
                    )));
                }
                // A wrong address is reported at once.
                None if self.origin.is_none() => Duration::ZERO,
                None | Some(429 | 502..=504) => self.retry_timeout,
                Some(507) => self.retry_timeout.min(FULL_RETRY_TIMEOUT),
                Some(_) => Duration::ZERO,
            };
            if began.elapsed() >= retry_timeout {
                return Err(Error::Cluster(message));
            }
            tokio::time::sleep(pause).await;
            pause = PAUSE_MAX.min(2 * pause);
        }
    }
}

pub(crate) fn malformed() -> Error {
    Error::Cluster(
        "the cluster's answer is malformed: check the endpoint, and any proxy before it".into(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Answers every other call.
    struct Flapping(Cell<bool>);

    impl Cluster for Flapping {
        fn call(&self, _: Bytes) -> Reply<'_> {
            Box::pin(std::future::ready(if self.0.replace(!self.0.get()) {
                Ok(Description { shards: 1, ..Description::default() }.encode_to_vec().into())
            } else {
                Err(CallError { status: None, message: "no answer".into() })
            }))
        }
    }

    #[tokio::test]
    async fn only_a_cluster_that_has_never_answered_is_given_up_at_once() {
        let flapping = Flapping(Cell::new(false));
        let cluster = ReconnectingCluster::new(&flapping);
        for opens in [false, true, true] {
            let opened = Calls::open(&cluster, Intent::default(), Duration::from_secs(50)).await;
            assert_eq!(opened.is_ok(), opens);
        }
    }
}
