//! Delivers each answer to its waiter. This file owns no state.
//!
//! ```text
//!   one request                        its waiter
//!   of this node's clients             Host
//!   of another node                    Peer                     ─▶ a reply in the next frame to that node
//!   one operation of a batch           Part ─▶ gathered ─▶ Operations
//!   a listing's share of one node      Part ─▶ merged ─▶ Pages
//!   operations sent to one shard       Operations               ─▶ one answer to each Part
//!   one that was tried elsewhere       Returned                 ─▶ with an outcome that is true of all attempts
//! ```

use ringfort_proto::{ForwardResult, RequestId};
use ringfort_replica::Ticket;
use ringfort_request::{
    OperationResult, Refusal, RequestResult, Response, ShardAnswer, Stage, Stages,
};
use ringfort_retry::RetryState;
use ringfort_types::{Monotonic, NodeNumber, Outcome};

use super::gatherings::read_bytes;
use super::table::RequestTable;
use super::waiter::Waiter;
use crate::outbox::Outbox;
use crate::pending::{Kind, Waiting};
use crate::worker::peers::replies;
use crate::worker::{Rounds, Submissions, WorkerConfig, WorkerStats};

/// The parts of a worker that an answer passes on its way. No replica changes.
pub(in crate::worker) struct Answers<'a> {
    pub(in crate::worker) config: &'a WorkerConfig,
    pub(in crate::worker) submissions: &'a Submissions,
    pub(in crate::worker) requests: &'a mut RequestTable,
    pub(in crate::worker) redis: &'a mut Rounds,
    pub(in crate::worker) outbox: &'a mut Outbox,
    pub(in crate::worker) stats: &'a mut WorkerStats,
    /// The latest time that the host passed in.
    pub(in crate::worker) now: Monotonic,
}

/// Borrows [`Answers`] from the fields of the same names. Unlike a method, the macro leaves the other fields free.
macro_rules! answers {
    ($parts:ident) => {
        Answers {
            config: &$parts.config,
            submissions: &$parts.submissions,
            requests: &mut $parts.requests,
            redis: &mut $parts.redis,
            outbox: &mut $parts.outbox,
            stats: &mut $parts.stats,
            now: $parts.now,
        }
    };
}
pub(in crate::worker) use answers;

