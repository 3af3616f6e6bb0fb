//! Owns the listings that a worker answers. Each turn does a limited part of a page, so that other requests are not delayed.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;

use ringfort_engine::StorageEngine;
use ringfort_proto::RequestId;
use ringfort_replica::{
    ListPage, ListQuery, MachineError, ProbeOutcome, Replica, Ticket, fetch_key, fetch_list,
    first_keys,
};
use ringfort_request::{
    Cause, Code, Consistency, Context, Found, Item, List, Operation, Page, Principal, Refusal,
    Request, RequestResult, Response, Trace,
};
use ringfort_types::{GroupId, Key, Monotonic, NamespaceId, NodeNumber, ShardId};

use super::dispatch::Place;
use super::gatherings::Gathered;
use super::stale::{is_recent, milliseconds, renew_bound};
use super::waiter::Waiter;
use crate::guard::NodeGuard;
use crate::listing::{Ahead, Fetch, Listing};
use crate::page_shape::PageShape;
use crate::pending::Kind;
use crate::worker::replicas::table::Replicas;
use crate::worker::{Worker, shards_of_worker};

/// Shards in which all listings together read ahead. More would push each other's records out of the cache.
const AHEAD_SHARDS_MAX: usize = 128;

/// Looking up this many first keys costs as much as reading one record.
const FIRST_KEYS_PER_UNIT: usize = 2;

/// A listing that this worker answers.
#[derive(Debug)]
pub(in crate::worker) struct ActiveListing {
    pub(in crate::worker) ticket: Ticket,
    principal: Principal,
    trace: Trace,
    listing: Listing,
}

/// The listings that a worker answers, in order.
#[derive(Debug, Default)]
pub(in crate::worker) struct Listings {
    /// The listings in order. Only the first listing has fetched items.
    pub(in crate::worker) queue: VecDeque<ActiveListing>,
    /// Whether the next turn can continue one of the listings.
    pub(in crate::worker) due: bool,
}

/// Why a listing cannot continue.
enum ListError {
    /// A replica leads and has not yet applied all that is committed, its log has not yet recorded that expired keys are gone, or a key is locked.
    NotYet,
    /// The listing met a key that had expired when the listing was requested, but that the log does not yet record as gone.
    Due,
    /// A shard has to be read on another node.
    Elsewhere(ShardId),
    Refused(Refusal),
    Broken(ShardId, MachineError),
}

impl Worker {
    /// Lists one page of keys of these shards, on this node and on others.
    pub(in crate::worker) fn begin_list(
        &mut self,
        now: Monotonic,
        context: &Context,
        list: List,
        shards: Vec<ShardId>,
        waiter: impl FnOnce() -> Waiter,
    ) -> Option<RequestResult> {
        let stale = list.consistency == Consistency::Stale;
        let is_here = |shard: &ShardId| {
            let bound = |replica: &Replica| replica.staleness_of_range(now, &range_of(&list));
            self.place_of(*shard) == Place::Here
                || (stale && is_recent(self, now, context, *shard, list.max_staleness, bound))
        };
        let (here, elsewhere): (Vec<_>, Vec<_>) = shards.into_iter().partition(is_here);
        if elsewhere.is_empty() {
            return self.list_here(now, context, list, here, waiter).err().map(Err);
        }
        let parts = if stale && self.forwarder.goes_to_nearest(list.max_staleness) {
            let parts = self
                .forwarder
                .divide_by_replicas(&elsewhere, list.max_staleness.is_some())
                .into_iter();
            parts.map(|shards| (None, shards)).collect()
        } else {
            self.forwarder.divide(&elsewhere)
        };
        self.gather_pages(now, context, &list, here, parts, waiter());
        None
    }

    /// Divides a listing again whose shards have got other leaders.
    pub(in crate::worker) fn list_returned(
        &mut self,
        now: Monotonic,
        context: &Context,
        list: &List,
        shards: Vec<ShardId>,
        waiter: Waiter,
    ) {
        let is_here = |shard: &ShardId| self.place_of(*shard) == Place::Here;
        let (here, elsewhere): (Vec<_>, Vec<_>) = shards.into_iter().partition(is_here);
        let parts = self.forwarder.divide(&elsewhere);
        self.gather_pages(now, context, list, here, parts, waiter);
    }

