//! Counts what one connection takes beyond the memory of an idle connection: grown buffers, and the streams of HTTP/2.
//!
//! hyper enlarges the input buffer of a connection to fit what arrives, and never shrinks that buffer. Only closing the connection frees it.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use ringfort_request::{Code, Refusal};

use super::protocols::HEAD_BYTES_MAX;
use crate::budget::COUNTED_BYTES_MIN;
use crate::{Charge, ConnectionMemory};

/// hyper's input buffer has this size at first.
const FIRST_BUFFER_BYTES: usize = 8 << 10;
/// The memory of a request, or of an answer that is too small for the budget.
const STREAM_BYTES: usize = COUNTED_BYTES_MIN;
/// What stays of a stream in the tables of HTTP/2, which do not shrink either.
const SLOT_BYTES: usize = 1 << 10;
/// The further buffers and tables of HTTP/2.
const HTTP2_BYTES: usize = 24 << 10;
/// A connection with at most so many streams may use the memory that is kept for new connections.
const FEW_STREAMS: usize = 8;
/// A connection is dropped after so many refusals while the memory is overdrawn. Refused streams take memory too.
const REFUSALS_MAX: usize = 8;

tokio::task_local! {
    pub(crate) static IS_MULTIPLEXED: bool;
}

/// Whether the request that calls a backend has begun while its connection had other requests open.
#[must_use]
pub fn is_multiplexed() -> bool {
    IS_MULTIPLEXED.try_get().unwrap_or(false)
}

#[derive(Debug, Default)]
pub(crate) struct Footprint {
    charge: RefCell<Charge>,
    /// The most input that has arrived in one piece.
    input_bytes: Cell<usize>,
    is_http2: Cell<bool>,
    streams: Cell<usize>,
    most_streams: Cell<usize>,
    /// The streams that were refused while the memory was overdrawn.
    refusals: Cell<usize>,
    must_drop: Cell<bool>,
}

/// Counts a stream for as long as it lives.
#[derive(Debug)]
pub(crate) struct CountedStream(Rc<Footprint>);

impl Footprint {
    pub(crate) fn new(memory: &ConnectionMemory) -> Self {
        Self { charge: memory.charge(0).into(), ..Self::default() }
    }

    /// Notes that hyper has needed so many bytes in one piece. Returns false if the connection has grown, although memory is short.
    pub(crate) fn note_input(&self, bytes: usize, is_http2: bool) -> bool {
        let bytes = if bytes < FIRST_BUFFER_BYTES { 0 } else { bytes.min(HEAD_BYTES_MAX as usize) };
        let has_grown = bytes > self.input_bytes.get();
        if !has_grown && is_http2 == self.is_http2.get() {
            return true;
        }
        self.input_bytes.update(|before| before.max(bytes));
        self.is_http2.set(is_http2);
        self.update();
        // A frame has to be read as a whole before its request can be refused.
        if has_grown && is_http2 && bytes > COUNTED_BYTES_MIN && self.is_memory_overdrawn() {
            self.must_drop.set(true);
        }
        !has_grown || !self.is_memory_short()
    }

    /// Whether the worker has only the memory left that it keeps for new connections.
    pub(crate) fn is_memory_short(&self) -> bool {
        self.charge.borrow().memory().is_short()
    }

    /// Whether the worker has no memory left for connections.
    pub(crate) fn is_memory_full(&self) -> bool {
        self.charge.borrow().memory().is_full()
    }

    fn is_memory_overdrawn(&self) -> bool {
        self.charge.borrow().memory().is_overdrawn()
    }

    /// Whether the connection has demanded more although the memory was overdrawn, and must not read any further.
    pub(crate) fn must_drop(&self) -> bool {
        self.must_drop.get()
    }

    /// Runs the handler of a request, for which [`is_multiplexed`] then answers.
    pub(crate) fn scope<F: Future>(&self, handler: F) -> impl Future<Output = F::Output> + use<F> {
        IS_MULTIPLEXED.scope(self.streams.get() > 1, handler)
    }

