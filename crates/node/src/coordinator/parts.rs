//! Splits batches and listings into one part for each worker, and merges the results of the parts.
//!
//! - The operations of a part keep their order and their positions in the batch. One key is in one part, so its operations take effect in
//!   order.
//! - A refused part of a batch refuses only its own operations. A refused part of a listing refuses the listing. If several are refused,
//!   the first worker's refusal counts, so the answer does not depend on timing.
//! - There is no timer and no admission here: a worker refuses a part at once, or answers it by its deadline.

use std::collections::BTreeMap;

use ringfort_request::{
    Batch, Context, List, Operation, OperationResult, Page, Refusal, Request, RequestResult,
    Response,
};
use ringfort_types::ShardId;

use super::layout::Layout;
use crate::handle::{Handle, PartId};
use crate::page_shape::PageShape;
use crate::worker::shards_of_worker;

/// One worker's part of a request.
#[derive(Debug)]
pub struct Part {
    pub(super) waiter: Handle,
    pub(super) context: Context,
    pub(super) request: Request,
}

/// A request that was split into parts, with the worker that executes each part.
#[derive(Debug)]
pub(super) struct Split {
    parts: Vec<(usize, Request)>,
    merge: Merge,
}

/// How the results of the parts are merged into one result.
#[derive(Debug)]
enum Merge {
    /// For each part, the position of each operation in the batch, and whether it is a write.
    Batch(Vec<Vec<(u16, bool)>>),
    List(PageShape),
    /// There is only one part.
    Single,
}

impl Split {
    /// Splits a batch that is not atomic, and has an operation.
    pub(super) fn of_batch(layout: Layout, batch: Batch) -> Self {
        let mut by_worker: BTreeMap<usize, Vec<(u16, Operation)>> = BTreeMap::new();
        for (position, operation) in (0..).zip(batch.operations) {
            let worker = layout.worker_of(layout.shard_of(operation.key()));
            by_worker.entry(worker).or_default().push((position, operation));
        }
        let place = |(position, operation): &(u16, Operation)| (*position, operation.is_write());
        let places = by_worker.values().map(|part| part.iter().map(place).collect()).collect();
        let part = |(worker, operations)| {
            (worker, Request::Operations { identity: batch.identity.clone(), operations })
        };
        Self { parts: by_worker.into_iter().map(part).collect(), merge: Merge::Batch(places) }
    }

    /// A request for one shard, which may belong to another worker.
    pub(super) fn single(layout: Layout, shard: ShardId, request: Request) -> Self {
        Self { parts: vec![(layout.worker_of(shard), request)], merge: Merge::Single }
    }

    /// Splits a listing among the workers that may have its keys. There is at least one.
    pub(super) fn of_list(layout: Layout, list: &List) -> Self {
        Self::of_shards(layout, list, shards_of_worker(0, 1, layout.shards, &list.prefix))
    }

    /// Splits a listing of some shards among their workers. There is at least one shard.
    pub(super) fn of_shards(layout: Layout, list: &List, shards: Vec<ShardId>) -> Self {
        let mut by_worker: BTreeMap<usize, Vec<ShardId>> = BTreeMap::new();
        for shard in shards {
            by_worker.entry(layout.worker_of(shard)).or_default().push(shard);
        }
        let part = |(worker, shards)| (worker, Request::List { list: list.clone(), shards });
        let merge = Merge::List(PageShape::of(list));
        Self { parts: by_worker.into_iter().map(part).collect(), merge }
    }
}

/// The requests of one worker's clients that wait for their parts.
#[derive(Debug)]
pub(super) struct SplitRequests {
    worker: usize,
    last: u64,
    open: BTreeMap<u64, Open>,
}

#[derive(Debug)]
struct Open {
    waiter: Handle,
    /// The result of each part, indexed by part. `None` until the result has arrived.
    results: Vec<Option<RequestResult>>,
    merge: Merge,
}

impl SplitRequests {
    pub(super) fn new(worker: usize) -> Self {
        Self { worker, last: 0, open: BTreeMap::new() }
    }

    /// The number of the request that was begun last.
    pub(super) fn last(&self) -> u64 {
        self.last
    }

    /// Begins a request. Returns its parts, each with its worker.
    pub(super) fn begin(
        &mut self,
        context: &Context,
        split: Split,
        mut waiter: Handle,
    ) -> Vec<(usize, Part)> {
        self.last += 1;
        let part = |(position, (worker, request))| {
            let waiter = waiter.part(PartId { worker: self.worker, request: self.last, position });
            (worker, Part { waiter, context: context.clone(), request })
        };
        let parts: Vec<_> = split.parts.into_iter().enumerate().map(part).collect();
        let results = parts.iter().map(|_| None).collect();
        self.open.insert(self.last, Open { waiter, results, merge: split.merge });
        parts
    }

    /// Handles the result of a part. Returns the answer to its request, if that is known now.
    pub(super) fn handle_result(
        &mut self,
        id: PartId,
        result: RequestResult,
    ) -> Option<(Handle, RequestResult)> {
        // A listing may have been refused already.
        let open = self.open.get_mut(&id.request)?;
        open.results[id.position] = Some(result);
        if !open.is_decided() {
            return None;
        }
        let Open { waiter, results, merge } = self.open.remove(&id.request)?;
        let mut results = results.into_iter().flatten();
        let whole = match merge {
            Merge::Batch(places) => Ok(Response::Batch(merge_batch(&places, results))),
            Merge::List(shape) => merge_list(results, shape).map(Response::Page),
            Merge::Single => results.next()?,
        };
        Some((waiter, whole))
    }
}

impl Open {
    fn is_decided(&self) -> bool {
        let mut first = self.results.iter().map_while(Option::as_ref);
        self.results.iter().all(Option::is_some)
            || matches!(self.merge, Merge::List(_)) && first.any(Result::is_err)
    }
}

