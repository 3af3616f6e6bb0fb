//! Answers Redis requests, and frees their places in the queues.

use ringfort_request::{Cause, Code, Refusal, RequestResult, Stage, Stages};

use super::queue::Waiting;
use super::rounds::Proposed;
use crate::guard::NodeGuard;
use crate::worker::Answers;

impl Answers<'_> {
    /// Answers the requests of a round whose entry has been applied, or has failed.
    pub(in crate::worker) fn handle_round(
        &mut self,
        round: u64,
        result: RequestResult,
        stages: Stages,
    ) {
        let Some(Proposed { group, requests, keys }) = self.redis.proposed.remove(&round) else {
            return;
        };
        // The state machine refuses a round only if another term has begun, or a patched key has changed.
        let refusal = result.err().map(|refusal| match refusal.code {
            Code::Conflict => Refusal { outcome: refusal.outcome, ..Refusal::of(Cause::NoLeader) },
            _ => refusal,
        });
        for (waiting, answer) in requests {
            self.redis.waits.handle_returned(&waiting.request);
            let result = refusal.clone().map_or_else(|| Ok(answer.into()), Err);
            self.answer_redis(waiting, result, Some(stages));
        }
        self.redis.waits.handle_changed(keys);
        self.redis.due |= self.redis.queues.contains_key(&group);
    }

    /// Answers a request. `stages` are those of its round.
    #[expect(clippy::boxed_local, reason = "all callers have the box, and the request is large")]
    pub(super) fn answer_redis(
        &mut self,
        waiting: Box<Waiting>,
        result: RequestResult,
        stages: Option<Stages>,
    ) {
        self.redis.queued.remove(waiting.bytes);
        self.redis.by_database.entry(waiting.request.database).or_default().remove(waiting.bytes);
        let is_write = waiting.request.is_write();
        let result = match result {
            // The connection asks again. This code does not make it suspect its script of having crashed a leader.
            Err(refusal)
                if waiting.is_running
                    && self.config.guards.has(NodeGuard::LongProgramsAreInDoubt) =>
            {
                Err(Refusal::unknown(Code::Timeout, refusal.detail))
            }
            result => result,
        };
        let result =
            result.map_err(|it| Refusal { outcome: it.outcome.filter(|_| is_write), ..it });
        let queued = waiting.ran.unwrap_or(self.now).since(waiting.since);
        let stages = stages.unwrap_or_default().with(Stage::Queue, queued);
        self.answer_after(stages, waiting.waiter, result);
    }
}
