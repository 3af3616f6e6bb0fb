//! What a client or a stream object remembers of its last read of each stream.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Mutex, PoisonError};

use ringfort_types::Key;

/// The most streams of which a client remembers the last read.
const STREAMS_MAX: usize = 1024;

/// Identifies a message without keeping its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Digest {
    pub(crate) id: u64,
    hash: u64,
}

impl Digest {
    pub(crate) fn new(id: u64, value: &[u8]) -> Self {
        let mut hasher = DefaultHasher::new();
        value.hash(&mut hasher);
        Self { id, hash: hasher.finish() }
    }
}

/// What a read has seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) generation: u64,
    pub(crate) last: Option<Digest>,
    /// A read after this id has failed. It must fail again, even if the stream has grown since.
    pub(crate) refused: Option<u64>,
}

/// The last read of each stream, with the most recent read at the end.
#[derive(Default)]
pub(crate) struct LastReads(Mutex<VecDeque<(Key, Seen)>>);

impl LastReads {
    pub(crate) fn get(&self, name: &Key) -> Option<Seen> {
        let reads = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        reads.iter().rfind(|(known, _)| known == name).map(|(_, seen)| *seen)
    }

    pub(crate) fn set(&self, name: &Key, seen: Seen) {
        self.change(name, |_| seen);
    }

    pub(crate) fn change(&self, name: &Key, change: impl FnOnce(Seen) -> Seen) {
        let mut reads = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = reads.iter().rposition(|(known, _)| known == name);
        let old = known.and_then(|at| reads.remove(at)).map(|(_, seen)| seen);
        if reads.len() >= STREAMS_MAX {
            reads.pop_front();
        }
        reads.push_back((name.clone(), change(old.unwrap_or_default())));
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
