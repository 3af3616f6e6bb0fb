//! Forwards requests of one worker to other nodes: sends each to the replica that is believed to lead, repeats it if that is safe, and
//! answers it once, by its deadline.
//!
//! ```text
//!   begin ──▶ queued ── poll_request ──▶ sent ── answer ──────────────────────────▶ poll_response
//!               ▲  │                      │                                              ▲
//!               │  └─ own node leads ─────┼──▶ poll_local                                │
//!               │                         ▼                                              │
//!               └── time, news of a ── parked ◀── does not lead, refused, lost ── else ──┘
//!                   leader, node up
//! ```
//!
//! # Invariants
//!
//! - Each attempt has its own id, which is never reused. An answer to an earlier attempt is dropped.
//! - An attempt counts as handed to a connection from the moment it is polled.
//! - The crate `retry` decides whether an attempt is repeated, and which outcome is reported.
//! - Requests for a shard without a leader wait as long as an election may take. After that they are refused, because the shard has no
//!   quorum. New leaders become known without requests.
//! - Requests under way are limited in number and in bytes. Reads that wait are limited by their senders, who also repeat them: they take
//!   neither the places nor the retries of other requests.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use ringfort_cluster::Distances;
use ringfort_request::{Code, Page, Refusal, RequestResult};
use ringfort_retry::{BudgetConfig, Eligible, Failure, RetryPolicy, RetryState, Routes};
use ringfort_types::{Epoch, Monotonic, NodeNumber, ReplicaId, ShardId, Term};

use crate::outbox::UnsentReason;
use table::{Table, Timers};

mod answer;
mod nearest;
mod rules;
mod steps;
mod table;

pub(crate) use rules::Forwardable;
pub use rules::Forwarded;

/// How long to wait for the answer of a deposed leader.
const DEPOSED_GRACE: Duration = Duration::from_millis(200);

/// Settings of a forwarder.
#[derive(Clone, Copy, Debug)]
pub struct ForwardConfig {
    pub node: NodeNumber,
    /// The worker that the requests belong to. It is the high 16 bits of their ids.
    pub worker: u16,
    /// Most requests under way; further ones are refused as `overloaded`.
    pub requests_max: usize,
    /// Most bytes of requests under way; further ones are refused as `overloaded`.
    pub bytes_max: usize,
    /// Limits of retries.
    pub budget: BudgetConfig,
    /// Requests for a shard without a leader wait for this long, and are refused from then on. A few election timeouts, so that an ordinary
    /// election refuses nothing.
    pub leaderless_max: Duration,
    /// Seeds the random pauses between attempts, and the first id. It has to differ between starts of the node and between workers.
    pub seed: u64,
}

/// An attempt to send.
#[derive(Debug)]
pub struct ForwardRequest<'a> {
    /// The receiving node.
    pub node: NodeNumber,
    /// The attempt's id: worker << 48 | counter.
    pub id: u64,
    /// The replica that should serve the request.
    pub replica: ReplicaId,
    /// The epoch of the cluster map by which the attempt was routed.
    pub epoch: Epoch,
    /// The request, with its deadline.
    pub forwarded: &'a Forwarded,
}

/// A request that is not forwarded after all, because this node leads its shard or the shards of a listing have several leaders (see
/// [`Forwarder::divide`]).
#[derive(Debug)]
pub struct Returned<W> {
    pub forwarded: Forwarded,
    /// The handle under which the caller waits.
    pub waiter: W,
    /// The earlier attempts. If the request is refused here, the refusal has to go through [`RetryState::final_refusal`].
    pub attempts: RetryState,
}

/// Counters since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ForwardStats {
    /// Requests accepted.
    pub begun: u64,
    /// Requests refused by admission.
    pub refused: u64,
    /// Attempts sent.
    pub sent: u64,
    /// Answers saying that a replica does not lead.
    pub not_leader: u64,
    /// Such answers from a node with a newer map.
    pub stale_maps: u64,
    /// Requests that were redirected by such an answer and then served.
    pub stale_maps_corrected: u64,
    /// Attempts that were lost with their connection or had no answer in time.
    pub lost: u64,
    /// Requests that timed out.
    pub timeouts: u64,
    /// Answers to attempts that had ended.
    pub late_answers: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Queued,
    Parked,
    Sent(ReplicaId),
}

