//! Payloads of reopened entries. If the log is long and memory is scarce, most of them stay on disk until their group is opened.

use bytes::Bytes;
use ringfort_disk::{Disk, DiskErrorKind, DiskOperation};

use super::location::{Source, UNPROVEN};
use crate::format::ENTRY_HEADER_BYTES;
use crate::store::PayloadPlace;
use crate::{LogError, ReopenedGroup};

/// Smaller payloads are always held: their places would take as much memory.
const SMALL_BYTES: usize = 64;
/// Payloads that are close together are read at once, up to this many bytes.
const CHUNK_BYTES: u64 = 1 << 20;

/// An intact payload.
#[derive(Clone, Debug)]
pub(super) enum Payload {
    Held(Bytes),
    OnDisk(PayloadPlace),
}

impl Payload {
    /// Length in bytes.
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Held(payload) => payload.len(),
            Self::OnDisk(place) => place.length as usize,
        }
    }
}

/// Decides which payloads are held in memory.
#[derive(Debug)]
pub(super) struct PayloadMemory {
    left: u64,
}

impl Default for PayloadMemory {
    fn default() -> Self {
        Self { left: u64::MAX }
    }
}

impl PayloadMemory {
    pub(super) fn new(bytes_max: u64) -> Self {
        Self { left: bytes_max }
    }

    /// Takes the payload of the record at `offset` of its segment. It shares the memory of the chunk
    /// that was read, which would stay in use as long as any live entry is in it. So a payload that
    /// is held is copied. Unproven entries are always held, because they are written again.
    pub(super) fn take(&mut self, source: Source, offset: u64, payload: &Bytes) -> Payload {
        let length = payload.len() as u64;
        let is_small = payload.len() <= SMALL_BYTES;
        if length <= self.left || is_small || source.stored_in == UNPROVEN {
            self.left = self.left.saturating_sub(length);
            return Payload::Held(Bytes::copy_from_slice(payload));
        }
        Payload::OnDisk(PayloadPlace {
            segment: source.segment,
            offset: offset + ENTRY_HEADER_BYTES as u64,
            length: u32::try_from(length).expect("a record is far below 4 GiB"),
            checksum: crc32c::crc32c(payload),
        })
    }
}

impl ReopenedGroup {
    /// Whether [`reopen`](crate::reopen()) left payloads on disk that have not been read yet.
    #[must_use]
    pub fn has_payloads_on_disk(&self) -> bool {
        !self.on_disk.is_empty()
    }

    /// Removes all entries.
    pub fn discard_entries(&mut self) {
        self.entries.clear();
        self.on_disk.clear();
    }

    /// Number of entries at the beginning whose payloads are all in memory.
    #[must_use]
    pub fn loaded(&self) -> usize {
        let first = self.on_disk.iter().map(|(position, _)| *position).min();
        first.unwrap_or(self.entries.len())
    }

    /// Reads the payloads that are still on disk. To be called before the log accepts submissions:
    /// later its segments may be recycled.
    ///
    /// # Errors
    /// The disk failed, or a payload is not the one that reopening found.
    pub fn load_payloads(&mut self, disk: &mut dyn Disk) -> Result<(), LogError> {
        for (position, place) in std::mem::take(&mut self.on_disk) {
            let (file, length) = (place.segment.file(), place.length as usize);
            let payload = disk.read(&file, place.offset, length)?;
            if payload.len() != length || crc32c::crc32c(&payload) != place.checksum {
                let operation = DiskOperation::Read { file, offset: place.offset, len: length };
                let what = "the bytes differ from those that were read before";
                return Err(operation.error(DiskErrorKind::Other, what).into());
            }
            self.entries[position].payload = payload;
        }
        Ok(())
    }
}

/// Reads payloads that are on disk, in the order of groups and entries, until about `bytes_max` are
/// in memory, but at least one. The entries of different groups are next to each other in the log,
/// so this is much faster than reading each group on its own.
///
/// A payload that cannot be read stays on disk: [`ReopenedGroup::load_payloads`] reports the error.
pub fn load_payloads_of<'a>(
    disk: &mut dyn Disk,
    groups: impl IntoIterator<Item = &'a mut ReopenedGroup>,
    bytes_max: u64,
) {
    let mut left = bytes_max;
    let (mut loading, mut places) = (Vec::new(), Vec::new());
    for group in groups {
        let is_read = |(_, place): &&(usize, PayloadPlace)| {
            let fits = left > 0;
            left = left.saturating_sub(place.length.into());
            fits
        };
        let read = group.on_disk.iter().take_while(is_read).count();
        let now = group.on_disk.drain(..read);
        places.extend(now.map(|(position, place)| (place, loading.len(), position)));
        loading.push(group);
        if left == 0 {
            break;
        }
    }
    places.sort_unstable_by_key(|(place, ..)| (place.segment, place.offset));
    let mut rest = &places[..];
    while let Some((first, ..)) = rest.first() {
        let end_max = first.end().max(first.offset + CHUNK_BYTES);
        let is_near =
            |place: &PayloadPlace| place.segment == first.segment && place.end() <= end_max;
        let (chunk, after) = rest.split_at(rest.partition_point(|(place, ..)| is_near(place)));
        rest = after;
        let end = chunk.last().map_or(0, |(place, ..)| place.end());
        let after_first = |offset: u64| {
            usize::try_from(offset - first.offset).expect("a segment has at most 1 GiB")
        };
        let length = after_first(end);
        // Without an answer, the payloads stay on disk, see above.
        let read = disk.read(&first.segment.file(), first.offset, length).unwrap_or_default();
        for (place, group, position) in chunk {
            let payload = read.get(after_first(place.offset)..after_first(place.end()));
            match payload.filter(|payload| crc32c::crc32c(payload) == place.checksum) {
                Some(payload) if payload.len() == read.len() => {
                    loading[*group].entries[*position].payload = read.clone();
                }
                Some(payload) => {
                    loading[*group].entries[*position].payload = Bytes::copy_from_slice(payload);
                }
                None => loading[*group].on_disk.push((*position, *place)),
            }
        }
    }
}
