//! Listings that fetch their pages by themselves.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use ringfort_types::limits::LIST_LIMIT_MAX;
use ringfort_types::request::{Consistency, Found, Item};

use super::{Entry, Store};
use crate::{Error, ListQuery};

/// The keys of a range in byte order, with one page in memory. It is not a snapshot, but a key that exists throughout appears exactly once.
///
/// # Errors
/// See [`Error`]. After an error, the next call continues with the first key that was not returned.
#[must_use = "a listing sends no request until it is read"]
pub struct Listing<'a> {
    store: &'a Store,
    query: ListQuery,
    is_reversed: bool,
    max_staleness: Option<Duration>,
    page: std::vec::IntoIter<Entry>,
    has_more: bool,
}

/// One page of a listing; see [`Listing::page`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EntryPage {
    /// The keys of the page. Only the last page has fewer than the limit.
    pub items: Vec<Entry>,
    /// The cursor of the next page, which is safe in a URL. `None`: this page is the last one.
    pub next_cursor: Option<String>,
}

impl Store {
    /// Returns one page of the keys with a prefix; see [`Listing::page`].
    pub async fn scan_page(
        &self,
        prefix: impl AsRef<[u8]>,
        limit: usize,
        cursor: Option<&str>,
    ) -> Result<EntryPage, Error> {
        self.scan(prefix).page(limit, cursor).await
    }

    /// Lists the keys with a prefix. An empty one lists all keys.
    pub fn scan(&self, prefix: impl AsRef<[u8]>) -> Listing<'_> {
        // The key that is only the store's prefix does not belong to the store.
        let start = if self.prefix.is_empty() { Bytes::new() } else { self.prefixed([0]) };
        let query = ListQuery {
            prefix: self.prefixed(prefix),
            start,
            limit: Some(1000),
            ..ListQuery::default()
        };
        Listing {
            store: self,
            query,
            is_reversed: false,
            max_staleness: None,
            page: Vec::new().into_iter(),
            has_more: true,
        }
    }
}

impl Listing<'_> {
    /// Only the keys from this one on.
    pub fn start(mut self, start: impl AsRef<[u8]>) -> Self {
        if !start.as_ref().is_empty() || self.store.prefix.is_empty() {
            self.query.start = self.store.prefixed(start);
        }
        self
    }

    /// Only the keys before this one.
    pub fn end(mut self, end: impl AsRef<[u8]>) -> Self {
        let is_empty = end.as_ref().is_empty();
        self.query.end = Some(if is_empty { Bytes::new() } else { self.store.prefixed(end) });
        self
    }

    /// Begins with the last key.
    pub fn reverse(self) -> Self {
        Self { is_reversed: true, ..self }
    }

    /// Leaves out the values.
    pub fn keys_only(mut self) -> Self {
        self.query.keys_only = true;
        self
    }

    /// Allows any replicas to answer, with keys that may be outdated.
    pub fn stale(mut self) -> Self {
        self.query.consistency = Consistency::Stale;
        self
    }

    /// The same for replicas that are at most this far behind. Without them, a page is refused as `unavailable`.
    pub fn max_staleness(self, limit: Duration) -> Self {
        Self { max_staleness: Some(limit), ..self.stale() }
    }

    /// The most keys of one request, 1 to 10,000. Default: 1,000.
    pub fn page_size(mut self, keys: usize) -> Self {
        self.query.limit = Some(keys);
        self
    }

    /// The next key. `None`: there is no further one.
    pub async fn next(&mut self) -> Result<Option<Entry>, Error> {
        while self.page.len() == 0 && self.has_more {
            let page = self.fetch().await?;
            self.has_more = page.next_cursor.is_some();
            (self.page, self.query.cursor) = (page.items.into_iter(), page.next_cursor);
        }
        Ok(self.page.next())
    }

    /// Returns up to `limit` keys, and the cursor from which a later listing with the same options continues. That suits the pages of a web API.
    pub async fn page(mut self, limit: usize, cursor: Option<&str>) -> Result<EntryPage, Error> {
        if limit == 0 {
            return Err(Error::invalid("the limit of a page must be at least 1", false));
        }
        // A server ends its pages early if values are large, so its cursors do not fit these pages. This cursor is the last key.
        let last = cursor
            .filter(|cursor| !cursor.is_empty())
            .map(|cursor| URL_SAFE_NO_PAD.decode(cursor))
            .transpose();
        let last = last.map_err(|_| Error::invalid("the cursor is not that of a page", false))?;
        if let Some(last) = &last {
            let (last, query) = (self.store.prefixed(last), &mut self.query);
            match self.is_reversed {
                true => {
                    let end = query.end.take().filter(|end| !end.is_empty());
                    query.end = end.into_iter().chain([last]).min();
                }
                false => query.start = last.max(query.start.clone()),
            }
        }
        // The two further keys are the last one of the page before, and the one that shows whether a page follows.
        self.query.limit = Some(limit.saturating_add(2).min(LIST_LIMIT_MAX));
        let mut items: Vec<Entry> = Vec::new();
        while let Some(entry) = self.next().await? {
            if items.len() == limit {
                let next_cursor = items.last().map(|last| URL_SAFE_NO_PAD.encode(&last.key));
                return Ok(EntryPage { items, next_cursor });
            }
            if last.as_deref() != Some(&entry.key[..]) {
                items.push(entry);
            }
        }
        Ok(EntryPage { items, next_cursor: None })
    }

    /// All further keys, in memory.
    pub async fn all(mut self) -> Result<Vec<Entry>, Error> {
        let mut entries = Vec::new();
        while let Some(entry) = self.next().await? {
            entries.push(entry);
        }
        Ok(entries)
    }

    /// Counts the keys of the whole range, without fetching them.
    pub async fn count(self) -> Result<u64, Error> {
        self.store.client.count_within(&self.query, self.max_staleness).await
    }

    async fn fetch(&self) -> Result<EntryPage, Error> {
        let requester = self.store.client.requester_within(self.max_staleness);
        let (page, _) = requester.list(&self.query, self.is_reversed).await?;
        let items = page.items.into_iter().filter_map(|Item { key, value, version, ttl_ms }| {
            self.store.entry(&key, Found { version, value, ttl_ms })
        });
        Ok(EntryPage { items: items.collect(), next_cursor: page.next_cursor })
    }
}
