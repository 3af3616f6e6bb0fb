//! Streaming scans: the items of a listing, with one page in memory.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_core::Stream;
use ringfort_types::request::Item;

use crate::client::Client;
use crate::encoding::listing::{ListPage, ListQuery};
use crate::error::Error;

/// The default number of items on a page. A page also ends at 4 MiB.
const PAGE_ITEMS: usize = 1000;

type Fetch<'a> = Pin<Box<dyn Future<Output = Result<ListPage, Error>> + Send + 'a>>;

/// The items of a listing in byte order of their keys; see [`Client::scan`]. It is also a [`Stream`].
#[must_use = "a scan sends no request until it is read"]
pub struct Scan<'a> {
    client: &'a Client,
    /// The query for the next page.
    query: ListQuery,
    items: std::vec::IntoIter<Item>,
    fetch: Option<Fetch<'a>>,
    has_more: bool,
    has_failed: bool,
}

impl Client {
    /// Lists all keys of a query. Its `limit` is the size of the pages, each of which has its own timeout and retries. A scan is not a
    /// snapshot, but a key that exists throughout appears exactly once.
    pub fn scan(&self, mut query: ListQuery) -> Scan<'_> {
        // A cursor is valid only with the limit of its first page.
        if query.cursor.is_none() {
            query.limit.get_or_insert(PAGE_ITEMS);
        }
        let items = Vec::new().into_iter();
        Scan { client: self, query, items, fetch: None, has_more: true, has_failed: false }
    }
}

impl Scan<'_> {
    /// Returns the next item. The scan ends after the last item or an error. No item is lost if the future is dropped.
    pub async fn next(&mut self) -> Option<Result<Item, Error>> {
        std::future::poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// Continues after an error, with the first item that was not returned.
    pub fn resume(&mut self) {
        self.has_failed = false;
    }
}

impl Stream for Scan<'_> {
    type Item = Result<Item, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let scan = self.get_mut();
        while scan.items.len() == 0 && scan.has_more && !scan.has_failed {
            let fetch = scan.fetch.get_or_insert_with(|| {
                let (client, query) = (scan.client, scan.query.clone());
                Box::pin(async move { client.list(&query).await })
            });
            let page = ready!(fetch.as_mut().poll(context));
            (scan.fetch, scan.has_failed) = (None, page.is_err());
            let page = page?;
            scan.has_more = page.next_cursor.is_some();
            (scan.items, scan.query.cursor) = (page.items.into_iter(), page.next_cursor);
        }
        Poll::Ready(scan.items.next().map(Ok))
    }
}
