//! Channels and streams.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method};
use ringfort_request::{Done, Operation};
use ringfort_retry::RetrySafety;
use ringfort_types::request::Identity;
use ringfort_types::{Code, Key, Version, format_duration};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::calls::batches::Op;
use crate::calls::envelope::Envelope;
use crate::calls::keys::identity;
use crate::calls::stream_info::StreamInfo;
use crate::client::{Client, is_success};
use crate::encoding::call::Call;
use crate::encoding::{wire, write_wire};
use crate::error::Error;
use crate::last_reads::LastReads;

/// A server keeps this much of the error of a failed delivery.
const ERROR_BYTES_MAX: usize = 1024;

/// A durable stream of messages; see [`Client::stream`].
///
/// # Errors
/// See [`Error`].
#[derive(Clone)]
pub struct MessageStream<'a> {
    pub(super) client: &'a Client,
    name: Key,
    /// The clones of a stream object share it.
    pub(super) last_read: Arc<LastReads>,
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
    /// Earlier messages have expired, or were removed.
    pub first_id: u64,
    /// The id of the latest append.
    pub last_id: u64,
    /// It changes when the stream is created again or restored, and is 0 while the stream does not exist. Store it with your position.
    pub generation: u64,
}

/// A message that one consumer of a group has until its lease ends.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Delivery {
    /// The message.
    pub message: Message,
    /// For [`MessageStream::ack`], [`MessageStream::extend`] and [`MessageStream::release`].
    pub receipt: String,
    /// How often it was claimed, with this time.
    pub deliveries: u64,
}

/// The result of [`MessageStream::claim`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Claimed {
    /// Those whose lease had ended come first.
    pub items: Vec<Delivery>,
    /// The ids of messages that expired before they were acknowledged.
    pub expired: Vec<u64>,
    /// The total number of messages that expired or were trimmed before the group finished them.
    pub missed: u64,
    /// The group's backoff. `None` in an answer without items.
    pub backoff: Option<Duration>,
    /// Whether there are no items only because the group is at its limit of pending messages.
    pub full: bool,
    /// The [generation](Messages::generation) of the stream. It is 0 in an answer without items.
    pub generation: u64,
    /// Whether the group exists, and the cluster can refuse a later claim instead of creating the group again.
    pub group_exists: bool,
}

/// A request below the path of a stream.
pub(crate) struct Route {
    pub(crate) method: Method,
    /// The rest of the path, and the query.
    pub(crate) rest: String,
    pub(crate) body: Option<serde_json::Value>,
    pub(crate) wait: Duration,
    /// Shortens the client's timeout.
    pub(crate) timeout_max: Duration,
    pub(crate) identity: Identity,
    /// See [`Call::withdrawal`].
    pub(crate) withdrawal: Option<Arc<AtomicBool>>,
}

impl Route {
    pub(crate) fn new(method: Method, rest: impl Into<String>) -> Self {
        Self {
            method,
            rest: rest.into(),
            body: None,
            wait: Duration::ZERO,
            timeout_max: Duration::MAX,
            identity: Identity::None,
            withdrawal: None,
        }
    }

    pub(crate) fn of_group(method: Method, group: &str, rest: &str) -> Self {
        Self::new(method, format!("/groups/{}{rest}", wire::encode_segment(group.as_bytes())))
    }

    pub(crate) fn of_claim(group: &str, limit: u32, lease: Duration, wait: Duration) -> Self {
        let rest = format!("/claim?limit={limit}&lease={}", format_duration(lease));
        Self { wait, ..Self::of_group(Method::POST, group, &rest) }
    }

    pub(crate) fn with(self, body: serde_json::Value) -> Self {
        Self { body: Some(body), ..self }
    }
}

/// A step for some deliveries of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Ack,
    /// With the new lease.
    Extend(Duration),
    Release {
        /// `None`: the group's backoff.
        delay: Option<Duration>,
        error: Option<String>,
    },
    /// A release without a delay of messages whose work has not begun. Their deliveries do not count.
    ReleaseUnstarted,
}

impl Step {
    pub(crate) fn release(delay: Option<Duration>, error: Option<&str>) -> Self {
        let error = error.map(|text| text[..text.floor_char_boundary(ERROR_BYTES_MAX)].to_owned());
        Self::Release { delay, error }
    }

