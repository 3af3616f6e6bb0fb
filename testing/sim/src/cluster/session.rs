//! The identities of a client's writes. Half of those that may be repeated belong to its session, the others have idempotency keys.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringfort_request::{Identity, Principal};
use ringfort_types::SessionId;

use super::formed::CLUSTER;

/// The session of one client.
#[derive(Debug, Default)]
pub(super) struct Session {
    last_sequence: u64,
    /// The sequences that may be sent again, by the numbers of their calls.
    open: BTreeMap<u64, u64>,
}

impl Session {
    /// The identity for an attempt of a call. Other calls are closed unless they will be repeated, also those of unknown outcome.
    pub(super) fn identity(
        &mut self,
        client: usize,
        call: u64,
        will_repeat: impl Fn(u64) -> bool,
    ) -> Identity {
        if call.is_multiple_of(2) {
            return Identity::IdempotencyKey(Bytes::from(format!("n{call}")));
        }
        self.open.retain(|other, _| *other == call || will_repeat(*other));
        let sequence = *self.open.entry(call).or_insert(self.last_sequence + 1);
        self.last_sequence = self.last_sequence.max(sequence);
        let lowest_open = self.open.values().copied().fold(sequence, u64::min);
        let session = SessionId::issue((client as u64 + 1) << 32, CLUSTER, &Principal::default());
        Identity::Session { session, sequence, lowest_open }
    }
}
