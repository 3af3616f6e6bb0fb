//! The record that a shard keeps of a session. It lists the open requests that reached this shard, so that closing them takes neither a
//! scan nor a lookup. Short answers are part of it: a usual write reads and replaces this one record.
//!
//! ```text
//! session   lowest open(8)  deadline(8)  request…
//! request   sequence(8)  length(4)  [answers, if the length is at most 64]
//! answers   { position(2)  length(4)  remembered }…
//! ```

use bytes::{Buf, BufMut, Bytes};
use ringfort_types::ShardTime;

/// Longer answers have a record of their own, so that other writes do not copy them.
const INLINE_BYTES_MAX: usize = 64;
const SESSION_HEAD_BYTES: usize = 16;
const REQUEST_HEAD_BYTES: usize = 12;

/// A session as it is stored.
#[derive(Debug)]
pub(crate) struct Session<'a> {
    /// Writes below this number are refused.
    pub(crate) lowest_open: u64,
    /// When the requests are closed. If there are none, when the record is deleted.
    pub(crate) due: ShardTime,
    pub(crate) requests: Vec<OpenRequest<'a>>,
}

/// A request that was executed and may be repeated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenRequest<'a> {
    pub(crate) sequence: u64,
    /// Length of its answers.
    pub(crate) len: usize,
    /// Its answers. `None`: they have a record of their own.
    pub(crate) inline: Option<&'a [u8]>,
}

impl<'a> OpenRequest<'a> {
    pub(crate) fn new(sequence: u64, answers: &'a [u8]) -> Self {
        let len = answers.len();
        Self { sequence, len, inline: (len <= INLINE_BYTES_MAX).then_some(answers) }
    }
}

impl<'a> Session<'a> {
    /// `None` if the bytes are malformed.
    pub(crate) fn decode(mut rest: &'a [u8]) -> Option<Self> {
        let lowest_open = rest.try_get_u64_le().ok()?;
        let due = ShardTime(rest.try_get_u64_le().ok()?);
        let mut requests = Vec::with_capacity(rest.len() / REQUEST_HEAD_BYTES);
        while !rest.is_empty() {
            let sequence = rest.try_get_u64_le().ok()?;
            let len = rest.try_get_u32_le().ok()? as usize;
            let inline = if len <= INLINE_BYTES_MAX { Some(rest.split_off(..len)?) } else { None };
            requests.push(OpenRequest { sequence, len, inline });
        }
        Some(Self { lowest_open, due, requests })
    }

    pub(crate) fn encode(&self) -> Bytes {
        let inline = self.requests.iter().filter_map(|request| request.inline).map(<[u8]>::len);
        let heads = SESSION_HEAD_BYTES + REQUEST_HEAD_BYTES * self.requests.len();
        let mut out = Vec::with_capacity(heads + inline.sum::<usize>());
        out.put_u64_le(self.lowest_open);
        out.put_u64_le(self.due.0);
        for request in &self.requests {
            out.put_u64_le(request.sequence);
            out.put_u32_le(length(request.len));
            out.put_slice(request.inline.unwrap_or_default());
        }
        out.into()
    }

    pub(crate) fn request(&self, sequence: u64) -> Option<OpenRequest<'a>> {
        self.requests.iter().copied().find(|request| request.sequence == sequence)
    }
}

/// The answers to a request, with one more.
pub(crate) fn with_answer(answers: &[u8], position: u16, remembered: &[u8]) -> Bytes {
    let len = length(remembered.len());
    [answers, &position.to_le_bytes(), &len.to_le_bytes(), remembered].concat().into()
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