    /// Lists shards on several nodes, and merges their pages.
    fn gather_pages(
        &mut self,
        now: Monotonic,
        context: &Context,
        list: &List,
        here: Vec<ShardId>,
        parts: Vec<(Option<NodeNumber>, Vec<ShardId>)>,
        waiter: Waiter,
    ) {
        // Shards that this node is believed to lead, but does not, are requested one by one, so that each finds its leader.
        let is_own = |node: Option<NodeNumber>| node == Some(self.config.node);
        let split = |(node, shards): (_, Vec<ShardId>)| match is_own(node) {
            true => shards.into_iter().map(|shard| vec![shard]).collect(),
            false => vec![shards],
        };
        let parts: Vec<Vec<ShardId>> = parts.into_iter().flat_map(split).collect();
        let missing = parts.len() + usize::from(!here.is_empty());
        let pages = Gathered::Pages { pages: Vec::new(), shape: PageShape::of(list) };
        let gathering = self.requests.gatherings.begin(waiter, missing, pages);
        let page = || Waiter::Part { gathering, position: 0 };
        for shards in parts {
            let Some(first) = shards.first().copied() else { continue };
            let request = Request::List { list: list.clone(), shards };
            self.forward(now, context, first, request, page());
        }
        if !here.is_empty()
            && let Err(refusal) = self.list_here(now, context, list.clone(), here, page)
        {
            self.answers().answer(page(), Err(refusal));
        }
    }

    pub(in crate::worker) fn list_here(
        &mut self,
        now: Monotonic,
        context: &Context,
        list: List,
        shards: Vec<ShardId>,
        waiter: impl FnOnce() -> Waiter,
    ) -> Result<(), Refusal> {
        if self.requests.pending.len() >= self.config.requests_max {
            return Err(self.stats.overloaded(Kind::Read));
        }
        if context.deadline <= now {
            let detail = "the request's time passed before it was begun";
            return Err(Refusal::new(Code::Timeout, detail));
        }
        if list.consistency != Consistency::Stale || list.max_staleness.is_some() {
            for shard in &shards {
                self.replicas.handle_read_arrival(now, GroupId::of_shard(*shard));
            }
        }
        if list.consistency == Consistency::Stale {
            shards.iter().for_each(|shard| renew_bound(self, now, *shard));
        }
        let listing = Listing::new(list, shards, now);
        match self.ready(now, &listing) {
            Ok(_) | Err(ListError::NotYet) => {}
            Err(error) => return Err(self.refusal_of(error)),
        }
        let ticket = self.requests.pending.insert(now, context.deadline, Kind::Read, waiter());
        let (principal, trace) = (context.principal.clone(), context.trace.clone());
        self.listings.queue.push_back(ActiveListing { ticket, principal, trace, listing });
        self.listings.due = true;
        Ok(())
    }

    /// The shards of this worker that may have keys with a prefix, whether or not this node leads them.
    #[must_use]
    pub fn shards_of(&self, prefix: &[u8]) -> Vec<ShardId> {
        let (own, workers) = (self.config.source.0.into(), self.config.workers.into());
        shards_of_worker(own, workers, self.config.shards, prefix)
    }

    /// Continues listings in order of arrival. One that has to wait for a shard lets others pass.
    pub(in crate::worker) fn work_on_listings(&mut self, now: Monotonic) {
        self.listings.due = false;
        self.continue_listings(now);
        self.read_ahead_of_listings(now);
    }

    /// Has an engine on disk read what the first listings need next.
    fn read_ahead_of_listings(&mut self, now: Monotonic) {
        if !self.replicas.engine.blocks() {
            return;
        }
        let mut queue = std::mem::take(&mut self.listings.queue);
        let mut shards = AHEAD_SHARDS_MAX;
        for asked in queue.iter_mut().take(AHEAD_SHARDS_MAX) {
            if shards > 0 && self.ready(now, &asked.listing).is_ok() {
                shards -= self.read_ahead(&mut asked.listing, shards);
            }
        }
        self.listings.queue = queue;
    }

