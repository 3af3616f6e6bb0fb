//! The disk format of the log, version 1. `docs/formats/log.md` describes every byte.
//!
//! ```text
//! segment file   | batch | batch | ... | zeros, or bytes of an earlier use |
//!                  each begins on a multiple of 512
//! batch          | header 72 | record | record | ... | directory | zeros up to 512 |
//! record         | crc length kind version group sequence | body | payload |
//! ```
//!
//! # Invariants
//! - Every checksum covers the node's salt, the segment's id and the offset in the segment. Bytes
//!   of an earlier use of a recycled file, bytes written to the wrong place and bytes chosen by a
//!   client are therefore never valid.
//! - A batch is valid if its header and all its records are. A valid header proves that everything
//!   before it was durable, because a batch is written only after the previous one was synced.
//! - The directory at the end of a batch names every group with records in it. Damage to a record
//!   therefore affects only its group.

mod batch;
mod checksum;
mod fields;
mod record;
mod salvage;
mod state;

pub(crate) use batch::{
    BATCH_HEADER_BYTES, BatchHeader, BatchRead, HeaderRead, flags, has_magic, looks_like_header,
    read_batch, read_header,
};
pub(crate) use checksum::SegmentChecksum;
pub(crate) use fields::{RECORD_HEADER_BYTES, Target};
pub(crate) use record::{
    Body, DIRECTORY_ENTRY_BYTES, DirectoryEntry, ENTRY_HEADER_BYTES, Record, RecordRead, Rewrite,
    kinds, may_begin_record, push_append, push_compact, push_create, push_directory, push_drop,
    push_hard_state, push_rewritten, push_state, read_record,
};
pub(crate) use salvage::intact_records;
pub(crate) use state::{StateRecord, TermRun, state_bytes};

use ringfort_disk::FileName;

/// The version that this executable writes, and the newest one that it reads.
pub const FORMAT_VERSION: u16 = 1;

/// Batches begin on multiples of this, the unit in which disks keep or lose unsynced data.
pub(crate) const ALIGNMENT: u64 = 512;

/// Identifies a segment of the log. Ids rise and are never reused; 0 means no segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SegmentId(pub(crate) u64);

impl SegmentId {
    /// The name of the segment's file: `log-<16 hexadecimal digits>.seg`.
    pub(crate) fn file(self) -> FileName {
        FileName::new(&format!("log-{:016x}.seg", self.0))
    }

    /// The segment with this file name; `None` for other files.
    pub(crate) fn of_file(name: &FileName) -> Option<Self> {
        let digits = name.as_str().strip_prefix("log-")?.strip_suffix(".seg")?;
        let lower = |c: u8| c.is_ascii_digit() || (b'a'..=b'f').contains(&c);
        if digits.len() != 16 || !digits.bytes().all(lower) {
            return None;
        }
        let id = u64::from_str_radix(digits, 16).ok()?;
        (id > 0).then_some(Self(id))
    }
}

/// Rounds up to a multiple of [`ALIGNMENT`].
pub(crate) fn aligned(bytes: u64) -> u64 {
    bytes.next_multiple_of(ALIGNMENT)
}

/// Reads fields from the front of a slice. All structures are parsed with it.
pub(crate) struct Fields<'a>(pub(crate) &'a [u8]);

impl Fields<'_> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (field, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*field)
    }

    pub(crate) fn u8(&mut self) -> Option<u8> {
        self.take().map(u8::from_le_bytes)
    }

    pub(crate) fn u16(&mut self) -> Option<u16> {
        self.take().map(u16::from_le_bytes)
    }

    pub(crate) fn u32(&mut self) -> Option<u32> {
        self.take().map(u32::from_le_bytes)
    }

    pub(crate) fn u64(&mut self) -> Option<u64> {
        self.take().map(u64::from_le_bytes)
    }
}
