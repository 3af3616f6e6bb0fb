//! Streams: answers that come as a sequence of items, as fast as their reader takes them. RFD 22 has the design.
//!
//! ```text
//!   reader ── open, credit, credit, … ──▶ producer
//!          ◀── item, item, …, last item ──           or, instead of an item: end, with the position at which to open again
//! ```

use bytes::Bytes;
use ringfort_types::Key;

use crate::{List, Page, Refusal};

/// The memory that a key takes besides its bytes and its value's.
const KEY_OVERHEAD_BYTES: usize = 96;

/// A listing as a stream, from its present position on.
#[derive(Clone, Debug)]
pub struct Scan {
    /// The range. `after` is the position; `limit` and `bytes_max` bound each item of the stream.
    pub list: List,
    /// The stream is complete after this many further keys. At least 1 until then.
    pub keys_max: u64,
}

impl Scan {
    /// The listing that reads the next item.
    #[must_use]
    pub fn next_page(&self) -> List {
        let keys_max = usize::try_from(self.keys_max).unwrap_or(usize::MAX);
        List { limit: self.list.limit.min(keys_max), ..self.list.clone() }
    }

    /// Truncates `page` to the number of keys that are still wanted, and moves the scan's position past the page.
    pub fn advance(&mut self, page: &mut Page) {
        page.items.truncate(usize::try_from(self.keys_max).unwrap_or(usize::MAX));
        self.keys_max -= page.items.len() as u64;
        page.more &= self.keys_max > 0;
        if let Some(last) = page.items.last() {
            // The key may be a slice of a large buffer, which a position must not keep.
            let copy = Key::new(Bytes::copy_from_slice(last.key.as_bytes()));
            self.list.after = Some(copy.expect("the bytes of a key are a key"));
        }
    }
}

/// What a reader receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamEvent {
    /// The next page. A page without `more` completes the stream, and a page with `more` has at least one key.
    Item(Page),
    /// The stream has ended before it was complete.
    End {
        /// The position after the last item. A stream that is opened at this position continues the ended stream.
        position: Option<Key>,
        refusal: Refusal,
    },
}

/// How many bytes a producer may send. The item that uses up the credit is sent whole, and its excess is owed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Credit {
    granted: u64,
    used: u64,
}

impl Credit {
    /// The credit that an item uses.
    #[must_use]
    pub fn cost(page: &Page) -> u64 {
        let keys = page.items.iter().map(|item| item.key.as_bytes().len() + item.value.len());
        keys.map(|bytes| (bytes + KEY_OVERHEAD_BYTES) as u64).sum()
    }

    /// Whether the next item may be sent.
    #[must_use]
    pub fn is_left(self) -> bool {
        self.used < self.granted
    }

    /// Adds bytes.
    pub fn grant(&mut self, bytes: u64) {
        self.granted = self.granted.saturating_add(bytes);
    }

    /// Sets the sum of all grants. In this form, a grant may be lost, repeated or late.
    pub fn grant_up_to(&mut self, total: u64) {
        self.granted = self.granted.max(total);
    }

    /// Notes an item that is sent.
    pub fn spend(&mut self, page: &Page) {
        self.used += Self::cost(page);
    }
}

#[cfg(test)]
mod tests {
    use ringfort_types::Version;

    use super::*;
    use crate::{Consistency, Item};

    fn page(keys: &[&'static str]) -> Page {
        let item = |key: &&'static str| Item {
            key: Key::new(*key).unwrap(),
            version: Version(1),
            value: Bytes::from_static(b"abc"),
            ttl_ms: None,
        };
        Page { items: keys.iter().map(item).collect(), more: true, staleness_ms: None }
    }

    #[test]
    fn a_scan_moves_behind_its_items_and_ends_with_the_last_wanted_key() {
        let list = List {
            prefix: Bytes::new(),
            start: Bytes::new(),
            end: None,
            after: None,
            limit: 2,
            bytes_max: 1000,
            keys_only: false,
            consistency: Consistency::Linearizable,
            reverse: false,
            of_streams: false,
            max_staleness: None,
        };
        let mut scan = Scan { list, keys_max: 3 };
        let (mut first, mut second) = (page(&["a", "b"]), page(&["c", "d"]));
        scan.advance(&mut first);
        let next = scan.next_page();
        assert_eq!((first.more, next.after, next.limit), (true, Key::new("b").ok(), 1));
        scan.advance(&mut second);
        assert_eq!(second, Page { more: false, ..page(&["c"]) });
    }

    #[test]
    fn the_excess_of_an_item_is_owed() {
        let mut credit = Credit::default();
        assert!(!credit.is_left());
        credit.grant(1);
        assert!(credit.is_left());
        credit.spend(&page(&["a", "b"]));
        credit.grant_up_to(200);
        assert!(!credit.is_left());
        credit.grant_up_to(201);
        credit.grant_up_to(1);
        assert!(credit.is_left());
    }
}