    /// Reads ahead in up to `shards_max` shards of a listing, and returns the number of these shards.
    fn read_ahead(&mut self, listing: &mut Listing, shards_max: usize) -> usize {
        let engine = self.replicas.engine.as_mut();
        if !engine.blocks() {
            listing.set_in_memory();
            return 0;
        }
        listing.read_ahead(shards_max, |list, shard, part| {
            let (group, query) = (GroupId::of_shard(shard), query_of(list, part));
            ahead(engine, &mut self.fetches.due, |engine| fetch_list(engine, group, &query))
        })
    }

    fn continue_listings(&mut self, now: Monotonic) {
        let mut units = self.config.limits.listing_units_per_turn;
        for _ in 0..self.listings.queue.len() {
            let Some(asked) = self.listings.queue.pop_front() else { return };
            let ActiveListing { ticket, principal, trace, mut listing } = asked;
            if !self.requests.pending.contains(ticket) {
                continue;
            }
            let ready = self.ready(now, &listing).and_then(|()| self.record_expired(now, &listing));
            if ready.is_ok() {
                self.read_ahead(&mut listing, AHEAD_SHARDS_MAX);
            }
            match ready.and_then(|()| self.work_on(now, &mut listing, &mut units)) {
                Ok(Some(page)) => {
                    let stale = listing.list().consistency == Consistency::Stale;
                    let staleness_ms = listing.age(now).filter(|_| stale).map(milliseconds);
                    self.answers()
                        .respond(ticket, Ok(Response::Page(Page { staleness_ms, ..page })));
                }
                Ok(None) => {
                    self.stats.listings_put_off += 1;
                    self.read_ahead(&mut listing, AHEAD_SHARDS_MAX);
                    // The end of a read causes a turn.
                    self.listings.due |= !listing.waits_for_disk();
                    self.listings.queue.push_front(ActiveListing {
                        ticket,
                        principal,
                        trace,
                        listing,
                    });
                    return;
                }
                // The page starts again from its beginning, so that a waiting listing holds no items.
                Err(ListError::NotYet) => {
                    self.probe_for(now, &listing);
                    let listing = listing.restarted();
                    self.listings.queue.push_back(ActiveListing {
                        ticket,
                        principal,
                        trace,
                        listing,
                    });
                }
                // A page never compares a key's expiry with a clock. The log is stamped with the time first, and the page starts again
                // behind that.
                Err(ListError::Due) => {
                    listing.set_stamps();
                    let listing = listing.restarted();
                    self.listings.queue.push_back(ActiveListing {
                        ticket,
                        principal,
                        trace,
                        listing,
                    });
                    self.listings.due = true;
                }
                Err(ListError::Elsewhere(shard)) => {
                    self.list_elsewhere(
                        now,
                        ActiveListing { ticket, principal, trace, listing },
                        shard,
                    );
                }
                Err(error) => {
                    let refusal = self.refusal_of(error);
                    self.answers().respond(ticket, Err(refusal));
                }
            }
        }
    }

    /// A shard has a leader on another node: the listing starts again, there and here, with the same deadline.
    fn list_elsewhere(&mut self, now: Monotonic, asked: ActiveListing, shard: ShardId) {
        let ActiveListing { ticket, principal, trace, listing } = asked;
        let Some((deadline, waiter)) = self.requests.pending.take_back(ticket) else { return };
        if let Waiter::Peer { node, id, .. } = waiter {
            // The node that sent the request retries it elsewhere.
            return self.reply_not_leader(node, RequestId(id), shard);
        }
        let shards: Vec<_> = listing.shards().collect();
        let context = Context { arrived: now, deadline, principal, trace };
        self.list_returned(now, &context, &listing.into_list(), shards, waiter);
    }

