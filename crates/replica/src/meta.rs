//! The counters in a shard's replicated state.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ringfort_request::Seen;
use ringfort_types::ShardTime;
use ringfort_types::limits::VERSION_MAX;

const FORMAT: u8 = 1;
/// The format while the store contains sessions.
const FORMAT_SESSIONS: u8 = 2;
/// The format once the shard has recorded something.
const FORMAT_HISTORY: u8 = 3;
/// The format once the history has a fingerprint.
const FORMAT_FINGERPRINT: u8 = 4;
/// The format while a lease or a delay of a job queue has not ended.
const FORMAT_QUEUES: u8 = 5;
/// The format while a client may hold a lock.
const FORMAT_LOCKS: u8 = 6;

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
    /// Bytes of those keys and their values, and of the messages of streams.
    pub(crate) bytes: u64,
    /// Bytes of sessions and their answers.
    pub(crate) session_bytes: u64,
    pub(crate) history: Extent,
    /// All leases and delays of job queues have ended at this time.
    pub(crate) queues_due: ShardTime,
    /// All locks of clients have expired at this time.
    pub(crate) locks_due: ShardTime,
}

/// Which records the history has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Extent {
    /// The newest position in the history.
    pub(crate) end: u64,
    /// Bytes of all records that there have been.
    pub(crate) total: u64,
    pub(crate) trimmed: Trimmed,
    /// The fingerprint of the history up to `end`, or 0.
    pub(crate) fingerprint: u64,
}

/// The part of the history that was trimmed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Trimmed {
    /// The last position that was trimmed.
    pub(crate) through: u64,
    /// The size of the trimmed records, in bytes.
    pub(crate) bytes: u64,
    /// No record that is left has an earlier time stamp.
    pub(crate) oldest: ShardTime,
}

impl Extent {
    pub(crate) fn newest(self) -> Seen {
        Seen { position: self.end, fingerprint: self.fingerprint }
    }

    pub(crate) fn bytes(self) -> u64 {
        self.total.saturating_sub(self.trimmed.bytes)
    }
}

const BYTES: usize = 41;
const BYTES_SESSIONS: usize = BYTES + 8;
const BYTES_HISTORY: usize = BYTES_SESSIONS + 40;
const BYTES_FINGERPRINT: usize = BYTES_HISTORY + 8;
const BYTES_QUEUES: usize = BYTES_FINGERPRINT + 8;
const BYTES_LOCKS: usize = BYTES_QUEUES + 8;

impl Meta {
    pub(crate) fn encode(self) -> Bytes {
        let (format, len) = match self.session_bytes {
            _ if self.locks_due > self.time => (FORMAT_LOCKS, BYTES_LOCKS),
            _ if self.queues_due > self.time => (FORMAT_QUEUES, BYTES_QUEUES),
            _ if self.history.fingerprint > 0 => (FORMAT_FINGERPRINT, BYTES_FINGERPRINT),
            _ if self.history.end > 0 => (FORMAT_HISTORY, BYTES_HISTORY),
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
        if format >= FORMAT_SESSIONS {
            out.put_u64_le(self.session_bytes);
        }
        if format >= FORMAT_HISTORY {
            let Extent { end, total, trimmed: Trimmed { through, bytes, oldest }, .. } =
                self.history;
            for number in [end, total, through, bytes, oldest.0] {
                out.put_u64_le(number);
            }
        }
        if format >= FORMAT_FINGERPRINT {
            out.put_u64_le(self.history.fingerprint);
        }
        if format >= FORMAT_QUEUES {
            // A replica that has read a shorter format has 0 here, and all replicas must store the same bytes.
            out.put_u64_le(if self.queues_due > self.time { self.queues_due.0 } else { 0 });
        }
        if format >= FORMAT_LOCKS {
            out.put_u64_le(self.locks_due.0);
        }
        out.freeze()
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let (len, format) = (bytes.len(), bytes.try_get_u8().ok()?);
        if !matches!(
            (format, len),
            (FORMAT, BYTES)
                | (FORMAT_SESSIONS, BYTES_SESSIONS)
                | (FORMAT_HISTORY, BYTES_HISTORY)
                | (FORMAT_FINGERPRINT, BYTES_FINGERPRINT)
                | (FORMAT_QUEUES, BYTES_QUEUES)
                | (FORMAT_LOCKS, BYTES_LOCKS)
        ) {
            return None;
        }
        // What a format lacks is 0.
        let mut next = || bytes.try_get_u64_le().unwrap_or(0);
        let meta = Self {
            revision: next(),
            time: ShardTime(next()),
            retry_bytes: next(),
            keys: next(),
            bytes: next(),
            session_bytes: next(),
            history: Extent {
                end: next(),
                total: next(),
                trimmed: Trimmed { through: next(), bytes: next(), oldest: ShardTime(next()) },
                fingerprint: next(),
            },
            queues_due: ShardTime(next()),
            locks_due: ShardTime(next()),
        };
        (meta.revision <= VERSION_MAX).then_some(meta)
    }
}
