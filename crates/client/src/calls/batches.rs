//! Batches with every operation and condition.

use std::time::Duration;

use bytes::Bytes;
use ringfort_request::{Condition, Done, Found, Operation};
use ringfort_types::{Key, Refusal, Version};

use crate::calls::in_place::Increment;
use crate::calls::keys::identity;
use crate::client::Client;
use crate::error::Error;

/// One operation for [`Client::run_batch`] or a [`Txn`](crate::Txn). A write has at most one condition: the last one that was set.
/// A get has none.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct Op(pub(crate) Operation);

impl Op {
    /// Reads a key.
    pub fn get(key: Key) -> Self {
        Self(Operation::Get { key })
    }

    /// Sets a key. Without a time to live, it does not expire.
    pub fn put(key: Key, value: impl Into<Bytes>, ttl: Option<Duration>) -> Self {
        Self(Operation::Put { key, value: value.into(), ttl, condition: Condition::Always })
    }

    /// As [`Client::put_keeping_ttl`].
    pub fn put_keeping_ttl(key: Key, value: impl Into<Bytes>) -> Self {
        Self(Operation::PutKeepingTtl { key, value: value.into(), condition: Condition::Always })
    }

    /// Removes a key.
    pub fn delete(key: Key) -> Self {
        Self(Operation::Delete { key, condition: Condition::Always })
    }

    /// As [`Client::increment`].
    pub fn increment(key: Key, increment: Increment) -> Self {
        Self(increment.of(key, Condition::Always))
    }

    /// As [`Client::expire`].
    pub fn expire(key: Key, ttl: Option<Duration>) -> Self {
        Self(Operation::Expire { key, ttl, condition: Condition::Always })
    }

    /// As [`Client::publish`]. It takes no condition.
    pub fn publish(channel: Key, value: impl Into<Bytes>) -> Self {
        Self(Operation::Publish { key: channel, value: value.into() })
    }

    /// As [`MessageStream::append`](crate::MessageStream::append). It takes no condition.
    pub fn append(stream: Key, value: impl Into<Bytes>, ttl: Option<Duration>) -> Self {
        Self(Operation::Append { key: stream, value: value.into(), ttl, delay: None })
    }

    /// As [`MessageStream::append_delayed`](crate::MessageStream::append_delayed). It takes no condition.
    pub fn append_delayed(
        stream: Key,
        value: impl Into<Bytes>,
        delay: Duration,
        ttl: Option<Duration>,
    ) -> Self {
        let delay = (!delay.is_zero()).then(|| delay.max(Duration::from_millis(1)));
        Self(Operation::Append { key: stream, value: value.into(), ttl, delay })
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
        if let Some(condition) = self.0.condition_mut() {
            *condition = wanted;
        }
        self
    }
}

/// What an [`Op`] has done.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Effect {
    /// A get. `None` if the key is absent.
    Got(Option<Found>),
    /// A put, an expire or a publish, with the new version.
    Written(Version),
    /// A delete, with the shard's revision. `None` if the key was absent.
    Deleted(Option<Version>),
    /// An increment, with the new number and the new version.
    Incremented(i64, Version),
    /// An append, with the id of its message.
    Appended(u64),
}

impl Client {
    /// As [`Client::batch`], with every operation and condition.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn run_batch(
        &self,
        operations: &[Op],
        atomic: bool,
        idempotency_key: Option<&str>,
    ) -> Result<Vec<Result<Effect, Refusal>>, Error> {
        let operations: Vec<_> = operations.iter().map(|operation| operation.0.clone()).collect();
        let results =
            self.requester().batch(&operations, atomic, &identity(idempotency_key)).await?;
        Ok(results.into_iter().map(|result| Ok(effect_of(result?.done))).collect())
    }
}

pub(crate) fn effect_of(done: Done) -> Effect {
    match done {
        Done::Read(found) => Effect::Got(found),
        Done::Put(version) => Effect::Written(version),
        Done::Appended(id) => Effect::Appended(id),
        Done::Consumed(_) => unreachable!("no answer is read as this"),
        Done::Deleted(version) => Effect::Deleted(version),
        Done::Incremented { value, version } => Effect::Incremented(value, version),
    }
}
