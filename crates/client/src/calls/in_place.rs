//! Writes that build on what a key has: increment, expire, and a put that keeps the deadline.

use std::time::Duration;

use bytes::Bytes;
use ringfort_request::{Done, Operation, OperationResult, Step};
use ringfort_types::request::Condition;
use ringfort_types::{Key, Version};

use crate::calls::keys::{Written, identity};
use crate::client::Client;
use crate::error::Error;

/// What an increment adds, and its bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub struct Increment {
    step: Step,
    ttl: Option<Duration>,
}

impl Increment {
    /// Adds this amount. It may be negative.
    pub fn by(amount: i64) -> Self {
        Self { step: Step::by(amount), ttl: None }
    }

    /// Refuses a result below this one.
    pub fn min(self, min: i64) -> Self {
        Self { step: Step { min, ..self.step }, ..self }
    }

    /// Refuses a result above this one.
    pub fn max(self, max: i64) -> Self {
        Self { step: Step { max, ..self.step }, ..self }
    }

    /// The time to live if the key is created. An existing key keeps its deadline.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl: Some(ttl), ..self }
    }

    pub(crate) fn of(self, key: Key, condition: Condition) -> Operation {
        Operation::Increment { key, step: self.step, ttl: self.ttl, condition }
    }
}

/// The condition and the identity of a write. By default it has neither.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct WriteOptions {
    condition: Condition,
    idempotency_key: Option<String>,
}

impl WriteOptions {
    /// Writes only if this holds.
    pub fn condition(self, condition: Condition) -> Self {
        Self { condition, ..self }
    }

    /// As in [`PutOptions`](crate::PutOptions).
    pub fn idempotency_key(self, key: impl Into<String>) -> Self {
        Self { idempotency_key: Some(key.into()), ..self }
    }
}

/// The result of an increment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Incremented {
    /// The new number.
    pub value: i64,
    /// The key's new version.
    pub version: Version,
    /// As in [`Written`].
    pub replayed: bool,
}

impl Client {
    /// Adds to a number, which is stored as decimal text. An absent key counts as 0.
    ///
    /// # Errors
    /// As [`Client::put`]. A result outside the bounds is [`PreconditionFailed`](ringfort_types::Code::PreconditionFailed). Another
    /// value, or an overflow, is [`Conflict`](ringfort_types::Code::Conflict).
    pub async fn increment(
        &self,
        key: &Key,
        increment: Increment,
        options: &WriteOptions,
    ) -> Result<Incremented, Error> {
        let operation = increment.of(key.clone(), options.condition.clone());
        let OperationResult { done, replayed } = self.write(&operation, options).await?;
        let Done::Incremented { value, version } = done else {
            unreachable!("the request was an increment")
        };
        Ok(Incremented { value, version, replayed })
    }

    /// Sets the time to live of a key, or removes it with `None`. The version rises.
    ///
    /// # Errors
    /// As [`Client::put`]. An absent key is [`KeyNotFound`](ringfort_types::Code::KeyNotFound).
    pub async fn expire(
        &self,
        key: &Key,
        ttl: Option<Duration>,
        options: &WriteOptions,
    ) -> Result<Written, Error> {
        let (key, condition) = (key.clone(), options.condition.clone());
        self.write(&Operation::Expire { key, ttl, condition }, options).await.map(written)
    }

    /// Sets a key, and keeps its deadline. Without a condition, the key has to exist.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn put_keeping_ttl(
        &self,
        key: &Key,
        value: Bytes,
        options: &WriteOptions,
    ) -> Result<Written, Error> {
        let (key, condition) = (key.clone(), options.condition.clone());
        self.write(&Operation::PutKeepingTtl { key, value, condition }, options).await.map(written)
    }

    async fn write(
        &self,
        operation: &Operation,
        options: &WriteOptions,
    ) -> Result<OperationResult, Error> {
        self.requester().write(operation, &identity(options.idempotency_key.as_deref())).await
    }
}

fn written(OperationResult { done, replayed }: OperationResult) -> Written {
    let Done::Put(version) = done else { unreachable!("the answer is read as that of a put") };
    Written { version, replayed }
}
