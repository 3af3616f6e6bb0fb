//! The order and the limits of a page, and how the pages of different shards become one.

use std::cmp::{Ordering, Reverse};

use ringfort_request::{Item, List, Page};
use ringfort_types::Key;

/// A key that compares in the order of its listing.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Ranked {
    Ascending(Key),
    Descending(Reverse<Key>),
}

impl Ranked {
    pub(crate) fn key(&self) -> &Key {
        let (Self::Ascending(key) | Self::Descending(Reverse(key))) = self;
        key
    }
}

/// The limits and options that a listing sets for each of its pages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PageShape {
    limit: usize,
    bytes_max: usize,
    reverse: bool,
}

impl PageShape {
    pub(crate) fn of(list: &List) -> Self {
        Self { limit: list.limit, bytes_max: list.bytes_max, reverse: list.reverse }
    }

    pub(crate) fn bytes_max(self) -> usize {
        self.bytes_max
    }

    pub(crate) fn compare(self, one: &Key, other: &Key) -> Ordering {
        if self.reverse { other.cmp(one) } else { one.cmp(other) }
    }

    pub(crate) fn rank(self, key: Key) -> Ranked {
        if self.reverse { Ranked::Descending(Reverse(key)) } else { Ranked::Ascending(key) }
    }

    /// Merges pages of this shape. The result is as old as the oldest page.
    pub(crate) fn merge(self, pages: Vec<Page>) -> Page {
        let lasts = pages.iter().filter(|page| page.more).filter_map(|page| page.items.last());
        let more_behind = lasts.map(|item| item.key.clone()).min_by(|a, b| self.compare(a, b));
        let staleness_ms = pages.iter().filter_map(|page| page.staleness_ms).max();
        let mut items: Vec<Item> = pages.into_iter().flat_map(|page| page.items).collect();
        items.sort_by(|a, b| self.compare(&a.key, &b.key));
        // After the last key of a page that has more, that page's next key may be the first one.
        let known = more_behind.as_ref().map_or(items.len(), |last| {
            items.partition_point(|item| self.compare(&item.key, last).is_le())
        });
        let mut bytes = 0;
        let mut taken = 0;
        while taken < known.min(self.limit) && (taken == 0 || bytes < self.bytes_max) {
            bytes += items[taken].key.as_bytes().len() + items[taken].value.len();
            taken += 1;
        }
        let more = taken < items.len() || more_behind.is_some();
        items.truncate(taken);
        Page { items, more, staleness_ms }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ringfort_types::Version;

    use super::*;

    fn page(keys: &str, more: bool, staleness_ms: u64) -> Page {
        let item = |key| {
            let key = Key::new(vec![key]).unwrap();
            Item { key, version: Version(1), value: Bytes::new(), ttl_ms: None }
        };
        Page { items: keys.bytes().map(item).collect(), more, staleness_ms: Some(staleness_ms) }
    }

    #[test]
    fn a_merged_page_ends_with_the_shortest_incomplete_page() {
        let merge = |reverse, pages| PageShape { limit: 10, bytes_max: 1000, reverse }.merge(pages);
        let ascending = merge(false, vec![page("ac", true, 2), page("be", false, 1)]);
        assert_eq!(ascending, page("abc", true, 2), "d may follow c in the first");
        let descending = merge(true, vec![page("ec", true, 2), page("da", true, 1)]);
        assert_eq!(descending, page("edc", true, 2));
    }
}
