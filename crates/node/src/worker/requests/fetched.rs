//! Lets requests [wait for the disk](super::fetch), and executes them afterwards. This file owns no state.

use ringfort_proto::RequestId;
use ringfort_request::{Context, Request};
use ringfort_types::Monotonic;

use super::fetch::Waiting;
use super::routing::{Routing, routing};
use super::waiter::Waiter;
use crate::worker::{Stores, Worker, stores};

/// A request is executed after it was fetched this many times even if not all it reads is in memory, because the cache may be too small.
const FETCHES_MAX: u32 = 8;

impl Worker {
    /// Makes a request wait if something that it reads is not in memory. Otherwise returns the request.
    pub(in crate::worker) fn fetch_first(
        &mut self,
        now: Monotonic,
        context: &Context,
        request: Request,
        waiter: impl FnOnce() -> Waiter,
    ) -> Option<Request> {
        if !self.replicas.engine.blocks() {
            return Some(request);
        }
        let Some(group) = self.prefetch().missing(now, context, &request) else {
            return Some(request);
        };
        let (context, waiter) = (context.clone(), waiter());
        self.fetches.push(group, Waiting { context, request, waiter, fetches: 0, since: now });
        None
    }

    /// Executes the requests whose data has been read since the last turn.
    pub(in crate::worker) fn poll_fetched(&mut self, now: Monotonic) {
        while let Some(group) = self.replicas.engine.poll_fetched() {
            self.replicas.notify(group, ringfort_replica::Replica::handle_fetched);
            self.surveys.handle_fetched(now, &mut stores!(self), &mut self.fetches, group);
            self.redis.handle_fetched(group);
            for mut waiting in self.fetches.take(group) {
                let begun = self.replicas.engine.reads_begun();
                let missing = self.prefetch().missing(now, &waiting.context, &waiting.request);
                // Other reads of the group may have ended before its own.
                waiting.fetches += u32::from(self.replicas.engine.reads_begun() > begun);
                match missing.filter(|_| waiting.fetches < FETCHES_MAX) {
                    Some(group) => self.fetches.push(group, waiting),
                    None => {
                        self.requests.pending.disk_read = Some(now.since(waiting.since));
                        self.execute_fetched(now, waiting);
                        self.requests.pending.disk_read = None;
                    }
                }
            }
        }
    }

    fn execute_fetched(&mut self, now: Monotonic, waiting: Waiting) {
        let Waiting { context, request, waiter, .. } = waiting;
        if let Waiter::Peer { node, id, .. } = waiter {
            let (id, shard) = (RequestId(id), self.config.first_shard_of(&request));
            // The shard may have got another leader.
            return match routing!(self).elsewhere(shard, &request) {
                Some(shard) => self.reply_not_leader(node, id, shard),
                None => self.serve_peer(now, (node, id), &context, shard, request),
            };
        }
        let mut waiter = Some(waiter);
        let take = || waiter.take().unwrap_or(Waiter::DISCARD);
        let result = self.execute(now, &context, request, take);
        // The waiter is left if there is a result at once.
        if let (Some(result), Some(waiter)) = (result, waiter) {
            self.answers().answer(waiter, result);
        }
    }
}
