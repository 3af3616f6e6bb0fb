//! The encoding of remembered answers, from which retries are answered.
//!
//! ```text
//! remembered   fingerprint(16)  answer
//! answer       01 put version(8)               05 precondition failed: current(8) operation(2), ffff: none
//!              02 deleted, was absent          06 all: count(2) answer…
//!              03 deleted version(8)           07 got, absent
//!              08 part of an atomic batch, which is remembered under its first operation
//!              04 got: version(8) ttl(8) length(4) value     ttl: ms + 1, 0 for none
//!              09 incremented: version(8) value(8)
//!              0a unsuitable: why(1) current(8) operation(2)
//!              0b range deleted: keys(8) last key, up to the end; empty if no more follow
//!              0c appended: id(8)              0d consumed: length(4) `StreamAnswer` in protobuf
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;
use ringfort_request::{Done, Found};
use ringfort_types::{Key, Version};

use crate::machine::{Reply, Unsuitable};

/// Stands for no position: the command was not an atomic batch.
const NO_OPERATION: u16 = u16::MAX;

/// Encodes an answer that is to be remembered. `None` for refusals, which are not.
pub(crate) fn encode_remembered(fingerprint: u128, reply: &Reply) -> Option<Bytes> {
    let mut out = BytesMut::with_capacity(32);
    put_remembered(&mut out, fingerprint, reply).map(|()| out.freeze())
}

/// Appends a remembered answer to `out`: the fingerprint, and then the reply.
pub(crate) fn put_remembered(out: &mut BytesMut, fingerprint: u128, reply: &Reply) -> Option<()> {
    out.put_u128_le(fingerprint);
    put_reply(out, reply)
}

/// Encodes the results or the failure of other shards for a [`Decision`](ringfort_request::Decision). Empty for a refusal.
#[must_use]
pub fn encode_reply(reply: &Reply) -> Bytes {
    let mut out = BytesMut::new();
    put_reply(&mut out, reply).map_or_default(|()| out.freeze())
}

fn put_reply(out: &mut BytesMut, reply: &Reply) -> Option<()> {
    match reply {
        Reply::Done(done) => put_done(out, done),
        Reply::All(all) => {
            out.put_u8(6);
            out.put_u16_le(u16::try_from(all.len()).ok()?);
            for done in all {
                put_done(out, done);
            }
        }
        Reply::PreconditionFailed { current, operation } => {
            out.put_u8(5);
            put_failure(out, *current, *operation)?;
        }
        Reply::Unsuitable { why, current, operation } => {
            out.put_slice(&[10, *why as u8]);
            put_failure(out, *current, *operation)?;
        }
        Reply::RangeDeleted { keys, next_after } => {
            out.put_u8(11);
            out.put_u64_le(*keys);
            out.put_slice(next_after.as_ref().map_or(&[], Key::as_bytes));
        }
        Reply::Shard(_)
        | Reply::TooLarge
        | Reply::Locked { .. }
        | Reply::TooManyLocks
        | Reply::Restoring
        | Reply::NotPrimary(_)
        | Reply::Undecided
        | Reply::Mismatch
        | Reply::SessionExpired
        | Reply::SessionFull
        | Reply::Expired => {
            return None;
        }
    }
    Some(())
}

/// Encodes a mark that reserves the scope of another operation in an atomic batch.
pub(crate) fn encode_part(fingerprint: u128) -> Bytes {
    let mut out = BytesMut::with_capacity(17);
    out.put_u128_le(fingerprint);
    out.put_u8(8);
    out.freeze()
}

fn put_failure(out: &mut BytesMut, current: Version, operation: Option<usize>) -> Option<()> {
    out.put_u64_le(current.0);
    out.put_u16_le(operation.map_or(Some(NO_OPERATION), |at| u16::try_from(at).ok())?);
    Some(())
}

fn get_failure(rest: &mut Bytes) -> Option<(Version, Option<usize>)> {
    let current = Version(rest.try_get_u64_le().ok()?);
    let operation = Some(rest.try_get_u16_le().ok()?).filter(|at| *at != NO_OPERATION);
    Some((current, operation.map(usize::from)))
}