fn merge_batch(
    places: &[Vec<(u16, bool)>],
    parts: impl Iterator<Item = RequestResult>,
) -> Vec<Result<OperationResult, Refusal>> {
    let mut results: Vec<_> = places.iter().flatten().map(|_| None).collect();
    for (places, part) in places.iter().zip(parts) {
        let part = part.and_then(Response::into_batch).unwrap_or_else(|refusal| {
            let refused = |(_, is_write): &(u16, bool)| {
                Err(Refusal { outcome: refusal.outcome.filter(|_| *is_write), ..refusal.clone() })
            };
            places.iter().map(refused).collect()
        });
        for ((position, _), result) in places.iter().zip(part) {
            results[usize::from(*position)] = Some(result);
        }
    }
    results.into_iter().flatten().collect()
}

fn merge_list(
    parts: impl Iterator<Item = RequestResult>,
    shape: PageShape,
) -> Result<Page, Refusal> {
    let pages = parts.map(|part| part.and_then(Response::into_page));
    Ok(match <[Page; 1]>::try_from(pages.collect::<Result<Vec<_>, _>>()?) {
        Ok([only]) => only,
        Err(pages) => shape.merge(pages),
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ringfort_request::{Code, Condition, Consistency, Done, Identity, Principal, Trace};
    use ringfort_types::{Key, Monotonic, Outcome, Version};

    use super::*;
    use crate::handle::Waiter;

    const LAYOUT: Layout = Layout { shards: 8, workers: 3 };

    impl Waiter for Option<PartId> {
        fn part(&mut self, id: PartId) -> Handle {
            Handle::new(Some(id))
        }
    }

    fn begin(split: Split) -> (SplitRequests, Vec<(PartId, Request)>) {
        let (principal, trace) = (Principal::default(), Trace::default());
        let context = Context { arrived: Monotonic(0), deadline: Monotonic(1), principal, trace };
        let mut requests = SplitRequests::new(0);
        let parts = requests.begin(&context, split, Handle::new(None)).into_iter();
        let id = |handle: Handle| handle.into_waiter::<Option<PartId>>().unwrap();
        (requests, parts.map(|(_, part)| (id(part.waiter), part.request)).collect())
    }

    /// Handles the result of a part. Returns the answer, with the part that its waiter stands for.
    fn finish(
        requests: &mut SplitRequests,
        id: PartId,
        result: RequestResult,
    ) -> Option<(Option<PartId>, RequestResult)> {
        requests.handle_result(id, result).map(|(waiter, whole)| (waiter.into_waiter(), whole))
    }

    fn key_of(worker: usize) -> Key {
        let mut keys = (0..).map(|number: u32| Key::new(number.to_string()).unwrap());
        keys.find(|key| LAYOUT.worker_of(LAYOUT.shard_of(key)) == worker).unwrap()
    }

    fn list(prefix: &'static str) -> List {
        List {
            prefix: Bytes::from(prefix),
            start: Bytes::new(),
            end: None,
            after: None,
            limit: 10,
            bytes_max: 1000,
            keys_only: false,
            consistency: Consistency::Linearizable,
            reverse: false,
            of_streams: false,
            max_staleness: None,
        }
    }

    #[test]
    fn a_refused_part_of_a_batch_refuses_its_operations_and_only_writes_have_an_outcome() {
        let delete = |of| Operation::Delete { key: key_of(of), condition: Condition::Always };
        let operations = vec![delete(2), delete(0), Operation::Get { key: key_of(2) }, delete(0)];
        let batch = Batch { operations, atomic: false, identity: Identity::None };
        let (mut requests, parts) = begin(Split::of_batch(LAYOUT, batch));
        let [(first, Request::Operations { operations, .. }), (second, _)] = &parts[..] else {
            panic!("{parts:?}");
        };
        let positions: Vec<_> = operations.iter().map(|(position, _)| *position).collect();
        assert_eq!(positions, [1, 3]);
        let refusal = Refusal::unknown(Code::Timeout, "late");
        assert_eq!(finish(&mut requests, *second, Err(refusal.clone())), None);
        let done = |version| {
            Ok(OperationResult { done: Done::Deleted(Some(Version(version))), replayed: false })
        };
        let whole = finish(&mut requests, *first, Ok(Response::Batch(vec![done(1), done(2)])));
        let refused = |outcome| Err(Refusal { outcome, ..refusal.clone() });
        let expected = vec![refused(Some(Outcome::Unknown)), done(1), refused(None), done(2)];
        assert_eq!(whole, Some((None, Ok(Response::Batch(expected)))));
    }

    #[test]
    fn a_listing_ends_with_the_refusal_of_the_first_worker_that_refuses() {
        let refused = |detail| Err(Refusal::new(Code::Unavailable, detail));
        let page = || Ok(Response::Page(Page::default()));
        let (mut requests, parts) = begin(Split::of_list(LAYOUT, &list("")));
        assert_eq!(finish(&mut requests, parts[1].0, refused("second")), None);
        assert_eq!(finish(&mut requests, parts[0].0, page()), Some((None, refused("second"))));
        assert_eq!(finish(&mut requests, parts[2].0, refused("third")), None);
        assert!(requests.open.is_empty());
    }

    #[test]
    fn a_listing_asks_only_workers_that_may_have_its_keys() {
        let parts = |layout, prefix| Split::of_list(layout, &list(prefix)).parts.len();
        assert_eq!(parts(LAYOUT, "a"), 3);
        assert_eq!(parts(LAYOUT, "{tag}"), 1);
        assert_eq!(parts(Layout { shards: 2, ..LAYOUT }, "a"), 2);
    }
}