    fn work_on(
        &mut self,
        now: Monotonic,
        listing: &mut Listing,
        units: &mut usize,
    ) -> Result<Option<Page>, ListError> {
        let (list, asked) = (listing.list().clone(), listing.asked());
        let stale = list.consistency == Consistency::Stale;
        if listing.begun().is_none() {
            if stale {
                listing.set_bound(self.bound_of(now, listing));
            }
            let groups = listing.shards().map(GroupId::of_shard);
            if let Some(firsts) =
                first_keys(self.replicas.engine.as_ref(), groups, &range_of(listing.list()))
            {
                *units = units.saturating_sub(listing.shards().count() / FIRST_KEYS_PER_UNIT);
                listing.narrow(firsts);
            }
        }
        let broken = |shard| move |error| ListError::Broken(shard, error);
        let replicas = RefCell::new(&mut self.replicas);
        let fetch = |shard, part: Fetch<'_>| -> Result<ListPage, ListError> {
            let query = query_of(&list, part);
            let replicas = replicas.borrow();
            let replica = &replicas.of_shard(shard).map_err(ListError::Refused)?.replica;
            let listed =
                replica.list(replicas.engine.as_ref(), now, &query).map_err(broken(shard))?;
            let was_expired = |due| !stale && replica.was_expired(now, asked, due);
            if listed.first_due.is_some_and(was_expired) { Err(ListError::Due) } else { Ok(listed) }
        };
        let complete = |shard, item: Item| -> Result<Option<Item>, ListError> {
            if list.keys_only {
                return Ok(Some(item));
            }
            present_item(&replicas.borrow(), shard, now, item.key)
        };
        let read_value = |shard, key: &Key| {
            let (mut replicas, group) = (replicas.borrow_mut(), GroupId::of_shard(shard));
            let engine = replicas.engine.as_mut();
            ahead(engine, &mut self.fetches.due, |engine| fetch_key(engine, group, key))
        };
        listing.work(now, units, fetch, read_value, complete)
    }

    /// Whether every shard of a listing can be read now. A page that leaves out a shard would be wrong.
    fn ready(&self, now: Monotonic, listing: &Listing) -> Result<(), ListError> {
        let mut ready = Ok(());
        let stale = listing.list().consistency == Consistency::Stale;
        let (range, waits) =
            (range_of(listing.list()), self.config.guards.has(NodeGuard::ListingsWaitForLocks));
        let is_locked =
            |replica: &Replica| waits && replica.is_range_locked(now, listing.asked(), &range);
        for shard in listing.shards() {
            let replica = match self.replicas.of_shard(shard) {
                Ok(open) => &open.replica,
                Err(_) if self.is_elsewhere(shard) => return Err(ListError::Elsewhere(shard)),
                Err(refusal) => return Err(ListError::Refused(refusal)),
            };
            if replica.is_range_restoring(&range) {
                return Err(ListError::Refused(Refusal::of(Cause::Restoring)));
            }
            if stale {
                self.stale.lag(now, replica).map_err(ListError::Refused)?;
            } else if let Some(shard) = replica.not_primary() {
                return Err(ListError::Refused(shard.refusal()));
            }
            if stale && replica.is_too_old_for(now, listing.asked(), listing.list().max_staleness) {
                ready = Err(ListError::NotYet);
                continue;
            }
            let readable = match stale {
                true => replica.staleness_of_range(now, &range).is_some(),
                // Only a leader can stamp the log.
                false => {
                    replica.is_current(now, listing.asked())
                        && (replica.leads() || !listing.stamps())
                        && !(replica.has_locks() && is_locked(replica))
                }
            };
            if readable {
                continue;
            }
            if !stale && !replica.leads() && self.is_elsewhere(shard) {
                return Err(ListError::Elsewhere(shard));
            }
            if !stale && !replica.leads() {
                let detail = format!("shard {shard} has no leader");
                return Err(ListError::Refused(Refusal::new(Code::Unavailable, detail)));
            }
            // A leader cannot tell the age of a lock either.
            if stale && (replica.leader().leader.is_none() || replica.staleness(now).is_some()) {
                let detail = "no bound can be given for how old a listing would be";
                return Err(ListError::Refused(Refusal::new(Code::Unavailable, detail)));
            }
            ready = Err(ListError::NotYet);
        }
        ready
    }

    /// Makes the logs of all shards of a listing record that keys which had expired when the listing was requested are gone, if it has met
    /// such a key. This takes one entry per shard, however many keys have expired. The keys themselves are removed later.
    fn record_expired(&mut self, now: Monotonic, listing: &Listing) -> Result<(), ListError> {
        let mut done = Ok(());
        for shard in listing.shards().filter(|_| listing.stamps()) {
            let group = GroupId::of_shard(shard);
            let recorded = self.replicas.update(group, |open, _| {
                let before = open.replica.load().queued;
                let waits = open.replica.ensure_expired(now, listing.asked());
                (waits, open.replica.load().queued > before)
            });
            let (waits, queued) = recorded.map_err(ListError::Refused)?;
            if queued {
                self.replicas.mark_dirty(group);
            }
            if waits {
                done = Err(ListError::NotYet);
            }
        }
        done
    }

    fn is_elsewhere(&self, shard: ShardId) -> bool {
        self.forwarder.routes().has_remote_replica(shard)
    }

    /// Asks for what a listing waits for: a stale one for how old the replicas' state is, any other for a confirmation that this node still
    /// leads, where no lease says so.
    fn probe_for(&mut self, now: Monotonic, listing: &Listing) {
        for group in listing.shards().map(GroupId::of_shard) {
            if let Ok(open) = self.replicas.get_mut(group)
                && !open.replica.is_current(now, listing.asked())
                && open.replica.probe(now) != ProbeOutcome::Waiting
            {
                self.replicas.mark_dirty(group);
            }
        }
    }

    /// How old the applied state of a listing's shards may be; the largest of their bounds.
    fn bound_of(&self, now: Monotonic, listing: &Listing) -> Duration {
        let range = range_of(listing.list());
        let of = |shard| {
            let replica = &self.replicas.of_shard(shard).ok()?.replica;
            replica.staleness_of_range(now, &range).max(self.stale.lag(now, replica).ok())
        };
        listing.shards().filter_map(of).max().unwrap_or_default()
    }

    fn refusal_of(&mut self, error: ListError) -> Refusal {
        match error {
            ListError::Refused(refusal) => refusal,
            ListError::Broken(shard, error) => {
                self.stores().close(GroupId::of_shard(shard), &error)
            }
            ListError::NotYet | ListError::Due | ListError::Elsewhere(_) => {
                Refusal::new(Code::Unavailable, "a shard cannot be read yet")
            }
        }
    }
}

