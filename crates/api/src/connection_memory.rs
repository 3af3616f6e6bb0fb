//! The memory that the connections of one worker take for themselves, in all protocols (`docs/rfd/0063-the-memory-of-clients.md`).
//!
//! The sizes are estimates, because the buffers belong to libraries. Large requests and answers count towards the [`Budget`](crate::Budget).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The memory of an idle connection.
const CONNECTION_BYTES: usize = 24 << 10;
/// The memory of a connection with TLS, whose buffers hold an encrypted part of an answer while its client is slow.
const TLS_CONNECTION_BYTES: usize = 64 << 10;
/// This much, or a quarter of a lower limit, is kept for new connections, and for connections with few requests.
const KEPT_BYTES: usize = 2 << 20;
/// Connections are accepted until they would take this much when idle, whatever the busy ones among them take.
const ASSURED_BYTES: usize = 8 << 20;

/// The bytes that connections take, and how many they may take. Clones share both numbers. The default has no limit.
#[derive(Clone, Debug, Default)]
pub struct ConnectionMemory(Arc<State>);

#[derive(Debug)]
struct State {
    bytes: AtomicUsize,
    /// The part of `bytes` that the connections would also take when idle.
    idle_bytes: AtomicUsize,
    limit: AtomicUsize,
}

/// Counts bytes towards a [`ConnectionMemory`] until it is dropped.
#[derive(Debug, Default)]
pub struct Charge {
    bytes: usize,
    is_of_connection: bool,
    of: ConnectionMemory,
}

impl Default for State {
    fn default() -> Self {
        Self { bytes: 0.into(), idle_bytes: 0.into(), limit: usize::MAX.into() }
    }
}

impl ConnectionMemory {
    /// The memory that an idle connection takes.
    #[must_use]
    pub const fn bytes_of_one(has_tls: bool) -> usize {
        if has_tls { TLS_CONNECTION_BYTES } else { CONNECTION_BYTES }
    }

    /// The number of bytes that are counted.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.bytes.load(Relaxed)
    }

    /// Sets how many bytes connections may take. No open connection is closed for that.
    pub fn set_limit(&self, bytes: usize) {
        self.0.limit.store(bytes, Relaxed);
    }

    /// How many bytes connections may take.
    #[must_use]
    pub fn limit(&self) -> usize {
        self.0.limit.load(Relaxed)
    }

    /// Whether a further connection may be accepted.
    #[must_use]
    pub fn has_room(&self) -> bool {
        !self.is_full() || self.0.idle_bytes.load(Relaxed) < ASSURED_BYTES
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes() >= self.0.limit.load(Relaxed)
    }

    /// Whether the connections exceed the limit by half, because they have grown after they were accepted.
    pub(crate) fn is_overdrawn(&self) -> bool {
        self.bytes() / 3 > self.limit() / 2
    }

    /// Whether only the part is left that is kept for new connections.
    pub(crate) fn is_short(&self) -> bool {
        let limit = self.0.limit.load(Relaxed);
        self.bytes() > limit - KEPT_BYTES.min(limit / 4)
    }

    /// Counts a new connection whatever the limit is.
    #[must_use]
    pub fn charge_connection(&self, has_tls: bool) -> Charge {
        let mut charge = self.charge(Self::bytes_of_one(has_tls));
        self.0.idle_bytes.fetch_add(charge.bytes, Relaxed);
        charge.is_of_connection = true;
        charge
    }

    /// Counts bytes whatever the limit is.
    #[must_use]
    pub fn charge(&self, bytes: usize) -> Charge {
        self.0.bytes.fetch_add(bytes, Relaxed);
        Charge { bytes, is_of_connection: false, of: self.clone() }
    }
}

impl Charge {
    pub(crate) fn memory(&self) -> &ConnectionMemory {
        &self.of
    }

    pub(crate) fn resize(&mut self, bytes: usize) {
        // The sum wraps around to the right number if the charge shrinks.
        self.of.0.bytes.fetch_add(bytes.wrapping_sub(self.bytes), Relaxed);
        self.bytes = bytes;
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        if self.is_of_connection {
            self.of.0.idle_bytes.fetch_sub(self.bytes, Relaxed);
        }
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_busy_connections_keep_no_new_connection_out() {
        let memory = ConnectionMemory::default();
        memory.set_limit(1 << 20);
        let _buffers = memory.charge(2 << 20);
        for _ in 0..2 {
            let open =
                std::iter::from_fn(|| memory.has_room().then(|| memory.charge_connection(true)));
            assert_eq!(Vec::from_iter(open).len(), ASSURED_BYTES / TLS_CONNECTION_BYTES);
        }
    }
}
