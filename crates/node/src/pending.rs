//! Requests that wait for an answer, by ticket, each with its waiter and deadline.

use std::time::Duration;

use hashbrown::HashTable;
use ringfort_raft::ProposeError;
use ringfort_replica::{Answer, Reply, Ticket, Unsuitable};
use ringfort_request::{
    Cause, Code, Done, OperationResult, RangeDeleted, Refusal, RequestResult, Response, Stage,
    Stages,
};
use ringfort_types::{Monotonic, Outcome};

/// The places that an idle worker keeps.
const KEPT_MAX: usize = 1024;

/// Whether a request reads or writes. It decides which refusal the request gets without an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Read,
    Write,
}

/// A request that waits.
#[derive(Debug)]
pub(crate) struct Waiting<W> {
    /// When the request was accepted.
    pub(crate) since: Monotonic,
    deadline: Monotonic,
    pub(crate) kind: Kind,
    pub(crate) waiter: W,
    /// How long the request had already waited for the disk.
    disk_read: Option<Duration>,
}

impl<W> Waiting<W> {
    /// Completes the stages that it passed since it was accepted.
    pub(crate) fn with_disk_read(&self, stages: Stages) -> Stages {
        self.disk_read.map_or(stages, |time| stages.with(Stage::ReadDisk, time))
    }
}

/// The requests under way on one worker. Admission limits their number.
#[derive(Debug)]
pub(crate) struct Pending<W> {
    waiting: HashTable<(Ticket, Waiting<W>)>,
    last: u64,
    /// Set while a request is executed that has waited this long for the disk.
    pub(crate) disk_read: Option<Duration>,
}

impl<W> Pending<W> {
    pub(crate) fn new() -> Self {
        Self { waiting: HashTable::new(), last: 0, disk_read: None }
    }

