//! The interface for applications: a [`Client`] with strings as keys, and options as methods.

mod config;
mod entry;
mod listing;
mod locks;
mod request;
mod transact;
mod url;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_types::Key;

pub use self::config::Config;
pub use self::entry::Entry;
pub use self::listing::Listing;
pub use self::locks::LockRequest;
pub use self::request::{Request, kind};
pub use self::transact::StoreTransaction;
use crate::{
    Client, Error, ListedStream, LocalCopy, MessageStream, RangeDelete, Watch, WatchOptions,
};

/// The future of a builder that is awaited.
type Pending<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A client for applications. Keys and values are strings or bytes. Clones share their connections.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use ringfort_client::Store;
///
/// let store = Store::from_url("http://127.0.0.1:7400")?;
/// let version = store.put("greeting", "hello").await?;
/// store.put("greeting", "good morning").if_version(version).await?;
/// # Ok(()) }
/// ```
///
/// # Errors
/// See [`Error`].
#[derive(Clone)]
pub struct Store(Arc<Client>);

impl Store {
    /// The client below it, which also administers the cluster.
    #[must_use]
    pub fn client(&self) -> &Arc<Client> {
        &self.0
    }

    /// Deletes all keys with a prefix that is not empty, and returns their number. It is not atomic.
    pub async fn delete_prefix(&self, prefix: impl AsRef<[u8]>) -> Result<u64, Error> {
        if prefix.as_ref().is_empty() {
            return Err(Error::invalid("the prefix is empty, so it would delete all keys", true));
        }
        self.0.delete_range(&RangeDelete::prefix(bytes_of(prefix))).await
    }

    /// Watches all keys with a prefix, from now on.
    pub async fn watch_prefix(&self, prefix: impl AsRef<[u8]>) -> Result<Watch<'_>, Error> {
        self.0.watch(WatchOptions::prefix(bytes_of(prefix))).await
    }

    /// Watches one key, from now on.
    pub async fn watch_key(&self, key: impl AsRef<[u8]>) -> Result<Watch<'_>, Error> {
        self.0.watch(WatchOptions::key(&key_of(key, false)?)).await
    }

    /// Listens to a channel, from now on.
    pub async fn subscribe(&self, channel: impl AsRef<[u8]>) -> Result<Watch<'_>, Error> {
        self.0.watch(WatchOptions::channel(&key_of(channel, false)?)).await
    }

    /// Watches with further options, such as the existing keys or a token.
    pub async fn watch(&self, options: WatchOptions) -> Result<Watch<'_>, Error> {
        self.0.watch(options).await
    }

    /// As [`Client::local_copy`].
    pub async fn local_copy(&self, prefix: impl AsRef<[u8]>) -> Result<LocalCopy, Error> {
        self.0.local_copy(bytes_of(prefix)).await
    }

    /// The stream with this name, to read or [consume](MessageStream::consume) it.
    pub fn stream(&self, name: impl AsRef<[u8]>) -> Result<MessageStream<'_>, Error> {
        Ok(self.0.stream(&key_of(name, false)?))
    }

    /// All streams whose names have a prefix, in the order of their names.
    pub async fn streams(&self, prefix: impl AsRef<[u8]>) -> Result<Vec<ListedStream>, Error> {
        let (prefix, mut streams, mut cursor) = (bytes_of(prefix), Vec::new(), None);
        loop {
            let page = self.0.list_streams(&prefix, cursor.as_deref()).await?;
            streams.extend(page.streams);
            cursor = page.next_cursor;
            if cursor.is_none() {
                return Ok(streams);
            }
        }
    }
}

impl From<Client> for Store {
    fn from(client: Client) -> Self {
        Self(Arc::new(client))
    }
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Store").field(&self.0.endpoints().collect::<Vec<_>>()).finish()
    }
}

fn bytes_of(bytes: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(bytes.as_ref())
}

fn key_of(key: impl AsRef<[u8]>, is_write: bool) -> Result<Key, Error> {
    Key::new(bytes_of(key)).map_err(|error| Error::invalid(error.to_string(), is_write))
}

/// A time to live, rounded up to the milliseconds in which it is sent.
fn whole_ms(ttl: Duration) -> Duration {
    Duration::from_millis(u64::try_from(ttl.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX))
}
