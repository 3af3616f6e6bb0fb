//! Replies, and their encoding in RESP2 and RESP3.

use core::fmt::NumBuffer;
use std::borrow::Cow;

use bytes::Bytes;
use ringfort_request::redis::Obstacle;

use crate::error::Error;
use crate::long::{is_running, paced, pause_if_due};
use crate::number::format_float;

/// The version of the protocol that a connection speaks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    #[default]
    Resp2,
    Resp3,
}

/// A reply. Where the protocol versions differ, the variant names the type of RESP3, and its comment names that of RESP2.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    Status(Cow<'static, str>),
    /// The text without the `-`.
    Error(Cow<'static, str>),
    Integer(i64),
    Bulk(Bytes),
    /// A null bulk string in RESP2.
    Null,
    /// A null array in RESP2.
    NullArray,
    Array(Vec<Reply>),
    /// A flat array in RESP2.
    Map(Vec<(Reply, Reply)>),
    /// An array of arrays with two elements. A flat array in RESP2.
    Pairs(Vec<(Reply, Reply)>),
    /// An array in RESP2.
    Set(Vec<Reply>),
    /// An array in RESP2.
    Push(Vec<Reply>),
    /// A bulk string in RESP2.
    Double(f64),
    /// 1 or 0 in RESP2.
    Boolean(bool),
    /// Text for people. A bulk string in RESP2.
    Verbatim(Bytes),
    /// A bulk string in RESP2.
    BigNumber(Bytes),
    /// Several replies to one command, as `SUBSCRIBE` has them.
    Several(Vec<Reply>),
    /// A part of a [long array](PackedArray) in the client's protocol. Scripts never get one.
    Encoded(Bytes),
}

impl Reply {
    pub const OK: Self = Self::Status(Cow::Borrowed("OK"));

    /// A bulk string.
    pub fn bulk(value: impl Into<Bytes>) -> Self {
        Self::Bulk(value.into())
    }

    /// An error with a text that begins with its code.
    pub fn error(text: impl Into<Cow<'static, str>>) -> Self {
        Self::Error(text.into())
    }

    /// An integer that counts something.
    pub fn count(count: impl TryInto<i64>) -> Self {
        Self::Integer(count.try_into().unwrap_or(i64::MAX))
    }

    /// A bulk string, or null.
    #[must_use]
    pub fn optional(value: Option<Bytes>) -> Self {
        value.map_or(Self::Null, Self::Bulk)
    }

