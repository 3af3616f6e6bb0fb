//! Owns the answers that are put together from several parts: those of batches and of listings.

use std::collections::BTreeMap;

use ringfort_request::{OperationResult, Page, Refusal, RequestResult, Response, Stages};

use super::waiter::Waiter;
use crate::page_shape::PageShape;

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
    pub(super) fn fits(&self, id: u64, bytes: usize, bytes_left: usize) -> bool {
        self.by_id.get(&id).is_none_or(|gathering| {
            let alone = gathering.bytes == self.bytes;
            bytes == 0 || gathering.missing == 1 || alone || bytes <= bytes_left
        })
    }

    /// Adds a part; `position` is that of an operation in a batch. Returns the whole answer and its waiter once it is complete. A listing
    /// is complete with its first refusal.
    pub(super) fn take(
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

/// Bytes of the keys and values that a request read.
pub(in crate::worker) fn read_bytes(result: &RequestResult) -> usize {
    result.as_ref().map_or(0, ringfort_request::Response::read_bytes)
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
