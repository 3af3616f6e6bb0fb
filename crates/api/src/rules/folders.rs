//! One page of a listing with a delimiter, put together from plain listings.
//!
//! A *folder* is the beginning of a key up to the first delimiter behind the prefix. When a plain listing ends inside of one, the next
//! begins behind it. Each asks for about as many keys as were of use in the one before, so the cost follows the answer.

use bytes::Bytes;
use ringfort_request::{Item, List, Page, end_of_prefix};
use ringfort_types::Key;
use ringfort_types::limits::LIST_LIMIT_MAX;

/// What a step may read for each entry that the one before has found.
const KEYS_PER_ENTRY: usize = 64;
const BYTES_PER_ENTRY: usize = 64 << 10;
/// The first step counts as if so many had been found.
const FIRST_ENTRIES: usize = 4;

/// The answer.
#[derive(Debug, Default)]
pub(crate) struct FolderPage {
    pub(crate) items: Vec<Item>,
    pub(crate) folders: Vec<Key>,
    /// The last item or folder, if more may follow.
    pub(crate) next_after: Option<Key>,
    pub(crate) staleness_ms: Option<u64>,
    /// The size of the keys, folders and values.
    pub(crate) bytes: usize,
}

/// A page in progress.
#[derive(Debug)]
pub(crate) struct Folders {
    /// The request. Its `after` is the last item or folder.
    list: List,
    delimiter: Bytes,
    page: FolderPage,
    /// The keys that the last step has examined, and the entries that it has found.
    examined: usize,
    found: usize,
    /// The average size of its items.
    item_bytes: usize,
    is_done: bool,
}

impl Folders {
    /// Begins a page. With an empty delimiter, it has no folders.
    pub(crate) fn new(list: List, delimiter: Bytes) -> Self {
        let (examined, found) = (FIRST_ENTRIES, FIRST_ENTRIES);
        Self {
            list,
            delimiter,
            page: FolderPage::default(),
            examined,
            found,
            item_bytes: 1,
            is_done: false,
        }
    }

    /// The next plain listing. `None`: the page is complete.
    pub(crate) fn next_step(&mut self) -> Option<List> {
        let mut step = self.list.clone();
        if let Some(folder) = self.list.after.as_ref().and_then(|last| self.folder_of(last)) {
            step.after = None;
            if step.reverse {
                step.end = step.end.into_iter().chain([Bytes::copy_from_slice(folder)]).min();
            } else {
                let Some(behind) = end_of_prefix(folder) else { return self.end(false) };
                step.start = step.start.max(behind);
            }
        }
        if self.is_done {
            return None;
        }
        if step.end.as_ref().is_some_and(|end| *end <= step.start) {
            return self.end(false);
        }
        // One more shows whether the page is the last.
        let wanted = self.list.limit - self.entries() + 1;
        step.limit = (wanted * self.examined.div_ceil(self.found))
            .min(KEYS_PER_ENTRY * self.found)
            .min(LIST_LIMIT_MAX);
        step.bytes_max = self.list.bytes_max.min(BYTES_PER_ENTRY * self.found);
        // A router can pass on only the number of keys.
        step.limit = step.limit.min(step.bytes_max / self.item_bytes + 1);
        Some(step)
    }

    /// Takes the result of a step.
    pub(crate) fn handle(&mut self, page: Page) {
        self.page.staleness_ms = self.page.staleness_ms.max(page.staleness_ms);
        let (examined, before) = (page.items.len(), self.entries());
        let bytes = page.items.iter().map(|item| item.key.as_bytes().len() + item.value.len());
        self.item_bytes = (bytes.sum::<usize>() / examined.max(1)).max(1);
        for item in page.items {
            let folder = self.folder_of(&item.key);
            if folder.is_some() && folder == self.page.folders.last().map(Key::as_bytes) {
                continue;
            }
            if self.entries() == self.list.limit || self.page.bytes >= self.list.bytes_max {
                self.end(true);
                return;
            }
            // Folders and values are copied, because a slice would keep the step's memory.
            let folder = folder.and_then(|folder| Key::new(Bytes::copy_from_slice(folder)).ok());
            let entry = folder.clone().unwrap_or_else(|| item.key.clone());
            self.page.bytes += entry.as_bytes().len();
            self.list.after = Some(entry);
            if let Some(folder) = folder {
                self.page.folders.push(folder);
            } else {
                self.page.bytes += item.value.len();
                self.page.items.push(Item { value: Bytes::copy_from_slice(&item.value), ..item });
            }
        }
        (self.examined, self.found) = (examined.max(1), (self.entries() - before).max(1));
        if !page.more {
            self.end(false);
        }
    }

    /// The page as far as it is known.
    pub(crate) fn finish(mut self) -> FolderPage {
        self.end(true);
        self.page
    }

    /// Ends the page, unless it has ended.
    fn end(&mut self, has_more: bool) -> Option<List> {
        if !std::mem::replace(&mut self.is_done, true) {
            self.page.next_after = self.list.after.clone().filter(|_| has_more);
        }
        None
    }