impl Answers<'_> {
    pub(in crate::worker) fn answer_all(
        &mut self,
        answers: impl IntoIterator<Item = (Waiter, RequestResult)>,
    ) {
        for (waiter, result) in answers {
            self.answer(waiter, result);
        }
    }

    /// Delivers an answer to its waiter.
    #[inline]
    pub(in crate::worker) fn answer(&mut self, waiter: Waiter, result: RequestResult) {
        self.answer_after(self.requests.pending.stages_so_far(), waiter, result);
    }

    /// Refuses requests that their replica has not answered. A write counts as waiting for the own log if that is stalled,
    /// and else for the followers.
    pub(in crate::worker) fn answer_unfinished(
        &mut self,
        refused: Vec<(Waiting<Waiter>, Refusal)>,
    ) {
        for (waiting, refusal) in refused {
            let stage = match waiting.kind {
                Kind::Read => Stage::Confirm,
                Kind::Write if self.submissions.is_stalled_since(self.now, waiting.since) => {
                    Stage::LogSync
                }
                Kind::Write => Stage::Replicate,
            };
            let mut stages = Stages::default().with(stage, self.now.since(waiting.since));
            stages.is_sync_unfinished = stage == Stage::LogSync;
            self.answer_after(waiting.with_disk_read(stages), waiting.waiter, Err(refusal));
        }
    }

    /// Delivers an answer like [`Self::answer`], and reports `stages` as the time that the request spent in each stage.
    pub(in crate::worker) fn answer_after(
        &mut self,
        stages: Stages,
        waiter: Waiter,
        result: RequestResult,
    ) {
        let bytes_max = self.config.unapplied_bytes_max;
        match waiter {
            Waiter::Host(host) => {
                let (result, is_counted) = match &result {
                    // The read of a transaction has changed nothing, so it can be refused. The reads of a single transaction always fit.
                    Ok(Response::Shard(answer)) if matches!(**answer, ShardAnswer::Snapshot(_)) => {
                        let bytes_max = bytes_max.max(self.config.answer_bytes_max + 1);
                        let fits = self.requests.bytes_left(bytes_max) > 0;
                        (if fits { result } else { Err(self.stats.overloaded(Kind::Read)) }, true)
                    }
                    // An atomic batch was executed as a whole, and is answered as a whole.
                    Ok(Response::Shard(answer)) if answer.is_of_transaction() => (result, false),
                    Ok(Response::Batch(_)) => (result, false),
                    _ => (self.fit_for_host(result), true),
                };
                let bytes = if is_counted { read_bytes(&result) } else { 0 };
                self.requests.push(host, result, stages, bytes);
            }
            Waiter::Peer { node, id, shards } => {
                replies::answer(self.outbox, node, RequestId(id), shards, result, stages);
            }
            Waiter::Part { gathering, position } => {
                let left = bytes_max.saturating_sub(self.requests.read_bytes());
                let fits = self.requests.gatherings.fits(gathering, read_bytes(&result), left);
                let result = if fits { result } else { Err(self.stats.overloaded(Kind::Read)) };
                let whole = self.requests.gatherings.take(gathering, position, result, stages);
                match whole {
                    Some((Waiter::Host(host), whole, stages)) => {
                        let whole = self.fit_for_host(whole);
                        let bytes = read_bytes(&whole);
                        self.requests.push(host, whole, stages, bytes);
                    }
                    Some((waiter @ Waiter::Peer { node, .. }, whole, stages)) => {
                        let whole = replies::fit_for_peer(self.outbox, node, whole);
                        self.answer_after(stages, waiter, whole);
                    }
                    Some((waiter, whole, stages)) => self.answer_after(stages, waiter, whole),
                    None => {}
                }
            }
            Waiter::Operations { gathering, parts } => {
                for ((position, _), result) in parts.iter().zip(each(&parts, result)) {
                    let waiter = Waiter::Part { gathering, position: *position };
                    self.answer_after(stages, waiter, result.map(Response::Operation));
                }
            }
            Waiter::Held(held) => self.answer_after(stages, held.waiter, result),
            Waiter::Round(round) => self.handle_round(round, result, stages),
            Waiter::Catalog(id) => self.requests.to_catalog.push_back((id, result)),
            Waiter::Returned { waiter, attempts, search } => {
                self.answer_after(search.before(stages), *waiter, settled(&attempts, result));
            }
        }
    }

    /// Applies the limit for values that wait for the host.
    fn fit_for_host(&mut self, result: RequestResult) -> RequestResult {
        let left = self.requests.bytes_left(self.config.unapplied_bytes_max);
        if read_bytes(&result) <= left {
            return result;
        }
        let why = self.stats.overloaded(Kind::Read);
        result?.limit_values(left, &why)
    }

    /// Answers a waiting read.
    #[inline]
    pub(in crate::worker) fn respond(&mut self, ticket: Ticket, result: RequestResult) {
        if let Some(waiting) = self.requests.pending.take(ticket) {
            let is_page = matches!(result, Ok(Response::Page(_)));
            let stage = if is_page { Stage::Scan } else { Stage::Confirm };
            let stages = Stages::default().with(stage, self.now.since(waiting.since));
            self.answer_after(waiting.with_disk_read(stages), waiting.waiter, result);
        }
    }

    /// Answers a request of another node that has no waiter.
    #[inline]
    pub(in crate::worker) fn reply(
        &mut self,
        to: NodeNumber,
        id: RequestId,
        result: ForwardResult,
    ) {
        replies::queue_reply(self.outbox, self.requests.pending.stages_so_far(), to, id, result);
    }
}

/// Splits the result of several operations into one for each. A refusal of the whole applies to each of them.
fn each(parts: &[(usize, bool)], result: RequestResult) -> Vec<Result<OperationResult, Refusal>> {
    let refusal = match result.and_then(Response::into_batch) {
        Ok(results) if results.len() == parts.len() => return results,
        Ok(_) => Refusal::unknown(
            ringfort_request::Code::Internal,
            "a batch was answered with another number of results",
        ),
        Err(refusal) => refusal,
    };
    let outcome = |write| match write {
        true => Some(refusal.outcome.unwrap_or(Outcome::NotApplied)),
        false => None,
    };
    let refused =
        |(_, write): &(usize, bool)| Err(Refusal { outcome: outcome(*write), ..refusal.clone() });
    parts.iter().map(refused).collect()
}

/// Adjusts a result to the attempts made on other nodes before: a refused write may have been executed there.
fn settled(attempts: &RetryState, result: RequestResult) -> RequestResult {
    let settle = |refusal: Refusal| match refusal.outcome {
        Some(_) => attempts.final_refusal(refusal),
        // Not a write.
        None => refusal,
    };
    match result {
        Ok(Response::Batch(results)) => {
            let results = results.into_iter().map(|result| result.map_err(settle));
            Ok(Response::Batch(results.collect()))
        }
        result => result.map_err(settle),
    }
}
