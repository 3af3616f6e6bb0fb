//! Batches with every operation and condition.

use std::time::Duration;

use bytes::Bytes;
use ringfort_request::{Condition, Operation};
use ringfort_types::{Key, Refusal, Version};

use crate::calls::batch_error::{BatchError, complete};
use crate::calls::effect::{Effect, effect_of};
use crate::calls::in_place::Increment;
use crate::calls::keys::identity;
use crate::client::Client;
use crate::error::Error;

/// One operation for [`Client::run_batch`] or a [`Txn`](crate::Txn). A write of a key takes one condition. The call is refused if
/// an operation has more conditions than it takes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct Op(
    pub(crate) Operation,
    /// Whether it was given a condition that it cannot take.
    pub(crate) bool,
);

impl Op {
    pub(crate) fn of(operation: Operation) -> Self {
        Self(operation, false)
    }

    /// Reads a key.
    pub fn get(key: Key) -> Self {
        Self::of(Operation::Get { key })
    }

    /// Sets a key. Without a time to live, it does not expire.
    pub fn put(key: Key, value: impl Into<Bytes>, ttl: Option<Duration>) -> Self {
        Self::of(Operation::Put { key, value: value.into(), ttl, condition: Condition::Always })
    }

    /// As [`Client::put_keeping_ttl`].
    pub fn put_keeping_ttl(key: Key, value: impl Into<Bytes>) -> Self {
        Self::of(Operation::PutKeepingTtl {
            key,
            value: value.into(),
            condition: Condition::Always,
        })
    }

    /// Removes a key.
    pub fn delete(key: Key) -> Self {
        Self::of(Operation::Delete { key, condition: Condition::Always })
    }

    /// As [`Client::increment`].
    pub fn increment(key: Key, increment: Increment) -> Self {
        Self::of(increment.of(key, Condition::Always))
    }

    /// As [`Client::expire`].
    pub fn expire(key: Key, ttl: Option<Duration>) -> Self {
        Self::of(Operation::Expire { key, ttl, condition: Condition::Always })
    }

    /// As [`Client::publish`]. It takes no condition.
    pub fn publish(channel: Key, value: impl Into<Bytes>) -> Self {
        Self::of(Operation::Publish { key: channel, value: value.into() })
    }

    /// As [`MessageStream::append`](crate::MessageStream::append). It takes no condition.
    pub fn append(stream: Key, value: impl Into<Bytes>, ttl: Option<Duration>) -> Self {
        Self::of(Operation::Append { key: stream, value: value.into(), ttl, delay: None })
    }

    /// As [`MessageStream::append_delayed`](crate::MessageStream::append_delayed). It takes no condition.
    pub fn append_delayed(
        stream: Key,
        value: impl Into<Bytes>,
        delay: Duration,
        ttl: Option<Duration>,
    ) -> Self {
        let delay = (!delay.is_zero()).then(|| delay.max(Duration::from_millis(1)));
        Self::of(Operation::Append { key: stream, value: value.into(), ttl, delay })
    }

    /// Writes only if the key is at this version. 0: only if it is absent.
    pub fn if_version(self, version: Version) -> Self {
        self.only_if(Condition::version(version))
    }

    /// Writes only if the key exists.
    pub fn if_exists(self) -> Self {
        self.only_if(Condition::Exists)
    }

    /// Writes only if the key exists with this value. It needs the permission to read.
    pub fn if_value(self, value: impl AsRef<[u8]>) -> Self {
        self.only_if(Condition::ValueIs(value.as_ref().into()))
    }

    fn only_if(mut self, wanted: Condition) -> Self {
        match self.0.condition_mut() {
            Some(condition) if *condition == Condition::Always => *condition = wanted,
            _ => self.1 = true,
        }
        self
    }
}

/// The error for an [`Op`] with a condition that it cannot take.
pub(crate) fn surplus_condition() -> Error {
    let detail = "a write of a key takes one condition, and a get, a publish or an append takes none: use the checks of a transaction";
    Error::invalid(detail, true)
}

impl Client {
    /// As [`Client::batch`], with every operation and condition.
    ///
    /// # Errors
    /// See [`BatchError`].
    pub async fn run_batch(
        &self,
        operations: &[Op],
        atomic: bool,
        idempotency_key: Option<&str>,
    ) -> Result<Vec<Result<Effect, Refusal>>, BatchError> {
        self.run_batch_below(0, operations, atomic, idempotency_key).await
    }

    /// The same for keys with a prefix of this length, which an error leaves out.
    pub(crate) async fn run_batch_below(
        &self,
        prefix_bytes: usize,
        operations: &[Op],
        atomic: bool,
        idempotency_key: Option<&str>,
    ) -> Result<Vec<Result<Effect, Refusal>>, BatchError> {
        if operations.iter().any(|operation| operation.1) {
            return Err(surplus_condition().into());
        }
        let operations: Vec<_> = operations.iter().map(|operation| operation.0.clone()).collect();
        let results =
            self.requester().batch(&operations, atomic, &identity(idempotency_key)).await?;
        let results = results.into_iter().map(|result| Ok(effect_of(result?.done))).collect();
        complete(&operations, results, prefix_bytes)
    }
}