    /// Says that hyper has dropped the connection's buffers.
    pub(crate) fn release_buffers(&self) {
        self.input_bytes.set(0);
        self.most_streams.set(0);
        self.is_http2.set(false);
        self.update();
    }

    pub(crate) fn count_stream(self: &Rc<Self>) -> CountedStream {
        self.streams.update(|streams| streams + 1);
        self.most_streams.update(|most| most.max(self.streams.get()));
        self.update();
        CountedStream(Rc::clone(self))
    }

    /// Refuses the newest request if there is no memory for its stream. The only request of a connection is always served.
    pub(crate) fn check_streams(&self) -> Result<(), Refusal> {
        let lacks_memory = match self.streams.get() {
            0 | 1 => false,
            2..=FEW_STREAMS => self.is_memory_full(),
            _ => self.is_memory_short(),
        };
        if lacks_memory && self.is_memory_overdrawn() {
            self.refusals.update(|refusals| refusals + 1);
            self.must_drop.update(|must| must || self.refusals.get() >= REFUSALS_MAX);
        }
        let detail = "the memory for connections is used up: send fewer requests at once, or give the server more memory";
        if lacks_memory { Err(Refusal::new(Code::Overloaded, detail)) } else { Ok(()) }
    }

    fn update(&self) {
        // A buffer doubles when it grows.
        let buffers = 2 * self.input_bytes.get() + usize::from(self.is_http2.get()) * HTTP2_BYTES;
        let streams = self.streams.get() * STREAM_BYTES + self.most_streams.get() * SLOT_BYTES;
        self.charge.borrow_mut().resize(buffers + streams);
    }
}

impl Drop for CountedStream {
    fn drop(&mut self) {
        self.0.streams.update(|streams| streams - 1);
        self.0.update();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_may_not_grow_into_the_memory_for_new_connections() {
        let memory = ConnectionMemory::default();
        memory.set_limit(200_000);
        let [first, second] = [(); 2].map(|()| Footprint::new(&memory));
        assert!(first.note_input(60_000, false) && second.note_input(100, false));
        assert!(!second.note_input(20_000, false) && !memory.is_full());
        assert!(first.note_input(50_000, false), "its buffer is large enough");
        drop((first, second));
        assert_eq!(memory.bytes(), 0);
    }

    #[test]
    fn only_overdrawn_memory_drops_a_connection_with_large_frames_or_many_refusals() {
        for (others, is_dropped) in [(1 << 20, false), (2 << 20, true)] {
            let memory = ConnectionMemory::default();
            memory.set_limit(1 << 20);
            let _others = memory.charge(others);
            let [large, eager, modest] = [(); 3].map(|()| Rc::new(Footprint::new(&memory)));
            assert!(!large.note_input(60_000, true) && !modest.note_input(16 << 10, true));
            let _streams = [eager.count_stream(), eager.count_stream()];
            assert!((0..REFUSALS_MAX).all(|_| eager.check_streams().is_err()));
            let dropped = [large, eager, modest].map(|it| it.must_drop());
            assert_eq!(dropped, [is_dropped, is_dropped, false]);
        }
    }

    #[test]
    fn many_streams_leave_memory_to_connections_with_few_streams() {
        let memory = ConnectionMemory::default();
        memory.set_limit(20 * (STREAM_BYTES + SLOT_BYTES));
        let open = || {
            let footprint = Rc::new(Footprint::new(&memory));
            let one = || {
                let stream = footprint.count_stream();
                footprint.check_streams().is_ok().then_some(stream)
            };
            Vec::from_iter(std::iter::from_fn(one))
        };
        let connections = [open(), open(), open()];
        assert_eq!(connections.each_ref().map(Vec::len), [15, 4, 1]);
        drop(connections);
        assert_eq!(memory.bytes(), 0);
    }
}
