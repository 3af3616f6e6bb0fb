//! Numbers in LEB128, and bytes with their length before them, as commands and locks encode them.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::layout::DATA_PREFIX_BYTES;

pub(crate) fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.put_slice(bytes);
}

pub(crate) fn put_varint(out: &mut BytesMut, mut value: u64) {
    while value >= 0x80 {
        out.put_u8((value & 0x7f) as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8((value & 0x7f) as u8);
}

pub(crate) fn read_data_key(rest: &mut Bytes) -> Option<Bytes> {
    read_bytes(rest).filter(|key| key.len() > DATA_PREFIX_BYTES && key[0] == crate::layout::DATA)
}

/// Reads the number of items that have at least `bytes_min` bytes each. Limited by the remaining
/// bytes, so that memory can be allocated for it.
pub(crate) fn read_count(rest: &mut Bytes, bytes_min: usize) -> Option<usize> {
    let count = usize::try_from(read_varint(rest)?).ok()?;
    (count <= rest.len() / bytes_min).then_some(count)
}

pub(crate) fn read_bytes(rest: &mut Bytes) -> Option<Bytes> {
    let len = usize::try_from(read_varint(rest)?).ok()?;
    (len <= rest.len()).then(|| rest.split_to(len))
}

pub(crate) fn read_varint(rest: &mut Bytes) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = rest.try_get_u8().ok()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}
