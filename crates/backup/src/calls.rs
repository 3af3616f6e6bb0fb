//! The calls to a cluster, with their retries.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ringfort_request::{
    Backoff, BackupCall, BackupRequest, Description, Intent, Origin, floor, is_transient,
};
use ringfort_types::Monotonic;
use ringfort_types::limits::SHARDS_MAX;

use crate::{CallError, Cluster, Error, Host, Reply, Sleep};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
/// A node that is full may get room from its next flush.
const FULL_RETRY_TIMEOUT: Duration = Duration::from_secs(5);

/// A cluster that is opened again and again. Once it has answered, silence is an outage instead of a wrong address.
pub(crate) struct ReconnectingCluster<'a> {
    host: &'a dyn Host,
    has_answered: Cell<bool>,
}

impl<'a> ReconnectingCluster<'a> {
    pub(crate) fn new(host: &'a dyn Host) -> Self {
        Self { host, has_answered: Cell::new(false) }
    }
}

impl Cluster for ReconnectingCluster<'_> {
    fn call(&self, body: Bytes) -> Reply<'_> {
        Box::pin(async move {
            let reply = self.host.call(body).await.inspect(|_| self.has_answered.set(true));
            let unavailable = self.has_answered.get().then_some(503);
            reply.map_err(|error| CallError { status: error.status.or(unavailable), ..error })
        })
    }
}

impl Host for ReconnectingCluster<'_> {
    fn now(&self) -> Monotonic {
        self.host.now()
    }

    fn sleep_until(&self, time: Monotonic) -> Sleep<'_> {
        self.host.sleep_until(time)
    }

    fn unix_ms(&self) -> u64 {
        self.host.unix_ms()
    }

    fn fill_random(&self, bytes: &mut [u8]) -> Result<(), Error> {
        self.host.fill_random(bytes)
    }
}

/// Calls to one cluster. They fail when it is replaced or recovered.
#[derive(Clone)]
pub(crate) struct Calls<'a> {
    pub(crate) host: &'a dyn Host,
    origin: Option<Origin>,
    /// How long a call is repeated.
    pub(crate) retry_timeout: Duration,
}

impl<'a> Calls<'a> {
    /// Asks a cluster what it is, and refuses a cluster that is too old.
    pub(crate) async fn open(
        host: &'a dyn Host,
        intent: Intent,
        retry_timeout: Duration,
    ) -> Result<(Self, Description), Error> {
        let mut calls = Self { host, origin: None, retry_timeout };
        let description: Description = calls.call(0, intent).await?;
        if !(1..=SHARDS_MAX).contains(&description.shards) {
            return Err(malformed());
        }
        floor::check_cluster(&description, "the cluster").map_err(|refusal| {
            Error::Cluster(format!(
                "{}. Until then, use the `ringfort` of the cluster's own version",
                refusal.detail
            ))
        })?;
        calls.origin = Some(description.origin.clone());
        Ok((calls, description))
    }

    /// The same calls, repeated for at most `limit`.
    pub(crate) fn within(&self, limit: Duration) -> Self {
        Self { retry_timeout: self.retry_timeout.min(limit), ..self.clone() }
    }

    pub(crate) async fn call<R: BackupRequest>(
        &self,
        shard: u32,
        request: R,
    ) -> Result<R::Answer, Error> {
        let body = self.encode(shard, request);
        R::Answer::decode(self.retry(|| body.clone()).await?).map_err(|_| malformed())
    }

    /// Like [`Self::call`], with a new request for each attempt.
    pub(crate) async fn call_with<R: BackupRequest>(
        &self,
        shard: u32,
        request: impl Fn() -> R,
    ) -> Result<R::Answer, Error> {
        let answer = self.retry(|| self.encode(shard, request())).await?;
        R::Answer::decode(answer).map_err(|_| malformed())
    }

    fn encode(&self, shard: u32, request: impl BackupRequest) -> Bytes {
        let step = Some(request.into_step());
        BackupCall { origin: self.origin.clone(), shard, step }.encode_to_vec().into()
    }

    async fn retry(&self, body: impl Fn() -> Bytes) -> Result<Bytes, Error> {
        let (began, mut pause) = (self.host.now(), BACKOFF.min);
        loop {
            let CallError { status, message } = match self.host.call(body()).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            let retry_timeout = match status {
                Some(410) => return Err(Error::Gap(message)),
                Some(404) => {
                    return Err(Error::Cluster(format!(
                        "backups need {} or later on all nodes and routers: {message}",
                        floor::RELEASE
                    )));
                }
                // A wrong address is reported at once.
                None if self.origin.is_none() => Duration::ZERO,
                None => self.retry_timeout,
                Some(status) if is_transient(status) => self.retry_timeout,
                Some(507) => self.retry_timeout.min(FULL_RETRY_TIMEOUT),
                Some(_) => Duration::ZERO,
            };
            if self.host.now().since(began) >= retry_timeout {
                return Err(Error::Cluster(message));
            }
            self.host.sleep(pause).await;
            pause = BACKOFF.after(pause);
        }
    }
}

pub(crate) fn malformed() -> Error {
    Error::Cluster(
        "the cluster's answer is malformed: check the endpoint, and any proxy in front of the cluster".into(),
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
                Ok(Description { shards: 1, feature_level: 7, ..Description::default() }
                    .encode_to_vec()
                    .into())
            } else {
                Err(CallError { status: None, message: "no answer".into() })
            }))
        }
    }

    #[tokio::test]
    async fn only_a_cluster_that_has_never_answered_is_given_up_at_once() {
        let flapping = crate::SystemHost::new(Flapping(Cell::new(false)));
        let cluster = ReconnectingCluster::new(&flapping);
        for opens in [false, true, true] {
            let opened = Calls::open(&cluster, Intent::default(), Duration::from_secs(50)).await;
            assert_eq!(opened.is_ok(), opens);
        }
    }
}