/// How far a stale read is that goes to the [nearest] replica.
struct Walk {
    begun: Monotonic,
    asked: Vec<NodeNumber>,
}

struct Entry<W> {
    forwarded: Forwarded,
    waiter: W,
    attempts: RetryState,
    bytes: usize,
    state: State,
    /// The epoch of the map that the last attempt was routed by.
    routed_by: Epoch,
    /// A node with a newer map answered that the replica does not lead.
    by_stale_map: bool,
    /// The time at which this request's timer fires.
    due: Monotonic,
    /// For a listing, the items received so far, and the shards that are missing.
    listed: Option<(Option<Page>, Vec<ShardId>)>,
    /// For a stale read that goes to the nearest replica, the state of the search among the replicas.
    walk: Option<Walk>,
}

impl<W> Entry<W> {
    /// A request that has not been sent yet.
    fn new(forwarded: Forwarded, waiter: W, attempts: RetryState) -> Self {
        Self {
            bytes: forwarded.request.bytes(),
            due: forwarded.deadline,
            forwarded,
            waiter,
            attempts,
            state: State::Queued,
            routed_by: Epoch(0),
            by_stale_map: false,
            listed: None,
            walk: None,
        }
    }
}

/// The requests of one worker that other nodes serve. `W` is the caller's handle for a request that waits for its answer.
pub struct Forwarder<W> {
    config: ForwardConfig,
    routes: Routes,
    /// The nodes whose connections have failed, until they are reached again.
    disconnected: BTreeSet<NodeNumber>,
    retrier: RetryPolicy,
    table: Table<Entry<W>>,
    bytes: usize,
    /// The number of reads that wait.
    follows: usize,
    timers: Timers,
    queued: VecDeque<u64>,
    responses: VecDeque<(W, RequestResult)>,
    returned: VecDeque<Returned<W>>,
    stats: ForwardStats,
    /// Whether the forwarder has work to do in the next turn.
    pub(crate) due: bool,
    /// How far the nodes of other zones are.
    pub distances: Distances,
}

impl<W> Forwarder<W> {
    /// A forwarder without requests and without a map.
    #[must_use]
    pub fn new(now: Monotonic, config: ForwardConfig) -> Self {
        Self {
            due: false,
            distances: Distances::new(),
            config,
            routes: Routes::new(Some(config.node), config.seed),
            disconnected: BTreeSet::new(),
            retrier: RetryPolicy::new(now, config.seed.rotate_left(32), config.budget),
            table: Table::new(config.worker, config.seed),
            bytes: 0,
            follows: 0,
            timers: Timers::default(),
            queued: VecDeque::new(),
            responses: VecDeque::new(),
            returned: VecDeque::new(),
            stats: ForwardStats::default(),
        }
    }

    /// Changes [`ForwardConfig::leaderless_max`].
    pub(crate) fn set_leaderless_max(&mut self, time: Duration) {
        self.config.leaderless_max = time;
    }

    /// The present routes of this worker.
    #[must_use]
    pub fn routes(&self) -> &Routes {
        &self.routes
    }

    /// Counters since the start.
    #[must_use]
    pub fn stats(&self) -> ForwardStats {
        self.stats
    }

    /// Number of requests under way.
    #[must_use]
    pub fn len(&self) -> usize {
        self.table.len() - self.follows
    }

