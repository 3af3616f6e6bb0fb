//! Channels and streams.

use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method};
use ringfort_request::{Done, Operation};
use ringfort_retry::RetrySafety;
use ringfort_types::{Code, Key, Version, format_duration};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::calls::keys::identity;
use crate::client::{Client, is_success};
use crate::encoding::call::Call;
use crate::encoding::{wire, write_wire};
use crate::error::Error;
use crate::options::Bounds;

/// A durable stream of messages; see [`Client::stream`].
///
/// # Errors
/// See [`Error`].
#[derive(Clone)]
pub struct MessageStream<'a> {
    client: &'a Client,
    name: Key,
}

/// A message of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message {
    /// From 1, without gaps.
    pub id: u64,
    /// Its content.
    pub value: Bytes,
}

/// The result of [`MessageStream::read`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Messages {
    /// In the order of their ids.
    pub items: Vec<Message>,
    /// Earlier messages have expired.
    pub first_id: u64,
    /// The id of the latest append.
    pub last_id: u64,
    /// If it has changed, the stream was deleted: read again from 0. It is 0 while the stream does not exist.
    pub generation: u64,
}

/// A message that one consumer of a group has until its lease ends.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Delivery {
    /// The message.
    pub message: Message,
    /// For [`MessageStream::ack`].
    pub receipt: String,
    /// How often it was claimed, with this time.
    pub deliveries: u64,
}

/// The result of [`MessageStream::claim`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Claimed {
    /// Those whose lease had ended come first.
    pub items: Vec<Delivery>,
    /// The ids of messages that expired before they were acknowledged.
    pub expired: Vec<u64>,
}

/// The state of a stream.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, serde::Serialize)]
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
    /// Its groups of consumers.
    pub groups: Vec<GroupInfo>,
}

/// The state of a group of consumers.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, serde::Serialize)]
#[non_exhaustive]
pub struct GroupInfo {
    /// Its name.
    pub name: String,
    /// Messages that were claimed and not acknowledged.
    pub pending: u64,
    /// At most so many messages were never claimed.
    pub backlog: u64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Answer {
    items: Vec<ItemAnswer>,
    first_id: u64,
    last_id: u64,
    generation: u64,
    expired: Vec<u64>,
    results: Vec<AckAnswer>,
    deleted: bool,
}

#[derive(Deserialize)]
struct ItemAnswer {
    id: u64,
    value: Option<String>,
    value_b64: Option<String>,
    #[serde(default)]
    receipt: String,
    #[serde(default)]
    deliveries: u64,
}

#[derive(Deserialize)]
struct AckAnswer {
    status: u16,
}

fn deliveries(items: Vec<ItemAnswer>) -> Result<Vec<Delivery>, String> {
    let delivery = |ItemAnswer { id, value, value_b64, receipt, deliveries }| {
        let value = wire::bytes_of(value, value_b64.as_deref())?.ok_or("a message has no value")?;
        Ok(Delivery { message: Message { id, value }, receipt, deliveries })
    };
    items.into_iter().map(delivery).collect()
}

impl Client {
    /// Sends a message to those who [watch](crate::WatchOptions::channel) a channel. Returns its version.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn publish(
        &self,
        channel: &Key,
        value: impl Into<Bytes>,
        idempotency_key: Option<&str>,
    ) -> Result<Version, Error> {
        let operation = Operation::Publish { key: channel.clone(), value: value.into() };
        let Done::Put(version) =
            self.requester().write(&operation, &identity(idempotency_key)).await?.done
        else {
            unreachable!("the answer is read as that of a put")
        };
        Ok(version)
    }

    /// The stream with this name. Its first append creates it.
    #[must_use]
    pub fn stream(&self, name: &Key) -> MessageStream<'_> {
        MessageStream { client: self, name: name.clone() }
    }
}

