//! A small change of one page, which the [journal](super::journal) stores in place of the page.
//!
//! ```text
//! record   number of the page(v)  00                             the page has been stored or removed, so its earlier edits are void
//!          number of the page(v)  edit
//! edit     01 to 03  index(v)  change of the count + 1(1)        of a child; the first byte gives the child's bits of `behind`
//!          04  index(v)  entry                                   inserts an element
//!          05  index(v)  entry                                   replaces an element
//!          06  index(v)                                          removes an element
//! ```

use bytes::{Buf, BufMut};
use prost::encoding::{decode_varint, encode_varint};
use smallvec::SmallVec;

use super::page::{Child, Entry, Page, read_len};

const STORED: u8 = 0;
const INSERT: u8 = 4;
const REPLACE: u8 = 5;
const REMOVE: u8 = 6;

/// An encoded entry. An empty one stands for no entry.
type Encoded = SmallVec<[u8; 36]>;

#[derive(Debug)]
pub(super) enum Edit {
    /// Changes the number of elements below a child by at most one, and sets the child's [bits](Child::behind).
    Child { index: usize, added: i8, behind: u8 },
    /// Inserts, replaces or removes an element of a leaf.
    Element { index: usize, removes: bool, entry: Encoded },
}

impl Edit {
    pub(super) fn of_element(index: usize, removes: bool, entry: Option<Entry<'_>>) -> Self {
        let mut encoded = Encoded::from_elem(0, entry.map_or(0, Entry::encoded_len));
        if let Some(entry) = entry {
            entry.write(&mut &mut encoded[..]);
        }
        Self::Element { index, removes, entry: encoded }
    }

    /// Changes a page, and becomes the edit that undoes this change. `None`: the edit does not fit the page, and nothing has changed.
    #[inline]
    pub(super) fn apply(&mut self, page: &mut Page) -> Option<()> {
        match self {
            Self::Child { index, added, behind } if page.level > 0 && *index < page.len() => {
                let child = page.child(*index);
                let elements = child.elements.checked_add_signed((*added).into());
                let elements = elements.filter(|it| *it <= Child::ELEMENTS_MAX)?;
                page.set_child(*index, Child { elements, behind: *behind, ..child });
                (*added, *behind) = (-*added, child.behind);
            }
            Self::Element { index, removes, entry } if page.level == 0 => {
                let end = index.checked_add((*removes).into()).filter(|end| *end <= page.len())?;
                let earlier = Encoded::from_slice(page.encoded(*index..end));
                let inserted = if entry.is_empty() { None } else { Entry::read(&mut &entry[..]) };
                page.replace(*index..end, inserted);
                (*removes, *entry) = (!entry.is_empty(), earlier);
            }
            _ => return None,
        }
        Some(())
    }

    /// The memory that the edit has allocated.
    pub(super) fn allocated_bytes(&self) -> usize {
        match self {
            Self::Element { entry, .. } if entry.spilled() => entry.capacity(),
            _ => 0,
        }
    }

    /// Takes an edit from the front of some bytes. `None`: the bytes are malformed, or end within the edit.
    #[inline]
    pub(super) fn read(bytes: &mut &[u8]) -> Option<Self> {
        let (tag, index) = (bytes.try_get_u8().ok()?, read_len(bytes)?);
        Some(match tag {
            1..=3 => {
                let added = bytes.try_get_i8().ok().filter(|it| (0..=2).contains(it))? - 1;
                Self::Child { index, added, behind: tag }
            }
            INSERT | REPLACE => Self::of_element(index, tag == REPLACE, Some(Entry::read(bytes)?)),
            REMOVE => Self::of_element(index, true, None),
            _ => return None,
        })
    }
}

/// Appends the record of an edit. Without an edit, the record says that the page has been stored or removed.
#[inline]
pub(super) fn write_record(number: u64, edit: Option<&Edit>, out: &mut Vec<u8>) {
    encode_varint(number, out);
    let (tag, index, rest) = match edit {
        None => return out.push(STORED),
        Some(Edit::Child { index, added, behind }) => {
            (*behind, index, &(added + 1).to_le_bytes()[..])
        }
        Some(Edit::Element { index, entry, .. }) if entry.is_empty() => (REMOVE, index, &[][..]),
        Some(Edit::Element { index, removes, entry }) => {
            (if *removes { REPLACE } else { INSERT }, index, &entry[..])
        }
    };
    out.push(tag);
    encode_varint(*index as u64, out);
    out.put_slice(rest);
}

/// Takes a record from the front of some bytes, and returns the number of its page and its encoded edit, if it has one. `None`: the bytes
/// are malformed or end within the record, and stay as they are.
pub(super) fn read_record<'a>(bytes: &mut &'a [u8]) -> Option<(u64, Option<&'a [u8]>)> {
    let mut rest = *bytes;
    let (number, start) = (decode_varint(&mut rest).ok()?, rest);
    if let [STORED, after @ ..] = rest {
        *bytes = after;
        return Some((number, None));
    }
    Edit::read(&mut rest)?;
    *bytes = rest;
    Some((number, Some(&start[..start.len() - rest.len()])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_that_could_not_be_undone_is_refused() {
        let mut page = Page::empty(1);
        page.put_child(0..0, b"", Child::changed(1, Child::ELEMENTS_MAX));
        assert_eq!(Edit::Child { index: 0, added: 1, behind: 1 }.apply(&mut page), None);
        assert_eq!(page.elements(), Child::ELEMENTS_MAX);
    }
}
