//! Checks that a replica neither requests nor grants a pre-vote during the lease of a heartbeat that the replica has acknowledged.
//!
//! A broken promise leads to two leaders only if several rare delays coincide, so random runs need this earlier sign. The check does not
//! see votes, coalesced heartbeats, or leases from before a restart.

use ringfort_raft::{Body, Message, Round};
use ringfort_types::{Monotonic, Term};

use super::Violation;

/// The leases of one replica since its start. All times are on that replica's clock.
#[derive(Debug, Default)]
pub(super) struct Promises {
    /// The newest heartbeat, and the end of the lease that the heartbeat asks for.
    asked: Option<((Term, Round), Monotonic)>,
    /// The end of the acknowledged leases.
    until: Monotonic,
}

impl Promises {
    pub(super) fn note_received(&mut self, now: Monotonic, message: &Message) {
        if let Body::Heartbeat { round, lease, .. } = message.body
            && self.asked.is_none_or(|(newest, _)| newest < (message.term, round))
        {
            self.asked = Some(((message.term, round), now + lease));
        }
    }

    pub(super) fn check_sent(
        &mut self,
        now: Monotonic,
        message: &Message,
    ) -> Result<(), Violation> {
        match (&message.body, self.asked) {
            (Body::HeartbeatAck { round, .. }, Some((newest, until)))
                if newest == (message.term, *round) =>
            {
                self.until = self.until.max(until);
            }
            (Body::PreVote { .. } | Body::PreVoteAnswer { granted: true }, _)
                if now < self.until =>
            {
                let (id, left) = (message.from, self.until.since(now));
                let what = format!(
                    "replica {id} supports an election {left:?} before the end of a lease that it has granted"
                );
                return Err(Violation { name: "promises_are_kept", what });
            }
            _ => {}
        }
        Ok(())
    }
}