    pub(crate) fn route(&self, group: &str, receipts: &[&str]) -> Route {
        let (rest, time) = match *self {
            Self::Ack => ("/ack", None),
            Self::Extend(lease) => ("/extend", Some(("lease", lease))),
            Self::Release { delay, .. } => ("/release", delay.map(|delay| ("delay", delay))),
            Self::ReleaseUnstarted => ("/release", Some(("delay", Duration::ZERO))),
        };
        let mut body = serde_json::json!({ "receipts": receipts });
        if let Some((name, time)) = time {
            body[name] = format_duration(time).into();
        }
        if let Self::Release { error: Some(error), .. } = self {
            body["error"] = error.as_str().into();
        }
        if *self == Self::ReleaseUnstarted {
            body["unstarted"] = true.into();
        }
        Route::of_group(Method::POST, group, rest).with(body)
    }
}

/// The results of a request for several receipts or ids.
pub(crate) struct Results {
    /// Whether each receipt or id was found.
    pub(crate) found: Vec<bool>,
    /// Whether an earlier attempt may have been applied.
    pub(crate) may_be_repeated: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Answer {
    items: Vec<ItemAnswer>,
    first_id: u64,
    last_id: u64,
    generation: u64,
    expired: Vec<u64>,
    missed: u64,
    backoff_ms: Option<u64>,
    full: bool,
    group_exists: bool,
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
        MessageStream { client: self, name: name.clone(), last_read: Arc::default() }
    }
}

