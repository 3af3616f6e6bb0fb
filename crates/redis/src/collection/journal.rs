//! The journal of a tree: the [edits](super::edit) that its stored pages lack (`docs/rfd/0059-open-trees-and-journals.md`).
//!
//! ```text
//!   the owner ── stamp ─▶ descriptor ── checksum ─▶ root page ─▶ further pages
//!                              ├── checksum ─▶ segments of the earlier generation
//!                              └── checksum ─▶ segments of the current generation
//!
//! descriptor   marker(4)  7f  stamp(4)  checksum of the root page(4)  parity(1)  earlier generation  current generation
//! generation   segments(4)  bytes(4)  CRC-32C of the bytes(4)
//! segment      marker(4)  7f  bytes                    the bytes of a generation's segments together are a sequence of records
//! ```
//!
//! Commands append to the current generation, while the leader [writes back](super::write_back) the pages of the earlier one. The
//! descriptor and the segments have the keys of pages, so the sweeper, backups and mirrors treat them as pages.

use bytes::{Buf, BufMut, Bytes};
use crc32c::crc32c_append;
use ringfort_request::redis::keys::{self, Pages};

use super::edit::read_record;
use super::slots::Slots;
use super::stored::{PREFIX_BYTES, begin_value};
use crate::db::{Db, PageWrite};
use crate::error::{Error, Result};

/// The number of the descriptor among the pages of its tree. Segments have higher numbers.
pub(super) const DESCRIPTOR: u64 = 0xff << 48;
/// The longest value of a segment.
pub(super) const SEGMENT_BYTES: usize = 4096;
const DESCRIPTOR_BYTES: usize = 4 + 4 + 1 + 2 * 12;

/// The content of a descriptor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Journal {
    /// The owner has this number in place of a checksum. The stamp changes only with the elements, so a write-back does not write the owner.
    pub(super) stamp: u32,
    pub(super) root_checksum: u32,
    /// Tells the segments and the [bits](super::page::Child::behind) of the current generation from those of the earlier one.
    parity: u8,
    /// If this generation has no bytes, its pages have been written back, and its segments only wait for their deletion.
    pub(super) earlier: Generation,
    pub(super) current: Generation,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Generation {
    pub(super) segments: u32,
    bytes: u32,
    checksum: u32,
}

/// The progress of reading a journal.
#[derive(Debug, Default)]
pub(super) struct Replay {
    /// The number of segments that have been read, in both generations.
    position: usize,
    /// What has been read of the generation.
    read: Generation,
    /// The beginning of a record that continues in the next segment.
    rest: Vec<u8>,
    /// Only a mutant sets this.
    pub(super) is_trusted: bool,
}

impl Journal {
    /// Reads the descriptor of a tree. `None`: the tree has no journal.
    pub(super) fn read(db: &mut Db<'_>, pages: Pages) -> Result<Option<Self>> {
        db.get_page((pages.id, DESCRIPTOR))?.map(|value| Self::decode(&value, pages)).transpose()
    }

    pub(super) fn decode(value: &[u8], pages: Pages) -> Result<Self> {
        let content = keys::page_content(value).filter(|it| it.len() == DESCRIPTOR_BYTES);
        let mut rest = content.ok_or(Error::DAMAGED)?;
        let (stamp, root_checksum, parity) = (rest.get_u32_le(), rest.get_u32_le(), rest.get_u8());
        let [earlier, current] = [(); 2].map(|()| Generation {
            segments: rest.get_u32_le(),
            bytes: rest.get_u32_le(),
            checksum: rest.get_u32_le(),
        });
        let journal = Self { stamp, root_checksum, parity, earlier, current };
        (stamp == pages.checksum && parity < 2).then_some(journal).ok_or(Error::DAMAGED)
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut value = begin_value(DESCRIPTOR_BYTES);
        value.put_u32_le(self.stamp);
        value.put_u32_le(self.root_checksum);
        value.put_u8(self.parity);
        for Generation { segments, bytes, checksum } in [self.earlier, self.current] {
            [segments, bytes, checksum].into_iter().for_each(|field| value.put_u32_le(field));
        }
        value.into()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.earlier.segments == 0 && self.current.segments == 0
    }

    /// The bit of the current generation in [`Child::behind`](super::page::Child::behind).
    pub(super) fn current_bit(&self) -> u8 {
        1 << self.parity
    }

