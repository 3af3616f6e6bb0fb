//! The calls of `ringfort backup`. They may change.

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method};
use ringfort_request::BACKUP_MEDIA_TYPE;
use ringfort_retry::RetrySafety;

use crate::call::Call;
use crate::client::{Client, is_success};
use crate::error::Error;
use crate::wire;

impl Client {
    /// Sends a call of `POST /v1/backup`, each of which can be repeated.
    #[doc(hidden)]
    pub async fn backup_call(&self, body: Bytes) -> Result<Bytes, Error> {
        let call = Call::new(Method::POST, "/v1/backup".into(), RetrySafety::Read)
            .header(CONTENT_TYPE, HeaderValue::from_static(BACKUP_MEDIA_TYPE));
        Ok(self.execute(&Call { body, bounded: true, ..call }, is_success).await?.body)
    }

    /// Sets the schedule of backups, and returns their record.
    #[doc(hidden)]
    pub async fn put_schedule<T: serde::de::DeserializeOwned>(
        &self,
        schedule: &serde_json::Value,
    ) -> Result<T, Error> {
        let call = Call::new(Method::PUT, "/v1/backup/schedule".into(), RetrySafety::Idempotent)
            .header(CONTENT_TYPE, HeaderValue::from_static(wire::JSON));
        let call = Call { body: schedule.to_string().into(), bounded: true, ..call };
        let answer = self.execute(&call, is_success).await?;
        self.decode(&call, &answer, |answer| wire::json(&answer.body))
    }
}
