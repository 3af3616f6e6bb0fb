//! The values in which pages are stored.
//!
//! ```text
//! root page    marker(4)  7f  last number(6)  owner(v,…)  level(1)  entry…
//! other page   marker(4)  7f  level(1)  entry…
//! later part   marker(4)  7f  bytes
//! ```
//!
//! An inner page can have two separators that are each nearly as long as a value. Such a page is stored in *parts*, and its checksum
//! tells a reader which part is the last.

use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{encode_varint, encoded_len_varint};
use ringfort_request::redis::keys::{self, MARKER, PAGE};
use xxhash_rust::xxh3::xxh3_64;

use super::page::{Page, read_len};
use crate::error::{Error, Result};

/// The number of the root page.
pub(super) const ROOT: u64 = 0;
/// The bytes with which every value of a tree begins.
pub(super) const PREFIX_BYTES: usize = MARKER.len() + 1;
/// Two separators and a short header fit into so many parts.
const PARTS_MAX: u8 = 4;

/// What the database has for a page.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Footprint {
    /// The number of stored parts. It is 0 for a new page.
    pub(super) parts: u8,
    /// The length of the first part.
    pub(super) len: usize,
    pub(super) checksum: u32,
}

/// The content of a root page.
pub(crate) struct Root<'a> {
    pub(super) last_number: u64,
    /// The name of the key that holds the tree.
    pub(crate) owner: &'a [u8],
    /// The level and the entries.
    pub(super) content: &'a [u8],
}

impl<'a> Root<'a> {
    pub(crate) fn decode(value: &'a [u8]) -> Option<Self> {
        let mut rest = keys::page_content(value)?;
        let (last_number, len) = (rest.try_get_uint_le(6).ok()?, read_len(&mut rest)?);
        let (owner, content) = rest.split_at_checked(len)?;
        (len <= keys::NAME_BYTES_MAX && !content.is_empty()).then_some(Self {
            last_number,
            owner,
            content,
        })
    }
}

pub(crate) fn checksum(value: &[u8]) -> u32 {
    (xxh3_64(value) >> 32) as u32
}

/// The number under which a part of a page is stored.
pub(super) fn part_number(number: u64, part: u8) -> u64 {
    number | u64::from(part) << 48
}

/// Begins a value that will have exactly `len` further bytes. With the exact capacity, `Bytes` needs no second allocation.
pub(super) fn begin_value(len: usize) -> Vec<u8> {
    let mut value = Vec::with_capacity(PREFIX_BYTES + len);
    value.put_slice(MARKER);
    value.put_u8(PAGE);
    value
}

/// The value of a page. A root page also has the last number of its tree, and its owner.
pub(super) fn encode(page: &Page, root: Option<(u64, &[u8])>) -> Vec<u8> {
    let of_root =
        root.map_or(0, |(_, owner)| 6 + encoded_len_varint(owner.len() as u64) + owner.len());
    let mut value = begin_value(of_root + 1 + page.bytes().len());
    if let Some((last_number, owner)) = root {
        value.put_uint_le(last_number, 6);
        encode_varint(owner.len() as u64, &mut value);
        value.put_slice(owner);
    }
    value.put_u8(page.level);
    value.put_slice(page.bytes());
    value
}

/// Parses the level and the entries of a page.
pub(super) fn parse(content: Option<&[u8]>) -> Result<Page> {
    let (level, entries) = content.and_then(<[u8]>::split_first).ok_or(Error::DAMAGED)?;
    Page::parse(*level, entries)
}

/// Divides the value of a page into parts of at most `part_bytes`. The first part has the whole header, in which the sweeper finds the
/// owner. A value that cannot be divided stays whole.
pub(super) fn divide(value: Bytes, page: &Page, part_bytes: usize) -> Vec<Bytes> {
    let (header, later) =
        (value.len() - page.bytes().len(), part_bytes.saturating_sub(PREFIX_BYTES));
    if header > part_bytes || value.len() > part_bytes + usize::from(PARTS_MAX - 1) * later {
        return vec![value];
    }
    let (first, rest) = value.split_at(part_bytes.min(value.len()));
    let later = rest.chunks(later).map(|bytes| [&value[..PREFIX_BYTES], bytes].concat().into());
    std::iter::once(Bytes::copy_from_slice(first)).chain(later).collect()
}

/// Reads the value of a page, which has to have this checksum. `get` reads a value by its number.
pub(super) fn read(
    number: u64,
    expected: u32,
    mut get: impl FnMut(u64) -> Result<Option<Bytes>>,
) -> Result<(Bytes, Footprint)> {
    let mut value = get(number)?.ok_or(Error::DAMAGED)?;
    let mut footprint = Footprint { parts: 1, len: value.len(), checksum: expected };
    while checksum(&value) != expected {
        let part = if footprint.parts < PARTS_MAX {
            get(part_number(number, footprint.parts))?
        } else {
            None
        };
        let bytes = part.as_deref().and_then(keys::page_content).ok_or(Error::DAMAGED)?;
        value = [&value[..], bytes].concat().into();
        footprint.parts += 1;
    }
    Ok((value, footprint))
}
