//! Delivers each answer to its waiter, and owns the answers that are put together from several parts.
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

use std::collections::BTreeMap;

use ringfort_request::{
    OperationResult, Page, Refusal, RequestResult, Response, ShardAnswer, Stage, Stages,
};
use ringfort_retry::RetryState;
use ringfort_types::{NodeNumber, Outcome, ShardId};

use super::table::read_bytes;
use crate::handle::Handle;
use crate::page_shape::PageShape;
use crate::pending::{Kind, Waiting};
use crate::worker::Worker;
use crate::worker::peers::forwarding::Search;
use crate::worker::peers::requests::fit_for_peer;

/// Who gets an answer.
#[derive(Debug)]
pub(crate) enum Waiter {
    /// A client of this node, by the host's handle.
    Host(Handle),
    /// Another node, with its id of the request and, for a listing, the shards that the answer covers.
    Peer { node: NodeNumber, id: u64, shards: Vec<ShardId> },
    /// The control plane on this node, with its id of the proposal to the catalog.
    Catalog(u64),
    /// The requests of a round of Redis programs, by the number of the round.
    Round(u64),
    /// A request that was first tried on other nodes and is now served here. Its earlier attempts may have been executed.
    Returned { waiter: Box<Waiter>, attempts: RetryState, search: Search },
    /// One operation of a batch, at its position, or one part of a listing.
    Part { gathering: u64, position: usize },
    /// Several operations of a batch: the position of each, and whether it is a write.
    Operations { gathering: u64, parts: Vec<(usize, bool)> },
}

impl Waiter {
    /// An answer for this waiter is dropped.
    pub(crate) const DISCARD: Self = Self::Operations { gathering: 0, parts: Vec::new() };
}

/// An answer that is put together from several parts, as far as they have arrived.
#[derive(Debug)]
struct Gathering {
    waiter: Waiter,
    missing: usize,
    /// Bytes of values in the parts that have arrived.
    bytes: usize,
    parts: Gathered,
    stages: Stages,
}

/// The parts of an answer.
#[derive(Debug)]
pub(crate) enum Gathered {
    /// The results of a batch, by the position of their operation; `None` until they arrive.
    Operations(Vec<Option<Result<OperationResult, Refusal>>>),
    /// Pages of a listing, and the limits of the merged page.
    Pages { pages: Vec<Page>, shape: PageShape },
}

/// All partial answers of a worker. Limited by the number of requests under way, and in bytes by [`Gatherings::fits`].
#[derive(Debug, Default)]
pub(crate) struct Gatherings {
    last: u64,
    by_id: BTreeMap<u64, Gathering>,
    /// Bytes of values that wait for other parts.
    bytes: usize,
}

impl Gatherings {
    /// Bytes of values that wait for other parts.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Starts an answer of `missing` parts.
    pub(crate) fn begin(&mut self, waiter: Waiter, missing: usize, parts: Gathered) -> u64 {
        self.last += 1;
        let stages = Stages::default();
        self.by_id.insert(self.last, Gathering { waiter, missing, bytes: 0, parts, stages });
        self.last
    }

    /// Starts the answer to a batch with this many operations.
    pub(crate) fn begin_batch(&mut self, waiter: Waiter, operations: usize) -> u64 {
        let results = (0..operations).map(|_| None).collect();
        self.begin(waiter, operations, Gathered::Operations(results))
    }

    /// Whether an answer is for a client of this node.
    pub(crate) fn is_of_host(&self, id: u64) -> bool {
        self.by_id.get(&id).is_some_and(|gathering| matches!(gathering.waiter, Waiter::Host(_)))
    }

    /// Whether a part with this many bytes of values may wait for the other parts, if `bytes_left` more bytes may wait in all. The last
    /// part always may, because it does not wait. So may all parts of a single answer, because each request is limited by itself.
    fn fits(&self, id: u64, bytes: usize, bytes_left: usize) -> bool {
        self.by_id.get(&id).is_none_or(|gathering| {
            let alone = gathering.bytes == self.bytes;
            bytes == 0 || gathering.missing == 1 || alone || bytes <= bytes_left
        })
    }

