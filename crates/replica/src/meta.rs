//! The counters in a shard's replicated state.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ringfort_types::ShardTime;
use ringfort_types::limits::VERSION_MAX;

const FORMAT: u8 = 1;
/// The format while the store contains sessions. Versions without sessions refuse it.
const FORMAT_SESSIONS: u8 = 2;

/// Counters that are part of the replicated state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Meta {
    /// Incremented by each write. The version of a key is the revision of its last write.
    pub(crate) revision: u64,
    /// The newest applied time stamp.
    pub(crate) time: ShardTime,
    /// Bytes of the answers to writes with an idempotency key.
    pub(crate) retry_bytes: u64,
    /// Number of keys, including expired ones that are not yet removed.
    pub(crate) keys: u64,
    /// Bytes of those keys and their values.
    pub(crate) bytes: u64,
    /// Bytes of sessions and their answers.
    pub(crate) session_bytes: u64,
}

const BYTES: usize = 41;
const BYTES_SESSIONS: usize = BYTES + 8;

impl Meta {
    pub(crate) fn encode(self) -> Bytes {
        let (format, len) = match self.session_bytes {
            0 => (FORMAT, BYTES),
            _ => (FORMAT_SESSIONS, BYTES_SESSIONS),
        };
        let mut out = BytesMut::with_capacity(len);
        out.put_u8(format);
        out.put_u64_le(self.revision);
        out.put_u64_le(self.time.0);
        out.put_u64_le(self.retry_bytes);
        out.put_u64_le(self.keys);
        out.put_u64_le(self.bytes);
        if format == FORMAT_SESSIONS {
            out.put_u64_le(self.session_bytes);
        }
        out.freeze()
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let (len, format) = (bytes.len(), bytes.try_get_u8().ok()?);
        if !matches!((format, len), (FORMAT, BYTES) | (FORMAT_SESSIONS, BYTES_SESSIONS)) {
            return None;
        }
        let meta = Self {
            revision: bytes.get_u64_le(),
            time: ShardTime(bytes.get_u64_le()),
            retry_bytes: bytes.get_u64_le(),
            keys: bytes.get_u64_le(),
            bytes: bytes.get_u64_le(),
            session_bytes: if format == FORMAT { 0 } else { bytes.get_u64_le() },
        };
        (meta.revision <= VERSION_MAX).then_some(meta)
    }
}
