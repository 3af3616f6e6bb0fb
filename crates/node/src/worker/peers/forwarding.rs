//! The waiter of a forwarded request, and the stages of its attempts.

use std::time::Duration;

use ringfort_request::{Stage, Stages};
use ringfort_types::{Monotonic, NodeNumber};

use crate::worker::requests::waiter::{Search, Waiter};

/// A request that was forwarded.
#[derive(Debug)]
pub(in crate::worker) struct Forwarding {
    pub(in crate::worker) waiter: Waiter,
    since: Monotonic,
    /// The latest attempt that ended without an answer, or the leader that could not be reached.
    unanswered_by: Option<NodeNumber>,
    attempt: Option<Attempt>,
    /// Whether the request waits at the leader for new changes. The duration of such a request says nothing about latency.
    waits: bool,
}

/// The latest attempt.
#[derive(Clone, Copy, Debug)]
struct Attempt {
    node: NodeNumber,
    sent: Monotonic,
    /// The stages that the answer to the attempt has reported. `None` until the answer arrives.
    stages: Option<Stages>,
}

impl Forwarding {
    /// `unreachable`: the shard's last known leader, if it is known not to answer.
    pub(in crate::worker) fn new(
        now: Monotonic,
        waiter: Waiter,
        unreachable: Option<NodeNumber>,
    ) -> Self {
        Self { waiter, since: now, unanswered_by: unreachable, attempt: None, waits: false }
    }

    pub(in crate::worker) fn handle_sent(&mut self, now: Monotonic, node: NodeNumber, waits: bool) {
        (self.unanswered_by, self.waits) = (self.unanswered_by(), waits);
        self.attempt = Some(Attempt { node, sent: now, stages: None });
    }

    /// Handles an answer to the latest attempt. A listing gets one from each worker of the node.
    pub(in crate::worker) fn handle_answer(&mut self, stages: Stages) {
        if let Some(attempt) = &mut self.attempt {
            attempt.stages = Some(attempt.stages.map_or(stages, |earlier| earlier.slower(stages)));
        }
    }

    /// All time so far, if no other node has served the request.
    pub(in crate::worker) fn search(&self, now: Monotonic) -> Search {
        Search { time: now.since(self.since), unanswered_by: self.unanswered_by() }
    }

    /// The stages of the request, which has ended. `is_final`: the latest attempt has ended it.
    pub(in crate::worker) fn stages(&self, now: Monotonic, is_final: bool) -> Stages {
        if self.waits {
            return Stages::default();
        }
        let Some(attempt) = self.attempt.filter(|_| is_final) else {
            return self.search(now).before(Stages::default());
        };
        let mut stages =
            attempt.stages.unwrap_or_default().with(Stage::Forward, now.since(attempt.sent));
        stages.forwarded_to = Some(attempt.node);
        // The first attempt leaves in the next turn.
        let search =
            Search { time: attempt.sent.since(self.since), unanswered_by: self.unanswered_by };
        match search.unanswered_by.is_some() || search.time >= SEARCH_MIN {
            true => search.before(stages),
            false => stages.with(Stage::Forward, search.time),
        }
    }

    fn unanswered_by(&self) -> Option<NodeNumber> {
        let open = self.attempt.filter(|attempt| attempt.stages.is_none());
        open.map(|attempt| attempt.node).or(self.unanswered_by)
    }
}

/// A shorter search counts as a part of the attempt.
const SEARCH_MIN: Duration = Duration::from_millis(5);