    /// Adds a part; `position` is that of an operation in a batch. Returns the whole answer and its waiter once it is complete. A listing
    /// is complete with its first refusal.
    fn take(
        &mut self,
        id: u64,
        position: usize,
        result: RequestResult,
        stages: Stages,
    ) -> Option<(Waiter, RequestResult, Stages)> {
        let gathering = self.by_id.get_mut(&id)?;
        let bytes = read_bytes(&result);
        gathering.bytes += bytes;
        self.bytes += bytes;
        gathering.missing -= 1;
        gathering.stages = gathering.stages.slower(stages);
        let mut refusal = None;
        match &mut gathering.parts {
            Gathered::Operations(results) => {
                results[position] = Some(result.and_then(Response::into_operation));
            }
            Gathered::Pages { pages, shape } => match result.and_then(Response::into_page) {
                Ok(page) => {
                    pages.push(page);
                    // There may be as many parts as shards, each with a full page.
                    if gathering.missing > 0 && gathering.bytes > shape.bytes_max() {
                        let merged = Response::Page(shape.merge(std::mem::take(pages)));
                        self.bytes -= gathering.bytes - merged.read_bytes();
                        gathering.bytes = merged.read_bytes();
                        pages.extend(merged.into_page());
                    }
                }
                Err(why) => refusal = Some(why),
            },
        }
        if gathering.missing > 0 && refusal.is_none() {
            return None;
        }
        let Gathering { waiter, bytes, parts, stages, .. } = self.by_id.remove(&id)?;
        self.bytes -= bytes;
        let whole = match (refusal, parts) {
            (Some(refusal), _) => Err(refusal),
            (None, Gathered::Operations(results)) => {
                Ok(Response::Batch(results.into_iter().flatten().collect()))
            }
            (None, Gathered::Pages { pages, shape }) => Ok(Response::Page(shape.merge(pages))),
        };
        Some((waiter, whole, stages))
    }
}

impl Worker {
    pub(in crate::worker) fn answer_all(
        &mut self,
        answers: impl IntoIterator<Item = (Waiter, RequestResult)>,
    ) {
        for (waiter, result) in answers {
            self.answer(waiter, result);
        }
    }

    /// Delivers an answer to its waiter.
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

    /// Delivers an answer like [`Worker::answer`], and reports `stages` as the time that the request spent in each stage.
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
                self.answer_peer((node, id), shards, result, stages);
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
                        let whole = fit_for_peer(&self.outbox, node, whole);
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
            Waiter::Round(round) => {
                crate::worker::redis::handle_result(self, round, result, stages);
            }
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

    /// The next answer for the host, with the time that the request spent in each stage.
    pub fn poll_response(&mut self) -> Option<(Handle, RequestResult, Stages)> {
        self.requests.poll()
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

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ringfort_request::{Consistency, Item, List};
    use ringfort_types::{Key, Version};

    use super::*;

    #[test]
    fn a_listing_of_many_parts_holds_about_one_page() {
        let list = List {
            prefix: Bytes::new(),
            start: Bytes::new(),
            end: None,
            after: None,
            limit: 100,
            bytes_max: 2_000,
            keys_only: false,
            consistency: Consistency::Stale,
            reverse: false,
            of_streams: false,
            max_staleness: None,
        };
        let mut all = Gatherings::default();
        let id = all.begin(
            Waiter::Catalog(1),
            50,
            Gathered::Pages { pages: Vec::new(), shape: PageShape::of(&list) },
        );
        let whole = (0..50).rev().find_map(|key| {
            assert!(all.bytes() < 3_000, "{}", all.bytes());
            let item = Item {
                key: Key::new(vec![key]).unwrap(),
                value: vec![0; 1_000].into(),
                version: Version(1),
                ttl_ms: None,
            };
            let page = Page { items: vec![item], ..Page::default() };
            all.take(id, 0, Ok(Response::Page(page)), Stages::default())
        });
        let page = whole.unwrap().1.unwrap().into_page().unwrap();
        let keys = Vec::from_iter(page.items.iter().map(|item| item.key.as_bytes()[0]));
        assert_eq!((keys, page.more, all.bytes()), (vec![0, 1], true, 0));
    }
}
