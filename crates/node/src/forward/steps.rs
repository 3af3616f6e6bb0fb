//! The states of a request between its acceptance and its answer: queued, sent, parked, and queued again.

use ringfort_request::Request;
use ringfort_retry::{Eligible, Failure, RetryDecision, Target};
use ringfort_types::{Monotonic, Outcome, ReplicaId, ShardId};

use super::{Entry, Forwardable, Forwarded, Forwarder, Returned, State, is_due};

enum Step {
    Send(ReplicaId),
    Wait(Monotonic),
    Return,
    /// No replica is left for a stale read.
    Refuse,
}

impl<W> Forwarder<W> {
    /// Decides how a queued request continues. Returns the replica if it is sent to one.
    pub(super) fn route(&mut self, now: Monotonic, id: u64) -> Option<ReplicaId> {
        let request = self.table.get(id).filter(|request| request.state == State::Queued)?;
        let last_try = request.attempts.last_retry();
        let step = self.next_step(now, id)?;
        let is_leaderless = self.is_leaderless(now, self.table.get(id)?);
        match step {
            Step::Send(replica) => {
                self.stats.sent += 1;
                let epoch = self.routes.epoch();
                let request = self.table.get_mut(id)?;
                request.routed_by = epoch;
                request.state = State::Sent(replica);
                if let Request::List { shards, .. } = &request.forwarded.request {
                    request.listed = Some((None, shards.clone()));
                }
                let replicas = self.routes.replicas(request.forwarded.shard).iter();
                let others = replicas.filter(|replica| replica.node() != self.config.node).count();
                if let Some(until) = request.note_asked(now, replica.node(), others) {
                    self.shorten_wait(id, until);
                }
                return Some(replica);
            }
            Step::Refuse => {
                let request = self.remove(id)?;
                let refusal = request.no_replica();
                self.respond(request, Err(refusal));
            }
            Step::Return => {
                let Entry { forwarded, waiter, attempts, .. } = self.remove(id)?;
                self.returned.push_back(Returned { forwarded, waiter, attempts });
            }
            // No replica can serve it, and waiting for one is useless or would take too long.
            Step::Wait(_) if now >= last_try || is_leaderless => {
                let request = self.remove(id)?;
                let refusal = request.attempts.give_up(&Failure::NotSent);
                self.respond(request, Err(refusal));
            }
            Step::Wait(until) => self.park(id, until.min(last_try)),
        }
        None
    }

    /// Whether a request needs the leader of a shard that has had none for too long.
    fn is_leaderless(&self, now: Monotonic, request: &Entry<W>) -> bool {
        let Forwarded { shard, request, .. } = &request.forwarded;
        request.eligible() == Eligible::Leader
            && self.routes.leaderless_for(now, *shard) >= self.config.leaderless_max
    }

    fn next_step(&mut self, now: Monotonic, id: u64) -> Option<Step> {
        let request = self.table.get(id)?;
        if let Some(walk) = &request.walk {
            return Some(self.nearest(now, request, walk).map_or(Step::Refuse, Step::Send));
        }
        let forwarded = &request.forwarded;
        let own = self.config.node;
        if let Request::List { shards, .. } = &forwarded.request
            && shards.len() > 1
        {
            let leader = |shard: &ShardId| self.routes.reachable_leader(*shard);
            let node = |shard: &ShardId| leader(shard).map(ReplicaId::node);
            let first = leader(&shards[0]).filter(|leader| leader.node() != own);
            return Some(match first {
                Some(first) if shards.iter().all(|each| node(each) == Some(first.node())) => {
                    Step::Send(first)
                }
                _ => Step::Return,
            });
        }
        let (shard, eligible) = (forwarded.shard, forwarded.request.eligible());
        Some(match self.routes.target(now, shard, eligible) {
            Target::Replica(replica) if replica.node() == own => Step::Return,
            Target::Replica(replica) => Step::Send(replica),
            Target::Wait(until) => Step::Wait(until),
        })
    }

    /// Handles the failure of an attempt.
    pub(super) fn fail(&mut self, now: Monotonic, id: u64, failure: &Failure<'_>) {
        if let Some(request) = self.remove(id) {
            self.decide(now, request, failure);
        }
    }

    pub(super) fn decide(&mut self, now: Monotonic, mut request: Entry<W>, failure: &Failure<'_>) {
        if request.walk.is_some() {
            let id = self.insert(request);
            return self.queue(id);
        }
        // Even a script that only reads may be what has ended the leader. Its connection counts these outcomes, and decides about a retry.
        if request.forwarded.has_script() && matches!(failure, Failure::Lost) {
            let refusal = match request.state {
                // The node had failed before, and the attempt only tested whether the node is back. No further leader is lost.
                State::Sent(to)
                    if self.disconnected.contains(&to.node())
                        && self.routes.is_avoided(to.node()) =>
                {
                    request.attempts.time_out(true)
                }
                _ => request.attempts.give_up(failure).with_outcome(Outcome::Unknown),
            };
            return self.respond(request, Err(refusal));
        }
        let next = match request.forwarded.is_follow() {
            true => RetryDecision::GiveUp,
            false => self.retrier.handle_failure(now, &mut request.attempts, failure),
        };
        match next {
            RetryDecision::Retry { after } if !self.is_leaderless(now, &request) => {
                let id = self.insert(request);
                if after.is_zero() {
                    self.queue(id);
                } else {
                    self.park(id, now + after);
                }
            }
            RetryDecision::Retry { .. } | RetryDecision::GiveUp => {
                let refusal = request.attempts.give_up(failure);
                self.respond(request, Err(refusal));
            }
        }
    }

    /// Stores a request under a new id. The caller has to queue or park it.
    pub(super) fn insert(&mut self, request: Entry<W>) -> u64 {
        self.bytes += request.bytes;
        self.follows += usize::from(request.forwarded.is_follow());
        self.table.insert(request)
    }

    pub(super) fn remove(&mut self, id: u64) -> Option<Entry<W>> {
        let request = self.table.remove(id)?;
        self.bytes -= request.bytes;
        self.follows -= usize::from(request.forwarded.is_follow());
        Some(request)
    }

    fn park(&mut self, id: u64, until: Monotonic) {
        if let Some(request) = self.table.get_mut(id) {
            request.state = State::Parked;
        }
        self.set_due(id, Some(until));
    }

    pub(super) fn queue(&mut self, id: u64) {
        if let Some(request) = self.table.get_mut(id) {
            request.state = State::Queued;
        }
        self.queued.push_back(id);
        self.set_due(id, None);
    }

    pub(super) fn unpark_all(&mut self, wanted: impl Fn(&Entry<W>) -> bool) {
        let parked = |request: &Entry<W>| request.state == State::Parked && wanted(request);
        for id in self.table.ids(parked) {
            self.queue(id);
        }
    }

    /// Ends a request's attempt at this time if it has no answer by then.
    pub(super) fn shorten_wait(&mut self, id: u64, until: Monotonic) {
        let due = self.table.get(id).map(|request| request.due);
        if due.is_some_and(|due| until < due) {
            self.set_due(id, Some(until));
        }
    }

    /// Sets a request's timer: to this time, or to its deadline.
    fn set_due(&mut self, id: u64, due: Option<Monotonic>) {
        let live = self.table.len();
        let Some(request) = self.table.get_mut(id) else { return };
        let due = due.unwrap_or(request.forwarded.deadline);
        request.due = due;
        let table = &self.table;
        self.timers.set(due, id, live, |due, id| is_due(table, due, id));
    }
}
