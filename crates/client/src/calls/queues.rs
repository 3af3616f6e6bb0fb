//! The administration of a stream that serves as a job queue: the settings of its groups, dead messages, and retention.

use std::time::Duration;

use http::Method;
use ringfort_types::format_duration;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::calls::keys::{identity, random_idempotency_key};
use crate::calls::messages::{MessageStream, Route};
use crate::calls::stream_info::Retention;
use crate::encoding::wire;
use crate::error::Error;

/// The settings of a group; see [`MessageStream::configure_group`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct GroupOptions {
    start: GroupStart,
    max_deliveries: Option<u32>,
    backoff: Duration,
}

/// The first message of a new group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupStart {
    /// The oldest message of the stream.
    #[default]
    Beginning,
    /// The next message that is appended.
    End,
    /// The message with this id.
    Id(u64),
}

impl GroupOptions {
    /// Where the group begins. This has no effect on a group that exists.
    pub fn start(self, start: GroupStart) -> Self {
        Self { start, ..self }
    }

    /// How often a message is delivered before it is [dead](MessageStream::dead). Default: without a limit.
    pub fn max_deliveries(self, deliveries: u32) -> Self {
        Self { max_deliveries: Some(deliveries), ..self }
    }

    /// The pause before a failed message is delivered again. It doubles with each delivery, up to one hour. Default: 0.
    pub fn backoff(self, backoff: Duration) -> Self {
        Self { backoff, ..self }
    }
}

/// A pending or dead message of a group. [`MessageStream::read`] returns its value.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct GroupMessage {
    /// Its id.
    pub id: u64,
    /// How often it was claimed.
    pub deliveries: u64,
    /// What is left of the lease of a pending message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
}

/// A page of the pending or dead messages of a group.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct GroupPage {
    /// The messages.
    pub items: Vec<GroupMessage>,
    /// The cursor of the next page. `None`: this page is the last one.
    pub next_cursor: Option<String>,
}

/// Which messages [`MessageStream::trim`] removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Trim {
    /// The messages with lower ids than this one.
    Before(u64),
    /// All but this number of the newest messages.
    Keep(u64),
}

/// The result of [`MessageStream::trim`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Trimmed {
    /// The number of removed messages. It leaves out those that an attempt without an answer has removed.
    pub trimmed: u64,
    /// No remaining message has a lower id.
    pub first_id: u64,
}

#[derive(Deserialize)]
struct Configured {
    created: bool,
}

#[expect(clippy::missing_errors_doc, reason = "the type documents them")]
impl MessageStream<'_> {
    /// Creates a group, or replaces its limit of deliveries and its backoff. Returns whether the group is new.
    pub async fn configure_group(&self, group: &str, options: GroupOptions) -> Result<bool, Error> {
        let start = match options.start {
            GroupStart::Beginning => json!("beginning"),
            GroupStart::End => json!("end"),
            GroupStart::Id(id) => json!(id),
        };
        let mut body = json!({ "start": start, "backoff": format_duration(options.backoff) });
        if let Some(deliveries) = options.max_deliveries {
            body["max_deliveries"] = deliveries.into();
        }
        let route = Route::of_group(Method::PUT, group, "").with(body);
        self.send(route, |answer: Configured| Ok(answer.created)).await
    }

    /// Lists up to 1,000 messages that consumers of a group have claimed and not finished.
    pub async fn pending(
        &self,
        group: &str,
        limit: u32,
        cursor: Option<&str>,
    ) -> Result<GroupPage, Error> {
        self.send(page_route(group, "pending", limit, cursor), Ok).await
    }

    /// Lists up to 1,000 messages that have used up the deliveries of a group.
    pub async fn dead(
        &self,
        group: &str,
        limit: u32,
        cursor: Option<&str>,
    ) -> Result<GroupPage, Error> {
        self.send(page_route(group, "dead", limit, cursor), Ok).await
    }

    /// Delivers up to 1,000 dead messages again, and resets their count of deliveries. Returns false for each message that is not dead.
    pub async fn retry(&self, group: &str, ids: &[u64]) -> Result<Vec<bool>, Error> {
        self.found(ids_route(group, "/retry", ids), ids.len()).await
    }

    /// Finishes up to 1,000 pending, waiting or dead messages without their work. Returns false for each other message.
    pub async fn discard(&self, group: &str, ids: &[u64]) -> Result<Vec<bool>, Error> {
        self.found(ids_route(group, "/discard", ids), ids.len()).await
    }

    /// Sets which messages the stream keeps. If the call times out on a long stream, repeat it.
    pub async fn set_retention(&self, retain: Retention) -> Result<(), Error> {
        let route = Route::new(Method::PUT, "/settings").with(json!({ "retain": retain }));
        self.send(route, |_: IgnoredAny| Ok(())).await
    }

    /// Removes old messages, also if a group has not finished them. If the call times out on a long stream, repeat it.
    pub async fn trim(&self, trim: Trim) -> Result<Trimmed, Error> {
        self.send(Route::new(Method::POST, "/trim").with(json!(trim)), Ok).await
    }
}

fn page_route(group: &str, list: &str, limit: u32, cursor: Option<&str>) -> Route {
    let mut rest = format!("/{list}?limit={limit}");
    if let Some(cursor) = cursor {
        rest += &format!("&cursor={}", wire::encode_query(cursor.as_bytes()));
    }
    Route::of_group(Method::GET, group, &rest)
}

/// The idempotency key gives a repeated attempt the results of the first one.
fn ids_route(group: &str, rest: &str, ids: &[u64]) -> Route {
    let route = Route::of_group(Method::POST, group, rest).with(json!({ "ids": ids }));
    Route { identity: identity(random_idempotency_key().as_deref()), ..route }
}
