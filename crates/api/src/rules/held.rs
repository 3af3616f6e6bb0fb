//! Answers with large values: they count towards the same limit as bodies of requests until their client has received them.
//! Otherwise a client that does not read could fill the memory with copies.
//!
//! Small ones are not counted, which keeps the usual read fast. They are bounded by number: a connection has at most
//! 256 answers under way, 4 MiB of small ones.

use bytes::Bytes;
use ringfort_request::Refusal;

use crate::Serving;

/// Answers with fewer bytes of values are not counted.
const COUNTED_BYTES_MIN: usize = 16 << 10;

/// Counts an answer with so many bytes of values; `None`: it is small.
///
/// # Errors
/// The limit is reached.
pub(crate) fn admit<B: Serving>(
    backend: &B,
    bytes: usize,
) -> Result<Option<B::Admission>, Refusal> {
    if bytes < COUNTED_BYTES_MIN {
        return Ok(None);
    }
    // What was read has no outcome.
    let refused = |refusal| Refusal { outcome: None, ..refusal };
    backend.admit(bytes).map(Some).map_err(refused)
}

/// These bytes, counted until the last reference to them is dropped: over HTTP/2 that is later than the end of their body.
pub(crate) fn with_reservation<A: Send + 'static>(bytes: Bytes, reservation: Option<A>) -> Bytes {
    match reservation {
        Some(reservation) => Bytes::from_owner(Held { bytes, _reservation: reservation }),
        None => bytes,
    }
}

struct Held<A> {
    bytes: Bytes,
    _reservation: A,
}

impl<A> AsRef<[u8]> for Held<A> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