fn put_done(out: &mut BytesMut, done: &Done) {
    match done {
        Done::Put(version) => {
            out.put_u8(1);
            out.put_u64_le(version.0);
        }
        Done::Deleted(None) => out.put_u8(2),
        Done::Deleted(Some(version)) => {
            out.put_u8(3);
            out.put_u64_le(version.0);
        }
        Done::Incremented { value, version } => {
            out.put_u8(9);
            out.put_u64_le(version.0);
            out.put_i64_le(*value);
        }
        Done::Appended(id) => {
            out.put_u8(12);
            out.put_u64_le(*id);
        }
        Done::Consumed(messages) => {
            let bytes = messages.encode_to_vec();
            out.put_u8(13);
            out.put_u32_le(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
            out.put_slice(&bytes);
        }
        Done::Read(None) => out.put_u8(7),
        Done::Read(Some(found)) => {
            out.put_u8(4);
            out.put_u64_le(found.version.0);
            out.put_u64_le(found.ttl_ms.map_or(0, |ms| ms + 1));
            // Requests limit values to far less than 4 GiB.
            out.put_u32_le(u32::try_from(found.value.len()).unwrap_or(u32::MAX));
            out.put_slice(&found.value);
        }
    }
}

/// Fingerprint and answer; `None` if the bytes are malformed.
pub(crate) fn decode_remembered(bytes: Bytes) -> Option<(u128, Reply)> {
    let mut rest = bytes;
    let fingerprint = rest.try_get_u128_le().ok()?;
    Some((fingerprint, decode_reply(rest)?))
}

pub(crate) fn decode_reply(mut rest: Bytes) -> Option<Reply> {
    let reply = match *rest.first()? {
        5 => {
            rest.advance(1);
            let (current, operation) = get_failure(&mut rest)?;
            Reply::PreconditionFailed { current, operation }
        }
        10 => {
            rest.advance(1);
            let why = match rest.try_get_u8().ok()? {
                1 => Unsuitable::Absent,
                2 => Unsuitable::NotANumber,
                3 => Unsuitable::Overflow,
                4 => Unsuitable::OutOfBounds,
                5 => Unsuitable::TooManyGroups,
                _ => return None,
            };
            let (current, operation) = get_failure(&mut rest)?;
            Reply::Unsuitable { why, current, operation }
        }
        6 => {
            rest.advance(1);
            let count = rest.try_get_u16_le().ok()?;
            Reply::All((0..count).map(|_| get_done(&mut rest)).collect::<Option<_>>()?)
        }
        11 => {
            rest.advance(1);
            let (keys, last) = (rest.try_get_u64_le().ok()?, std::mem::take(&mut rest));
            let next_after = (!last.is_empty()).then(|| Key::new(last)).transpose().ok()?;
            Reply::RangeDeleted { keys, next_after }
        }
        8 => {
            rest.advance(1);
            Reply::Mismatch
        }
        _ => Reply::Done(get_done(&mut rest)?),
    };
    rest.is_empty().then_some(reply)
}

fn get_done(rest: &mut Bytes) -> Option<Done> {
    Some(match rest.try_get_u8().ok()? {
        1 => Done::Put(Version(rest.try_get_u64_le().ok()?)),
        2 => Done::Deleted(None),
        3 => Done::Deleted(Some(Version(rest.try_get_u64_le().ok()?))),
        4 => {
            let version = Version(rest.try_get_u64_le().ok()?);
            let ttl_ms = rest.try_get_u64_le().ok()?.checked_sub(1);
            let len = usize::try_from(rest.try_get_u32_le().ok()?).ok()?;
            let value = (len <= rest.len()).then(|| rest.split_to(len))?;
            Done::Read(Some(Found { version, value, ttl_ms }))
        }
        7 => Done::Read(None),
        12 => Done::Appended(rest.try_get_u64_le().ok()?),
        13 => {
            let len = usize::try_from(rest.try_get_u32_le().ok()?).ok()?;
            let bytes = (len <= rest.len()).then(|| rest.split_to(len))?;
            Done::Consumed(Box::new(Message::decode(bytes).ok()?))
        }
        9 => {
            let version = Version(rest.try_get_u64_le().ok()?);
            Done::Incremented { version, value: rest.try_get_i64_le().ok()? }
        }
        _ => return None,
    })
}
