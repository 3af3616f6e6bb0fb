//! Segments of the log (`docs/formats/log.md`).

use std::collections::BTreeMap;

use bytes::Bytes;
use ringfort_disk::{Disk, DiskAnswer, DiskError, DiskOperation, FileName};
use ringfort_log::LogOptions;

use crate::{length_at, seal};

/// That of the fixtures.
const SALT: u64 = 0x5a17;
const SECTOR_BYTES: usize = 512;
const HEADER_BYTES: usize = 72;
const ENTRY_BYTES: usize = 42;

struct Segments(BTreeMap<FileName, Vec<u8>>);

impl Disk for Segments {
    fn execute(&mut self, operation: &DiskOperation) -> Result<DiskAnswer, DiskError> {
        Ok(match operation {
            DiskOperation::List => DiskAnswer::Listed(
                self.0.iter().map(|(name, bytes)| (name.clone(), bytes.len() as u64)).collect(),
            ),
            DiskOperation::Read { file, offset, len } => {
                let rest = usize::try_from(*offset).ok().and_then(|at| self.0[file].get(at..));
                let rest = rest.unwrap_or_default();
                DiskAnswer::Read(Bytes::copy_from_slice(&rest[..rest.len().min(*len)]))
            }
            other => panic!("an inspection changes nothing: {other:?}"),
        })
    }
}

/// The input is a row of sectors. Each belongs to the segment that it names, as if it began with a header.
pub(crate) fn inspect(input: &[u8]) -> bool {
    let mut disk = Segments(BTreeMap::new());
    for sector in input.chunks(SECTOR_BYTES) {
        let segment = sector.get(16).copied().unwrap_or_default();
        let file = disk.0.entry(FileName::new(&format!("log-{segment:016x}.seg"))).or_default();
        let at = file.len();
        file.extend(sector);
        seal_batch(file, segment.into(), at);
    }
    let Ok(log) = ringfort_log::inspect(&mut disk, &LogOptions::new(SALT)) else { return false };
    for group in log.groups.values() {
        let indexes = Vec::from_iter(group.entries.iter().map(|entry| entry.index.0));
        assert!(indexes.windows(2).all(|pair| pair[0] + 1 == pair[1]), "a gap in {indexes:?}");
    }
    !log.groups.is_empty()
}

/// A checksum whose first byte is 0 stays as it is: that is damage.
fn seal_batch(file: &mut [u8], segment: u64, mut at: usize) -> Option<()> {
    let place = |at: usize| [SALT, segment, at as u64].map(u64::to_le_bytes).concat();
    let repair = |file: &mut [u8], at: usize, place: &[u8], covered| match file.get(at)? {
        0 => Some(()),
        _ => seal(file, at, place, covered),
    };
    repair(file, at + 8, &place(at), at + 12..at + HEADER_BYTES)?;
    at += HEADER_BYTES;
    loop {
        let end = at + length_at(file, at + 4).filter(|length| *length > 0)?;
        let is_entry = matches!(file.get(at + 8)?, 1 | 2);
        if is_entry {
            repair(file, at + ENTRY_BYTES - 4, &[], at + ENTRY_BYTES..end)?;
        }
        repair(file, at, &place(at), at + 4..if is_entry { at + ENTRY_BYTES } else { end })?;
        at = end;
    }
}
