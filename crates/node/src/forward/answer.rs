//! Handles the answers of other nodes: delivers a result, or decides how the request continues.

use ringfort_proto::ForwardResult;
use ringfort_request::{
    BatchResults, Cause, Code, Page, Refusal, Request, RequestResult, Response,
};
use ringfort_retry::{Eligible, Failure, RetryState};
use ringfort_types::{Monotonic, NodeNumber, ReplicaId, ShardId, Term};

use super::{Entry, Forwardable, Forwarder, State};
use crate::page_shape::PageShape;

impl<W> Forwarder<W> {
    /// Handles a node's answer to an attempt. If the attempt has ended, the answer is dropped.
    pub fn handle_answer(
        &mut self,
        now: Monotonic,
        from: NodeNumber,
        id: u64,
        result: ForwardResult,
    ) {
        // Even a late answer shows that the node is reachable.
        self.routes.handle_reachable(from);
        let (replica, result) = match self.table.get(id) {
            Some(Entry { state: State::Sent(to), forwarded, .. }) if to.node() == from => {
                (*to, result.for_request(&forwarded.request))
            }
            _ => {
                self.stats.late_answers += 1;
                return;
            }
        };
        let Some(result) = result else { return self.fail(now, id, &Failure::Malformed) };
        match result {
            ForwardResult::Encoded { .. } => self.fail(now, id, &Failure::Malformed),
            ForwardResult::NotLeader { shard, leader, term, epoch } => {
                self.stats.not_leader += 1;
                if let Some(request) = self.table.get_mut(id)
                    && epoch > request.routed_by
                {
                    self.stats.stale_maps += 1;
                    request.by_stale_map = true;
                }
                self.handle_not_leader(
                    now,
                    id,
                    replica,
                    shard,
                    leader.map(|leader| (leader, term)),
                );
            }
            ForwardResult::Refused(refusal) => self.handle_refused(now, id, refusal),
            ForwardResult::Served { response: Response::Page(page), shards } => {
                self.handle_page(now, id, page, &shards);
            }
            ForwardResult::Served { response, .. } => {
                let Some(request) = self.table.get(id) else { return };
                if matches!(&response, Response::Read(got) if request.is_too_stale(now, got.staleness_ms))
                {
                    return self.fail(now, id, &Failure::Lost);
                }
                let (shard, eligible) =
                    (request.forwarded.shard, request.forwarded.request.eligible());
                match answers(&request.forwarded.request, &response) {
                    true => self.finish(id, Ok(response)),
                    false => self.fail(now, id, &Failure::Malformed),
                }
                if eligible == Eligible::Leader && self.routes.handle_served(shard, replica) {
                    self.unpark_all(|request| request.forwarded.shard == shard);
                }
            }
        }
    }

    fn handle_not_leader(
        &mut self,
        now: Monotonic,
        id: u64,
        replica: ReplicaId,
        shard: ShardId,
        hint: Option<(ReplicaId, Term)>,
    ) {
        let Some(request) = self.table.get(id) else { return };
        let (asked, from) = match &request.forwarded.request {
            // The attempt named the replica of one shard. The replicas of the others are on the same node.
            Request::List { shards, .. } => {
                let on_node = |leader: &ReplicaId| leader.node() == replica.node();
                let believed = self.routes.leader(shard).filter(on_node);
                (shards.contains(&shard), believed.unwrap_or(replica))
            }
            _ => (request.forwarded.shard == shard, replica),
        };
        if !asked {
            return self.fail(now, id, &Failure::Malformed);
        }
        let has_newer_leader = self.routes.handle_not_leader(shard, from, hint);
        self.fail(now, id, &Failure::NotLeader { has_newer_leader });
        if has_newer_leader {
            self.unpark_all(|request| request.forwarded.shard == shard);
        }
    }

