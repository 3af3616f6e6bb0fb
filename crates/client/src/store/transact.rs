//! Functions that read before they write, and run again after a conflict.

use std::time::Duration;

use bytes::Bytes;
use ringfort_types::{Code, Outcome, Version};

use super::{Store, bytes_of, whole_ms};
use crate::calls::transaction::Conflicts;
use crate::{Error, Lock, Transaction};

/// A [`Transaction`] with strings as keys; see [`Store::transact`].
///
/// # Errors
/// A key is empty or too long. For reads, see also [`Error`].
#[derive(Clone)]
pub struct StoreTransaction<'a> {
    inner: Transaction<'a>,
    store: &'a Store,
}

/// What the function of [`Store::update`] does with the key. It is no `Option`, so that a value that is missing by accident deletes nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Update<V> {
    /// Sets the key to this value.
    Put(V),
    /// Deletes the key.
    Delete,
}

impl Store {
    /// Runs a function, and commits its writes if nothing that it has read has changed; see [`Client::transact`](crate::Client::transact).
    pub async fn transact<'a, T, E: From<Error>, F: Future<Output = Result<T, E>>>(
        &'a self,
        mut function: impl FnMut(StoreTransaction<'a>) -> F,
    ) -> Result<T, E> {
        self.client
            .transact(|transaction| function(StoreTransaction { inner: transaction, store: self }))
            .await
    }

    /// Changes a key as a function decides, and returns the new value, or `None` after a delete. The function gets `None` for an absent key.
    /// The time to live stays. If the key changes meanwhile, the function runs again, for up to 30 s.
    ///
    /// A function that returns an `Option` does not compile:
    ///
    /// ```compile_fail,E0308
    /// # async fn example(store: ringfort_client::Store) {
    /// store.update("order", |old| Ok::<_, ringfort_client::Error>(old.map(|_| "paid"))).await;
    /// # }
    /// ```
    pub async fn update<V: AsRef<[u8]>, E: From<Error>>(
        &self,
        key: impl AsRef<[u8]>,
        mut function: impl FnMut(Option<Bytes>) -> Result<Update<V>, E>,
    ) -> Result<Option<V>, E> {
        let (key, mut conflicts) = (key.as_ref(), Conflicts::new());
        loop {
            let not_applied = |error| Error { outcome: Some(Outcome::NotApplied), ..error };
            let old = self.get(key).await.map_err(not_applied)?;
            let version = old.as_ref().map_or(Version::ABSENT, |entry| entry.version);
            let new = match function(old.map(|entry| entry.value))? {
                Update::Put(value) => Some(value),
                Update::Delete => None,
            };
            let written = match &new {
                Some(value) => self.put(key, value).keep_ttl().if_version(version).await.map(drop),
                None if version == Version::ABSENT => Ok(()),
                None => self.delete(key).if_version(version).await.map(drop),
            };
            let Err(error) = written else { return Ok(new) };
            let is_conflict = (error.code(), error.outcome)
                == (Some(Code::PreconditionFailed), Some(Outcome::NotApplied));
            if !is_conflict {
                return Err(error.into());
            }
            conflicts.pause(error, key).await?;
        }
    }
}

impl StoreTransaction<'_> {
    /// The value of a key: the one that this transaction has written or read before, or else the present one.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Error> {
        self.inner.get(&self.store.key(key, false)?).await
    }

    /// Sets a key at the commit. It does not expire, also if it had a time to live.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<(), Error> {
        self.store.key(key, true).map(|key| self.inner.put(&key, bytes_of(value), None))
    }

    /// As [`Transaction::put_keeping_ttl`].
    pub fn put_keeping_ttl(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<(), Error> {
        self.store.key(key, true).map(|key| self.inner.put_keeping_ttl(&key, bytes_of(value)))
    }

    /// Sets a key with a time to live at the commit.
    pub fn put_with_ttl(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<(), Error> {
        self.store
            .key(key, true)
            .map(|key| self.inner.put(&key, bytes_of(value), Some(whole_ms(ttl))))
    }

    /// Removes a key at the commit.
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Result<(), Error> {
        self.store.key(key, true).map(|key| self.inner.delete(&key))
    }

    /// Sends a message to a channel at the commit.
    pub fn publish(&self, channel: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<(), Error> {
        self.store.key(channel, true).map(|channel| self.inner.publish(&channel, bytes_of(value)))
    }

    /// Adds a message to a stream at the commit.
    pub fn append(
        &self,
        stream: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Option<Duration>,
    ) -> Result<(), Error> {
        self.store
            .key(stream, true)
            .map(|stream| self.inner.append(&stream, bytes_of(value), ttl.map(whole_ms)))
    }

    /// Adds a message to a stream at the commit. No group receives the message before the delay has passed.
    pub fn append_delayed(
        &self,
        stream: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        delay: Duration,
        ttl: Option<Duration>,
    ) -> Result<(), Error> {
        let (stream, value) = (self.store.key(stream, true)?, bytes_of(value));
        self.inner.append_delayed(&stream, value, whole_ms(delay), ttl.map(whole_ms));
        Ok(())
    }

    /// As [`Transaction::require_lock`].
    pub fn require_lock(&self, lock: &Lock) {
        self.inner.require_lock(lock);
    }
}
