//! A key that exists for as long as its process runs, for service registries.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_types::Code;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinHandle;

use super::{Store, bytes_of};
use crate::{Error, clock};

const TTL_MIN: Duration = Duration::from_secs(1);
/// The longest pause after a failed renewal.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);

/// See [`Store::keep_alive`]. Dropping it ends the renewal, and leaves the key to expire; [`KeptKey::close`] deletes the key at once.
#[must_use = "a key that is dropped is no longer renewed"]
pub struct KeptKey {
    registration: Arc<Registration>,
    error: watch::Receiver<Option<Arc<Error>>>,
    renewal: JoinHandle<()>,
}

struct Registration {
    store: Store,
    key: Bytes,
    value: Bytes,
    ttl: Duration,
    /// It is locked during a renewal, so that no put follows the delete.
    is_closed: Mutex<bool>,
}

impl Store {
    /// Sets a key with a time to live of at least 1 s, and renews it in a task of the current runtime.
    ///
    /// If the key has expired in an outage or was deleted, the task puts it again. While another client's value is in the key, the task leaves
    /// the key alone. This needs `read` and `write` on the key.
    pub async fn keep_alive(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<KeptKey, Error> {
        let (key, value) = (bytes_of(key), bytes_of(value));
        if ttl < TTL_MIN {
            let detail = "the time to live of a key that is kept alive must be at least 1s";
            return Err(Error::invalid(detail, true).about(&key));
        }
        self.put(&key, &value).ttl(ttl).await?;
        let (store, is_closed) = (self.clone(), Mutex::new(false));
        let registration = Arc::new(Registration { store, key, value, ttl, is_closed });
        let (errors, error) = watch::channel(None);
        let renewal = tokio::spawn(Arc::clone(&registration).keep(errors));
        Ok(KeptKey { registration, error, renewal })
    }
}

impl KeptKey {
    /// Why the latest renewal has failed. `None`: it has succeeded. The first of a series of failures is also logged with the crate `tracing`.
    #[must_use]
    pub fn error(&self) -> Option<Arc<Error>> {
        self.error.borrow().clone()
    }

    /// Ends the renewal, and deletes the key if it still has this value.
    ///
    /// # Errors
    /// See [`Error`]. You can repeat the call, or leave the key to expire.
    pub async fn close(&self) -> Result<(), Error> {
        let Registration { store, key, value, is_closed, .. } = &*self.registration;
        *is_closed.lock().await = true;
        match store.delete(key).if_value(value).await {
            Err(error) if !is_other_value(&error) => Err(error),
            _ => Ok(()),
        }
    }
}

impl Drop for KeptKey {
    fn drop(&mut self) {
        self.renewal.abort();
    }
}

impl Registration {
    async fn keep(self: Arc<Self>, errors: watch::Sender<Option<Arc<Error>>>) {
        let mut pause = self.ttl / 3;
        loop {
            clock::sleep(pause).await;
            let is_closed = self.is_closed.lock().await;
            if *is_closed {
                return;
            }
            let error = self.renew().await.err().map(Arc::new);
            let is_passing = error.as_ref().is_some_and(|error| error.is_transient());
            pause = match is_passing {
                true => clock::jittered(RETRY_PAUSE_MAX.min(self.ttl / 10)),
                false => self.ttl / 3,
            };
            if let (None, Some(error)) = (errors.send_replace(error.clone()), error) {
                tracing::warn!(key = %self.key.escape_ascii(), "a key that is kept alive was not renewed: {error}");
            }
        }
    }

    async fn renew(&self) -> Result<(), Error> {
        let Self { store, key, value, ttl, .. } = self;
        match store.expire(key, *ttl).if_value(value).await {
            Err(error) if is_other_value(&error) => {}
            renewed => return renewed.map(drop),
        }
        store.put(key, value).ttl(*ttl).if_absent().await.map(drop)
    }
}

/// Whether the key is absent, or has another value than the condition required.
fn is_other_value(error: &Error) -> bool {
    matches!(error.code(), Some(Code::PreconditionFailed | Code::KeyNotFound))
}
