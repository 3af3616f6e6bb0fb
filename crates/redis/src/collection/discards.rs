//! Lists of pages that a large removal leaves to the sweeper, because a delete for each page would not fit on a full node.
//!
//! ```text
//! root page   marker  7f
//! list        marker  7f  id of the tree(8)  { number XOR the previous number(v) }…
//! ```
//!
//! The lists of one removal form a tree of their own, which no key holds. The sweeper therefore finds them like any other garbage.
//! A tree never uses the number of a page again, so a listed page can be deleted at any time.

use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{decode_varint, encode_varint};
use ringfort_request::redis::keys;

use super::stored::{ROOT, begin_value};
use crate::db::{Db, PageWrite};
use crate::error::Result;

/// The number of the first list. Its first two hexadecimal digits tell a list from a page.
const FIRST_LIST: u64 = 0xfe << 48;
const INDEX_DIGITS: usize = 12;
/// The most pages in one list.
const LIST_LEN: usize = 128;

/// Writes the lists of one removal.
pub(super) struct Discards {
    tree: u64,
    /// The id of the lists.
    id: u64,
    next_list: u64,
    numbers: Vec<u64>,
}

impl Discards {
    pub(super) fn new(db: &mut Db<'_>, tree: u64) -> Result<Self> {
        let id = db.leader.random.next();
        db.write_page((id, ROOT), &PageWrite::New(begin_value(0).into()))?;
        Ok(Self { tree, id, next_list: FIRST_LIST, numbers: Vec::new() })
    }

    /// Removes a page, now or through a list. Returns the page's size with its key.
    pub(super) fn add(&mut self, db: &mut Db<'_>, number: u64) -> Result<u64> {
        if db.has_written_page((self.tree, number)) {
            return Ok(db.write_page((self.tree, number), &PageWrite::Removed)?[0]);
        }
        let bytes = db.abandon_page((self.tree, number))?;
        self.numbers.push(number);
        if self.numbers.len() >= LIST_LEN.min(db.value_bytes_max() / 16) {
            self.flush(db)?;
        }
        Ok(bytes)
    }

    /// Stores the numbers that are in no list yet.
    pub(super) fn flush(&mut self, db: &mut Db<'_>) -> Result<()> {
        let (mut value, mut previous) = (begin_value(size_of::<u64>() + self.numbers.len()), 0);
        value.put_u64_le(self.tree);
        for number in self.numbers.drain(..) {
            encode_varint(number ^ std::mem::replace(&mut previous, number), &mut value);
        }
        db.write_page((self.id, self.next_list), &PageWrite::New(value.into()))?;
        self.next_list += 1;
        Ok(())
    }
}

/// The internal names of the pages in a list of the tree `id`. The result is empty if `name` is no list.
pub(crate) fn listed_in(db: &mut Db<'_>, id: u64, name: &[u8]) -> Result<Vec<Bytes>> {
    let first = keys::page_name(id, FIRST_LIST);
    let is_list =
        name.len() == first.len() && name.starts_with(&first[..first.len() - INDEX_DIGITS]);
    let value = if is_list { db.get_internal(name)? } else { None };
    let mut rest = value.as_deref().and_then(keys::page_content).unwrap_or_default();
    let (tree, mut number) = (rest.try_get_u64_le().ok(), 0);
    let names = std::iter::from_fn(|| {
        number ^= decode_varint(&mut rest).ok()?;
        Some(keys::page_name(tree?, number).into())
    });
    Ok(names.take(LIST_LEN).collect())
}
