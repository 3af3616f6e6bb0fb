//! Which requests meet the range that a restore has closed.

use bytes::Bytes;
use ringfort_request::{Operation, end_of_prefix};
use ringfort_types::{Key, NamespaceId};

use super::state::AppliedState;
use crate::layout;
use crate::read::{self, ListQuery};

impl AppliedState {
    /// The prefix of the closed range.
    #[must_use]
    pub fn restoring(&self) -> Option<&Bytes> {
        self.machine.restore_claim().map(|claim| &claim.prefix)
    }

    /// Whether a key is closed.
    #[inline]
    #[must_use]
    pub fn is_key_restoring(&self, key: &Key) -> bool {
        self.machine.is_closed(NamespaceId::default(), key.as_bytes())
    }

    /// Whether one of these operations has a closed key or stream.
    #[inline]
    #[must_use]
    pub fn is_restoring(&self, operations: &[Operation]) -> bool {
        let is_closed = |of: &Operation| {
            of.keys().iter().any(|key| self.machine.is_closed(of.namespace(), key.as_bytes()))
        };
        self.restoring().is_some() && operations.iter().any(is_closed)
    }

    /// Whether a listing of keys or streams can have a closed one.
    #[inline]
    #[must_use]
    pub fn is_range_restoring(&self, query: &ListQuery) -> bool {
        self.restoring().filter(|_| query.namespace != Operation::CHANNELS).is_some_and(|prefix| {
            let (start, end) = read::bounds(query);
            let data_key = |key: &[u8]| layout::data_key(query.namespace, key);
            data_key(prefix) < end
                && end_of_prefix(prefix).is_none_or(|last| start < data_key(&last))
        })
    }
}
