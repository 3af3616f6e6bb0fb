//! A reader that keeps its position in a stream, and notices when the stream is replaced.

use std::time::Duration;

use crate::calls::messages::{MessageStream, Messages};
use crate::error::Error;
use crate::last_reads::Digest;

/// See [`MessageStream::reader`].
#[must_use = "a reader sends no request until it is read"]
pub struct StreamReader<'a> {
    stream: MessageStream<'a>,
    after: u64,
    /// The last message that was returned.
    last: Option<Digest>,
    /// 0 while the stream is unknown or absent.
    generation: u64,
    /// Whether a server has confirmed the position. Until then no read waits, so that a wrong position is noticed at once.
    is_confirmed: bool,
}

/// What a [`StreamReader`] returns.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StreamEvent {
    /// The next messages. There are none if the wait has ended.
    Messages(Messages),
    /// The stream was deleted, created again, restored or put back to earlier disks, so the ids that you have seen mean nothing now. The
    /// reader starts over.
    Replaced,
}

impl<'a> MessageStream<'a> {
    /// Reads the messages after an id, and starts over if the stream is replaced.
    ///
    /// To continue in a later process, store [`StreamReader::position`], and pass both numbers here. With the generation 0, a new stream is
    /// noticed at the start only if it is shorter than `after`.
    pub fn reader(&self, generation: u64, after: u64) -> StreamReader<'a> {
        let stream = self.clone();
        StreamReader { stream, after, last: None, generation, is_confirmed: false }
    }
}

impl StreamReader<'_> {
    /// Returns up to 1,000 further messages. Without a new message, the call waits for up to 60 s. Nothing is lost if the future is dropped.
    ///
    /// # Errors
    /// See [`Error`]. The next call continues at the same position.
    pub async fn next(&mut self, limit: u32, wait: Duration) -> Result<StreamEvent, Error> {
        loop {
            let waits = self.is_confirmed || wait.is_zero();
            let wait = if waits { wait } else { Duration::ZERO };
            let read = match self.stream.fetch(self.generation, self.after, limit, wait).await {
                Err(error) if error.is_history_gone() => return Ok(self.start_over()),
                read => read?,
            };
            // A node of version 0.4.0 does not refuse a position beyond the end.
            if read.last_id < self.after {
                return Ok(self.start_over());
            }
            self.last = match self.stream.check_continuation(self.last, &read).await {
                Err(error) if error.is_history_gone() => return Ok(self.start_over()),
                last => last?,
            };
            (self.generation, self.is_confirmed) = (read.generation, true);
            self.after = read.items.last().map_or(self.after, |message| message.id);
            if waits || !read.items.is_empty() {
                return Ok(StreamEvent::Messages(read));
            }
        }
    }

    /// The generation of the stream, and the id of the last message that was returned.
    #[must_use]
    pub fn position(&self) -> (u64, u64) {
        (self.generation, self.after)
    }

    fn start_over(&mut self) -> StreamEvent {
        self.last = None;
        (self.generation, self.after, self.is_confirmed) = (0, 0, false);
        StreamEvent::Replaced
    }
}