/// Makes a fetch, and sets `due` if it has begun a read: the next turn passes that on to the host.
fn ahead(
    engine: &mut dyn StorageEngine,
    due: &mut bool,
    fetch: impl FnOnce(&mut dyn StorageEngine) -> bool,
) -> Ahead {
    let begun = engine.reads_begun();
    if fetch(engine) {
        return Ahead::Ready;
    }
    if engine.reads_begun() == begun {
        return Ahead::UnderWay;
    }
    *due = true;
    Ahead::Begun
}

/// The present state of a listed key; `None` if it is gone.
fn present_item(
    replicas: &Replicas,
    shard: ShardId,
    now: Monotonic,
    key: Key,
) -> Result<Option<Item>, ListError> {
    let open = replicas.of_shard(shard).map_err(ListError::Refused)?;
    let found = open.replica.get_applied(replicas.engine.as_ref(), now, &key);
    let found = found.map_err(|error| ListError::Broken(shard, error))?;
    Ok(found.map(|Found { version, value, ttl_ms }| Item { key, version, value, ttl_ms }))
}

/// A query for all keys that a page may have.
fn range_of(list: &List) -> ListQuery {
    query_of(list, Fetch { after: list.after.as_ref(), keys: 0, records: 0, key_bytes: 0 })
}

fn query_of(list: &List, part: Fetch<'_>) -> ListQuery {
    ListQuery {
        namespace: if list.of_streams { Operation::STREAMS } else { NamespaceId::default() },
        prefix: list.prefix.clone(),
        start: list.start.clone(),
        end: list.end.clone(),
        after: part.after.cloned(),
        reverse: list.reverse,
        limit: part.keys,
        records_max: part.records,
        key_bytes_max: part.key_bytes,
    }
}
