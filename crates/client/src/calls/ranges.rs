//! Counts, and listings in reverse or with a delimiter.

use std::time::Duration;

use bytes::Bytes;
use ringfort_types::request::Item;
use serde::Deserialize;

use crate::client::Client;
use crate::encoding::list_wire::Form;
use crate::encoding::listing::{ListPage, ListQuery};
use crate::encoding::wire::{self, ItemAnswer, PageAnswer};
use crate::error::Error;

/// One page of a listing with a delimiter.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct FolderPage {
    /// The keys without the delimiter behind the prefix, in the order of the listing.
    pub items: Vec<Item>,
    /// The beginnings of the other keys up to the delimiter, in the order of the listing.
    pub prefixes: Vec<Bytes>,
    /// The cursor of the next page. `None`: this is the last page.
    pub next_cursor: Option<String>,
}

#[derive(Deserialize)]
struct CountAnswer {
    count: u64,
    next_cursor: Option<String>,
}

impl Client {
    /// Returns one page of a listing in which the keys of a folder appear as one prefix. An empty delimiter is none.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn list_folder(
        &self,
        query: &ListQuery,
        delimiter: &[u8],
    ) -> Result<FolderPage, Error> {
        let form = Form { delimiter, reverse: false };
        let page = self.requester().read_range("/v1/kv", query, form, folder_page).await?;
        Ok(page.unwrap_or_default())
    }

    /// As [`Client::list`], in descending order. The bounds keep their meaning.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn list_reverse(&self, query: &ListQuery) -> Result<ListPage, Error> {
        Ok(self.requester().list(query, true).await?.0)
    }

    /// As [`Client::list_folder`], in descending order.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn list_folder_reverse(
        &self,
        query: &ListQuery,
        delimiter: &[u8],
    ) -> Result<FolderPage, Error> {
        let form = Form { delimiter, reverse: true };
        let page = self.requester().read_range("/v1/kv", query, form, folder_page).await?;
        let mut page = page.unwrap_or_default();
        page.prefixes.reverse();
        Ok(page)
    }

    /// Counts the keys within the query's `prefix`, `start` and `end`. It is not a snapshot. The timeout applies to each request, which
    /// counts up to 100,000 keys.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn count(&self, query: &ListQuery) -> Result<u64, Error> {
        self.count_within(query, None).await
    }

    pub(crate) async fn count_within(
        &self,
        query: &ListQuery,
        max_staleness: Option<Duration>,
    ) -> Result<u64, Error> {
        let mut query = ListQuery { limit: None, cursor: None, keys_only: false, ..query.clone() };
        let mut sum: u64 = 0;
        loop {
            let requester = self.requester_within(max_staleness);
            let part = requester.read_range("/v1/count", &query, Form::default(), Ok).await?;
            let Some(CountAnswer { count, next_cursor }) = part else { return Ok(0) };
            (sum, query.cursor) = (sum.saturating_add(count), next_cursor);
            if query.cursor.is_none() {
                return Ok(sum);
            }
        }
    }
}

fn folder_page(answer: PageAnswer) -> Result<FolderPage, String> {
    let PageAnswer { items, prefixes, prefixes_b64, next_cursor } = answer;
    let mut prefixes: Vec<_> = prefixes.into_iter().map(Bytes::from).collect();
    for encoded in prefixes_b64 {
        prefixes.extend(wire::bytes_of(None, Some(&encoded))?);
    }
    prefixes.sort();
    let items = items.into_iter().map(ItemAnswer::into_item).collect::<Result<_, _>>()?;
    Ok(FolderPage { items, prefixes, next_cursor })
}
