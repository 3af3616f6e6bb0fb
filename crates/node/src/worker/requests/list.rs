//! Divides a listing between this node and others, and orders the work on the [listings](super::listings) of this worker. This file owns no
//! state.

use ringfort_proto::RequestId;
use ringfort_replica::Replica;
use ringfort_request::{
    Code, Consistency, Context, List, Page, Refusal, Request, RequestResult, Response,
};
use ringfort_types::{GroupId, Monotonic, NodeNumber, ShardId};

use super::gatherings::Gathered;
use super::listings::{AHEAD_SHARDS_MAX, ActiveListing, ListError, Lister, lister, range_of};
use super::routing::{Place, Routing, routing};
use super::stale::{milliseconds, renew_bound};
use super::waiter::Waiter;
use crate::listing::Listing;
use crate::page_shape::PageShape;
use crate::pending::Kind;
use crate::worker::Worker;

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
            let bound =
                |replica: &Replica| replica.freshness().staleness_of_range(now, &range_of(&list));
            let (routing, limit) = (routing!(self), list.max_staleness);
            routing.place_of(*shard) == Place::Here
                || stale
                    && routing.serves_stale(*shard)
                    && self.stale.is_recent(now, &mut self.replicas, context, *shard, limit, bound)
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
        let is_here = |shard: &ShardId| routing!(self).place_of(*shard) == Place::Here;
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
            shards.iter().for_each(|shard| renew_bound(&mut self.replicas, now, *shard));
        }
        let listing = Listing::new(list, shards, now);
        match lister!(self).ready(now, &listing) {
            Ok(_) | Err(ListError::NotYet) => {}
            Err(error) => return Err(error.into_refusal(&mut self.stores())),
        }
        let ticket = self.requests.pending.insert(now, context.deadline, Kind::Read, waiter());
        let (principal, trace) = (context.principal.clone(), context.trace.clone());
        self.listings.queue.push_back(ActiveListing { ticket, principal, trace, listing });
        self.listings.due = true;
        Ok(())
    }

    /// Continues listings in order of arrival. One that has to wait for a shard lets others pass.
    pub(in crate::worker) fn work_on_listings(&mut self, now: Monotonic) {
        self.listings.due = false;
        self.continue_listings(now);
        lister!(self).read_ahead_of_listings(now, &mut self.listings);
    }

    fn continue_listings(&mut self, now: Monotonic) {
        let mut units = self.config.limits.listing_units_per_turn;
        for _ in 0..self.listings.queue.len() {
            let Some(mut asked) = self.listings.queue.pop_front() else { return };
            let ticket = asked.ticket;
            if !self.requests.pending.contains(ticket) {
                continue;
            }
            let ready = lister!(self)
                .ready(now, &asked.listing)
                .and_then(|()| lister!(self).record_expired(now, &asked.listing));
            if ready.is_ok() {
                lister!(self).read_ahead(&mut asked.listing, AHEAD_SHARDS_MAX);
            }
            match ready.and_then(|()| lister!(self).work_on(now, &mut asked.listing, &mut units)) {
                Ok(Some(page)) => {
                    let stale = asked.listing.list().consistency == Consistency::Stale;
                    let staleness_ms = asked.listing.age(now).filter(|_| stale).map(milliseconds);
                    self.answers()
                        .respond(ticket, Ok(Response::Page(Page { staleness_ms, ..page })));
                }
                Ok(None) => {
                    self.stats.listings_put_off += 1;
                    lister!(self).read_ahead(&mut asked.listing, AHEAD_SHARDS_MAX);
                    // The end of a read causes a turn.
                    self.listings.due |= !asked.listing.waits_for_disk();
                    self.listings.queue.push_front(asked);
                    return;
                }
                // The page starts again from its beginning, so that a waiting listing holds no items.
                Err(ListError::NotYet) => {
                    lister!(self).probe_for(now, &asked.listing);
                    asked.listing = asked.listing.restarted();
                    self.listings.queue.push_back(asked);
                }
                // A page never compares a key's expiry with a clock. The log is stamped with the time first, and the page starts again
                // behind that.
                Err(ListError::Due) => {
                    asked.listing.set_stamps();
                    asked.listing = asked.listing.restarted();
                    self.listings.queue.push_back(asked);
                    self.listings.due = true;
                }
                Err(ListError::Elsewhere(shard)) => self.list_elsewhere(now, asked, shard),
                Err(error) => {
                    let refusal = error.into_refusal(&mut self.stores());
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
}
