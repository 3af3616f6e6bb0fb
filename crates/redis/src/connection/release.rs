//! Frees the memory that a connection does not need while it waits for its client, or after that client has left.

use bytes::{Bytes, BytesMut};
use ringfort_types::Monotonic;

use super::{Connection, Sessions};

/// A connection that waits keeps the memory for so many finished commands.
const KEPT_FINISHED_MAX: usize = 64;

impl Connection {
    /// Frees the memory that only a long pipeline has needed.
    #[inline]
    pub fn shrink(&mut self) {
        self.pipeline.finished.shrink_to(KEPT_FINISHED_MAX);
    }

    /// Frees the input buffer. The unparsed input and the words that wait are copied, because each of them keeps its whole buffer alive.
    pub fn release_input(&mut self) {
        self.input = BytesMut::from(&self.input[..]);
        let exclusive = self.exclusive.iter_mut().flat_map(|(_, words)| words);
        let awaited = self
            .blocking
            .iter_mut()
            .flat_map(|it| it.wait.names.iter_mut().chain(&mut it.wait.group));
        let words =
            self.parser.words_mut().iter_mut().chain(self.pipeline.queue.programs.words_mut());
        for word in words.chain(exclusive).chain(awaited) {
            *word = Bytes::copy_from_slice(word);
        }
    }

    /// Ends the connection. Its session becomes idle, and [`Sessions::poll_release`] frees a reply that the client has not read.
    pub fn close(&mut self, now: Monotonic, sessions: &mut Sessions) {
        self.end_exchange(now, sessions, 0);
        if let Some(download) = self.download.take() {
            sessions.release_later(download.release());
        }
    }
}