    /// About the length of the encoding. Strings may share their memory, so a small reply can have a huge encoding.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> usize {
        8 + match self {
            Self::Status(text) | Self::Error(text) => text.len(),
            Self::Bulk(value)
            | Self::Verbatim(value)
            | Self::BigNumber(value)
            | Self::Encoded(value) => value.len(),
            Self::Array(all) | Self::Set(all) | Self::Push(all) | Self::Several(all) => {
                bytes_of_elements(all)
            }
            Self::Map(all) | Self::Pairs(all) => bytes_of_pairs(all),
            Self::Integer(_) | Self::Double(_) => 16,
            Self::Null | Self::NullArray | Self::Boolean(_) => 0,
        }
    }

    /// Appends the encoding.
    #[inline]
    pub fn encode(&self, protocol: Protocol, out: &mut Vec<u8>) {
        self.encode_head(protocol, out);
        match self {
            Self::Array(all) | Self::Set(all) | Self::Push(all) | Self::Several(all) => {
                encode_elements(all, protocol, out);
            }
            Self::Map(all) | Self::Pairs(all) => {
                encode_pairs(all, self.pair_head(protocol), protocol, out);
            }
            _ => {}
        }
    }

    /// Appends the encoding, and lets `drain` take from the output after each element. Each element is freed at once, so a large reply
    /// is never in memory twice.
    pub(crate) fn encode_with(
        self,
        protocol: Protocol,
        out: &mut Vec<u8>,
        drain: &mut impl FnMut(&mut Vec<u8>),
    ) {
        self.encode_head(protocol, out);
        let pair_head = self.pair_head(protocol);
        match self {
            Self::Array(all) | Self::Set(all) | Self::Push(all) | Self::Several(all) => {
                paced(all).for_each(|each| each.encode_with(protocol, out, drain));
            }
            Self::Map(all) | Self::Pairs(all) => {
                for (first, second) in paced(all) {
                    out.extend_from_slice(pair_head);
                    first.encode_with(protocol, out, drain);
                    second.encode_with(protocol, out, drain);
                }
            }
            _ => {}
        }
        drain(out);
    }

    /// What precedes each pair of this reply.
    fn pair_head(&self, protocol: Protocol) -> &'static [u8] {
        if matches!((self, protocol), (Self::Pairs(_), Protocol::Resp3)) { b"*2\r\n" } else { b"" }
    }

    /// Appends the encoding without the elements of an aggregate.
    fn encode_head(&self, protocol: Protocol, out: &mut Vec<u8>) {
        let is_resp3 = protocol == Protocol::Resp3;
        match self {
            Self::Set(all) if is_resp3 => put_length(out, b'~', all.len()),
            Self::Push(all) if is_resp3 => put_length(out, b'>', all.len()),
            Self::Array(all) | Self::Set(all) | Self::Push(all) => put_length(out, b'*', all.len()),
            Self::Map(all) if is_resp3 => put_length(out, b'%', all.len()),
            Self::Pairs(all) if is_resp3 => put_length(out, b'*', all.len()),
            Self::Map(all) | Self::Pairs(all) => put_length(out, b'*', 2 * all.len()),
            Self::Several(_) => {}
            Self::Encoded(part) => out.extend_from_slice(part),
            Self::Status(text) if text == "OK" => out.extend_from_slice(b"+OK\r\n"),
            Self::Status(text) => put_line(out, b'+', text.as_bytes()),
            Self::Error(text) => put_line(out, b'-', text.as_bytes()),
            Self::Integer(number) => put_number(out, b':', *number < 0, number.unsigned_abs()),
            Self::Null | Self::NullArray if is_resp3 => out.extend_from_slice(b"_\r\n"),
            Self::Null => out.extend_from_slice(b"$-1\r\n"),
            Self::NullArray => out.extend_from_slice(b"*-1\r\n"),
            Self::Double(number) if is_resp3 => {
                put_line(out, b',', format_float(*number, &mut NumBuffer::new()).as_bytes());
            }
            Self::Double(number) => {
                put_bulk(out, b'$', format_float(*number, &mut NumBuffer::new()).as_bytes());
            }
            Self::Boolean(value) if is_resp3 => {
                put_line(out, b'#', if *value { b"t" } else { b"f" });
            }
            Self::Boolean(value) => put_length(out, b':', usize::from(*value)),
            Self::Verbatim(text) if is_resp3 => put_bulk(out, b'=', &[b"txt:", &text[..]].concat()),
            Self::BigNumber(digits) if is_resp3 => put_line(out, b'(', digits),
            Self::Bulk(value) | Self::Verbatim(value) | Self::BigNumber(value) => {
                put_bulk(out, b'$', value);
            }
        }
    }
}

/// Builds a long array, and encodes its short elements at once. Each of them would otherwise take the memory of a whole [`Reply`].
pub(crate) struct PackedArray {
    protocol: Protocol,
    parts: Vec<Reply>,
    encoded: Vec<u8>,
}

impl PackedArray {
    /// An array with fewer elements is not worth packing.
    pub(crate) const LEN_MIN: usize = 4096;
    const PART_BYTES: usize = 16 << 10;

    /// Begins an array that will get exactly `len` elements.
    pub(crate) fn new(len: usize, protocol: Protocol) -> Self {
        let mut encoded = Vec::new();
        put_length(&mut encoded, b'*', len);
        Self { protocol, parts: Vec::new(), encoded }
    }

    pub(crate) fn push(&mut self, element: Reply) {
        if element.bytes() > size_of::<Reply>() {
            self.end_part();
            self.parts.push(element);
            return;
        }
        element.encode(self.protocol, &mut self.encoded);
        if self.encoded.len() >= Self::PART_BYTES {
            self.end_part();
        }
    }

    pub(crate) fn finish(mut self) -> Reply {
        self.end_part();
        Reply::Several(self.parts)
    }

    fn end_part(&mut self) {
        if !self.encoded.is_empty() {
            self.parts.push(Reply::Encoded(Bytes::copy_from_slice(&self.encoded)));
            self.encoded.clear();
        }
    }
}

