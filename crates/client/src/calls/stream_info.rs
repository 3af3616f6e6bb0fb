//! The state of streams and their groups, and the listing of streams.

use bytes::Bytes;
use http::Method;
use ringfort_retry::RetrySafety;
use serde::{Deserialize, Serialize};

use crate::client::{Client, is_success};
use crate::encoding::wire;
use crate::error::Error;

/// The state of a stream.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct StreamInfo {
    /// No message has a lower id.
    pub first_id: u64,
    /// The id of the latest append.
    pub last_id: u64,
    /// The number of stored messages.
    pub messages: u64,
    /// Their size.
    pub bytes: u64,
    /// Distinguishes this stream from earlier and later streams of the same name.
    pub generation: u64,
    /// Which messages the stream keeps.
    pub retain: Retention,
    /// The number of messages whose delay has not passed.
    pub delayed: u64,
    /// Its groups of consumers.
    pub groups: Vec<GroupInfo>,
}

/// The state of a group of consumers.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct GroupInfo {
    /// Its name.
    pub name: String,
    /// Messages that were claimed and not acknowledged.
    pub pending: u64,
    /// At most so many messages were never claimed.
    pub backlog: u64,
    /// The part of the backlog whose delay has not passed.
    pub delayed: u64,
    /// Messages that were given back, and will be delivered again.
    pub waiting: u64,
    /// Messages that have used up their deliveries.
    pub dead: u64,
    /// The total number of messages that expired or were trimmed before the group finished them.
    pub missed: u64,
    /// For how long the oldest deliverable message has waited for a consumer. 0 if no message is deliverable.
    pub oldest_waiting_ms: u64,
    /// How often a message is delivered before it is dead. `None`: there is no limit.
    pub max_deliveries: Option<u64>,
    /// The pause before the second delivery of a message. It doubles with each further delivery.
    pub backoff_ms: u64,
    /// Whether each backoff is spread between half and all of its length.
    pub jitter: bool,
}

/// Which messages a stream keeps, until their time to live ends or they are trimmed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Retention {
    /// All messages.
    #[default]
    All,
    /// The messages that some group has not finished, including dead ones. A stream without a group keeps all messages.
    Unacknowledged,
}

/// A stream in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListedStream {
    /// Its name.
    pub name: Bytes,
    /// Its state.
    pub info: StreamInfo,
}

/// The result of [`Client::list_streams`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamPage {
    /// Up to 100 streams, in the order of their names.
    pub streams: Vec<ListedStream>,
    /// The cursor of the next page. `None`: this page is the last one.
    pub next_cursor: Option<String>,
}

#[derive(Deserialize)]
struct PageAnswer {
    streams: Vec<StreamAnswer>,
    next_cursor: Option<String>,
}

#[derive(Deserialize)]
struct StreamAnswer {
    name: Option<String>,
    name_b64: Option<String>,
    #[serde(flatten)]
    info: StreamInfo,
}

impl Client {
    /// Lists a page of the streams whose names have a prefix, and which the caller may read.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn list_streams(
        &self,
        prefix: &[u8],
        cursor: Option<&str>,
    ) -> Result<StreamPage, Error> {
        let mut target = format!("/v1/streams?prefix={}", wire::encode_query(prefix));
        if let Some(cursor) = cursor {
            target += &format!("&cursor={}", wire::encode_query(cursor.as_bytes()));
        }
        let requester = self.requester();
        let call = requester.call(Method::GET, target, RetrySafety::Read).named("streams");
        let answer = requester.execute(None, &call, is_success).await?;
        self.decode(&call, &answer, |answer| {
            let PageAnswer { streams, next_cursor } = wire::json(&answer.body)?;
            let streams = streams.into_iter().map(listed).collect::<Result<_, _>>()?;
            Ok(StreamPage { streams, next_cursor })
        })
    }
}

fn listed(StreamAnswer { name, name_b64, info }: StreamAnswer) -> Result<ListedStream, String> {
    let name = wire::bytes_of(name, name_b64.as_deref())?.ok_or("a stream has no name")?;
    Ok(ListedStream { name, info })
}
