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
//! - While other clients write, a shard that has more is followed by a [pause](crate::pace), as far as that quarter of the time allows.
//! - After a refusal no shard begins. The answer waits for those that have begun, so that its outcome is true.

use std::collections::{BTreeMap, VecDeque};

use ringfort_request::{
    Code, Consistency, Context, DeleteRange, Expected, Identity, List, ListedKeys, Page,
    RangeDeleted, Refusal, Request, RequestResult, Response, ShardRequest, ShardWrite,
};
use ringfort_types::limits::BATCH_OPERATIONS_MAX;
use ringfort_types::{Monotonic, Outcome, ShardId};
use xxhash_rust::xxh3::Xxh3;

use super::layout::Layout;
use crate::pace::Restraint;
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
    /// Present if the request deletes the keys that the shard has listed.
    write: Option<Expected<ListedKeys>>,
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
    /// When the latest shard began.
    began: Monotonic,
    /// The end of the pause before the next shard.
    resumes: Option<Monotonic>,
    sum: RangeDeleted,
    refusal: Option<Refusal>,
    is_in_doubt: bool,
}

impl<W> RangeDeletes<W> {
    pub(super) fn new(layout: Layout) -> Self {
        Self { layout, last: 0, open: BTreeMap::new(), requests: VecDeque::new() }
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
            began: context.arrived,
            resumes: None,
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

    /// When the first pause ends.
    pub(super) fn due(&self) -> Option<Monotonic> {
        self.open.values().filter_map(|open| open.resumes).min()
    }

    /// Continues the deletes whose pauses have ended.
    pub(super) fn resume(&mut self, now: Monotonic) {
        for (delete, open) in &mut self.open {
            if open.resumes.take_if(|resumes| *resumes <= now).is_some() {
                open.began = now;
                self.requests.extend(open.begin_shard(*delete));
            }
        }
    }

    /// The next request to a shard. Its result goes to [`Self::handle_result`].
    pub(super) fn poll_request(&mut self) -> Option<(Step, Context, Request)> {
        self.requests.pop_front()
    }

    /// Handles the result of a request to a shard. Returns the answer to the client, if that is known now.
    pub(super) fn handle_result(
        &mut self,
        now: Monotonic,
        restraint: Restraint,
        step: Step,
        result: RequestResult,
    ) -> Option<(W, RequestResult)> {
        let open = self.open.get_mut(&step.delete)?;
        let result = match step.write {
            Some(expected) => expected.answer(result),
            None => match result.and_then(Response::into_page) {
                // With an identity, an empty shard has to remember that it was empty.
                Ok(page) if !page.items.is_empty() || open.identity != Identity::None => {
                    self.requests.push_back(open.write(step, page));
                    return None;
                }
                listed => listed.map(|_| RangeDeleted::default()),
            },
        };
        let others = open.end_shard(now, step, result);
        if others == 1 && open.pauses(now, restraint) {
            return None;
        }
        open.began = now;
        for _ in 0..others {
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
        Some((Step { delete, shard, write: None }, self.context.clone(), list))
    }

    fn write(&self, step: Step, page: Page) -> (Step, Context, Request) {
        let keys = page.items.into_iter().map(|item| item.key).collect();
        let listed = ListedKeys { range: hash_of_range(&self.list), keys, more: page.more };
        let (write, expected) = listed.to_shard(step.shard);
        let request = Request::ShardWrite(ShardWrite { identity: self.identity.clone(), ..write });
        (Step { write: Some(expected), ..step }, self.context.clone(), request)
    }

    /// Begins a pause if no shard works and others wait. Each waiting shard keeps its share of the time until the delete counts as late.
    fn pauses(&mut self, now: Monotonic, restraint: Restraint) -> bool {
        let Context { arrived, deadline, .. } = self.context;
        let (step, left) =
            (now.since(self.began), (arrived + deadline.since(arrived) / 5).since(now));
        let share = left / u32::try_from(self.waiting.len() + 1).unwrap_or(u32::MAX);
        let pause = restraint.pause_after(step).min(share.saturating_sub(step));
        let pauses = self.running == 0 && !self.waiting.is_empty() && !pause.is_zero();
        self.resumes = pauses.then(|| now + pause);
        pauses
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
                self.is_in_doubt |=
                    step.write.is_some() && refusal.outcome != Some(Outcome::NotApplied);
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
        let (code, outcome) = match refusal.code {
            code if self.sum.keys == 0 && !self.is_in_doubt => (code, Outcome::NotApplied),
            // These codes promise that nothing has happened.
            Code::Overloaded | Code::StorageFull | Code::SessionExpired => {
                (Code::Unavailable, Outcome::Unknown)
            }
            code => (code, Outcome::Unknown),
        };
        let mut detail = refusal.detail;
        if code == Code::Timeout && refusal.cause.is_none() {
            if outcome == Outcome::Unknown {
                detail = "the deadline passed before all shards had answered".into();
            }
            *detail.to_mut() +=
                "; a range delete asks every shard, so it may need a longer timeout";
        }
        let refusal =
            Refusal { cause: refusal.cause, ..Refusal::new(code, detail).with_outcome(outcome) };
        (self.waiter, Err(refusal))
    }
}

/// Frozen: a shard compares the hash to recognise a retry.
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
