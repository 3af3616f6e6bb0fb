//! Owns the listings that a worker answers, and reads their pages from its replicas.
//!
//! Each turn does a limited part of a page, so that other requests are not delayed.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;

use ringfort_engine::StorageEngine;
use ringfort_replica::{
    ListPage, ListQuery, MachineError, ProbeOutcome, Replica, Ticket, fetch_key, fetch_list,
    first_keys,
};
use ringfort_request::{
    Cause, Code, Consistency, Found, Item, List, Operation, Page, Principal, Refusal, Trace,
};
use ringfort_types::{GroupId, Key, Monotonic, NamespaceId, ShardId};

use super::fetch::Fetches;
use super::stale::StaleReads;
use crate::forward::Forwarder;
use crate::guard::NodeGuard;
use crate::listing::{Ahead, Fetch, Listing};
use crate::worker::{Forwarding, Replicas, Stores, WorkerConfig};

/// Shards in which all listings together read ahead. More would push each other's records out of the cache.
pub(super) const AHEAD_SHARDS_MAX: usize = 128;

/// Looking up this many first keys costs as much as reading one record.
const FIRST_KEYS_PER_UNIT: usize = 2;

/// A listing that this worker answers.
#[derive(Debug)]
pub(in crate::worker) struct ActiveListing {
    pub(in crate::worker) ticket: Ticket,
    pub(super) principal: Principal,
    pub(super) trace: Trace,
    pub(super) listing: Listing,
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
pub(super) enum ListError {
    /// A replica leads and has not yet applied all that is committed, its log has not yet recorded that expired keys are gone, or a key is locked.
    NotYet,
    /// The listing met a key that had expired when the listing was requested, but that the log does not yet record as gone.
    Due,
    /// A shard has to be read on another node.
    Elsewhere(ShardId),
    Refused(Refusal),
    Broken(ShardId, MachineError),
}

impl ListError {
    /// The refusal of the listing. Closes the replica that is broken, if there is one.
    pub(super) fn into_refusal(self, stores: &mut Stores<'_>) -> Refusal {
        match self {
            Self::Refused(refusal) => refusal,
            Self::Broken(shard, error) => stores.close(GroupId::of_shard(shard), &error),
            Self::NotYet | Self::Due | Self::Elsewhere(_) => {
                Refusal::new(Code::Unavailable, "a shard cannot be read yet")
            }
        }
    }
}

/// The parts of a worker from which listings read.
pub(in crate::worker) struct Lister<'a> {
    pub(in crate::worker) config: &'a WorkerConfig,
    pub(in crate::worker) forwarder: &'a Forwarder<Option<Forwarding>>,
    pub(in crate::worker) stale: &'a StaleReads,
    pub(in crate::worker) replicas: &'a mut Replicas,
    pub(in crate::worker) fetches: &'a mut Fetches,
}

/// Borrows [`Lister`] from the fields of the same names. Unlike a method, the macro leaves the other fields free.
macro_rules! lister {
    ($parts:ident) => {
        Lister {
            config: &$parts.config,
            forwarder: &$parts.forwarder,
            stale: &$parts.stale,
            replicas: &mut $parts.replicas,
            fetches: &mut $parts.fetches,
        }
    };
}
pub(in crate::worker) use lister;

