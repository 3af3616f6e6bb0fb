//! Plain reads of a stream, which notice when their position belongs to another history of the stream.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use ringfort_types::{Code, Key, Refusal};

use crate::calls::messages::{Message, MessageStream, Messages};
use crate::error::{Error, Failure, Rejection};

/// The most streams of which a client remembers the last read.
const STREAMS_MAX: usize = 1024;

/// Identifies a message without keeping its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Digest {
    id: u64,
    hash: u64,
}

impl Digest {
    pub(super) fn of(message: &Message) -> Self {
        let mut hasher = DefaultHasher::new();
        message.value.hash(&mut hasher);
        Self { id: message.id, hash: hasher.finish() }
    }
}

/// What a read has seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Seen {
    generation: u64,
    last: Option<Digest>,
}

/// The last read of each stream, with the most recent read at the end.
#[derive(Default)]
pub(crate) struct LastReads(Mutex<VecDeque<(Key, Seen)>>);

impl LastReads {
    fn get(&self, name: &Key) -> Option<Seen> {
        let reads = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        reads.iter().rfind(|(known, _)| known == name).map(|(_, seen)| *seen)
    }

    fn set(&self, name: &Key, seen: Seen) {
        let mut reads = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = reads.iter().rposition(|(known, _)| known == name);
        if let Some(outdated) = known.or((reads.len() >= STREAMS_MAX).then_some(0)) {
            reads.remove(outdated);
        }
        reads.push_back((name.clone(), seen));
    }
}

#[expect(clippy::missing_errors_doc, reason = "the type documents them")]
impl MessageStream<'_> {
    /// Reads up to 1,000 messages after an id. If there is no such message, the call waits for up to 60 s.
    ///
    /// The call fails with [`history_gone`](Error::is_history_gone) if `after` is beyond the stream's end, or if the stream was deleted or
    /// restored since the last read. That is the last read of this object, or else that of its client. Read from 0 to go on.
    pub async fn read(&self, after: u64, limit: u32, wait: Duration) -> Result<Messages, Error> {
        let generation = if after == 0 { 0 } else { self.seen().generation };
        self.read_generation(generation, after, limit, wait).await
    }

    /// As [`MessageStream::read`], for a position that was stored together with its [generation](Messages::generation). The generation 0
    /// accepts any stream that has reached `after`.
    pub async fn read_generation(
        &self,
        generation: u64,
        after: u64,
        limit: u32,
        wait: Duration,
    ) -> Result<Messages, Error> {
        let seen = self.seen();
        let last = seen.last.filter(|last| (seen.generation, last.id) == (generation, after));
        let read = self.fetch(generation, after, limit, wait).await?;
        let last = self.check_continuation(last, &read).await?;
        for reads in [&self.last_read, &self.client.last_reads] {
            reads.set(self.name(), Seen { generation: read.generation, last });
        }
        Ok(read)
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
            if again.items.first().is_some_and(|now| now.id == last.id && Digest::of(now) != last) {
                return Err(rolled_back(last.id));
            }
        }
        Ok(Some(Digest::of(newest)))
    }

    fn seen(&self) -> Seen {
        let own = self.last_read.get(self.name());
        own.or_else(|| self.client.last_reads.get(self.name())).unwrap_or_default()
    }
}

fn rolled_back(id: u64) -> Error {
    let detail = format!(
        "message {id} has changed since it was read, so the cluster was put back to an earlier state: read from 0"
    );
    // The released codes lack `history_gone`, so only the status shows it, as in the refusal of a server.
    let rejection = Rejection {
        status: ringfort_request::Code::HistoryGone.status(),
        refusal: Refusal::new(Code::InvalidArgument, detail),
        request_id: None,
        retry_after: None,
    };
    Error {
        endpoint: None,
        failure: Failure::Refused(rejection.into()),
        outcome: None,
        attempts: 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_forgets_the_stream_that_it_has_not_read_for_longest() {
        let (reads, name) = (LastReads::default(), |at: usize| Key::new(at.to_string()).unwrap());
        for at in (0..STREAMS_MAX).chain([0, STREAMS_MAX]) {
            reads.set(&name(at), Seen::default());
        }
        let known = [0, 1, 2, STREAMS_MAX].map(|at| reads.get(&name(at)).is_some());
        assert_eq!(known, [true, false, true, true]);
    }
}
