//! Calls that read and write keys: get, put, delete, list, batch.

use std::time::Duration;

use bytes::Bytes;
use ringfort_request::{Condition, Consistency, Done, GetResult, Identity, Operation};
use ringfort_types::{Key, Refusal, Version};

use crate::calls::batch_error::{BatchError, complete};
use crate::calls::requests::Requester;
use crate::client::Client;
use crate::encoding::listing::{ListPage, ListQuery};
use crate::error::Error;

/// Options of a put.
#[derive(Clone, Debug, Default)]
pub struct PutOptions {
    /// The time to live, in whole milliseconds, at least 1. `None` removes an earlier one.
    pub ttl: Option<Duration>,
    /// The condition of the write.
    pub condition: Condition,
    /// Makes the write safe to retry: it is applied at most once. 1 to 64 visible ASCII characters. See [`random_idempotency_key`].
    pub idempotency_key: Option<String>,
}

/// Options of a delete.
#[derive(Clone, Debug, Default)]
pub struct DeleteOptions {
    /// The condition of the write.
    pub condition: Condition,
    /// As in [`PutOptions`].
    pub idempotency_key: Option<String>,
}

/// The result of a put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// The key's new version.
    pub version: Version,
    /// An earlier request with the same idempotency key wrote the value, and this is its remembered result.
    pub replayed: bool,
}

/// The result of a delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deleted {
    /// The shard's revision at the delete. `None` if the key was absent.
    pub version: Option<Version>,
    /// As in [`Written`].
    pub replayed: bool,
}

/// The result of one operation of a batch.
pub type BatchResult = Result<Done, Refusal>;

/// Returns a new idempotency key: 128 random bits as 32 hexadecimal digits. `None` if the system provides no random bits.
#[must_use]
pub fn random_idempotency_key() -> Option<String> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).ok()?;
    Some(format!("{:032x}", u128::from_be_bytes(bytes)))
}

impl Client {
    /// Reads a key.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn get(&self, key: &Key, consistency: Consistency) -> Result<GetResult, Error> {
        self.requester().get(key, consistency).await
    }

    /// Reads a key from the nearest replica whose state is at most this old. The time is at least 1 ms.
    ///
    /// # Errors
    /// See [`Error`]. If no replica is that recent, the call is refused with [`Unavailable`](ringfort_types::Code::Unavailable).
    pub async fn get_within(&self, key: &Key, max_staleness: Duration) -> Result<GetResult, Error> {
        self.requester_within(Some(max_staleness)).get(key, Consistency::Stale).await
    }

    /// The same for one page of a listing, whatever the consistency of the query is.
    ///
    /// # Errors
    /// As [`Client::get_within`].
    pub async fn list_within(
        &self,
        query: &ListQuery,
        max_staleness: Duration,
    ) -> Result<ListPage, Error> {
        let query = ListQuery { consistency: Consistency::Stale, ..query.clone() };
        Ok(self.requester_within(Some(max_staleness)).list(&query, false).await?.0)
    }

    pub(crate) fn requester_within(&self, max_staleness: Option<Duration>) -> Requester<'_> {
        let requester = self.requester();
        Requester { envelope: requester.envelope.with_max_staleness(max_staleness), ..requester }
    }

    /// Sets a key.
    ///
    /// # Errors
    /// See [`Error`]. If the condition does not hold, the call is refused with
    /// [`PreconditionFailed`](ringfort_types::Code::PreconditionFailed).
    pub async fn put(
        &self,
        key: &Key,
        value: Bytes,
        options: &PutOptions,
    ) -> Result<Written, Error> {
        let (key, ttl, condition) = (key.clone(), options.ttl, options.condition.clone());
        let identity = identity(options.idempotency_key.as_deref());
        let result = self
            .requester()
            .write(&Operation::Put { key, value, ttl, condition }, &identity)
            .await?;
        let Done::Put(version) = result.done else { unreachable!("the request was a put") };
        Ok(Written { version, replayed: result.replayed })
    }

    /// Removes a key.
    ///
    /// # Errors
    /// As [`Client::put`]. An absent key is not an error.
    pub async fn delete(&self, key: &Key, options: &DeleteOptions) -> Result<Deleted, Error> {
        let delete = Operation::Delete { key: key.clone(), condition: options.condition.clone() };
        let identity = identity(options.idempotency_key.as_deref());
        let result = self.requester().write(&delete, &identity).await?;
        let Done::Deleted(version) = result.done else { unreachable!("the request was a delete") };
        Ok(Deleted { version, replayed: result.replayed })
    }

    /// Returns one page of a listing.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn list(&self, query: &ListQuery) -> Result<ListPage, Error> {
        Ok(self.requester().list(query, false).await?.0)
    }

    /// Executes several operations and returns their results in order. A result is an `Err` only if its condition did not hold.
    ///
    /// If the batch is not atomic, an idempotency key covers only its writes. A retry executes the reads again, so they can return values that
    /// later operations of the same batch wrote.
    ///
    /// # Errors
    /// See [`BatchError`]. An operation of a batch only supports conditions on one version, on the value, or on whether the key exists.
    pub async fn batch(
        &self,
        operations: &[Operation],
        atomic: bool,
        idempotency_key: Option<&str>,
    ) -> Result<Vec<BatchResult>, BatchError<Done>> {
        let results =
            self.requester().batch(operations, atomic, &identity(idempotency_key)).await?;
        complete(operations, results.into_iter().map(|result| Ok(result?.done)).collect(), 0)
    }
}

pub(crate) fn identity(idempotency_key: Option<&str>) -> Identity {
    idempotency_key.map_or(Identity::None, |key| Identity::IdempotencyKey(key.to_owned().into()))
}