    /// The stages of a request that is answered while it is executed.
    pub(crate) fn stages_so_far(&self) -> Stages {
        let none = Stages::default();
        self.disk_read.map_or(none, |time| none.with(Stage::ReadDisk, time))
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn insert(
        &mut self,
        since: Monotonic,
        deadline: Monotonic,
        kind: Kind,
        waiter: W,
    ) -> Ticket {
        self.last += 1;
        let ticket = Ticket(self.last);
        let waiting = Waiting { since, deadline, kind, waiter, disk_read: self.disk_read };
        self.waiting.insert_unique(hash(ticket), (ticket, waiting), |(ticket, _)| hash(*ticket));
        ticket
    }

    pub(crate) fn deadline(&self, ticket: Ticket) -> Option<Monotonic> {
        self.waiting
            .find(hash(ticket), |(known, _)| *known == ticket)
            .map(|(_, waiting)| waiting.deadline)
    }

    pub(crate) fn contains(&self, ticket: Ticket) -> bool {
        self.deadline(ticket).is_some()
    }

    pub(crate) fn waiter_mut(&mut self, ticket: Ticket) -> Option<&mut W> {
        let (_, waiting) = self.waiting.find_mut(hash(ticket), |(known, _)| *known == ticket)?;
        Some(&mut waiting.waiter)
    }

    /// Removes and returns the request of a ticket; `None` if it was answered already.
    pub(crate) fn take(&mut self, ticket: Ticket) -> Option<Waiting<W>> {
        let entry = self.waiting.find_entry(hash(ticket), |(known, _)| *known == ticket).ok()?;
        let ((_, waiting), _) = entry.remove();
        Some(waiting)
    }

    /// Removes a request that will wait elsewhere, and returns its deadline and waiter.
    pub(crate) fn take_back(&mut self, ticket: Ticket) -> Option<(Monotonic, W)> {
        self.take(ticket).map(|waiting| (waiting.deadline, waiting.waiter))
    }

    /// Refuses every request whose deadline has passed. All writes here were proposed, so they may still take effect.
    pub(crate) fn expire(&mut self, now: Monotonic) -> Vec<(Waiting<W>, Refusal)> {
        let mut expired: Vec<_> =
            self.waiting.extract_if(|(_, waiting)| waiting.deadline <= now).collect();
        expired.sort_unstable_by_key(|(ticket, _)| *ticket);
        if self.waiting.is_empty() {
            self.waiting.shrink_to(KEPT_MAX, |(ticket, _)| hash(*ticket));
        }
        let refuse = |(_, waiting): (Ticket, Waiting<W>)| {
            let refusal = timeout(waiting.kind);
            (waiting, refusal)
        };
        expired.into_iter().map(refuse).collect()
    }

    /// Refuses a request whose command was never proposed.
    pub(crate) fn refuse(
        &mut self,
        ticket: Ticket,
        error: &ProposeError,
    ) -> Option<(W, RequestResult)> {
        let waiting = self.take(ticket)?;
        let code = match error {
            ProposeError::NotLeader(_) | ProposeError::Transferring(_) => Code::Unavailable,
            ProposeError::TooMuchUncommitted => Code::Overloaded,
        };
        let detail = format!("the shard's leader took no command: {error}");
        let refusal = match waiting.kind {
            Kind::Read => Refusal::new(code, detail),
            Kind::Write => Refusal::not_applied(code, detail),
        };
        Some((waiting.waiter, Err(refusal)))
    }

    /// Removes the requests that a replica abandoned when it lost its leadership, and returns the refusal for each request.
    pub(crate) fn lose(&mut self, tickets: Vec<Ticket>) -> Vec<(Waiting<W>, Refusal)> {
        let mut lost = Vec::new();
        for ticket in tickets {
            if let Some(waiting) = self.take(ticket) {
                let detail = "the shard lost its leader before the request was answered";
                let refusal = match waiting.kind {
                    Kind::Read => Refusal::new(Code::Unavailable, detail),
                    Kind::Write => Refusal::unknown(Code::Unavailable, detail),
                };
                lost.push((waiting, refusal));
            }
        }
        lost
    }
}

/// Tickets count up, and the table needs all bits to vary.
fn hash(ticket: Ticket) -> u64 {
    ticket.0.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

fn timeout(kind: Kind) -> Refusal {
    match kind {
        Kind::Read => {
            Refusal::new(Code::Timeout, "the request's time passed before it was answered")
        }
        Kind::Write => Refusal::unknown(
            Code::Timeout,
            "the request's time passed while the write was under way: it may take effect yet",
        ),
    }
}

fn refusal_of(why: Unsuitable) -> Refusal {
    let refusal = match why {
        Unsuitable::Absent => Refusal::new(Code::KeyNotFound, "the key is absent"),
        Unsuitable::NotANumber => Refusal::of(Cause::NotANumber),
        Unsuitable::TooManyGroups => {
            Refusal::new(Code::Conflict, "the stream has 64 groups, as many as it may: delete one")
        }
        Unsuitable::Overflow => Refusal::of(Cause::Overflow),
        Unsuitable::OutOfBounds => Refusal::of(Cause::OutOfBounds),
    };
    refusal.with_outcome(Outcome::NotApplied)
}

const LOCKED: &str =
    "a transaction or a long Redis program has kept the key locked until the request's time passed";

/// The reply that a shard has turned into this refusal, if the state of a key was the reason.
pub(crate) fn failure_of(refusal: &Refusal) -> Option<Reply> {
    let (current, operation) = (refusal.current_version?, refusal.failed_op);
    let why = match (refusal.code, refusal.cause.as_deref()) {
        (Code::KeyNotFound, _) => Unsuitable::Absent,
        (_, Some(Cause::NotANumber)) => Unsuitable::NotANumber,
        (_, Some(Cause::Overflow)) => Unsuitable::Overflow,
        (_, Some(Cause::OutOfBounds)) => Unsuitable::OutOfBounds,
        _ => return Some(Reply::PreconditionFailed { current, operation }),
    };
    Some(Reply::Unsuitable { why, current, operation })
}

/// The result of an applied command.
pub(crate) fn result_of(answer: Answer) -> RequestResult {
    let Answer { reply, replayed } = answer;
    let answered = |done: Done| OperationResult { done, replayed };
    let refusal = match reply {
        Reply::Done(done) => return Ok(Response::Operation(answered(done))),
        Reply::All(all) => {
            return Ok(Response::Batch(all.into_iter().map(|done| Ok(answered(done))).collect()));
        }
        Reply::Shard(answer) => return Ok(Response::Shard(answer)),
        Reply::RangeDeleted { keys, next_after } => {
            return Ok(Response::RangeDeleted(RangeDeleted { keys, next_after, replayed }));
        }
        Reply::PreconditionFailed { current, operation } => {
            Refusal { failed_op: operation, ..Refusal::precondition(current) }
        }
        Reply::Unsuitable { why, current, operation } => {
            Refusal { current_version: Some(current), failed_op: operation, ..refusal_of(why) }
        }
        Reply::TooLarge => Refusal::not_applied(
            Code::TooLarge,
            "the values that the batch reads are too much for one answer",
        ),
        Reply::Locked { operation: None } => Refusal::not_applied(Code::Timeout, LOCKED),
        Reply::Locked { operation } => {
            Refusal { failed_op: operation, ..Refusal::not_applied(Code::Conflict, LOCKED) }
        }
        Reply::Restoring => Refusal::of(Cause::Restoring).with_outcome(Outcome::NotApplied),
        Reply::NotPrimary(primary) => {
            Refusal::of(Cause::not_primary(&primary)).with_outcome(Outcome::NotApplied)
        }
        Reply::TooManyLocks => Refusal::not_applied(
            Code::Overloaded,
            "the shard has too many locks, or too many requests that wait for one",
        ),
        Reply::Undecided => {
            Refusal::not_applied(Code::Conflict, "the transaction is not known to be aborted")
        }
        Reply::Mismatch => Refusal::not_applied(
            Code::IdempotencyMismatch,
            "this Idempotency-Key was used for another request on the same key, or this sequence number for another request",
        ),
        Reply::SessionExpired => Refusal::not_applied(
            Code::SessionExpired,
            "the session, or this sequence of it, is no longer known; the write was not executed",
        ),
        Reply::SessionFull => Refusal::not_applied(
            Code::Overloaded,
            "the session has 1024 writes open; wait for their answers",
        ),
        Reply::Expired => {
            Refusal::unknown(Code::Internal, "an answer of another kind than the request's")
        }
    };
    Err(Refusal { replayed, ..refusal })
}
