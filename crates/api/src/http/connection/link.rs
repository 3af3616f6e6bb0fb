//! The state that the parts of one connection share: the bytes that went through it, the requests it carries.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::{Rc, Weak};
use std::task::{Poll, Waker};

use ringfort_auth::{Connection, Peer};
use ringfort_request::{Code, Refusal};
use ringfort_types::Monotonic;
use tokio::sync::Notify;

use super::footprint::{CountedStream, Footprint};
use super::heads::Heads;
use super::lookout::Lookout;
use super::pace::Pace;
use super::protocols::STREAMS_MAX;
use super::turn::Turn;
use crate::Budget;
use crate::budget::COUNTED_BYTES_MIN;

/// Shared by a connection's stream, its driver and its requests.
#[derive(Debug, Default)]
pub(crate) struct Link {
    /// The client, and its latest credentials.
    pub(crate) client: Connection,
    /// Requests whose head was complete.
    pub(crate) requests: Cell<u64>,
    /// Requests that have no answer yet.
    pub(crate) open_requests: Cell<u32>,
    /// Those among them that are streaming gRPC calls, watches, or waiting.
    pub(crate) open_streams: Cell<u32>,
    /// The answer under way is a gateway's stream, which continues elsewhere if it is cut off.
    pub(crate) carries_stream: Cell<bool>,
    /// The open requests that are watches. They end only with the connection.
    pub(crate) watches: Cell<u32>,
    /// The open requests that are pipes.
    pub(crate) pipes: Cell<u32>,
    /// The readers of the connection's watches and pipes.
    paces: RefCell<Vec<Weak<Pace>>>,
    /// The memory of the connection's worker.
    pub(crate) budget: Budget,
    /// The connection's own memory.
    pub(crate) footprint: Rc<Footprint>,
    /// The bytes that were read since the last write.
    unanswered_bytes: Cell<usize>,
    /// The connection's buffer has grown while memory was short, so the connection closes as soon as it has no open request.
    pub(crate) is_too_large: Cell<bool>,
    /// Bytes were read since the last head was complete (over HTTP/1: of the next head).
    pub(crate) head_begun: Cell<bool>,
    /// Bytes written; over HTTP/2 those of bodies alone, since pings and windows are written whatever the client takes.
    pub(crate) written: Cell<u64>,
    /// Answers over HTTP/2 that the client has not taken whole.
    unread: Cell<usize>,
    /// Those among them of which it took something in this tick, or that are new.
    moving: Cell<usize>,
    /// Counts the ticks of the monitor.
    tick: Cell<u64>,
    /// The client does not take what there is to write.
    pub(crate) write_blocked: Cell<bool>,
    /// The task that reads again when a write is no longer blocked.
    pub(crate) reads_after_write: RefCell<Option<Waker>>,
    pub(crate) lookout: Lookout,
    /// Where requests begin in what was read.
    heads: RefCell<Heads>,
    /// The frames that were read since the connection was last polled.
    pub(crate) turn: RefCell<Turn>,
    /// The connection began as one of HTTP/2.
    pub(crate) is_http2: Cell<bool>,
    /// A request was answered behind which there is input that is not going to be read: the rest of its body, or more
    /// requests.
    pub(crate) input_left: Cell<bool>,
    /// When the connection began, or its last answer did.
    pub(crate) active_at: Cell<Monotonic>,
    /// The connection is to close (see `leaving`); `written` when that began.
    pub(crate) closing: Cell<Option<u64>>,
    /// Tells streams when that begins.
    closing_began: Notify,
    /// It closes behind what is under way, without another request.
    pub(crate) ends: Cell<bool>,
    /// Its client did not agree to that in time.
    pub(crate) is_given_up: Cell<bool>,
    /// What looks like a bare answer and is not sent yet.
    pub(crate) held: RefCell<Vec<u8>>,
    /// It is to be sent.
    pub(crate) release: Cell<bool>,
}

/// Counts a request as open for as long as it lives.
pub(crate) struct OpenRequest<'a>(&'a Cell<u32>);

impl<'a> OpenRequest<'a> {
    /// Adds one to a count of a link.
    pub(crate) fn among(count: &'a Cell<u32>) -> Self {
        count.set(count.get() + 1);
        Self(count)
    }
}

impl Link {
    pub(crate) fn new(peer: Peer, budget: Budget) -> Self {
        let footprint = Rc::new(Footprint::new(budget.connections()));
        Self { client: Connection::new(peer), budget, footprint, ..Self::default() }
    }

    /// Begins to follow the progress of a watch's or a pipe's reader, until the result is dropped.
    pub(crate) fn add_pace(&self) -> Rc<Pace> {
        let (pace, mut paces) = (Rc::default(), self.paces.borrow_mut());
        paces.retain(|pace| pace.strong_count() > 0);
        paces.push(Rc::downgrade(&pace));
        pace
    }

    /// Ends a tick for the readers of watches and pipes. Returns whether one of them has stalled.
    pub(crate) fn has_stalled_reader(&self) -> bool {
        let paces = self.paces.borrow();
        let tick = |pace: &Rc<Pace>| pace.tick(self.budget.is_short());
        paces.iter().filter_map(Weak::upgrade).filter(tick).count() > 0
    }