    /// Whether no request is under way.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Accepts a request. Its answer comes with `waiter`.
    ///
    /// # Errors
    /// The request was refused, and will not be executed.
    pub fn begin(
        &mut self,
        now: Monotonic,
        forwarded: Forwarded,
        waiter: impl FnOnce() -> W,
    ) -> Result<(), Refusal> {
        let attempts = RetryState::new(forwarded.request.safety(), forwarded.deadline);
        if forwarded.deadline <= now {
            return Err(attempts.time_out(false));
        }
        let bytes = self.bytes + forwarded.request.bytes();
        let is_full = self.len() >= self.config.requests_max || bytes > self.config.bytes_max;
        if is_full && !forwarded.request.is_release() && !forwarded.is_follow() {
            self.stats.refused += 1;
            let detail = "too many requests are under way to other nodes";
            return Err(attempts.final_refusal(Refusal::not_applied(Code::Overloaded, detail)));
        }
        if !forwarded.is_follow() {
            self.stats.begun += 1;
            self.retrier.handle_request();
        }
        let walks = forwarded.request.eligible() == Eligible::AnyReplica
            && self.goes_to_nearest(forwarded.request.max_staleness());
        let walk = walks.then(|| Walk { begun: now, asked: Vec::new() });
        let id = self.insert(Entry { walk, ..Entry::new(forwarded, waiter(), attempts) });
        self.queue(id);
        Ok(())
    }

