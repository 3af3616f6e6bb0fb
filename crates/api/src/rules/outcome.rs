//! The outcome of a refused write. `not_applied` is said only before the backend was given the request, or by the backend.

use std::borrow::Cow;
use std::cell::Cell;

use ringfort_request::{Code, Refusal};
use ringfort_types::Outcome;

use crate::OperationKind;

/// How far a request got; outlives a handler that panics.
pub(crate) struct Progress {
    /// What the request is, once its route is known.
    pub(crate) kind: Cell<OperationKind>,
    /// The backend has it: from here on, only the backend knows whether a write happened.
    pub(crate) handed_over: Cell<bool>,
    /// The method is one that may change something.
    pub(crate) may_write: bool,
}

impl Progress {
    /// The beginning.
    pub(crate) fn new(may_write: bool) -> Self {
        Self { kind: Cell::new(OperationKind::Other), handed_over: Cell::new(false), may_write }
    }

    /// States what became of the write, if this is one and the refusal does not say.
    pub(crate) fn complete(&self, refusal: &mut Refusal) {
        if self.may_write {
            settle(refusal, self.handed_over.get());
        }
    }
}

/// Gives a refused write its outcome, and a code that fits it. A node or router may have lost the answer of an earlier attempt, and
/// most codes promise that nothing has happened.
pub(crate) fn settle(refusal: &mut Refusal, handed_over: bool) {
    let outcome = outcome_of(refusal, handed_over);
    refusal.outcome = Some(outcome);
    // The conflict of one operation, such as one on a locked key, is such a promise too.
    let is_locked = refusal.code == Code::Conflict && refusal.failed_op.is_some();
    if outcome == Outcome::Unknown && (is_locked || !leaves_doubt(refusal.code)) {
        refusal.code = Code::Unavailable;
    }
}

/// The outcome of a refused write if the refusal has none. It is unknown if the write was handed to the backend and the failure says
/// nothing about it.
fn outcome_of(refusal: &Refusal, handed_over: bool) -> Outcome {
    match refusal.outcome {
        Some(outcome) => outcome,
        None if handed_over && leaves_doubt(refusal.code) => Outcome::Unknown,
        None => Outcome::NotApplied,
    }
}

/// Whether a code says nothing about the write.
fn leaves_doubt(code: Code) -> bool {
    matches!(code, Code::Internal | Code::Unavailable | Code::Timeout | Code::Conflict)
}

/// The refusal of a request with a wrong argument, before anything was applied.
pub(crate) fn invalid(detail: impl Into<Cow<'static, str>>) -> Refusal {
    Refusal::not_applied(Code::InvalidArgument, detail)
}

/// The refusal of a write that has been executed, but whose answer has no room. The code `overloaded` would promise that nothing has happened.
pub(crate) fn lost_answer(why: Refusal) -> Refusal {
    Refusal::unknown(Code::Unavailable, why.detail)
}

/// An answer to another question than was asked.
pub(crate) fn mixed_up() -> Refusal {
    Refusal::unknown(Code::Internal, "the answer does not belong to the operation")
}
