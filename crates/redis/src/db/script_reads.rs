//! The keys that the scripts of a request have read. A connection with tracking cannot find them in its commands.

use std::collections::BTreeSet;

use bytes::Bytes;
use ringfort_request::redis::UsedKeys;

/// An answer names at most so many bytes of keys, where each key counts a little more than its length.
const BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Default)]
pub(crate) struct ScriptReads {
    names: BTreeSet<Bytes>,
    bytes: usize,
}

impl ScriptReads {
    #[cfg(feature = "lua")]
    #[cold]
    pub(crate) fn add(&mut self, name: &Bytes) {
        if self.bytes <= BYTES_MAX && self.names.insert(name.clone()) {
            self.bytes += 8 + name.len();
        }
    }

    #[cold]
    pub(crate) fn into_report(self) -> Box<UsedKeys> {
        let has_all_reads = self.bytes <= BYTES_MAX;
        let read = if has_all_reads { self.names.into_iter().collect() } else { Vec::new() };
        Box::new(UsedKeys { read, has_all_reads, written: Vec::new() })
    }
}