    fn entries(&self) -> usize {
        self.page.items.len() + self.page.folders.len()
    }

    fn folder_of<'a>(&self, key: &'a Key) -> Option<&'a [u8]> {
        let (key, prefix, delimiter) = (key.as_bytes(), &self.list.prefix, &self.delimiter);
        let rest = key.strip_prefix(&prefix[..]).filter(|_| !delimiter.is_empty())?;
        let at = rest.windows(delimiter.len()).position(|part| part == delimiter)?;
        Some(&key[..prefix.len() + at + delimiter.len()])
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;
    use ringfort_request::Consistency;
    use ringfort_types::Version;

    use super::*;

    fn list(prefix: &[u8], limit: usize) -> List {
        List {
            prefix: Bytes::copy_from_slice(prefix),
            start: Bytes::new(),
            end: None,
            after: None,
            limit,
            bytes_max: 1 << 20,
            keys_only: true,
            consistency: Consistency::Linearizable,
            reverse: false,
            of_streams: false,
            max_staleness: None,
        }
    }

    fn is_within(list: &List, key: &[u8]) -> bool {
        key.starts_with(&list.prefix)
            && key >= &list.start[..]
            && list.end.as_ref().is_none_or(|end| key < &end[..])
            && list.after.as_ref().is_none_or(|after| {
                if list.reverse { key < after.as_bytes() } else { key > after.as_bytes() }
            })
    }

    fn ordered<'a, T>(
        all: impl DoubleEndedIterator<Item = T> + 'a,
        reverse: bool,
    ) -> Box<dyn Iterator<Item = T> + 'a> {
        if reverse { Box::new(all.rev()) } else { Box::new(all) }
    }

    /// The entries of all pages, and the number of keys that were read. Each page has at most so many steps.
    fn walk(
        keys: &BTreeSet<Vec<u8>>,
        mut list: List,
        delimiter: &[u8],
        steps: usize,
    ) -> (Vec<Vec<u8>>, usize) {
        let (mut entries, mut read) = (Vec::new(), 0);
        loop {
            let mut folders = Folders::new(list.clone(), Bytes::copy_from_slice(delimiter));
            for _ in 0..steps {
                let Some(step) = folders.next_step() else { break };
                let mut within =
                    ordered(keys.iter(), list.reverse).filter(|key| is_within(&step, key));
                let item = |key: &Vec<u8>| Item {
                    key: Key::new(key.clone()).unwrap(),
                    version: Version(1),
                    value: Bytes::new(),
                    ttl_ms: None,
                };
                let items: Vec<_> = within.by_ref().take(step.limit).map(item).collect();
                read += items.len();
                folders.handle(Page { items, more: within.next().is_some(), staleness_ms: None });
            }
            let page = folders.finish();
            let names = page.items.iter().map(|item| &item.key).chain(&page.folders);
            let names: BTreeSet<_> = names.map(|key| key.as_bytes().to_vec()).collect();
            assert!(names.len() <= list.limit);
            entries.extend(ordered(names.into_iter(), list.reverse));
            let Some(after) = page.next_after else { return (entries, read) };
            list.after = Some(after);
        }
    }

    #[test]
    fn the_keys_of_a_large_folder_are_not_read() {
        let keys = (0..100_000).map(|n| format!("{}/{n}", n % 10).into_bytes()).collect();
        let (entries, read) = walk(&keys, list(b"", LIST_LIMIT_MAX), b"/", usize::MAX);
        assert_eq!((entries.len(), read), (10, KEYS_PER_ENTRY * (FIRST_ENTRIES + 9)));
    }

    fn text(lengths: std::ops::Range<usize>) -> impl Strategy<Value = Vec<u8>> {
        vec(prop::sample::select(&[0, b'/', b'0', 255][..]), lengths)
    }

    proptest! {
        #[test]
        fn each_key_or_its_folder_appears_once_and_in_order(
            keys in btree_set(text(1..6), 0..300),
            (prefix, start, end, delimiter) in (text(0..2), text(0..3), prop::option::of(text(1..4)), text(1..3)),
            (limit, steps, reverse) in (1..9_usize, 1..9_usize, any::<bool>()),
        ) {
            let list = List { start: start.into(), end: end.map(Bytes::from), reverse, ..list(&prefix, limit) };
            let entry = |key: &Vec<u8>| {
                let ends = |end: &usize| key[prefix.len()..*end].ends_with(&delimiter);
                key[..(prefix.len()..key.len()).find(ends).unwrap_or(key.len())].to_vec()
            };
            let expected: BTreeSet<_> = keys.iter().filter(|key| is_within(&list, key)).map(entry).collect();
            prop_assert_eq!(walk(&keys, list, &delimiter, steps).0, Vec::from_iter(ordered(expected.into_iter(), reverse)));
        }
    }
}