#[expect(clippy::missing_errors_doc, reason = "the type documents them")]
impl MessageStream<'_> {
    /// Adds a message, and returns its id. Without a time to live it stays until the stream is deleted.
    pub async fn append(
        &self,
        value: impl Into<Bytes>,
        ttl: Option<Duration>,
        idempotency_key: Option<&str>,
    ) -> Result<u64, Error> {
        let operation =
            Operation::Append { key: self.name.clone(), value: value.into(), ttl, delay: None };
        let Done::Appended(id) =
            self.client.requester().write(&operation, &identity(idempotency_key)).await?.done
        else {
            unreachable!("the request was an append")
        };
        Ok(id)
    }

    /// Reads up to 1,000 messages behind an id. If there is none, it waits for up to 60 s.
    pub async fn read(&self, after: u64, limit: u32, wait: Duration) -> Result<Messages, Error> {
        let query = format!("?after={after}&limit={limit}");
        self.send((Method::GET, &query, None), wait, |answer: Answer| {
            let items =
                deliveries(answer.items)?.into_iter().map(|delivery| delivery.message).collect();
            Ok(Messages {
                items,
                first_id: answer.first_id,
                last_id: answer.last_id,
                generation: answer.generation,
            })
        })
        .await
    }

    /// Takes messages for one consumer of a group, and waits if there is none. Others get them after the lease, unless they are acknowledged.
    pub async fn claim(
        &self,
        group: &str,
        limit: u32,
        lease: Duration,
        wait: Duration,
    ) -> Result<Claimed, Error> {
        let rest =
            format!("{}/claim?limit={limit}&lease={}", path_of(group), format_duration(lease));
        self.send((Method::POST, &rest, None), wait, |answer: Answer| {
            Ok(Claimed { items: deliveries(answer.items)?, expired: answer.expired })
        })
        .await
    }

    /// Ends deliveries. Returns false for each that had ended before: by another claim, or by an attempt whose answer was lost.
    pub async fn ack(&self, group: &str, receipts: &[&str]) -> Result<Vec<bool>, Error> {
        let (rest, body) =
            (path_of(group) + "/ack", serde_json::json!({ "receipts": receipts }).to_string());
        self.send((Method::POST, &rest, Some(body)), Duration::ZERO, |answer: Answer| {
            Ok(answer.results.iter().map(|result| result.status == 200).collect())
        })
        .await
    }

    /// Its state. `None`: it does not exist.
    pub async fn info(&self) -> Result<Option<StreamInfo>, Error> {
        match self.send((Method::GET, "/info", None), Duration::ZERO, Ok).await {
            Err(error) if error.code() == Some(Code::KeyNotFound) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Deletes its messages and groups. Returns whether it existed. The ids of a new stream of this name begin at 1.
    pub async fn delete(&self) -> Result<bool, Error> {
        self.send((Method::DELETE, "", None), Duration::ZERO, |answer: Answer| Ok(answer.deleted))
            .await
    }

    /// Deletes a group. Returns whether it existed. A new group of this name begins with the first message.
    pub async fn delete_group(&self, group: &str) -> Result<bool, Error> {
        self.send((Method::DELETE, &path_of(group), None), Duration::ZERO, |answer: Answer| {
            Ok(answer.deleted)
        })
        .await
    }

    async fn send<A: DeserializeOwned, T>(
        &self,
        (method, rest, body): (Method, &str, Option<String>),
        wait: Duration,
        convert: impl FnOnce(A) -> Result<T, String>,
    ) -> Result<T, Error> {
        let mut requester = self.client.requester();
        let Bounds { timeout, deadline, .. } = &mut requester.bounds;
        // A server refuses a longer wait.
        let wait = wait.min(Duration::from_secs(60));
        (*timeout, *deadline) = (*timeout + wait, *deadline + wait);
        // A repeated claim or acknowledgement loses nothing. A repeated delete could hit a new stream.
        let safety = match method {
            Method::GET => RetrySafety::Read,
            Method::POST => RetrySafety::Idempotent,
            _ => RetrySafety::NotIdempotent,
        };
        let target = format!("/v1/streams/{}{rest}", wire::encode_segment(self.name.as_bytes()));
        let waits_until = (!wait.is_zero()).then(|| tokio::time::Instant::now() + wait);
        let mut call = Call {
            is_slow: !wait.is_zero(),
            waits_until,
            ..requester.call(method, target, safety)
        };
        if let Some(body) = body {
            call = Call {
                body: body.into(),
                ..call.header(CONTENT_TYPE, HeaderValue::from_static(wire::JSON))
            };
        }
        let answer = requester
            .execute(Some(&self.name), &call, is_success)
            .await
            .map_err(|error| write_wire::name_old_server(error, true))?;
        self.client.decode(&call, &answer, |answer| convert(wire::json(&answer.body)?))
    }
}

fn path_of(group: &str) -> String {
    format!("/groups/{}", wire::encode_segment(group.as_bytes()))
}