#[expect(clippy::missing_errors_doc, reason = "the type documents them")]
impl MessageStream<'_> {
    /// Adds a message, and returns its id. Without a time to live, the message stays until it is trimmed or the stream is deleted.
    pub async fn append(
        &self,
        value: impl Into<Bytes>,
        ttl: Option<Duration>,
        idempotency_key: Option<&str>,
    ) -> Result<u64, Error> {
        self.append_delayed(value, Duration::ZERO, ttl, idempotency_key).await
    }

    /// Adds a message that no group receives before the delay has passed. Plain reads see the message at once.
    pub async fn append_delayed(
        &self,
        value: impl Into<Bytes>,
        delay: Duration,
        ttl: Option<Duration>,
        idempotency_key: Option<&str>,
    ) -> Result<u64, Error> {
        let Op(operation, _) = Op::append_delayed(self.name.clone(), value, delay, ttl);
        let Done::Appended(id) =
            self.client.requester().write(&operation, &identity(idempotency_key)).await?.done
        else {
            unreachable!("the request was an append")
        };
        Ok(id)
    }

    /// One request for messages, which neither uses nor changes what earlier reads have seen.
    pub(super) async fn fetch(
        &self,
        generation: u64,
        after: u64,
        limit: u32,
        wait: Duration,
    ) -> Result<Messages, Error> {
        let mut query = format!("?after={after}&limit={limit}");
        if generation > 0 {
            query += &format!("&generation={generation}");
        }
        self.send(Route { wait, ..Route::new(Method::GET, query) }, |answer: Answer| {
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
        self.send_claim(Route::of_claim(group, limit, lease, wait)).await
    }

    pub(crate) async fn send_claim(&self, route: Route) -> Result<Claimed, Error> {
        self.send(route, |answer: Answer| {
            Ok(Claimed {
                items: deliveries(answer.items)?,
                expired: answer.expired,
                missed: answer.missed,
                backoff: answer.backoff_ms.map(Duration::from_millis),
                full: answer.full,
                generation: answer.generation,
                group_exists: answer.group_exists,
            })
        })
        .await
    }

    /// Ends deliveries. Returns false for each that had ended before: by another claim, or by an attempt whose answer was lost.
    pub async fn ack(&self, group: &str, receipts: &[&str]) -> Result<Vec<bool>, Error> {
        self.found(Step::Ack.route(group, receipts), receipts.len()).await
    }

    /// Lets the leases of deliveries end after `lease` from now. Their receipts stay valid. Returns false for each delivery that had ended.
    pub async fn extend(
        &self,
        group: &str,
        receipts: &[&str],
        lease: Duration,
    ) -> Result<Vec<bool>, Error> {
        self.found(Step::Extend(lease).route(group, receipts), receipts.len()).await
    }

    /// Gives messages back, to be delivered again after the delay, or without a delay after the group's backoff. A message that has used up
    /// its deliveries becomes dead. Returns false for each delivery that had ended before.
    pub async fn release(
        &self,
        group: &str,
        receipts: &[&str],
        delay: Option<Duration>,
    ) -> Result<Vec<bool>, Error> {
        self.found(Step::release(delay, None).route(group, receipts), receipts.len()).await
    }

    /// As [`MessageStream::release`], and records why the deliveries have failed. [`MessageStream::waiting`] and [`MessageStream::dead`]
    /// show the first 1,024 bytes of the error.
    pub async fn release_with_error(
        &self,
        group: &str,
        receipts: &[&str],
        delay: Option<Duration>,
        error: &str,
    ) -> Result<Vec<bool>, Error> {
        self.found(Step::release(delay, Some(error)).route(group, receipts), receipts.len()).await
    }

    /// Its state. `None`: it does not exist.
    pub async fn info(&self) -> Result<Option<StreamInfo>, Error> {
        match self.send(Route::new(Method::GET, "/info"), Ok).await {
            Err(error) if error.code() == Some(Code::KeyNotFound) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Deletes its messages and groups. Returns whether it existed. The ids of a new stream of this name begin at 1.
    pub async fn delete(&self) -> Result<bool, Error> {
        self.send(Route::new(Method::DELETE, ""), |answer: Answer| Ok(answer.deleted)).await
    }

    /// Deletes a group, which ends its consumers. Returns whether it existed. A new group of this name begins with the first message.
    pub async fn delete_group(&self, group: &str) -> Result<bool, Error> {
        let route = Route::of_group(Method::DELETE, group, "");
        self.send(route, |answer: Answer| Ok(answer.deleted)).await
    }

    /// Deletes a group, or without one the stream. Returns whether it existed. The call fails with `precondition_failed` if the stream
    /// has another generation.
    pub async fn delete_if(&self, group: Option<&str>, generation: u64) -> Result<bool, Error> {
        let query = format!("?if_generation={generation}");
        let route = match group {
            Some(group) => Route::of_group(Method::DELETE, group, &query),
            None => Route::new(Method::DELETE, query),
        };
        self.send(route, |answer: Answer| Ok(answer.deleted)).await
    }

    pub(crate) fn name(&self) -> &Key {
        &self.name
    }

    /// Sends a request for `count` receipts or ids, and returns whether each was found.
    pub(crate) async fn found(&self, route: Route, count: usize) -> Result<Vec<bool>, Error> {
        Ok(self.results(route, count).await?.found)
    }

    /// The same, and also whether an earlier attempt may have been applied.
    pub(crate) async fn results(&self, route: Route, count: usize) -> Result<Results, Error> {
        self.exchange(route, |answer: Answer, may_be_repeated| {
            if answer.results.len() != count {
                return Err(format!("{} results for {count} messages", answer.results.len()));
            }
            let found = answer.results.iter().map(|result| result.status == 200).collect();
            Ok(Results { found, may_be_repeated })
        })
        .await
    }

    pub(crate) async fn send<A: DeserializeOwned, T>(
        &self,
        route: Route,
        convert: impl FnOnce(A) -> Result<T, String>,
    ) -> Result<T, Error> {
        self.exchange(route, |answer, _| convert(answer)).await
    }

    /// `convert` is also told whether an earlier attempt may have been applied.
    async fn exchange<A: DeserializeOwned, T>(
        &self,
        Route { method, rest, body, wait, timeout_max, identity, withdrawal }: Route,
        convert: impl FnOnce(A, bool) -> Result<T, String>,
    ) -> Result<T, Error> {
        // A server refuses a longer wait.
        let wait = wait.min(Duration::from_secs(60));
        let timeout = self.client.options.timeout.min(timeout_max) + wait;
        let requester = self.client.requester_for(Envelope::new(timeout));
        // A repeated step of a group or a repeated setting loses nothing. A repeated delete could hit a new stream.
        let safety = match method {
            Method::GET => RetrySafety::Read,
            Method::POST | Method::PUT | Method::PATCH => RetrySafety::Idempotent,
            _ => RetrySafety::NotIdempotent,
        };
        let target = format!("/v1/streams/{}{rest}", wire::encode_segment(self.name.as_bytes()));
        let waits_until = (!wait.is_zero()).then(|| tokio::time::Instant::now() + wait);
        let mut call = Call {
            is_slow: !wait.is_zero(),
            waits_until,
            withdrawal,
            ..requester.call(method, target, safety).named(if wait.is_zero() {
                "stream"
            } else {
                "stream_wait"
            })
        };
        if let Some(body) = body {
            call = Call {
                body: body.to_string().into(),
                ..call.header(CONTENT_TYPE, HeaderValue::from_static(wire::JSON))
            };
        }
        write_wire::add_identity(&mut call, &identity)?;
        let answer = requester.execute(Some(&self.name), &call, is_success).await?;
        self.client.decode(&call, &answer, |answer| {
            convert(wire::json(&answer.body)?, answer.may_be_repeated)
        })
    }
}
