//! Coordinates the transactions whose home this worker leads, and ends the locks of all (`docs/rfd/0026-transactions.md`).
//!
//! ```text
//!   other shards   prepare ─▶ locked ──────────────────▶ resolve ─▶ applied or dropped
//!   home           running ─▶ decide ─▶ committed ─▶ forgotten
//! ```
//!
//! - [`run`]: one transaction, from its arrival to its answer.
//! - [`plan`]: its operations by shard.
//! - [`resolver`]: what follows a decision, or the loss of a coordinator.
//!
//! All state here may be lost at any time. The shards then end the locks from their records.

mod plan;
mod resolver;
mod run;
mod sent;
mod turn;
mod votes;

use std::collections::{BTreeMap, VecDeque};

use ringfort_replica::Ticket;
use ringfort_request::{Code, Refusal, RequestResult, Response, ShardAnswer, Stages};
use ringfort_types::{Monotonic, Outcome};

use super::layout::Layout;
use crate::worker::{Arrived, TxnAccess, WorkerConfig};
use plan::Plan;
use resolver::Resolver;
use run::Run;
use sent::Requests;
pub(super) use sent::Sent;
pub use turn::TxnStats;
use turn::{TOO_MANY, Turn};

#[derive(Debug)]
pub(super) struct Transactions {
    layout: Layout,
    config: WorkerConfig,
    /// Limited in number by the worker's requests. A run is large, and the map moves its values.
    running: BTreeMap<Ticket, Box<Run>>,
    /// The total size of the running transactions: their keys, and the values that they write or have read.
    bytes: usize,
    resolver: Resolver,
    results: VecDeque<(Sent, RequestResult)>,
    /// The size of the values that this worker's shards have read for transactions since the last poll.
    read_bytes: usize,
    stats: TxnStats,
}

impl Transactions {
    pub(super) fn new(layout: Layout, config: &WorkerConfig) -> Self {
        let (running, results, stats) = Default::default();
        Self {
            layout,
            config: *config,
            running,
            bytes: 0,
            resolver: Resolver::new(config.guards),
            results,
            read_bytes: 0,
            stats,
        }
    }

    pub(super) fn stats(&self) -> TxnStats {
        TxnStats { orphans: self.resolver.orphans, ..self.stats }
    }

    pub(super) fn has_work(&self) -> bool {
        !self.results.is_empty()
    }

    /// Replaces the read of a transaction by a refusal if this worker has read too much since the last poll. One turn may begin any number
    /// of reads, each with a copy of its values. The reads of a single transaction always fit.
    pub(super) fn limit_read(&mut self, result: RequestResult) -> RequestResult {
        if let Ok(Response::Shard(answer)) = &result
            && matches!(**answer, ShardAnswer::Snapshot(_))
        {
            if self.read_bytes > self.config.unapplied_bytes_max.max(self.config.answer_bytes_max) {
                return Err(Refusal::new(Code::Overloaded, TOO_MANY));
            }
            self.read_bytes += answer.read_bytes();
        }
        result
    }

    /// Takes the result of a request to a shard. The next poll handles it.
    pub(super) fn handle_result(&mut self, sent: Sent, result: RequestResult) {
        self.results.push_back((sent, result));
    }

    /// Does what is due, and returns the requests to shards.
    pub(super) fn poll(&mut self, now: Monotonic, worker: &mut TxnAccess<'_>) -> Requests {
        let mut requests = Vec::new();
        self.read_bytes = 0;
        while let Some((sent, result)) = self.results.pop_front() {
            match sent {
                Sent::Errand(errand) => {
                    self.resolver.handle_result(now, errand, result.is_ok(), &mut requests);
                }
                Sent::Part(ticket, part) => {
                    self.advance(now, ticket, worker, &mut requests, |run, turn| {
                        run.handle_result(turn, part, result)
                    });
                }
            }
        }
        while let Some(Arrived { ticket, context, txn, is_remembered }) = worker.poll_arrived() {
            let plan = Plan::new(self.layout, txn.operations, &txn.identity);
            if self.bytes > 0 && self.bytes + plan.bytes > self.config.unapplied_bytes_max {
                worker.answer(
                    ticket,
                    Stages::default(),
                    Err(Refusal::not_applied(Code::Overloaded, TOO_MANY)),
                );
                continue;
            }
            self.bytes += plan.bytes;
            self.running.insert(ticket, Box::new(Run::new(now, ticket, context, plan)));
            self.advance(now, ticket, worker, &mut requests, |run, turn| {
                run.begin(turn, is_remembered)
            });
        }
        let unresolved = worker.take_unresolved();
        if !unresolved.is_empty() {
            let replicas =
                unresolved.into_iter().filter_map(|shard| Some((shard, worker.replica(shard)?)));
            self.resolver.survey(now, replicas, &mut requests);
        }
        requests
    }

    /// Gives a transaction an input, and answers it if it has ended. A transaction whose home has moved begins again at the new leader.
    fn advance(
        &mut self,
        now: Monotonic,
        ticket: Ticket,
        worker: &mut TxnAccess<'_>,
        requests: &mut Requests,
        input: impl FnOnce(&mut Run, &mut Turn<'_>) -> Option<RequestResult>,
    ) {
        let WorkerConfig { guards, answer_bytes_max, unapplied_bytes_max, .. } = self.config;
        let is_alone = self.running.len() == 1;
        let room =
            if is_alone { usize::MAX } else { unapplied_bytes_max.saturating_sub(self.bytes) };
        let Some(run) = self.running.get_mut(&ticket) else { return };
        let (resolver, stats) = (&mut self.resolver, &mut self.stats);
        let mut turn =
            Turn { now, homes: worker, resolver, requests, stats, guards, answer_bytes_max, room };
        self.bytes -= run.read_bytes();
        let Some(answer) = input(run, &mut turn) else {
            self.bytes += run.read_bytes();
            return;
        };
        let Some(run) = self.running.remove(&ticket) else { return };
        self.bytes -= run.plan.bytes;
        if answer.as_ref().is_err_and(is_unserved) && worker.is_elsewhere(run.plan.parts[0].shard) {
            worker.give_back(ticket, run.context, run.plan.into_request());
        } else {
            worker.answer(ticket, run.stages(now), answer);
        }
    }
}

/// Whether the transaction was certainly not applied, and another leader could run it.
fn is_unserved(refusal: &Refusal) -> bool {
    refusal.code == Code::Unavailable && refusal.outcome == Some(Outcome::NotApplied)
}

#[cfg(test)]
mod tests {
    use ringfort_raft::{LeaderHint, ProposeError};

    use super::*;
    use crate::pending::{Kind, Pending};

    #[test]
    fn a_transaction_begins_again_only_if_its_decision_was_never_proposed() {
        let mut pending = Pending::new();
        let [waiting, proposed] =
            [(); 2].map(|()| pending.insert(Monotonic(0), Monotonic(1), Kind::Write, ()));
        let error = ProposeError::NotLeader(LeaderHint::default());
        assert!(is_unserved(&pending.refuse(waiting, &error).unwrap().1.unwrap_err()));
        assert!(!is_unserved(&pending.lose(vec![proposed])[0].1));
    }
}