    /// Notes bytes that were read, at least one.
    pub(crate) fn note_read(&self, bytes: &[u8]) {
        let mut heads = self.heads.borrow_mut();
        heads.read(bytes);
        if heads.is_http2() {
            self.is_http2.set(true);
        }
        let (mut turn, is_http2) = (self.turn.borrow_mut(), heads.is_http2());
        turn.note_read(bytes, is_http2);
        self.unanswered_bytes.update(|before| before.saturating_add(bytes.len()));
        let piece = if is_http2 { turn.largest_frame } else { self.unanswered_bytes.get() };
        if !self.footprint.note_input(piece, is_http2) && !self.is_too_large.replace(true) {
            self.begin_closing();
        }
        // While a request is open, what comes is its body, or waits its turn.
        self.head_begun.set(self.open_requests.get() == 0);
    }

    /// Whether a long head of HTTP/1 is arriving, although there is no memory for its buffer.
    pub(crate) fn lacks_memory_for_head(&self) -> bool {
        self.unanswered_bytes.get() >= COUNTED_BYTES_MIN
            && self.open_requests.get() == 0
            && !self.is_http2.get()
            && self.is_too_large.get()
            && self.footprint.is_memory_full()
    }

    /// Notes what an attempt to write gave.
    pub(crate) fn note_write(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(bytes)) = written
            && !self.is_http2.get()
        {
            self.written.set(self.written.get() + bytes as u64);
        }
        self.unanswered_bytes.set(0);
        if self.write_blocked.replace(written.is_pending()) && written.is_ready() {
            self.reads_after_write.take().into_iter().for_each(Waker::wake);
        }
        written
    }

    /// Holds bytes back that look like a bare answer.
    pub(crate) fn hold(&self, bytes: &[u8]) {
        self.release.set(false);
        self.held.borrow_mut().extend_from_slice(bytes);
    }

    /// Lets go of what was held back; true if there was something.
    pub(crate) fn release(&self) -> bool {
        let held = !self.held.borrow().is_empty();
        held && !self.release.replace(true)
    }

    /// Whether the target of the request that was opened last holds a `#`. Over HTTP/2 it cannot be seen: false.
    pub(crate) fn target_holds_hash(&self) -> bool {
        self.heads.borrow().hash_in() == Some(self.requests.get())
    }

    /// Whether the answer to the request that was opened last is the connection's last one: the connection is to close, and
    /// no further request has arrived.
    pub(crate) fn is_last_answer(&self) -> bool {
        let has_next = || self.heads.borrow().begun() > self.requests.get();
        self.ends.get() || self.closing.get().is_some() && !has_next()
    }

    /// Whether there is an answer over HTTP/2 that the client has not taken whole.
    pub(crate) fn has_unread(&self) -> bool {
        self.unread.get() > 0
    }

    /// Begins the next tick. True if there is an answer over HTTP/2 of which the client took nothing in the whole of the last.
    pub(crate) fn next_tick(&self) -> bool {
        self.tick.set(self.tick.get() + 1);
        self.moving.replace(0) < self.unread.get()
    }

    /// Notes a request whose head is complete.
    pub(crate) fn open_request(&self) -> OpenRequest<'_> {
        self.requests.set(self.requests.get() + 1);
        self.open_requests.set(self.open_requests.get() + 1);
        self.head_begun.set(false);
        OpenRequest(&self.open_requests)
    }

    /// Notes that an open request is a stream. Half of a connection's requests are kept for others.
    pub(crate) fn open_stream(&self) -> Result<OpenRequest<'_>, Refusal> {
        let open = self.open_streams.get();
        (open < STREAMS_MAX / 2).then(|| OpenRequest::among(&self.open_streams)).ok_or_else(|| {
            Refusal::new(Code::Overloaded, format!("this connection has {open} streaming calls, as many as it may: end one, or open another connection"))
        })
    }

    /// Notes that the connection is to close.
    pub(crate) fn begin_closing(&self) {
        self.closing.set(Some(self.written.get()));
        self.closing_began.notify_waiters();
    }

    /// Waits until the connection is to close.
    pub(crate) async fn until_closing(&self) {
        if self.closing.get().is_none() {
            self.closing_began.notified().await;
        }
    }
}

/// Ends a stream whose connection closes.
pub(crate) fn closing() -> Refusal {
    Refusal::new(
        Code::Unavailable,
        "the server is closing this connection: continue on a new one, or on another node",
    )
}

/// Counts an answer over HTTP/2 as unread for as long as it lives: its body and the pieces of it share one.
pub(crate) struct UnreadAnswer {
    link: Rc<Link>,
    /// The tick in which it moved last.
    moved: Cell<u64>,
    _memory: CountedStream,
}

impl UnreadAnswer {
    /// Begins with a new answer.
    pub(crate) fn new(link: Rc<Link>) -> Self {
        link.unread.set(link.unread.get() + 1);
        link.moving.set(link.moving.get() + 1);
        Self { moved: Cell::new(link.tick.get()), _memory: link.footprint.count_stream(), link }
    }

    /// Notes bytes that the client's windows let through.
    pub(crate) fn note_taken(&self, bytes: usize) {
        let link = &self.link;
        link.written.set(link.written.get() + bytes as u64);
        if self.moved.replace(link.tick.get()) < link.tick.get() {
            link.moving.set(link.moving.get() + 1);
        }
    }
}

impl Drop for UnreadAnswer {
    fn drop(&mut self) {
        let link = &self.link;
        link.unread.set(link.unread.get() - 1);
        if self.moved.get() == link.tick.get() {
            link.moving.set(link.moving.get() - 1);
        }
    }
}

impl Drop for OpenRequest<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}
