//! Counts the memory of changes until their last watcher has sent them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use ringfort_request::Change;

#[derive(Debug, Default)]
pub(super) struct Held(Arc<AtomicUsize>);

struct Counted {
    content: Vec<u8>,
    bytes: usize,
    total: Arc<AtomicUsize>,
}

impl Held {
    pub(super) fn bytes(&self) -> usize {
        self.0.load(Relaxed)
    }

    /// A copy that is counted, and that does not keep a whole frame in memory.
    pub(super) fn share(&self, change: &Change) -> Arc<Change> {
        let (bytes, content) = (change.bytes(), [&change.key[..], &change.value].concat());
        self.0.fetch_add(bytes, Relaxed);
        let mut value = Bytes::from_owner(Counted { content, bytes, total: Arc::clone(&self.0) });
        Arc::new(Change {
            key: value.split_to(change.key.len()),
            value,
            txn: change.txn.clone(),
            ..*change
        })
    }
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.content
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Relaxed);
    }
}
