//! The memory that the reads of Redis programs reuse, so that a read needs no allocation.

use std::cell::{Ref, RefCell};

use bytes::{Bytes, BytesMut};
use ringfort_engine::Value;
use ringfort_types::NamespaceId;

use crate::layout;

const CHUNK_BYTES: usize = 4 * Value::SHARED_BYTES_MIN;

/// Only one reader uses it at a time, because a reader borrows the engine exclusively.
#[derive(Debug, Default)]
pub(super) struct ReadMemory {
    data_key: RefCell<Vec<u8>>,
    /// The unused rest of the chunk that holds the copies of short values. The chunk is reused as soon as all its copies are dropped.
    chunk: RefCell<BytesMut>,
}

impl ReadMemory {
    /// The data key of the current read.
    #[inline]
    pub(super) fn data_key(&self) -> Ref<'_, Vec<u8>> {
        self.data_key.borrow()
    }

    /// Makes the data key that of a client's key.
    #[inline]
    pub(super) fn set_key(&self, key: &[u8]) {
        let mut data_key = self.data_key.borrow_mut();
        data_key.clear();
        layout::put_data_key(&mut *data_key, NamespaceId::default(), key);
    }

    /// Like [`Value::into_bytes_from`]. The copy of a short value keeps its whole chunk alive, so the caller has to drop it soon.
    #[inline(always)]
    pub(super) fn keep(&self, value: Value<'_>, start: usize) -> Bytes {
        if value.len() >= Value::SHARED_BYTES_MIN {
            return value.into_bytes_from(start);
        }
        let (mut chunk, value) = (self.chunk.borrow_mut(), &value[start..]);
        if !chunk.try_reclaim(value.len()) {
            *chunk = BytesMut::with_capacity(CHUNK_BYTES);
        }
        chunk.extend_from_slice(value);
        chunk.split().freeze()
    }
}