    /// A refusal as `unavailable` may be temporary, so the request may be repeated. All other refusals are final. So are those of stale
    /// reads, whose clients prefer a fast answer, unless they go on to the next replica.
    fn handle_refused(&mut self, now: Monotonic, id: u64, refusal: Refusal) {
        let Some(request) = self.table.get(id) else { return };
        let goes_on = request.walk.is_some() && !refusal.has_cause(&Cause::Restoring);
        if refusal.code == Code::Unavailable
            && (goes_on || request.forwarded.request.eligible() == Eligible::Leader)
        {
            self.fail(now, id, &Failure::Refused(&refusal));
        } else {
            self.finish(id, Err(refusal));
        }
    }

    fn handle_page(&mut self, now: Monotonic, id: u64, page: Page, shards: &[ShardId]) {
        let Some(request) = self.table.get_mut(id) else { return };
        if request.is_too_stale(now, page.staleness_ms) {
            return self.fail(now, id, &Failure::Lost);
        }
        let (Request::List { list, .. }, Some((listed, missing))) =
            (&request.forwarded.request, &mut request.listed)
        else {
            return self.fail(now, id, &Failure::Malformed);
        };
        let before = missing.len();
        missing.retain(|shard| !shards.contains(shard));
        if missing.len() + shards.len() != before {
            return self.fail(now, id, &Failure::Malformed);
        }
        let pages = listed.take().into_iter().chain([page]).collect();
        let page = PageShape::of(list).merge(pages);
        if missing.is_empty() {
            self.finish(id, Ok(Response::Page(page)));
        } else {
            *listed = Some(page);
        }
    }

    /// Delivers a node's final answer, adjusted for what earlier attempts may have executed.
    fn finish(&mut self, id: u64, response: RequestResult) {
        if let Some(request) = self.remove(id) {
            self.stats.stale_maps_corrected += u64::from(request.by_stale_map && response.is_ok());
            let response = response.map_err(|refusal| request.attempts.final_refusal(refusal));
            self.respond(request, response);
        }
    }

    pub(super) fn respond(&mut self, request: Entry<W>, response: RequestResult) {
        let Entry { forwarded, waiter, attempts, .. } = request;
        let response = match &forwarded.request {
            Request::Operations { operations, .. } => {
                let writes = operations.iter().map(|(_, operation)| operation.is_write());
                Ok(Response::Batch(each(&attempts, writes, response)))
            }
            _ => response,
        };
        self.responses.push_back((waiter, response));
    }
}

/// The results of a part of a batch, one for each operation. A refusal of the whole applies to each.
fn each(
    attempts: &RetryState,
    writes: impl Iterator<Item = bool>,
    response: RequestResult,
) -> BatchResults {
    let outcome_of = |refusal: &Refusal, write: bool| if write { refusal.outcome } else { None };
    match response {
        Ok(Response::Batch(results)) => {
            let settled = |(write, result): (bool, Result<_, Refusal>)| {
                result.map_err(
                    |refusal| if write { attempts.final_refusal(refusal) } else { refusal },
                )
            };
            writes.zip(results).map(settled).collect()
        }
        // `answers` has rejected everything else.
        Ok(_) => Vec::new(),
        Err(refusal) => writes
            .map(|write| Err(Refusal { outcome: outcome_of(&refusal, write), ..refusal.clone() }))
            .collect(),
    }
}

/// Whether a response matches the kind and size of its request.
fn answers(request: &Request, response: &Response) -> bool {
    match (request, response) {
        (Request::Get(_), Response::Read(_))
        | (Request::Write(_), Response::Operation(_))
        | (
            Request::Follow(_) | Request::ShardWrite(_) | Request::Txn(_) | Request::Redis(..),
            Response::Shard(_),
        )
        | (Request::ShardWrite(_), Response::RangeDeleted(_)) => true,
        (Request::Txn(txn), Response::Batch(results)) => results.len() >= txn.operations.len(),
        // An atomic batch that is not executed is refused as a whole.
        (Request::Atomic(batch), Response::Batch(results)) => {
            results.len() == batch.operations.len() && results.iter().all(Result::is_ok)
        }
        (Request::Operations { operations, .. }, Response::Batch(results)) => {
            results.len() == operations.len()
        }
        _ => false,
    }
}
