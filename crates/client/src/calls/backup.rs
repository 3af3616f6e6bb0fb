//! The calls of `ringfort backup`, `ringfort mirror` and `ringfort redis`. They may change.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method};
use prost::Message;
use ringfort_request::{BACKUP_MEDIA_TYPE, BackupCall, BackupStep, ControlsRead};
use ringfort_retry::RetrySafety;

use crate::client::{Client, is_success};
use crate::encoding::call::Call;
use crate::encoding::wire;
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::execution::attempt::Attempt;
use crate::options::Bounds;

/// The time between two searches for an endpoint whose node is not slow.
const SEARCH_PAUSE_MS: u64 = 5_000;
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

impl Client {
    /// Sends a call of `POST /v1/backup`, each of which can be repeated.
    #[doc(hidden)]
    pub async fn backup_call(&self, body: Bytes) -> Result<Bytes, Error> {
        self.backup_call_within(body, self.options.timeout).await
    }

    /// The same with a timeout of its own.
    #[doc(hidden)]
    pub async fn backup_call_within(&self, body: Bytes, timeout: Duration) -> Result<Bytes, Error> {
        self.backup_call_with(body, timeout, false).await
    }

    /// The same. If the call `is_slow`, an endpoint that does not answer gets the whole time instead of its share.
    #[doc(hidden)]
    pub async fn backup_call_with(
        &self,
        body: Bytes,
        timeout: Duration,
        is_slow: bool,
    ) -> Result<Bytes, Error> {
        let call = Call { is_slow, ..backup_call(body) };
        let bounds = Bounds::new(self.options, timeout);
        let answer = self.execute_for(bounds, None, &call, is_success).await?;
        if wire::is_of_slow_node(&answer) {
            self.seek_faster_endpoint(&answer.endpoint, call.body);
        }
        Ok(answer.body)
    }

    /// Probes the other endpoints in the background, so that an endpoint which hangs delays no call. Later calls begin with the first
    /// endpoint that is not slow. The probe names the origin of the call in `body`, so an endpoint of another cluster refuses the probe.
    fn seek_faster_endpoint(&self, slow: &Endpoint, body: Bytes) {
        let origin = BackupCall::decode(body).ok().and_then(|call| call.origin);
        if origin.is_none() || !self.retries.begin_search(SEARCH_PAUSE_MS) {
            return;
        }
        // This step needs a majority, so a node that is cut off from its cluster fails the probe.
        let step = Some(BackupStep::GetControls(ControlsRead {}));
        let probe = BackupCall { origin, shard: 0, step };
        let probe = backup_call(probe.encode_to_vec().into());
        let others = self.pools.iter().cloned().enumerate();
        let others = Vec::from_iter(others.filter(|(_, pool)| pool.endpoint() != slow));
        let (retries, options) = (Arc::clone(&self.retries), self.options);
        tokio::spawn(async move {
            for (endpoint, pool) in others {
                let attempt = Attempt::new(&pool, &probe, Bounds::new(options, PROBE_TIMEOUT));
                // An endpoint that fails is no better choice than the slow one, and the calls continue there.
                let answer = attempt.run(|_| false).await;
                if answer.is_ok_and(|it| is_success(it.status) && !wire::is_of_slow_node(&it)) {
                    return retries.handle_answer(endpoint);
                }
            }
        });
    }

    /// Sends a command to `POST /v1/mirror`, and returns the status.
    #[doc(hidden)]
    pub async fn mirror_command<T: serde::de::DeserializeOwned>(
        &self,
        command: &serde_json::Value,
        dry_run: bool,
    ) -> Result<T, Error> {
        let target = format!("/v1/mirror?dry_run={dry_run}");
        // A repeated resync would delete again.

        let safety = if dry_run { RetrySafety::Read } else { RetrySafety::NotIdempotent };
        let call = Call::new(Method::POST, target, safety)
            .header(CONTENT_TYPE, HeaderValue::from_static(wire::JSON));
        let call = Call { body: command.to_string().into(), bounded: true, ..call };
        let answer = self.execute(&call, is_success).await?;
        self.decode(&call, &answer, |answer| wire::json(&answer.body))
    }

    /// Sends encoded commands to `POST /v1/redis`, and returns the encoded reply. A call whose outcome is unknown is not repeated.
    #[doc(hidden)]
    pub async fn redis_call(&self, database: u32, body: Bytes) -> Result<Bytes, Error> {
        let target = format!("/v1/redis?database={database}");
        let call = Call::new(Method::POST, target, RetrySafety::NotIdempotent)
            .header(CONTENT_TYPE, HeaderValue::from_static("application/vnd.ringfort.resp"));
        Ok(self.execute(&Call { body, bounded: true, ..call }, is_success).await?.body)
    }

    /// Changes the given settings of the schedule of backups, and returns their record.
    #[doc(hidden)]
    pub async fn update_schedule<T: serde::de::DeserializeOwned>(
        &self,
        schedule: &serde_json::Value,
    ) -> Result<T, Error> {
        let call = Call::new(Method::PATCH, "/v1/backup/schedule".into(), RetrySafety::Idempotent)
            .header(CONTENT_TYPE, HeaderValue::from_static(wire::JSON));
        let call = Call { body: schedule.to_string().into(), bounded: true, ..call };
        let answer = self.execute(&call, is_success).await?;
        self.decode(&call, &answer, |answer| wire::json(&answer.body))
    }
}

fn backup_call(body: Bytes) -> Call {
    let call = Call::new(Method::POST, "/v1/backup".into(), RetrySafety::Read)
        .header(CONTENT_TYPE, HeaderValue::from_static(BACKUP_MEDIA_TYPE));
    Call { body, bounded: true, ..call }
}
