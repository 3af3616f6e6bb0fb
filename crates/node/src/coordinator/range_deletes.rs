//! Deletes the first keys of a range in each shard (`docs/rfd/0025-deletes-of-ranges.md`).
//!
//! ```text
//!   for each shard:   list its first keys ──▶ one command deletes them, and remembers their number and the last one
//!   the answer:       the sum, and the lowest last key of the shards that have more
//! ```
//!
//! - A retry gets the remembered result of each shard that has one. So it spares keys that were written since.
//! - One shard at a time works while they have more, so that other requests are not delayed. One that has no more lets two others
//!   begin. When a quarter of the time has passed, as many as allowed begin.
//! - After a refusal no shard begins. The answer waits for those that have begun, so that its outcome is true.

use std::collections::{BTreeMap, VecDeque};

use ringfort_request::{
    Code, Consistency, Context, DeleteRange, Identity, List, ListedKeys, Operation, Page,
    RangeDeleted, Refusal, Request, RequestResult, Response, Write,
};
use ringfort_types::limits::BATCH_OPERATIONS_MAX;
use ringfort_types::{Key, Monotonic, Outcome, ShardId};
use xxhash_rust::xxh3::Xxh3;

use super::layout::Layout;
use crate::worker::shards_of_worker;

/// The most deletes that one worker coordinates.
const OPEN_MAX: usize = 64;
/// The keys of a request are divided by at most this number of shards.
const SHARES_MAX: usize = 256;
/// The most shards that work for one request at the same time.
const RUNNING_MAX: usize = 64;
/// The size of a shard's page, and of all pages. Values on a disk count too, because each replica reads them for the delete.
const STEP_BYTES_MAX: usize = 64 << 10;
const BYTES_MAX: usize = 4 << 20;

/// Identifies a request to a shard.
#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    delete: u64,
    shard: ShardId,
    is_write: bool,
}

impl Step {
    pub(super) fn shard(self) -> ShardId {
        self.shard
    }
}

/// The deletes of one worker's clients.
#[derive(Debug)]
pub(super) struct RangeDeletes<W> {
    layout: Layout,
    last: u64,
    open: BTreeMap<u64, Open<W>>,
    /// By shard, the key that stands for it. Empty until the first delete.
    shard_keys: Vec<Key>,
    requests: VecDeque<(Step, Context, Request)>,
}

#[derive(Debug)]
struct Open<W> {
    waiter: W,
    context: Context,
    list: List,
    identity: Identity,
    /// The shards that have not begun.
    waiting: Vec<ShardId>,
    running: usize,
    sum: RangeDeleted,
    refusal: Option<Refusal>,
    is_in_doubt: bool,
}

impl<W> RangeDeletes<W> {
    pub(super) fn new(layout: Layout) -> Self {
        let (open, shard_keys, requests) = (BTreeMap::new(), Vec::new(), VecDeque::new());
        Self { layout, last: 0, open, shard_keys, requests }
    }

    /// # Errors
    /// Too many are under way.
    pub(super) fn begin(
        &mut self,
        context: &Context,
        delete: DeleteRange,
        waiter: impl FnOnce() -> W,
    ) -> Result<(), Refusal> {
        if self.open.len() >= OPEN_MAX {
            let detail = "too many deletes of ranges are under way on this worker";
            return Err(Refusal::not_applied(Code::Overloaded, detail));
        }
        let DeleteRange { prefix, start, end, keys_max, identity, .. } = delete;
        let waiting = shards_of_worker(0, 1, self.layout.shards, &prefix);
        let list = List {
            prefix,
            start,
            end,
            after: None,
            limit: (keys_max / waiting.len().min(SHARES_MAX)).clamp(1, BATCH_OPERATIONS_MAX),
            bytes_max: STEP_BYTES_MAX.min(BYTES_MAX / waiting.len()),
            keys_only: true,
            reverse: false,
            of_streams: false,
            max_staleness: None,
            consistency: Consistency::Linearizable,
        };
        let mut open = Open {
            waiter: waiter(),
            context: context.clone(),
            list,
            identity,
            waiting,
            running: 0,
            sum: RangeDeleted { replayed: true, ..RangeDeleted::default() },
            refusal: None,
            is_in_doubt: false,
        };
        self.last += 1;
        self.requests.extend(open.begin_shard(self.last));
        self.open.insert(self.last, open);
        Ok(())
    }

    pub(super) fn has_requests(&self) -> bool {
        !self.requests.is_empty()
    }

    /// The next request to a shard. Its result goes to [`Self::handle_result`].
    pub(super) fn poll_request(&mut self) -> Option<(Step, Context, Request)> {
        self.requests.pop_front()
    }

