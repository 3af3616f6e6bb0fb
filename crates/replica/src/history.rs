//! The records of the history in the store.
//!
//! ```text
//! record   time stamp(8)  bytes of all records up to this one(8)  `Change` in protobuf, without its position
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use ringfort_request::Change;
use ringfort_types::ShardTime;

/// What a record takes in an engine besides its value.
const OVERHEAD_BYTES: u64 = 64;
const VALUE_TAG: u32 = 7;

/// The first part of a record, whose second part is the value of the change. Adds its size to `total`.
pub(crate) fn encode(
    stamp: ShardTime,
    total: &mut u64,
    change: &Change,
    value_len: usize,
) -> Bytes {
    let len = change.encoded_len();
    *total += (len + value_len) as u64 + OVERHEAD_BYTES;
    let mut out = BytesMut::with_capacity(len + 24);
    out.put_u64_le(stamp.0);
    out.put_u64_le(*total);
    change.encode(&mut out).expect("the buffer grows");
    encode_key(VALUE_TAG, WireType::LengthDelimited, &mut out);
    encode_varint(value_len as u64, &mut out);
    out.freeze()
}

/// Takes the time stamp and the total from the beginning of a record.
pub(crate) fn decode_head(record: &mut impl Buf) -> Option<(ShardTime, u64)> {
    Some((ShardTime(record.try_get_u64_le().ok()?), record.try_get_u64_le().ok()?))
}

/// The change in a record, with what is left of its time to live at a time, or else with its deadline.
pub(crate) fn decode(mut record: Bytes, position: u64, now: Option<ShardTime>) -> Option<Change> {
    let stamp = decode_head(&mut record)?.0;
    let change = Change::decode(record).ok()?;
    let (ttl_ms, due_ms) = match now {
        Some(now) => (change.ttl_ms.map(|ttl| ttl.saturating_sub(now.millis_since(stamp))), None),
        None => (None, change.ttl_ms.map(|ttl| stamp.0.saturating_add(ttl).saturating_add(1))),
    };
    Some(Change { position, ttl_ms, due_ms, ..change })
}
