//! The listings of a gateway. HTTP has neither a key to continue after nor a limit of bytes, so both are expressed otherwise.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use ringfort_request::{List, Page, successor};
use ringfort_types::limits::LIST_PAGE_BYTES_MAX;
use ringfort_types::{Code, Key, Refusal};

use crate::encoding::listing::{ListPage, ListQuery};

/// The maximum number of listings whose sizes are remembered.
const HINTS_MAX: usize = 256;

/// The last keys of recent small pages, each with the number of items that should fill the next one. Without this, a node would send a
/// full page each time, and most of it would be discarded.
#[derive(Default)]
pub(crate) struct Pages(Mutex<VecDeque<(Key, usize)>>);

impl Pages {
    /// The query for a page.
    pub(crate) fn query(&self, list: &List) -> Result<ListQuery, Refusal> {
        if list.of_streams {
            let detail = "a gateway lists only keys: use Client::list_streams for streams";
            return Err(Refusal::new(Code::InvalidArgument, detail));
        }
        let (start, end) = (list.start.clone(), list.end.clone());
        let (start, end) = match &list.after {
            None => (start, end),
            Some(after) if list.reverse => (start, end.into_iter().chain([after.to_bytes()]).min()),
            Some(after) => match successor(after) {
                Some(next) => (next.max(start), end),
                None => (Bytes::new(), Some(Bytes::new())),
            },
        };
        Ok(ListQuery {
            prefix: list.prefix.clone(),
            start,
            end,
            limit: Some(self.take_hint(list).map_or(list.limit, |hint| hint.min(list.limit))),
            cursor: None,
            keys_only: list.keys_only,
            consistency: list.consistency,
        })
    }

    /// Cuts a node's page to the size that the listing asks for.
    pub(crate) fn cut(&self, list: &List, page: ListPage, staleness_ms: Option<u64>) -> Page {
        let (received, mut items, mut bytes) = (page.items.len(), page.items, 0);
        items.retain(|item| {
            let has_room = bytes < list.bytes_max.max(1);
            bytes += item.key.as_bytes().len() + item.value.len();
            has_room
        });
        let more = page.next_cursor.is_some() || items.len() < received;
        if let Some(last) = items.last().filter(|_| more && is_small(list)) {
            let mut hints = self.lock();
            hints.push_front((last.key.clone(), list.bytes_max / (bytes / received) + 1));
            hints.truncate(HINTS_MAX);
        }
        Page { items, more, staleness_ms }
    }

    fn take_hint(&self, list: &List) -> Option<usize> {
        let after = list.after.as_ref().filter(|_| is_small(list))?;
        let mut hints = self.lock();
        let index = hints.iter().position(|(last, _)| last == after)?;
        Some(hints.remove(index)?.1)
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(Key, usize)>> {
        // A wrong hint is harmless, so a poisoned lock is usable.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_small(list: &List) -> bool {
    list.bytes_max < LIST_PAGE_BYTES_MAX
}