    /// Handles the result of a request to a shard. Returns the answer to the client, if that is known now.
    pub(super) fn handle_result(
        &mut self,
        now: Monotonic,
        step: Step,
        result: RequestResult,
    ) -> Option<(W, RequestResult)> {
        let open = self.open.get_mut(&step.delete)?;
        let result = match result {
            // With an identity, an empty shard has to remember that it was empty.
            Ok(Response::Page(page))
                if page.items.is_empty() && open.identity == Identity::None =>
            {
                Ok(RangeDeleted::default())
            }
            Ok(Response::Page(page)) => {
                if self.shard_keys.is_empty() {
                    self.shard_keys = shard_keys(self.layout);
                }
                let write = open.write(self.shard_keys[step.shard.0 as usize].clone(), page);
                self.requests.push_back((
                    Step { is_write: true, ..step },
                    open.context.clone(),
                    write,
                ));
                return None;
            }
            result => result.and_then(Response::into_range_deleted),
        };
        for _ in 0..open.end_shard(now, step, result) {
            self.requests.extend(open.begin_shard(step.delete));
        }
        if open.running > 0 {
            return None;
        }
        self.open.remove(&step.delete).map(Open::finish)
    }
}

impl<W> Open<W> {
    fn begin_shard(&mut self, delete: u64) -> Option<(Step, Context, Request)> {
        let shard = self.waiting.pop()?;
        self.running += 1;
        let list = Request::List { list: self.list.clone(), shards: vec![shard] };
        Some((Step { delete, shard, is_write: false }, self.context.clone(), list))
    }

    fn write(&self, key: Key, page: Page) -> Request {
        let keys = page.items.into_iter().map(|item| item.key).collect();
        let listed = ListedKeys { range: hash_of_range(&self.list), keys, more: page.more };
        let operation = Operation::DeleteListed { key, listed: listed.into() };
        Request::Write(Write { operation, identity: self.identity.clone() })
    }

    /// Adds the result of a shard. Returns how many others begin.
    fn end_shard(
        &mut self,
        now: Monotonic,
        step: Step,
        result: Result<RangeDeleted, Refusal>,
    ) -> usize {
        self.running -= 1;
        let RangeDeleted { keys, next_after, replayed } = match result {
            Ok(deleted) => deleted,
            Err(refusal) => {
                self.is_in_doubt |= step.is_write && refusal.outcome != Some(Outcome::NotApplied);
                self.refusal.get_or_insert(refusal);
                self.waiting.clear();
                return 0;
            }
        };
        let is_late = 3 * now.since(self.context.arrived) >= self.context.deadline.since(now);
        let others =
            if is_late { self.waiting.len() } else { 1 + usize::from(next_after.is_none()) };
        self.sum.keys += keys;
        self.sum.replayed &= replayed;
        self.sum.next_after = self.sum.next_after.take().into_iter().chain(next_after).min();
        others.min(RUNNING_MAX - self.running)
    }

    fn finish(self) -> (W, RequestResult) {
        let Some(refusal) = self.refusal else {
            return (self.waiter, Ok(Response::RangeDeleted(self.sum)));
        };
        let refusal = match refusal.code {
            _ if self.sum.keys == 0 && !self.is_in_doubt => {
                Refusal::not_applied(refusal.code, refusal.detail)
            }
            // These codes promise that nothing has happened.
            Code::Overloaded | Code::StorageFull | Code::SessionExpired => {
                Refusal::unknown(Code::Unavailable, refusal.detail)
            }
            code => Refusal::unknown(code, refusal.detail),
        };
        (self.waiter, Err(refusal))
    }
}

/// A key of each shard. Frozen: idempotency keys are remembered under them.
fn shard_keys(layout: Layout) -> Vec<Key> {
    let (mut keys, mut number) = (BTreeMap::new(), 0_u32);
    while keys.len() < layout.shards as usize {
        let key =
            Key::new([b"\xffshard ", number.to_string().as_bytes()].concat()).expect("it is short");
        keys.entry(layout.shard_of(&key)).or_insert(key);
        number += 1;
    }
    keys.into_values().collect()
}

/// Frozen, like the keys of the shards.
fn hash_of_range(list: &List) -> u64 {
    let mut hasher = Xxh3::new();
    for bound in [&list.prefix, &list.start].into_iter().chain(&list.end) {
        hasher.update(&(bound.len() as u64).to_le_bytes());
        hasher.update(bound);
    }
    hasher.digest()
}

#[cfg(test)]
mod tests;
