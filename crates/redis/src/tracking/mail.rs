//! The invalidations that wait for one connection.

use std::collections::VecDeque;

use bytes::Bytes;
use ringfort_request::redis::keys;

use crate::reply::{Protocol, Reply};

/// Beyond this size, the mail invalidates everything instead of single keys.
const BYTES_MAX: usize = 256 << 10;
/// A connection takes about so many bytes at a time, which the memory of a connection covers.
const PIECE_BYTES: usize = 4 << 10;
/// The memory of a key in the mail, or in its encoding, besides its length.
const KEY_BYTES: usize = 64;

/// In which form a connection can take its mail at the moment.
#[derive(Clone, Copy, Debug)]
pub struct Hearing {
    pub protocol: Protocol,
    /// In RESP2, only a subscriber can tell invalidations from replies.
    pub is_subscribed: bool,
    /// Whether the node knows that the connection's permissions are unchanged.
    pub is_trusted: bool,
}

#[derive(Debug, Default)]
pub(super) struct Mail {
    /// Whether all keys are invalid. Then no key is named.
    is_all: bool,
    /// Ringfort keys.
    keys: VecDeque<Bytes>,
    pub(super) bytes: usize,
    /// The id of the connection that has closed while it was getting the invalidations of this one.
    pub(super) broken: Option<u64>,
}

impl Mail {
    pub(super) fn is_empty(&self) -> bool {
        !self.is_all && self.keys.is_empty() && self.broken.is_none()
    }

    pub(super) fn add(&mut self, key: &Bytes) {
        if self.bytes >= BYTES_MAX {
            self.add_all();
        } else if !self.is_all {
            self.bytes += KEY_BYTES + key.len();
            self.keys.push_back(key.clone());
        }
    }

    pub(super) fn add_all(&mut self) {
        (self.is_all, self.keys, self.bytes) = (true, VecDeque::new(), 0);
    }

    /// Takes the oldest invalidations. Returns the number of named keys, and whether everything is invalidated.
    pub(super) fn take(
        &mut self,
        hearing: Hearing,
        may_read: impl Fn(&[u8]) -> bool,
        out: &mut Vec<u8>,
    ) -> (usize, bool) {
        let (mut keys, rest) = (Vec::new(), self.bytes.saturating_sub(PIECE_BYTES));
        while self.bytes > rest
            && let Some(key) = self.keys.pop_front()
        {
            self.bytes -= KEY_BYTES + key.len();
            keys.push(key);
        }
        if keys.iter().any(|key| !hearing.is_trusted || !may_read(key)) {
            keys.clear();
            self.add_all();
        }
        self.keys.shrink_to(2 * self.keys.len());
        let is_all = std::mem::take(&mut self.is_all);
        let names =
            keys.iter().map(|key| Reply::Array(vec![Reply::Bulk(key.slice_ref(name_of(key)))]));
        for payload in names.chain(is_all.then_some(Reply::Null)) {
            let words = match hearing.protocol {
                Protocol::Resp3 => vec![Reply::bulk("invalidate"), payload],
                Protocol::Resp2 => {
                    vec![Reply::bulk("message"), Reply::bulk("__redis__:invalidate"), payload]
                }
            };
            Reply::Push(words).encode(hearing.protocol, out);
        }
        if let (Some(id), Protocol::Resp3) = (self.broken.take(), hearing.protocol) {
            let words = vec![Reply::bulk("tracking-redir-broken"), Reply::count(id)];
            Reply::Push(words).encode(hearing.protocol, out);
        }
        (keys.len(), is_all)
    }
}

/// The name that Redis clients have for a Ringfort key.
pub(super) fn name_of(key: &[u8]) -> &[u8] {
    keys::split(key).and_then(|(_, rest)| rest.get(1..)).unwrap_or_default()
}
