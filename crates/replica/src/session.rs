//! The record that a shard keeps of a session. It lists the open requests that reached this shard, so that closing them takes neither a
//! scan nor a lookup. Short answers are part of it: a usual write reads and replaces this one record.
//!
//! ```text
//! session   lowest open(8)  deadline(8)  request…
//! request   sequence(8)  length(4)  [answers, if the length is at most 64]
//! answers   { position(2)  length(4)  remembered }…
//! ```

use bytes::{Buf, BufMut, BytesMut};
use ringfort_engine::Value;
use ringfort_types::ShardTime;

/// Longer answers have a record of their own, so that other writes do not copy them.
const INLINE_BYTES_MAX: usize = 64;
const SESSION_HEAD_BYTES: usize = 16;
const REQUEST_HEAD_BYTES: usize = 12;

/// A session as it is stored. Each write passes over its requests, so they stay encoded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Session<'a> {
    /// Writes below this number are refused.
    pub(crate) lowest_open: u64,
    /// When the requests are closed. If there are none, when the record is deleted.
    pub(crate) due: ShardTime,
    /// The encoded open requests, which are known to be well-formed.
    requests: &'a [u8],
}

/// A request that was executed and may be repeated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenRequest<'a> {
    pub(crate) sequence: u64,
    /// The length of the request's encoded answers, in bytes.
    pub(crate) len: usize,
    /// The request's encoded answers. `None` if the answers are stored in a separate record.
    pub(crate) inline: Option<&'a [u8]>,
}

impl<'a> OpenRequest<'a> {
    pub(crate) fn new(sequence: u64, answers: &'a [u8]) -> Self {
        let len = answers.len();
        Self { sequence, len, inline: (len <= INLINE_BYTES_MAX).then_some(answers) }
    }
}

impl<'a> Session<'a> {
    /// A session before its first write.
    pub(crate) fn new(due: ShardTime) -> Self {
        Self { lowest_open: 1, due, requests: &[] }
    }

    /// `None` if the bytes are malformed.
    pub(crate) fn decode(stored: &'a [u8]) -> Option<Self> {
        Some(Self::decode_and_find(stored, 0)?.0)
    }

    /// Decodes a session, and also returns the open request with the number `sequence`, if there is one.
    pub(crate) fn decode_and_find(
        mut rest: &'a [u8],
        sequence: u64,
    ) -> Option<(Self, Option<OpenRequest<'a>>)> {
        let lowest_open = rest.try_get_u64_le().ok()?;
        let due = ShardTime(rest.try_get_u64_le().ok()?);
        let (session, mut found) = (Self { lowest_open, due, requests: rest }, None);
        while !rest.is_empty() {
            let request = next_request(&mut rest)?;
            if request.sequence == sequence {
                found = Some(request);
            }
        }
        Some((session, found))
    }

    pub(crate) fn requests(mut self) -> impl Iterator<Item = OpenRequest<'a>> {
        std::iter::from_fn(move || next_request(&mut self.requests))
    }

    /// Encodes it with the requests that `keeps` chooses, and then one more.
    pub(crate) fn encode(
        self,
        keeps: impl FnMut(OpenRequest<'a>) -> bool,
        added: Option<OpenRequest<'_>>,
    ) -> Value<'static> {
        let mut out = Vec::new();
        self.encode_into(&mut out, keeps, added);
        Value::Shared(out.into())
    }

    /// Like [`Self::encode`], but replaces the content of `out`.
    pub(crate) fn encode_into(
        self,
        out: &mut Vec<u8>,
        mut keeps: impl FnMut(OpenRequest<'a>) -> bool,
        added: Option<OpenRequest<'_>>,
    ) {
        out.clear();
        out.reserve(
            SESSION_HEAD_BYTES + self.requests.len() + REQUEST_HEAD_BYTES + INLINE_BYTES_MAX,
        );
        out.put_u64_le(self.lowest_open);
        out.put_u64_le(self.due.0);
        // Neighbours that are kept are copied together.
        let (mut kept, mut rest) = (self.requests, self.requests);
        while let (behind, Some(request)) = (rest.len(), next_request(&mut rest)) {
            if !keeps(request) {
                out.extend_from_slice(&kept[..kept.len() - behind]);
                kept = rest;
            }
        }
        out.extend_from_slice(kept);
        if let Some(request) = added {
            out.put_u64_le(request.sequence);
            out.put_u32_le(length(request.len));
            out.put_slice(request.inline.unwrap_or_default());
        }
    }
}

#[inline]
fn next_request<'a>(rest: &mut &'a [u8]) -> Option<OpenRequest<'a>> {
    let (sequence, after) = rest.split_first_chunk()?;
    let (len, after) = after.split_first_chunk()?;
    let len = u32::from_le_bytes(*len) as usize;
    let is_inline = len <= INLINE_BYTES_MAX;
    let (answers, after) = after.split_at_checked(if is_inline { len } else { 0 })?;
    *rest = after;
    Some(OpenRequest {
        sequence: u64::from_le_bytes(*sequence),
        len,
        inline: is_inline.then_some(answers),
    })
}

/// The answers to a request, with one more that `remember` appends. `None` if that fails.
pub(crate) fn with_answer(
    answers: &[u8],
    position: u16,
    remember: impl FnOnce(&mut BytesMut) -> Option<()>,
) -> Option<BytesMut> {
    let mut out = BytesMut::with_capacity(answers.len() + INLINE_BYTES_MAX);
    out.put_slice(answers);
    out.put_u16_le(position);
    out.put_u32_le(0);
    let start = out.len();
    remember(&mut out)?;
    let len = length(out.len() - start);
    out[start - size_of::<u32>()..start].copy_from_slice(&len.to_le_bytes());
    Some(out)
}

/// Takes the first answer, and returns it with its position. `None` if the bytes are empty or malformed.
pub(crate) fn next_answer<'a>(rest: &mut &'a [u8]) -> Option<(u16, &'a [u8])> {
    let position = rest.try_get_u16_le().ok()?;
    let len = rest.try_get_u32_le().ok()? as usize;
    Some((position, rest.split_off(..len)?))
}

fn length(len: usize) -> u32 {
    // An entry reads far less than 4 GiB.
    u32::try_from(len).unwrap_or(u32::MAX)
}
