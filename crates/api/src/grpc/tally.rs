//! Counts a call in the request metrics, once, however it ends.
//!
//! A call counts with the HTTP status of its code. Its duration ends when the response begins: the length of a stream is the client's
//! choice.

use std::cell::Cell;
use std::rc::Rc;

use ringfort_request::{Code, Refusal};
use ringfort_types::{Monotonic, Outcome};

use crate::recording::CANCELLED;
use crate::rules::outcome::Progress;
use crate::{Observation, OperationKind, Serving};

/// Reports its call to the backend when it is dropped.
pub(super) struct Tally<B: Serving> {
    pub(super) arrived: Monotonic,
    pub(super) progress: Progress,
    backend: Rc<B>,
    pub(super) responded: Cell<Option<Monotonic>>,
    refused: Cell<Option<(Code, Option<Outcome>)>>,
}

impl<B: Serving> Tally<B> {
    pub(super) fn new(backend: Rc<B>, progress: Progress) -> Self {
        Self {
            arrived: backend.now(),
            progress,
            backend,
            responded: Cell::default(),
            refused: Cell::default(),
        }
    }

    pub(super) fn note_response(&self) {
        self.responded.set(Some(self.backend.now()));
    }

    pub(super) fn note_refusal(&self, refusal: &Refusal) {
        self.refused.set(Some((refusal.code, refusal.outcome)));
    }
}

impl<B: Serving> Drop for Tally<B> {
    fn drop(&mut self) {
        let may_have_written = self.progress.may_write && self.progress.handed_over.get();
        let (status, outcome) = match (self.refused.get(), self.responded.get()) {
            // A watch has no other end than a refusal.
            (_, Some(_)) if self.progress.kind.get() == OperationKind::Watch => (200, None),
            (Some((code, outcome)), _) => (code.status(), outcome),
            (None, Some(_)) => (200, None),
            (None, None) => (CANCELLED, may_have_written.then_some(Outcome::Unknown)),
        };
        let elapsed =
            self.responded.get().unwrap_or_else(|| self.backend.now()).since(self.arrived);
        self.backend.observe(Observation {
            kind: self.progress.kind.get(),
            status,
            outcome,
            elapsed,
        });
    }
}
