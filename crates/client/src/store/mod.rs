//! The interface for applications: a [`Client`] with strings as keys, and options as methods.

mod config;
mod entry;
mod kept;
mod listing;
mod locks;
mod many;
mod request;
mod transact;
mod url;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_types::Key;
use ringfort_types::request::Found;

pub use self::config::Config;
pub use self::entry::Entry;
pub use self::kept::KeptKey;
pub use self::listing::{EntryPage, Listing};
pub use self::locks::LockRequest;
pub use self::request::{Request, kind};
pub use self::transact::{StoreTransaction, Update};
pub use self::url::Url;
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
pub struct Store {
    client: Arc<Client>,
    /// Precedes each key and name on the server.
    prefix: Bytes,
}

impl Store {
    /// The client below it, which also administers the cluster.
    #[must_use]
    pub fn client(&self) -> &Arc<Client> {
        &self.client
    }

    /// A store with the same connections, which puts a prefix before each key and before the names of channels, streams and locks. Results
    /// leave the prefix out, and listings and watches stay inside it. [`Store::client`] has no prefix.
    #[must_use]
    pub fn with_prefix(&self, prefix: impl AsRef<[u8]>) -> Self {
        Self { client: Arc::clone(&self.client), prefix: self.prefixed(prefix) }
    }

    /// As [`Client::ping`].
    pub async fn ping(&self) -> Result<(), Error> {
        self.client.ping().await
    }

    /// Deletes all keys with a prefix that is not empty, and returns their number. It is not atomic.
    pub async fn delete_prefix(&self, prefix: impl AsRef<[u8]>) -> Result<u64, Error> {
        if prefix.as_ref().is_empty() {
            return Err(Error::invalid("the prefix is empty, so it would delete all keys", true));
        }
        self.client.delete_range(&RangeDelete::prefix(self.prefixed(prefix))).await
    }

    /// Watches all keys with a prefix, from now on.
    pub async fn watch_prefix(&self, prefix: impl AsRef<[u8]>) -> Result<Watch<'_>, Error> {
        self.watch(WatchOptions::prefix(bytes_of(prefix))).await
    }

    /// Watches one key, from now on.
    pub async fn watch_key(&self, key: impl AsRef<[u8]>) -> Result<Watch<'_>, Error> {
        self.watch(WatchOptions::key(&key_of(key, false)?)).await
    }

    /// Listens to a channel, from now on.
    pub async fn subscribe(&self, channel: impl AsRef<[u8]>) -> Result<Watch<'_>, Error> {
        self.watch(WatchOptions::channel(&key_of(channel, false)?)).await
    }

    /// Watches with further options, such as the existing keys or a token.
    pub async fn watch(&self, options: WatchOptions) -> Result<Watch<'_>, Error> {
        self.client.watch(options.below(&self.prefix)).await
    }

    /// As [`Client::local_copy`].
    pub async fn local_copy(&self, prefix: impl AsRef<[u8]>) -> Result<LocalCopy, Error> {
        let keys = WatchOptions::prefix(bytes_of(prefix)).below(&self.prefix);
        self.client.local_copy_of(keys, None).await
    }

    /// As [`Store::local_copy`], with a function that gets the key and the new value of each later change, or no value if the key is gone.
    ///
    /// The function runs in the copy's task after the copy has changed, so it must not block. After an outage, it gets the differences.
    pub async fn local_copy_with(
        &self,
        prefix: impl AsRef<[u8]>,
        on_change: impl FnMut(&[u8], Option<&[u8]>) + Send + 'static,
    ) -> Result<LocalCopy, Error> {
        let keys = WatchOptions::prefix(bytes_of(prefix)).below(&self.prefix);
        self.client.local_copy_of(keys, Some(Box::new(on_change))).await
    }

    /// The stream with this name, to read or [consume](MessageStream::consume) it.
    pub fn stream(&self, name: impl AsRef<[u8]>) -> Result<MessageStream<'_>, Error> {
        Ok(self.client.stream(&self.key(name, false)?))
    }

    /// All streams whose names have a prefix, in the order of their names.
    pub async fn streams(&self, prefix: impl AsRef<[u8]>) -> Result<Vec<ListedStream>, Error> {
        let (prefix, mut streams, mut cursor) = (self.prefixed(prefix), Vec::new(), None);
        loop {
            let page = self.client.list_streams(&prefix, cursor.as_deref()).await?;
            streams.extend(page.streams.into_iter().filter_map(|stream| {
                Some(ListedStream { name: self.unprefixed(&stream.name)?, ..stream })
            }));
            cursor = page.next_cursor;
            if cursor.is_none() {
                return Ok(streams);
            }
        }
    }

    /// The key on the server.
    fn key(&self, key: impl AsRef<[u8]>, is_write: bool) -> Result<Key, Error> {
        // An empty key is refused also with a prefix.
        let bytes = if key.as_ref().is_empty() { Bytes::new() } else { self.prefixed(key) };
        Key::new(bytes).map_err(|error| Error::invalid(error.to_string(), is_write))
    }

    fn prefixed(&self, bytes: impl AsRef<[u8]>) -> Bytes {
        [&self.prefix[..], bytes.as_ref()].concat().into()
    }

    /// The key as the caller knows it. `None`: it is only the prefix.
    fn unprefixed(&self, key: &Bytes) -> Option<Bytes> {
        (key.len() > self.prefix.len()).then(|| key.slice(self.prefix.len()..))
    }

    /// `None`: the key is only the prefix.
    fn entry(&self, key: &Key, Found { version, value, ttl_ms }: Found) -> Option<Entry> {
        let (key, ttl) = (self.unprefixed(&key.to_bytes())?, ttl_ms.map(Duration::from_millis));
        Some(Entry { key, value, version, ttl })
    }

    /// Adds a key to the message of an error.
    fn name_key(&self, error: Error, key: &Key) -> Error {
        error.about(&self.unprefixed(&key.to_bytes()).unwrap_or_default())
    }
}

impl From<Client> for Store {
    fn from(client: Client) -> Self {
        Self { client: Arc::new(client), prefix: Bytes::new() }
    }
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Store").field(&self.client.endpoints().collect::<Vec<_>>()).finish()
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