    pub(super) fn earlier_bit(&self) -> u8 {
        2 >> self.parity
    }

    /// The numbers of the segments that a reader needs, in their order.
    pub(super) fn needed_segments(&self) -> impl Iterator<Item = u64> + Clone + use<> {
        let parity = self.parity;
        let earlier = (0..self.earlier.needed()).map(move |it| segment_number(1 - parity, it));
        earlier.chain((0..self.current.segments).map(move |it| segment_number(parity, it)))
    }

    /// Makes the current generation the earlier one, if the earlier one is gone.
    pub(super) fn rotate(&mut self) {
        if self.earlier.segments == 0 {
            (self.earlier, self.parity) = (std::mem::take(&mut self.current), 1 - self.parity);
        }
    }

    /// Says that no page needs the earlier generation, and gives up its last segment. Returns the number of that segment.
    pub(super) fn drop_segment(&mut self) -> Option<u64> {
        let segments = self.earlier.segments.checked_sub(1)?;
        self.earlier = Generation { segments, ..Generation::default() };
        Some(segment_number(1 - self.parity, segments))
    }

    /// Adds records. A stored segment is never written again, so only the commands of one round share a segment.
    pub(super) fn append(&mut self, db: &mut Db<'_>, id: u64, mut records: &[u8]) -> Result<()> {
        let bytes_max = SEGMENT_BYTES.min(db.value_bytes_max()).saturating_sub(PREFIX_BYTES).max(1);
        self.current.add(records);
        while !records.is_empty() {
            let last = self.current.segments.checked_sub(1);
            let open =
                last.and_then(|last| db.written_page((id, segment_number(self.parity, last)))?);
            let open = open.as_deref().and_then(keys::page_content);
            let start = open.filter(|it| it.len() + records.len() <= bytes_max);
            let (added, rest) = records.split_at(records.len().min(bytes_max));
            let mut value = begin_value(start.map_or(0, <[u8]>::len) + added.len());
            value.put_slice(start.unwrap_or_default());
            value.put_slice(added);
            self.current.segments = self.current.segments.saturating_add(start.is_none().into());
            let number = segment_number(self.parity, self.current.segments - 1);
            db.write_page((id, number), &PageWrite::New(value.into()))?;
            records = rest;
        }
        Ok(())
    }
}

impl Generation {
    /// The cost of the generation for a reader, in bytes. Each segment is a key, which counts as `key_bytes`.
    pub(super) fn weight(self, key_bytes: usize) -> usize {
        self.bytes as usize + key_bytes * self.segments as usize
    }

    fn needed(self) -> u32 {
        if self.bytes == 0 { 0 } else { self.segments }
    }

    fn add(&mut self, bytes: &[u8]) {
        self.bytes = self.bytes.saturating_add(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
        self.checksum = crc32c_append(self.checksum, bytes);
    }
}

impl Replay {
    /// The numbers of the segments that have not been read.
    pub(super) fn upcoming(&self, journal: &Journal) -> impl Iterator<Item = u64> + use<> {
        journal.needed_segments().skip(self.position)
    }

    /// Gives the edits of the next segment to their pages, which are not read for that. No edit may be used before the last segment.
    pub(super) fn add(&mut self, journal: &Journal, value: &[u8], slots: &mut Slots) -> Result<()> {
        let bytes = keys::page_content(value).ok_or(Error::DAMAGED)?;
        self.rest.extend_from_slice(bytes);
        let mut rest = &self.rest[..];
        while let Some((number, edit)) = read_record(&mut rest) {
            slots.note(number, edit);
        }
        self.rest.drain(..self.rest.len() - rest.len());
        let is_earlier = self.position < journal.earlier.needed() as usize;
        let expected = if is_earlier { journal.earlier } else { journal.current };
        self.read.add(bytes);
        (self.position, self.read.segments) = (self.position + 1, self.read.segments + 1);
        let is_sound = match self.read.segments == expected.segments {
            true => std::mem::take(&mut self.read) == expected && self.rest.is_empty(),
            false => self.rest.len() < SEGMENT_BYTES,
        };
        (is_sound || self.is_trusted).then_some(()).ok_or(Error::DAMAGED)
    }
}

fn segment_number(parity: u8, index: u32) -> u64 {
    DESCRIPTOR | u64::from(1 + parity) << 32 | u64::from(index)
}
