//! The administration of a stream that serves as a job queue: the settings of its groups, dead messages, and retention.

use std::time::{Duration, SystemTime};

use http::Method;
use ringfort_types::format_duration;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::json;

use crate::calls::messages::{MessageStream, Route};
use crate::calls::stream_info::Retention;
use crate::encoding::wire;
use crate::error::Error;

/// A change of a group's settings; see [`MessageStream::configure_group`]. A setting that is not given keeps its value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct GroupOptions {
    start: GroupStart,
    max_deliveries: Option<Deliveries>,
    backoff: Option<Duration>,
    jitter: Option<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deliveries {
    AtMost(u32),
    NoLimit,
}

/// The result of [`MessageStream::configure_group`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct ConfiguredGroup {
    /// Whether the group is new.
    pub created: bool,
    /// How often a message is delivered before it is dead. `None`: there is no limit.
    pub max_deliveries: Option<u64>,
    /// The pause before the second delivery of a message.
    pub backoff_ms: u64,
    /// Whether each backoff is spread between half and all of its length.
    pub jitter: bool,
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

    /// How often a message is delivered before it is [dead](MessageStream::dead). A new group has no limit.
    pub fn max_deliveries(self, deliveries: u32) -> Self {
        Self { max_deliveries: Some(Deliveries::AtMost(deliveries)), ..self }
    }

    /// Removes the limit of deliveries.
    pub fn no_limit(self) -> Self {
        Self { max_deliveries: Some(Deliveries::NoLimit), ..self }
    }

    /// The pause before a failed message is delivered again. It doubles with each delivery, up to one hour. 0 removes the backoff.
    pub fn backoff(self, backoff: Duration) -> Self {
        Self { backoff: Some(backoff), ..self }
    }

    /// Spreads each backoff between half and all of its length, so that jobs that fail together do not return together.
    /// A new group has no jitter.
    pub fn jitter(self, jitter: bool) -> Self {
        Self { jitter: Some(jitter), ..self }
    }
}

/// An unfinished message of a group. [`MessageStream::read`] returns its value.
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
    /// The time until a waiting or delayed message can be delivered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    /// Why the last delivery of a waiting or dead message has failed, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// When that delivery has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "read_time", serialize_with = "write_time")]
    pub failed_at: Option<SystemTime>,
}

/// A page of the messages of a group that are in one state. A page may be empty although further pages follow.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct GroupPage {
    /// The messages.
    pub items: Vec<GroupMessage>,
    /// The cursor of the next page. `None`: this page is the last one.
    pub next_cursor: Option<String>,
    /// The generation of the stream, for a [condition](crate::MessageCondition::generation). A node of version 0.4.0 gives 0.
    #[serde(default)]
    pub generation: u64,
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

#[expect(clippy::missing_errors_doc, reason = "the type documents them")]
impl MessageStream<'_> {
    /// Creates a group, or changes the settings that `options` names. Returns all settings of the group.
    pub async fn configure_group(
        &self,
        group: &str,
        options: GroupOptions,
    ) -> Result<ConfiguredGroup, Error> {
        let start = match options.start {
            GroupStart::Beginning => json!("beginning"),
            GroupStart::End => json!("end"),
            GroupStart::Id(id) => json!(id),
        };
        let max_deliveries = options.max_deliveries.map(|deliveries| match deliveries {
            Deliveries::AtMost(limit) => json!(limit),
            Deliveries::NoLimit => json!("none"),
        });
        let body = json!({
            "start": start,
            "max_deliveries": max_deliveries,
            "backoff": options.backoff.map(format_duration),
            "jitter": options.jitter,
        });
        self.send(Route::of_group(Method::PATCH, group, "").with(body), Ok).await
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

    /// Lists up to 1,000 messages that have failed and will be delivered again, by the time of their return.
    pub async fn waiting(
        &self,
        group: &str,
        limit: u32,
        cursor: Option<&str>,
    ) -> Result<GroupPage, Error> {
        self.send(page_route(group, "waiting", limit, cursor), Ok).await
    }

    /// Lists up to 1,000 messages whose delay has not passed, by the end of their delay.
    pub async fn delayed(
        &self,
        group: &str,
        limit: u32,
        cursor: Option<&str>,
    ) -> Result<GroupPage, Error> {
        self.send(page_route(group, "delayed", limit, cursor), Ok).await
    }

    /// Lists up to 1,000 messages that are ready, and that the group has never delivered.
    pub async fn backlog(
        &self,
        group: &str,
        limit: u32,
        cursor: Option<&str>,
    ) -> Result<GroupPage, Error> {
        self.send(page_route(group, "backlog", limit, cursor), Ok).await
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

fn read_time<'de, D: Deserializer<'de>>(input: D) -> Result<Option<SystemTime>, D::Error> {
    let text = Option::<String>::deserialize(input)?;
    text.as_deref().map(humantime::parse_rfc3339).transpose().map_err(serde::de::Error::custom)
}

#[expect(clippy::ref_option, reason = "serde passes a reference to the field")]
fn write_time<S: Serializer>(time: &Option<SystemTime>, output: S) -> Result<S::Ok, S::Error> {
    time.map(|time| humantime::format_rfc3339_millis(time).to_string()).serialize(output)
}