impl Lister<'_> {
    /// Has an engine on disk read what the first listings need next.
    pub(super) fn read_ahead_of_listings(&mut self, now: Monotonic, listings: &mut Listings) {
        if !self.replicas.engine.blocks() {
            return;
        }

        let mut shards = AHEAD_SHARDS_MAX;
        for asked in listings.queue.iter_mut().take(AHEAD_SHARDS_MAX) {
            if shards > 0 && self.ready(now, &asked.listing).is_ok() {
                shards -= self.read_ahead(&mut asked.listing, shards);
            }
        }
    }

    /// Reads ahead in up to `shards_max` shards of a listing, and returns the number of these shards.
    pub(super) fn read_ahead(&mut self, listing: &mut Listing, shards_max: usize) -> usize {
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

    pub(super) fn work_on(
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
        let replicas = RefCell::new(&mut *self.replicas);
        let fetch = |shard, part: Fetch<'_>| -> Result<ListPage, ListError> {
            let query = query_of(&list, part);
            let replicas = replicas.borrow();
            let replica = &replicas.of_shard(shard).map_err(ListError::Refused)?.replica;
            let listed = replica
                .state()
                .list(replicas.engine.as_ref(), now, &query)
                .map_err(broken(shard))?;
            let was_expired = |due| !stale && replica.state().was_expired(now, asked, due);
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
    pub(super) fn ready(&self, now: Monotonic, listing: &Listing) -> Result<(), ListError> {
        let mut ready = Ok(());
        let stale = listing.list().consistency == Consistency::Stale;
        let (range, waits) =
            (range_of(listing.list()), self.config.guards.has(NodeGuard::ListingsWaitForLocks));
        let is_locked = |replica: &Replica| {
            waits && replica.state().is_range_locked(now, listing.asked(), &range)
        };
        for shard in listing.shards() {
            let replica = match self.replicas.of_shard(shard) {
                Ok(open) => &open.replica,
                Err(_) if self.is_elsewhere(shard) => return Err(ListError::Elsewhere(shard)),
                Err(refusal) => return Err(ListError::Refused(refusal)),
            };
            if replica.state().is_range_restoring(&range) {
                return Err(ListError::Refused(Refusal::of(Cause::Restoring)));
            }
            if stale {
                self.stale.lag(now, replica).map_err(ListError::Refused)?;
            } else if let Some(shard) = replica.state().not_primary() {
                return Err(ListError::Refused(shard.refusal()));
            }
            let (freshness, limit) = (replica.freshness(), listing.list().max_staleness);
            if stale && freshness.is_too_old_for(now, listing.asked(), limit) {
                ready = Err(ListError::NotYet);
                continue;
            }
            let readable = match stale {
                true => replica.freshness().staleness_of_range(now, &range).is_some(),
                // Only a leader can stamp the log.
                false => {
                    replica.freshness().is_current(now, listing.asked())
                        && (replica.leads() || !listing.stamps())
                        && !(replica.state().has_locks() && is_locked(replica))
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
            if stale
                && (replica.raft().leader().leader.is_none()
                    || replica.freshness().staleness(now).is_some())
            {
                let detail = "no bound can be given for how old a listing would be";
                return Err(ListError::Refused(Refusal::new(Code::Unavailable, detail)));
            }
            ready = Err(ListError::NotYet);
        }
        ready
    }

    /// Makes the logs of all shards of a listing record that keys which had expired when the listing was requested are gone, if it has met
    /// such a key. This takes one entry per shard, however many keys have expired. The keys themselves are removed later.
    pub(super) fn record_expired(
        &mut self,
        now: Monotonic,
        listing: &Listing,
    ) -> Result<(), ListError> {
        let mut done = Ok(());
        for shard in listing.shards().filter(|_| listing.stamps()) {
            let group = GroupId::of_shard(shard);
            let recorded = self.replicas.update(group, |open, _| {
                let before = open.replica.proposals().load().queued;
                let waits = open.replica.ensure_expired(now, listing.asked());
                (waits, open.replica.proposals().load().queued > before)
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
    pub(super) fn probe_for(&mut self, now: Monotonic, listing: &Listing) {
        for group in listing.shards().map(GroupId::of_shard) {
            if let Ok(open) = self.replicas.get_mut(group)
                && !open.replica.freshness().is_current(now, listing.asked())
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
            replica
                .freshness()
                .staleness_of_range(now, &range)
                .max(self.stale.lag(now, replica).ok())
        };
        listing.shards().filter_map(of).max().unwrap_or_default()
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
    let found = open.replica.state().get_applied(replicas.engine.as_ref(), now, &key);
    let found = found.map_err(|error| ListError::Broken(shard, error))?;
    Ok(found.map(|Found { version, value, ttl_ms }| Item { key, version, value, ttl_ms }))
}

/// A query for all keys that a page may have.
pub(super) fn range_of(list: &List) -> ListQuery {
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
