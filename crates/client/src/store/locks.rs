//! Locks, and elections: locks whose holder has a value for others.

use std::time::Duration;

use bytes::Bytes;
use ringfort_types::Key;

use super::{Pending, Store, bytes_of};
use crate::calls::lock::candidate_of;
use crate::{Error, Lock, LockError, LockOptions};

/// Waits for a lock when it is awaited; see [`Client::lock`](crate::Client::lock).
#[must_use = "it does nothing until it is awaited"]
pub struct LockRequest<'a> {
    store: &'a Store,
    key: Result<Key, Error>,
    candidate: Option<Bytes>,
    options: LockOptions,
}

impl Store {
    /// Waits for a lock, and renews it in the background.
    pub fn lock(&self, key: impl AsRef<[u8]>) -> LockRequest<'_> {
        LockRequest {
            store: self,
            key: self.key(key, false),
            candidate: None,
            options: LockOptions::default(),
        }
    }

    /// Waits to become the leader. While the lock is held, [`Store::leader`] returns this value, such as an address.
    pub fn elect(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> LockRequest<'_> {
        LockRequest { candidate: Some(bytes_of(value)), ..self.lock(key) }
    }

    /// The value of the present leader. It is empty if the holder has none.
    pub async fn leader(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Error> {
        Ok(self.get(key).await?.map(|entry| candidate_of(&entry.value)))
    }
}

impl LockRequest<'_> {
    /// As [`LockOptions::ttl`].
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { options: self.options.ttl(ttl), ..self }
    }

    /// How long to wait for a lock that is held. Zero: not at all. Default: without a limit.
    pub fn wait(self, wait: Duration) -> Self {
        Self { options: self.options.wait(Some(wait)), ..self }
    }
}

impl<'a> IntoFuture for LockRequest<'a> {
    type Output = Result<Lock, LockError>;
    type IntoFuture = Pending<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            self.store.client.lock_as(&self.key?, self.candidate, self.options).await
        })
    }
}
