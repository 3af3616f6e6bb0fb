//! Backpressure for large appends: a frame counts in its connection's window until it is durable.
//!
//! Without it, a node whose disk is slower than the network gathers entries in memory, and all later writes wait behind them for
//! their sync. With it, TCP slows the sender, and the leader there sends no more.

use std::collections::VecDeque;
use std::sync::Arc;

use ringfort_node::host::{SourceId, Submission, SubmissionId};

use crate::shell::peers::WindowPermit;

/// The window permits of frames, by the submission that makes the frames durable.
#[derive(Debug, Default)]
pub(crate) struct Unsynced {
    /// Permits of frames since the last turn ended.
    taken: Vec<Arc<WindowPermit>>,
    /// The turn's submission of large writes.
    submitted: Option<SubmissionId>,
    waiting: VecDeque<(SubmissionId, Vec<Arc<WindowPermit>>)>,
}

impl Unsynced {
    /// Holds the permit of a frame that the worker has handled.
    pub(crate) fn hold(&mut self, permit: Arc<WindowPermit>) {
        self.taken.push(permit);
    }

    /// The turn hands a submission to the log.
    pub(crate) fn submitted(&mut self, submission: &Submission) {
        if submission.source.is_bulk() {
            self.submitted = Some(submission.id);
        }
    }

    /// The turn has ended. Its submission contains the frames handled since the turn before, if any of them was large.
    pub(crate) fn end_turn(&mut self) {
        let taken = std::mem::take(&mut self.taken);
        if let (Some(id), false) = (self.submitted.take(), taken.is_empty()) {
            self.waiting.push_back((id, taken));
        }
    }

    /// A submission, and all before it under the same source, are durable.
    pub(crate) fn durable(&mut self, source: SourceId, id: SubmissionId) {
        while source.is_bulk()
            && self.waiting.pop_front_if(|(submission, _)| *submission <= id).is_some()
        {}
    }
}
