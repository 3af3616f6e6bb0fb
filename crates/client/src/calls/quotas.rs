//! Quotas and caches: limits on the bytes below a prefix.

use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method};
pub use ringfort_request::status::QuotaView as Quota;
use ringfort_retry::RetrySafety::Idempotent;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::client::{Client, is_success};
use crate::encoding::call::Call;
use crate::encoding::wire;
use crate::error::Error;

/// Settings of a quota, for [`Client::set_quota`]. An existing quota keeps every setting that is not named here, and the default value
/// names none.
#[derive(Clone, Debug, Default, Serialize)]
#[must_use]
pub struct QuotaOptions {
    prefix: Option<String>,
    limit_bytes: Value,
    when_full: Option<&'static str>,
    confirm: bool,
}

impl QuotaOptions {
    /// Names only the prefix. A new quota then counts the keys and streams below the prefix, and has no limit.
    pub fn count(prefix: impl Into<String>) -> Self {
        Self { prefix: Some(prefix.into()), ..Self::default() }
    }

    /// Names the prefix and the limit. A new quota then refuses growth at its limit.
    pub fn limit(prefix: impl Into<String>, limit_bytes: u64) -> Self {
        Self::count(prefix).with_limit(limit_bytes)
    }

    /// A cache, which evicts its least recently used keys at its limit. The prefix must end with `/`, `:` or `}`.
    pub fn cache(prefix: impl Into<String>, limit_bytes: u64) -> Self {
        Self::limit(prefix, limit_bytes).evict(true)
    }

    /// Sets the limit.
    pub fn with_limit(self, limit_bytes: u64) -> Self {
        Self { limit_bytes: limit_bytes.into(), ..self }
    }

    /// Removes the limit, so that the quota only counts.
    pub fn without_limit(self) -> Self {
        Self { limit_bytes: "none".into(), ..self }
    }

    /// `true` creates a cache or resumes a paused cache. `false` turns a cache into a quota that refuses writes.
    pub fn evict(self, evict: bool) -> Self {
        Self { when_full: Some(if evict { "evict" } else { "refuse" }), ..self }
    }

    /// Confirms that a new or smaller cache may evict existing keys.
    pub fn confirm(self, confirm: bool) -> Self {
        Self { confirm, ..self }
    }
}

/// The answer of [`Client::quotas`].
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Quotas {
    /// The quotas in the order of their prefixes.
    pub quotas: Vec<Quota>,
    /// An estimate of the bytes of keys and values that no quota covers. `None`: it is unknown, there is no quota, or the caller lacks the
    /// permission `cluster`.
    pub outside_bytes: Option<u64>,
    /// The same as a sentence for people, which says how exact the figure is.
    pub outside: Option<String>,
    /// Problems with their remedies, for people.
    pub warnings: Vec<String>,
}

/// The answer of [`Client::set_quota`].
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct QuotaReceipt {
    /// The quota after the change.
    #[serde(flatten)]
    pub quota: Quota,
    /// Problems with their remedies, for people.
    pub warnings: Vec<String>,
}

impl Client {
    /// Lists the quotas. Without the permission `cluster`, you see those whose prefixes you may read.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn quotas(&self) -> Result<Quotas, Error> {
        self.document("/v1/quotas").await
    }

    /// Creates a quota, or changes the settings that the options name. Returns all settings.
    ///
    /// # Errors
    /// `conflict` if the prefix overlaps with another quota, or if the change needs [`QuotaOptions::confirm`].
    pub async fn set_quota(
        &self,
        name: &str,
        options: &QuotaOptions,
    ) -> Result<QuotaReceipt, Error> {
        let call =
            change(Method::PATCH, name).header(CONTENT_TYPE, HeaderValue::from_static(wire::JSON));
        let call = Call { body: json!(options).to_string().into(), ..call };
        let answer = self.execute(&call, is_success).await?;
        self.decode(&call, &answer, |answer| wire::json(&answer.body))
    }

    /// Removes a quota, and keeps its keys. Returns whether the last attempt of the call has found the quota.
    ///
    /// # Errors
    /// `unavailable` if a shard has not confirmed the removal. A cache may then still evict keys of that shard.
    pub async fn delete_quota(&self, name: &str) -> Result<bool, Error> {
        #[derive(Deserialize)]
        struct Answer {
            deleted: bool,
        }

        let call = change(Method::DELETE, name);
        let answer = self.execute(&call, is_success).await?;
        Ok(self.decode(&call, &answer, |answer| wire::json::<Answer>(&answer.body))?.deleted)
    }
}

fn change(method: Method, name: &str) -> Call {
    let target = format!("/v1/quotas/{}", wire::encode_segment(name.as_bytes()));
    Call { bounded: true, is_slow: true, ..Call::new(method, target, Idempotent) }
}
