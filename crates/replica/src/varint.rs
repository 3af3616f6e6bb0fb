//! Numbers in LEB128, and bytes with their length before them, as commands and locks encode them.

use bytes::{Bytes, BytesMut};
use prost::encoding::{decode_varint, encode_varint};

use crate::layout::DATA_PREFIX_BYTES;

#[inline]
pub(crate) fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

#[inline(always)]
pub(crate) fn put_varint(out: &mut BytesMut, value: u64) {
    match u8::try_from(value) {
        Ok(byte @ ..0x80) => out.extend_from_slice(&[byte]),
        _ => encode_varint(value, out),
    }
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
    decode_varint(rest).ok()
}

/// Like [`read_varint`], for borrowed bytes.
#[inline(always)]
pub(crate) fn take_varint(rest: &mut &[u8]) -> Option<u64> {
    match rest.first()? {
        ..0x80 => rest.split_off_first().map(|byte| u64::from(*byte)),
        _ => decode_varint(rest).ok(),
    }
}
