//! Checks RocksDB's list of files before it is opened, for two cases that RocksDB 11.8 does not handle:
//!
//! - It never returns if damage has given a record a type that only its write-ahead log uses.
//! - It refuses a last record of which a power loss has left a part as zeros, although that record was never synced.

use std::fs::{self, File};
use std::path::Path;

use ringfort_engine::TableError;

use super::error::io_error;

/// No record crosses the end of a block.
const BLOCK_BYTES: usize = 32 << 10;
const SECTOR_BYTES: usize = 512;
/// Checksum (4), length (2), type (1).
const HEADER_BYTES: usize = 7;
/// The types 1 to 4 are a whole record and its first, middle and last part. 0 is unused space.
const TYPE_MAX: u8 = 4;

/// Cuts off a torn end, and fails for a wrong type. RocksDB itself reports all other damage, and files that cannot be read.
pub(super) fn check(database: &Path) -> Result<(), TableError> {
    let Ok(current) = fs::read_to_string(database.join("CURRENT")) else { return Ok(()) };
    let name = current.trim_end();
    let Ok(bytes) = fs::read(database.join(name)) else { return Ok(()) };
    let end = intact_bytes(&bytes);
    // The first record was synced before the file was used.
    if end > 0 && is_torn(&bytes, end) {
        let cut = |file: File| file.set_len(end as u64).and_then(|()| file.sync_all());
        let file = File::options().write(true).open(database.join(name));
        return file.and_then(cut).map_err(|error| io_error(&error));
    }
    match bytes.get(end + HEADER_BYTES - 1) {
        Some(kind) if *kind > TYPE_MAX => {
            Err(TableError::Damaged(format!("{name} has a record of type {kind}")))
        }
        _ => Ok(()),
    }
}

/// The offset of the first record that is not intact, or the length of the file.
fn intact_bytes(bytes: &[u8]) -> usize {
    let mut at = 0;
    while let Some(length) = record_bytes(&bytes[at..]) {
        at += length;
        if BLOCK_BYTES - at % BLOCK_BYTES < HEADER_BYTES {
            at = at.next_multiple_of(BLOCK_BYTES).min(bytes.len());
        }
    }
    at
}

/// Whether the bytes from an offset on have no intact record, and zeros in place of a sector.
fn is_torn(bytes: &[u8], from: usize) -> bool {
    let rest = &bytes[from..];
    let (first, others) = rest.split_at((SECTOR_BYTES - from % SECTOR_BYTES).min(rest.len()));
    let mut sectors = first.chunks(SECTOR_BYTES).chain(others.chunks(SECTOR_BYTES));
    sectors.any(|sector| sector.iter().all(|byte| *byte == 0))
        && (0..rest.len()).all(|at| record_bytes(&rest[at..]).is_none())
}

/// The length of an intact record at the start of the bytes.
fn record_bytes(bytes: &[u8]) -> Option<usize> {
    let &[a, b, c, d, low, high, 1..=TYPE_MAX] = bytes.first_chunk::<HEADER_BYTES>()? else {
        return None;
    };
    let length = HEADER_BYTES + usize::from(u16::from_le_bytes([low, high]));
    // The checksum covers the type and the content, and is stored masked.
    let checksum = crc32c::crc32c(bytes.get(HEADER_BYTES - 1..length)?);
    (checksum.rotate_right(15).wrapping_add(0xa282_ead8) == u32::from_le_bytes([a, b, c, d]))
        .then_some(length)
}
