//! The history of one request's attempts, and the outcome that follows from it.

use std::time::Duration;

use ringfort_request::{Cause, Code, Identity, Refusal, RetryOf};
use ringfort_types::{Monotonic, Outcome};

/// No pause begins when less than this is left until the deadline, so that the client receives the reason of the failure in
/// time.
pub const RETRY_MARGIN: Duration = Duration::from_millis(50);

/// Whether a request can be executed twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetrySafety {
    /// The request is a read.
    Read,
    /// The request is a write with an identity, so it is applied at most once.
    Idempotent,
    /// The request is a write without an identity: a second execution would be a second write.
    NotIdempotent,
}

impl RetrySafety {
    /// The safety of a write with this identity.
    #[must_use]
    pub fn of_write(identity: &Identity) -> Self {
        match identity {
            Identity::None => Self::NotIdempotent,
            Identity::IdempotencyKey(_) | Identity::Session { .. } => Self::Idempotent,
        }
    }

    /// Whether the request is a write.
    #[must_use]
    pub fn is_write(self) -> bool {
        self != Self::Read
    }
}

/// How an attempt failed.
#[derive(Clone, Copy, Debug)]
pub enum Failure<'a> {
    /// Nothing was sent, because no connection or no replica was available.
    NotSent,
    /// The request was passed to a connection, and no response arrived.
    Lost,
    /// The replica does not lead, so it did nothing.
    NotLeader {
        /// The response named the leader of a newer term, as [`crate::Routes::handle_not_leader`] returned.
        has_newer_leader: bool,
    },
    /// The request was refused.
    Refused(&'a Refusal),
    /// The response is malformed: it comes from another program or another version.
    Malformed,
    /// The request cannot be encoded.
    Invalid,
}

/// The state of one request across its attempts.
#[derive(Clone, Copy, Debug)]
pub struct RetryState {
    safety: RetrySafety,
    deadline: Monotonic,
    may_be_applied: bool,
    pub(crate) pauses: u8,
}

impl RetryState {
    /// The state of a new request.
    #[must_use]
    pub fn new(safety: RetrySafety, deadline: Monotonic) -> Self {
        Self { safety, deadline, may_be_applied: false, pauses: 0 }
    }

    /// When the request must be answered.
    #[must_use]
    pub fn deadline(&self) -> Monotonic {
        self.deadline
    }

    /// The latest time for a retry after a pause.
    #[must_use]
    pub fn last_retry(&self) -> Monotonic {
        self.deadline - RETRY_MARGIN
    }

    /// Whether the request is a write and an attempt may have applied it.
    #[must_use]
    pub fn may_be_applied(&self) -> bool {
        self.may_be_applied
    }

    /// The outcome of the write after the attempts so far. `None` for reads.
    #[must_use]
    pub fn outcome(&self) -> Option<Outcome> {
        let outcome = if self.may_be_applied { Outcome::Unknown } else { Outcome::NotApplied };
        self.safety.is_write().then_some(outcome)
    }

    /// Records a failed attempt.
    pub fn handle_failure(&mut self, failure: &Failure<'_>) {
        let may_be_applied = match failure {
            Failure::NotSent | Failure::NotLeader { .. } | Failure::Invalid => false,
            Failure::Lost | Failure::Malformed => true,
            Failure::Refused(refusal) => {
                if refusal.is_remembered() && self.safety == RetrySafety::Idempotent {
                    self.may_be_applied = false;
                }
                refusal.outcome != Some(Outcome::NotApplied)
            }
        };
        self.may_be_applied |= may_be_applied && self.safety.is_write();
    }

    /// Whether a retry after this failure, which was recorded, is safe and useful.
    pub(crate) fn may_retry(&self, failure: &Failure<'_>) -> bool {
        let is_safe = self.safety != RetrySafety::NotIdempotent || !self.may_be_applied;
        let is_useful = match failure {
            Failure::NotSent | Failure::NotLeader { .. } | Failure::Lost => true,
            Failure::Malformed | Failure::Invalid => false,
            Failure::Refused(refusal) => {
                RetryOf::Attempt.is_transient(refusal.code.status())
                    && !refusal.has_cause(&Cause::Restoring)
            }
        };
        is_safe && is_useful
    }

    /// Returns the refusal for the client: that of the last attempt, with the outcome of all attempts.
    #[must_use]
    pub fn final_refusal(mut self, refusal: Refusal) -> Refusal {
        self.handle_failure(&Failure::Refused(&refusal));
        Refusal { outcome: self.outcome(), ..refusal }
    }

    /// Returns the refusal for the client if the request is given up after this failure, which was recorded.
    #[must_use]
    pub fn give_up(&self, failure: &Failure<'_>) -> Refusal {
        let (code, detail) = match failure {
            Failure::Refused(refusal) => {
                return Refusal { outcome: self.outcome(), ..(*refusal).clone() };
            }
            Failure::NotSent | Failure::NotLeader { .. } => {
                return Refusal { outcome: self.outcome(), ..Refusal::of(Cause::NoLeader) };
            }
            Failure::Lost => (
                Code::Unavailable,
                "the connection to the shard's leader failed before it answered",
            ),
            Failure::Malformed => (Code::Internal, "another node sent a malformed response"),
            Failure::Invalid => (Code::Internal, "the request cannot be sent to another node"),
        };
        Refusal { outcome: self.outcome(), ..Refusal::new(code, detail) }
    }

    /// Returns the refusal for the client if the deadline has passed. `is_sent`: an attempt was sent and has no response.
    #[must_use]
    pub fn time_out(mut self, is_sent: bool) -> Refusal {
        self.may_be_applied |= is_sent && self.safety.is_write();
        let detail = if self.may_be_applied {
            "the deadline passed while the write was in progress: it may still take effect"
        } else {
            "the deadline passed before the request was answered"
        };
        Refusal { outcome: self.outcome(), ..Refusal::new(Code::Timeout, detail) }
    }
}
