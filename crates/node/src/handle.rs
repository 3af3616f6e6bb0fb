//! The host's handles for requests that wait for their answers.
//!
//! A node stores a handle with each such request, and returns the handle with the answer. It does not know the type behind the handle. If the
//! node were generic over that type, each host would compile the whole path of a request again, with the host's level of optimization.

use std::any::Any;
use std::fmt;

/// The receiver of an answer, as a host defines it.
pub trait Waiter: Any + Send {
    /// Returns the handle for a part of this request. The host passes the response for that handle to [`PartId::worker`], as
    /// [`Input::PartResult`](crate::Input::PartResult).
    #[must_use]
    fn part(&mut self, id: PartId) -> Handle;
}

/// A [`Waiter`] of any type.
pub struct Handle(Box<dyn Waiter>);

impl Handle {
    #[must_use]
    pub fn new(waiter: impl Waiter) -> Self {
        Self(Box::new(waiter))
    }

    /// Returns the waiter from which the handle was made.
    ///
    /// # Panics
    /// The waiter has another type. A host uses one type for all its waiters.
    #[must_use]
    pub fn into_waiter<W: Waiter>(self) -> W {
        let waiter: Box<dyn Any> = self.0;
        *waiter.downcast().expect("a host uses one type for all its waiters")
    }

    pub(crate) fn part(&mut self, id: PartId) -> Self {
        self.0.part(id)
    }
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handle").finish_non_exhaustive()
    }
}

/// Identifies a part of a request within a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartId {
    pub(crate) worker: usize,
    /// The number of the request at the worker that merges the results.
    pub(crate) request: u64,
    pub(crate) position: usize,
}

impl PartId {
    /// The worker that merges the results.
    #[must_use]
    pub fn worker(self) -> usize {
        self.worker
    }
}