impl From<Error> for Reply {
    fn from(error: Error) -> Self {
        match error {
            Error::Failed(text) => Self::Error(text),
            Error::Denied(text) | Error::Limit(text) => Self::error(text),
            Error::Obstacle(Obstacle::Disk) => Self::error(
                "ERR the command, MULTI block or script reads more than the engine's cache holds, and changed nothing: do the work in smaller steps",
            ),
            Error::Obstacle(_) => Self::error("ERR the command cannot run at the moment"),
        }
    }
}

// The recursion over aggregates is in these functions, so that the methods can be inlined for all other replies.
#[inline(never)]
fn bytes_of_elements(all: &[Reply]) -> usize {
    paced(all).map(Reply::bytes).sum()
}

#[inline(never)]
fn bytes_of_pairs(all: &[(Reply, Reply)]) -> usize {
    paced(all).map(|(first, second)| first.bytes() + second.bytes()).sum()
}

#[inline(never)]
fn encode_elements(all: &[Reply], protocol: Protocol, out: &mut Vec<u8>) {
    all.iter().for_each(|each| each.encode(protocol, out));
}

#[inline(never)]
fn encode_pairs(all: &[(Reply, Reply)], head: &[u8], protocol: Protocol, out: &mut Vec<u8>) {
    for (first, second) in all {
        out.extend_from_slice(head);
        first.encode(protocol, out);
        second.encode(protocol, out);
    }
}

/// A line break within the text would end the reply, and the rest would be taken for the next reply.
fn put_line(out: &mut Vec<u8>, kind: u8, text: &[u8]) {
    out.push(kind);
    out.extend(text.iter().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte }));
    out.extend_from_slice(b"\r\n");
}

fn put_bulk(out: &mut Vec<u8>, kind: u8, value: &[u8]) {
    out.reserve(value.len() + 16);
    put_length(out, kind, value.len());
    out.extend_from_slice(value);
    out.extend_from_slice(b"\r\n");
}

/// Appends the header of a string or an aggregate.
pub(crate) fn put_length(out: &mut Vec<u8>, kind: u8, len: usize) {
    put_number(out, kind, false, len as u64);
}

#[inline]
pub(crate) fn put_number(out: &mut Vec<u8>, kind: u8, is_negative: bool, number: u64) {
    // Most lengths have one or two digits, and a copy of a constant size needs no call.
    match (is_negative, u8::try_from(number)) {
        (false, Ok(ones @ 0..10)) => out.extend_from_slice(&[kind, b'0' + ones, b'\r', b'\n']),
        (false, Ok(small @ 10..100)) => {
            out.extend_from_slice(&[kind, b'0' + small / 10, b'0' + small % 10, b'\r', b'\n']);
        }
        _ => put_long_number(out, kind, is_negative, number),
    }
}

fn put_long_number(out: &mut Vec<u8>, kind: u8, is_negative: bool, number: u64) {
    out.push(kind);
    if is_negative {
        out.push(b'-');
    }
    out.extend_from_slice(number.format_into(&mut NumBuffer::new()).as_bytes());
    out.extend_from_slice(b"\r\n");
}

/// Drops a reply. A long program can pause between its elements.
pub(crate) fn dispose_reply(reply: Reply) {
    match reply {
        _ if !is_running() => {}
        Reply::Array(all) | Reply::Set(all) | Reply::Several(all) => {
            all.into_iter().for_each(dispose_reply);
        }
        Reply::Map(all) | Reply::Pairs(all) => {
            all.into_iter().for_each(|(_, it)| dispose_reply(it));
        }
        _ => pause_if_due(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_packed_array_has_the_same_encoding_in_few_parts() {
        let element = |number: usize| match number % 5000 {
            0 => Reply::bulk("long".repeat(100)),
            1..100 => Reply::bulk("short"),
            _ => Reply::Null,
        };
        let all = Vec::from_iter((0..20_000).map(element));
        for protocol in [Protocol::Resp2, Protocol::Resp3] {
            let mut packed = PackedArray::new(all.len(), protocol);
            for each in &all {
                packed.push(each.clone());
            }
            let (packed, mut actual, mut expected) = (packed.finish(), Vec::new(), Vec::new());
            assert!(matches!(&packed, Reply::Several(parts) if parts.len() < 20));
            packed.encode(protocol, &mut actual);
            Reply::Array(all.clone()).encode(protocol, &mut expected);
            assert_eq!(actual, expected);
        }
    }
}
