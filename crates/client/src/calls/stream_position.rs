//! Plain reads of a stream, which notice when their position belongs to another history of the stream.

use std::time::Duration;

use ringfort_types::{Code, Refusal};

use crate::calls::messages::{Message, MessageStream, Messages};
use crate::error::Error;
use crate::last_reads::{Digest, Seen};

const NO_CONTINUATION: &str = "the stream was deleted, replaced or restored, or has not reached this id: read from 0, or pass the generation 0 to read_generation to read after this id in the stream as it is now";

#[expect(clippy::missing_errors_doc, reason = "the type documents them")]
impl MessageStream<'_> {
    /// Reads up to 1,000 messages after an id. If there is no such message, the call waits for up to 60 s.
    ///
    /// The call fails with [`history_gone`](Error::is_history_gone) if `after` is beyond the stream's end, or if the stream was deleted or
    /// restored since the last read. That is the last read of this object, or else that of its client. The call keeps failing until you
    /// read from 0, or pass the new generation to [`MessageStream::read_generation`].
    pub async fn read(&self, after: u64, limit: u32, wait: Duration) -> Result<Messages, Error> {
        let seen = self.seen();
        if seen.refused == Some(after) {
            return Err(gone(NO_CONTINUATION));
        }
        let generation = if after == 0 { 0 } else { seen.generation };
        let read = self.fetch_next(seen, generation, after, limit, wait).await;
        match &read {
            Ok(read) => self.remember(seen, after, read),
            Err(error) if after > 0 && error.is_history_gone() => {
                let refused = Seen { refused: Some(after), ..seen };
                self.last_read.set(self.name(), refused);
                // Another reader may have begun again, and this refusal does not concern that reader.
                let reads = &self.client.last_reads;
                reads.change(self.name(), |now| if now == seen { refused } else { now });
            }
            Err(_) => {}
        }
        read
    }

    /// As [`MessageStream::read`], for a position that was stored together with its [generation](Messages::generation).
    ///
    /// Pass the generation 0 to look up an id in the stream as it is now. Such a look-up does not affect other reads, and fails only if
    /// the stream ends before `after`.
    pub async fn read_generation(
        &self,
        generation: u64,
        after: u64,
        limit: u32,
        wait: Duration,
    ) -> Result<Messages, Error> {
        let seen = self.seen();
        let is_look_up = generation == 0 && after > 0;
        let from = if is_look_up { Seen::default() } else { seen };
        let read = self.fetch_next(from, generation, after, limit, wait).await?;
        if !is_look_up || seen == Seen::default() {
            self.remember(seen, after, &read);
        }
        Ok(read)
    }

    /// Reads a page, and fails if it does not continue what was seen.
    async fn fetch_next(
        &self,
        seen: Seen,
        generation: u64,
        after: u64,
        limit: u32,
        wait: Duration,
    ) -> Result<Messages, Error> {
        let read = self.fetch(generation, after, limit, wait).await?;
        // A node of version 0.4.0 does not refuse such a position.
        if read.last_id < after {
            return Err(gone(NO_CONTINUATION));
        }
        let last = seen.last.filter(|last| (seen.generation, last.id) == (read.generation, after));
        self.check_continuation(last, &read).await?;
        Ok(read)
    }

    fn remember(&self, before: Seen, after: u64, read: &Messages) {
        let earlier = before.last.filter(|_| after > 0 && before.generation == read.generation);
        let last = read.items.last().map(digest).or(earlier);
        for reads in [&self.last_read, &self.client.last_reads] {
            reads.set(self.name(), Seen { generation: read.generation, last, refused: None });
        }
    }

    /// Fails if the message before a new page has changed, and otherwise returns the reader's new last message.
    ///
    /// A cluster that was put back to earlier disks keeps the generation, and gives the lost ids to other messages.
    pub(super) async fn check_continuation(
        &self,
        last: Option<Digest>,
        read: &Messages,
    ) -> Result<Option<Digest>, Error> {
        let Some(newest) = read.items.last() else { return Ok(last) };
        if let Some(last) = last {
            let again = self.fetch(0, last.id.saturating_sub(1), 1, Duration::ZERO).await?;
            if again.items.first().is_some_and(|now| now.id == last.id && digest(now) != last) {
                return Err(gone(&format!(
                    "message {} has changed since it was read, so the cluster was put back to an earlier state: read from 0",
                    last.id
                )));
            }
        }
        Ok(Some(digest(newest)))
    }

    /// The first read of an object takes this from the client, so that other readers cannot change it afterwards.
    fn seen(&self) -> Seen {
        self.last_read.get(self.name()).unwrap_or_else(|| {
            let inherited = self.client.last_reads.get(self.name()).unwrap_or_default();
            self.last_read.set(self.name(), inherited);
            inherited
        })
    }
}

fn digest(message: &Message) -> Digest {
    Digest::new(message.id, &message.value)
}

fn gone(detail: &str) -> Error {
    Error::of_refusal(Refusal::new(Code::HistoryGone, detail.to_owned()))
}
