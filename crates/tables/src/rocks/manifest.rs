//! Checks RocksDB's list of files before it is opened. RocksDB 11.8 never returns if damage has given a record a type that only its
//! write-ahead log uses.

use std::fs;
use std::path::Path;

use ringfort_engine::TableError;

/// No record crosses the end of a block.
const BLOCK_BYTES: usize = 32 << 10;
/// The types 1 to 4 are a whole record and its first, middle and last part. 0 is unused space.
const TYPE_MAX: u8 = 4;

/// Fails if a record has another type. RocksDB itself reports all other damage, and files that cannot be read.
pub(super) fn check(database: &Path) -> Result<(), TableError> {
    let Ok(current) = fs::read_to_string(database.join("CURRENT")) else { return Ok(()) };
    let name = current.trim_end();
    let Ok(bytes) = fs::read(database.join(name)) else { return Ok(()) };
    for mut block in bytes.chunks(BLOCK_BYTES) {
        // Checksum, length, type. RocksDB ignores what follows unused space in a block.
        while let Some((&[.., low, high, kind @ 1..=u8::MAX], rest)) =
            block.split_first_chunk::<7>()
        {
            if kind > TYPE_MAX {
                return Err(TableError::Damaged(format!("{name} has a record of type {kind}")));
            }
            block = rest.get(usize::from(u16::from_le_bytes([low, high]))..).unwrap_or_default();
        }
    }
    Ok(())
}