    /// The next attempt to send. It counts as handed to a connection until that fails or an answer arrives.
    pub fn poll_request(&mut self, now: Monotonic) -> Option<ForwardRequest<'_>> {
        let (id, replica) = loop {
            let id = self.queued.pop_front()?;
            if let Some(replica) = self.route(now, id) {
                break (id, replica);
            }
        };
        let request = self.table.get(id)?;
        let (node, epoch) = (replica.node(), self.routes.epoch());
        Some(ForwardRequest { node, id, replica, epoch, forwarded: &request.forwarded })
    }

    /// The handle of the request whose attempt with this id is under way to this node.
    pub(crate) fn waiter_at(&mut self, node: NodeNumber, id: u64) -> Option<&mut W> {
        let request = self.table.get_mut(id)?;
        matches!(request.state, State::Sent(to) if to.node() == node).then_some(&mut request.waiter)
    }

    /// The next request that is not forwarded after all.
    pub fn poll_local(&mut self) -> Option<Returned<W>> {
        self.returned.pop_front()
    }

    /// The next answer, with the handle of its request.
    pub fn poll_response(&mut self) -> Option<(W, RequestResult)> {
        self.responses.pop_front()
    }

    /// When [`Forwarder::handle_tick`] has to be called next.
    pub fn next_deadline(&mut self) -> Option<Monotonic> {
        let table = &self.table;
        self.timers.first(|due, id| is_due(table, due, id)).map(|(due, _)| due)
    }

    /// Refuses requests whose deadline has passed, and repeats those whose pause is over.
    pub fn handle_tick(&mut self, now: Monotonic) {
        loop {
            let table = &self.table;
            let first = self.timers.first(|due, id| is_due(table, due, id));
            let Some((_, id)) = first.filter(|(due, _)| *due <= now) else { return };
            let Some(request) = self.table.get(id) else { return };
            if request.state == State::Parked && now < request.forwarded.deadline {
                self.queue(id);
                continue;
            }
            if matches!(request.state, State::Sent(_)) && now < request.forwarded.deadline {
                self.stats.lost += 1;
                self.fail(now, id, &Failure::Lost);
                continue;
            }
            let Some(request) = self.remove(id) else { return };
            self.stats.timeouts += 1;
            let sent = match request.state {
                State::Sent(replica) => {
                    self.routes.handle_timeout(now, replica.node());
                    true
                }
                State::Queued | State::Parked => false,
            };
            let refusal = request.attempts.time_out(sent);
            self.respond(request, Err(refusal));
        }
    }

    /// Handles a newer map's placements, in the order of shards.
    pub fn handle_map(&mut self, epoch: Epoch, shards: &[ringfort_placement::ShardPlacement]) {
        if self.routes.handle_map(epoch, shards) {
            self.unpark_all(|_| true);
        }
    }

    /// Handles news of a shard's leader and its term, from a replica of this node or from another node. An earlier leader may have executed
    /// the requests sent to it. If its answers do not arrive soon, they count as lost.
    pub fn handle_leader(&mut self, now: Monotonic, shard: ShardId, leader: ReplicaId, term: Term) {
        if self.routes.handle_leader(shard, leader, term) {
            self.unpark_all(|request| request.forwarded.shard == shard);
            let deposed = |request: &Entry<W>| {
                request.forwarded.shard == shard
                    && request.forwarded.request.eligible() == Eligible::Leader
                    && matches!(request.state, State::Sent(to) if to != leader)
            };
            for id in self.table.ids(deposed) {
                self.shorten_wait(id, now + DEPOSED_GRACE);
            }
        }
    }

    /// Handles a new connection to a node.
    pub fn handle_node_up(&mut self, node: NodeNumber) {
        self.disconnected.remove(&node);
        self.routes.handle_reachable(node);
        self.unpark_all(|_| true);
    }

    /// Handles the loss of the connection to a node, or a node that no longer answers: requests sent to it may have been executed.
    pub fn handle_node_down(&mut self, now: Monotonic, node: NodeNumber) {
        for id in self.sent_to(node) {
            self.stats.lost += 1;
            self.fail(now, id, &Failure::Lost);
        }
        // This comes last, because the refusal of a script depends on whether the node had failed before.
        self.disconnected.insert(node);
        self.routes.handle_unreachable(now, node);
    }

    /// Handles a failure to reach a node: no request for it has left this node.
    pub fn handle_node_unreached(&mut self, now: Monotonic, node: NodeNumber) {
        self.disconnected.insert(node);
        self.routes.handle_unreachable(now, node);
        for id in self.sent_to(node) {
            self.fail(now, id, &Failure::NotSent);
        }
    }

    fn sent_to(&self, node: NodeNumber) -> Vec<u64> {
        self.table.ids(|request| matches!(request.state, State::Sent(to) if to.node() == node))
    }

    /// Handles an attempt that was polled and that no connection accepted: the node has received nothing of it.
    pub fn handle_unsent(&mut self, now: Monotonic, id: u64, why: UnsentReason) {
        if let Some(&Entry { state: State::Sent(replica), .. }) = self.table.get(id) {
            // A node with a full connection still leads its shards.
            if why == UnsentReason::Unreachable {
                self.routes.handle_unreachable(now, replica.node());
            }
            self.fail(now, id, &Failure::NotSent);
        }
    }

    /// Takes back a request from [`Forwarder::poll_local`] because this node's replica of `forwarded.shard` does not lead. The hint has the
    /// leader that the replica knows.
    pub fn handle_not_local(
        &mut self,
        now: Monotonic,
        returned: Returned<W>,
        hint: Option<(ReplicaId, Term)>,
    ) {
        let Returned { forwarded, waiter, attempts } = returned;
        let shard = forwarded.shard;
        let own = self.routes.leader(shard).filter(|leader| leader.node() == self.config.node);
        let has_newer_leader =
            own.is_some_and(|own| self.routes.handle_not_leader(shard, own, hint));
        let request = Entry::new(forwarded, waiter, attempts);
        self.decide(now, request, &Failure::NotLeader { has_newer_leader });
    }

    /// Divides shards by the nodes that are believed to lead them, as [`ringfort_request::Request::List`] needs them. A shard
    /// without a known and reachable leader is a part of its own, which has to find its leader by itself.
    #[must_use]
    pub fn divide(&self, shards: &[ShardId]) -> Vec<(Option<NodeNumber>, Vec<ShardId>)> {
        let mut parts: Vec<(Option<NodeNumber>, Vec<ShardId>)> = Vec::new();
        for shard in shards {
            let node = self.routes.reachable_leader(*shard).map(ReplicaId::node);
            match parts.iter_mut().find(|(of, _)| node.is_some() && *of == node) {
                Some((_, part)) => part.push(*shard),
                None => parts.push((node, vec![*shard])),
            }
        }
        parts
    }
}

/// Whether the timer for `due` is still the current timer of request `id`.
fn is_due<W>(table: &Table<Entry<W>>, due: Monotonic, id: u64) -> bool {
    table.get(id).is_some_and(|request| request.due == due)
}
