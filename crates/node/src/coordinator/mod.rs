//! Coordinates what spans the workers of a node, or outlasts a turn of one of them. Each driver has a coordinator.
//!
//! | operation | runs on | state |
//! | --- | --- | --- |
//! | a batch or a listing | the worker that took the request | [`parts`] |
//! | a scan | the same; its producers also on other nodes | [`scans`] |
//! | a watch | the worker of the client's connection | [`watches`] |
//! | a transaction | the worker that leads its home | [`transactions`] |
//! | the delete of a range | the same | [`range_deletes`] |
//! | a cut | the worker that took the request | [`cuts`] |
//! | a wait for the feature level, after the check of the [session](sessions) | the same | [`levels`] |
//! | a pass of eviction | the first worker | [`eviction`] |
//! | a wait for the catalog or for other nodes | the first worker | [`waits`] |
//!
//! Each kind of operation is a state machine of its own. This file connects them with the worker, the member and the other coordinators.
//!
//! # Model
//! Coordinators of one node exchange messages through the host. These are never lost, and keep their order between two workers. A process
//! ends as a whole, so no operation survives it, and none has to be resumed. Messages to the own worker do not leave the driver.
//!
//! # Left out
//! Other nodes, except for scans: a worker forwards its part to the leaders of its shards. A request for one shard passes through without an allocation.

mod cuts;
mod eviction;
mod layout;
mod levels;
mod parts;
mod range_deletes;
mod scanning;
mod scans;
mod sessions;
mod transactions;
mod waits;
mod watches;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_proto::StreamId;
use ringfort_request::{
    Batch, Code, Context, Refusal, Request, RequestResult, Response, StreamEvent, TxnRequest,
    TxnStep, UsageReport,
};
use ringfort_types::{ClusterId, Monotonic, ShardId};

use cuts::{Cuts, Scope};
pub use eviction::Shortage;
use eviction::{Action, Orders, Passes};
pub use layout::{KeyRequest, Layout};
use levels::{Held, LevelGate, Outlook};
pub use parts::Part;
use parts::{Split, SplitRequests};
use range_deletes::{RangeDeletes, Step};
use scans::{Leaders, PageRead, Scans};
pub use scans::{ScanInput, ScanStats};
pub use transactions::TxnStats;
use transactions::{Sent, Transactions};
use waits::Waits;
pub use waits::{Wait, WaitId, WaitResult, Waited};
use watches::Hub;
pub use watches::{WatchId, WatchStats};

use crate::eviction::{Candidates, EvictionSurvey};
use crate::guard::NodeGuard;
use crate::handle::{Handle, PartId};
use crate::member::Member;
use crate::pace::Restraint;
use crate::worker::admission::{Holdings, Measurement};
use crate::worker::{Worker, WorkerConfig};

/// A message between the coordinators of a node. Hosts only pass it on.
#[derive(Clone, Debug)]
pub struct CoordinatorMessage(Message);

#[derive(Clone, Debug)]
enum Message {
    /// A worker asks whether the feature level is about to rise.
    AskLevel {
        from: usize,
    },
    Level(Outlook),
    /// A worker asks for the round trip to the most distant zone, including the usual wait for the processor.
    AskDistance {
        from: usize,
    },
    Distance(Duration),
    Survey(Monotonic),
    Surveyed(EvictionSurvey, Holdings),
    Search {
        at: Monotonic,
        need: u64,
    },
    Found(Candidates),
    Orders(Orders),
    /// A worker asks which nodes should produce a scan.
    Locate {
        stream: StreamId,
        prefix: Bytes,
        is_stale: bool,
    },
    Located(StreamId, Leaders),
    Usage(Arc<UsageReport>),
}

/// What the host has to do for a coordinator. [`Output`](crate::Output) explains each.
#[derive(Debug)]
pub(crate) enum Effect {
    Part(usize, Box<Part>),
    Response(Handle, RequestResult),
    ToWorker(usize, CoordinatorMessage),
    Measure,
    Evicting(Box<Shortage>),
    WaitEnded(WaitId, WaitResult),
    Scan(StreamId, Box<StreamEvent>),
    Watch(WatchId),
}

/// What the coordinator has made a request for.
#[derive(Debug)]
enum Purpose {
    Scan(PageRead),
    RangeDelete(Step),
    Txn(Sent),
    Watch(watches::Sent),
    Cut(cuts::Sent),
}

/// The coordinator of one worker.
#[derive(Debug)]
pub(crate) struct Coordinator {
    number: usize,
    layout: Layout,
    split: SplitRequests,
    /// Makes the handle for a request of the coordinator itself.
    internal: fn() -> Handle,
    scans: Scans,
    range_deletes: RangeDeletes<Handle>,
    /// How strongly background work held back in the last turn.
    restraint: Restraint,
    transactions: Transactions,
    cuts: Cuts<Handle>,
    pub(crate) hub: Hub,
    /// The split requests of the coordinator itself, by their numbers.
    purposes: BTreeMap<u64, Purpose>,
    cluster: ClusterId,
    levels: LevelGate<Handle>,
    /// Present on the first worker of a node that evicts.
    passes: Option<Passes>,
    waits: Waits,
    /// A write or a wait has begun to wait since the last turn.
    is_due: bool,
    /// Messages to itself. They are handled before the call returns that has sent them.
    own: VecDeque<Message>,
    effects: VecDeque<Effect>,
}

impl Coordinator {
    /// The coordinator of a worker whose node has `started` at this time.
    pub(crate) fn new(
        config: &WorkerConfig,
        cluster: ClusterId,
        started: Monotonic,
        internal: fn() -> Handle,
    ) -> Self {
        let number = config.source.0.into();
        let layout = Layout { shards: config.shards, workers: config.workers.into() };
        Self {
            number,
            layout,
            split: SplitRequests::new(number),
            internal,
            scans: Scans::new(config),
            range_deletes: RangeDeletes::new(layout),
            restraint: Restraint::NONE,
            transactions: Transactions::new(layout, config),
            cuts: Cuts::new(config),
            hub: Hub::new(layout, config, cluster),
            purposes: BTreeMap::new(),
            cluster,
            levels: LevelGate::new(config.requests_max, config.unapplied_bytes_max),
            passes: None,
            waits: Waits::new(config.node, started),
            is_due: false,
            own: VecDeque::new(),
            effects: VecDeque::new(),
        }
    }

    /// Handles a client's request, as [`Driver::request`](crate::Driver::request) describes.
    pub(crate) fn request(
        &mut self,
        now: Monotonic,
        worker: &mut Worker,
        context: &Context,
        request: KeyRequest,
        waiter: &mut dyn FnMut() -> Handle,
    ) -> Option<RequestResult> {
        if let Err(refusal) = sessions::check(self.cluster, &context.principal, request.identity())
        {
            return Some(Err(refusal));
        }
        if levels::allows(worker.replicas.active_level(), &request) {
            return self.execute(now, worker, context, request, waiter);
        }
        self.is_due = true;
        self.levels.hold(now, context, request, waiter).err().map(Err)
    }

    /// Executes this worker's part of a request.
    pub(crate) fn handle_part(&mut self, now: Monotonic, worker: &mut Worker, part: Part) {
        let Part { waiter, context, request } = part;
        let at_once = with_waiter(waiter, |waiter| {
            let result = worker.request(now, &context, request, waiter);
            result.map(|result| self.transactions.limit_read(result))
        });
        self.effects.extend(at_once);
    }

    /// Handles the result of a part of a request that this coordinator has split.
    pub(crate) fn handle_part_result(&mut self, now: Monotonic, id: PartId, result: RequestResult) {
        let Some((waiter, result)) = self.split.handle_result(id, result) else { return };
        match self.purposes.remove(&id.request) {
            Some(Purpose::Scan(read)) => {
                self.scans.handle_page(now, read, result.and_then(Response::into_page));
            }
            Some(Purpose::Txn(sent)) => self.transactions.handle_result(sent, result),
            Some(Purpose::Watch(sent)) => self.hub.handle_result(now, sent, result),
            Some(Purpose::Cut(sent)) => {
                let answer = self.cuts.handle_result(now, sent, result);
                self.effects.extend(answer.map(|(waiter, cut)| Effect::Response(waiter, cut)));
            }
            Some(Purpose::RangeDelete(step)) => {
                let answer = self.range_deletes.handle_result(now, self.restraint, step, result);
                self.effects.extend(answer.map(|(waiter, whole)| Effect::Response(waiter, whole)));
            }
            None => self.effects.push_back(Effect::Response(waiter, result)),
        }
    }

    /// Begins a wait. It ends with [`Effect::WaitEnded`].
    pub(crate) fn wait(
        &mut self,
        now: Monotonic,
        member: &mut Member,
        wait: Wait,
        deadline: Monotonic,
    ) -> WaitId {
        self.is_due = true;
        self.waits.begin(now, member, wait, deadline)
    }

    /// Starts the passes of eviction, unless they run. Only the first worker has them.
    pub(crate) fn start_eviction(&mut self, now: Monotonic) {
        if self.number == 0 && self.passes.is_none() {
            self.passes = Some(Passes::new(now, self.layout));
        }
    }

    /// Handles the answer to [`Effect::Measure`].
    pub(crate) fn handle_measurement(
        &mut self,
        now: Monotonic,
        worker: &mut Worker,
        member: Option<&Member>,
        measured: Option<Measurement>,
    ) {
        self.continue_pass(|passes| passes.handle_measurement(now, measured));
        self.handle_own(now, worker, member);
    }

    /// Handles a message of another coordinator of this node. `member` is present on the first worker.
    pub(crate) fn handle_message(
        &mut self,
        now: Monotonic,
        worker: &mut Worker,
        member: Option<&Member>,
        message: CoordinatorMessage,
    ) {
        self.own.push_back(message.0);
        self.handle_own(now, worker, member);
    }

    /// Whether a turn has work to do.
    pub(crate) fn has_work(&self) -> bool {
        self.is_due
            || !self.effects.is_empty()
            || self.scans.has_work()
            || self.range_deletes.has_requests()
            || self.transactions.has_work()
            || self.hub.has_work()
            || self.cuts.has_requests()
    }

    /// When a turn is needed although no input arrives.
    pub(crate) fn turn_due(&self) -> Option<Monotonic> {
        let pass = self.passes.as_ref().and_then(Passes::due);
        [pass, self.range_deletes.due(), self.cuts.due(), self.levels.due(), self.waits.due()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Does what is due. Runs after the worker's turn. If the host measures at once, the worker then applies nothing between its survey and
    /// its search, so keys that were just evicted are not counted again.
    pub(crate) fn poll(&mut self, now: Monotonic, worker: &mut Worker, member: Option<&Member>) {
        self.is_due = false;
        if self.levels.poll_question(now) {
            self.send(0, Message::AskLevel { from: self.number });
        }
        if let Some(report) = worker.quotas.local_report.take() {
            for other in (0..self.number).chain(self.number + 1..self.layout.workers) {
                self.send(other, Message::Usage(Arc::clone(&report)));
            }
        }
        self.continue_pass(|passes| passes.poll(now));
        self.handle_own(now, worker, member);
        while let Some(action) = self.scans.poll_action() {
            self.act_for_scan(now, worker, action);
            self.handle_own(now, worker, member);
        }
        self.restraint = worker.pace.restraint(now);
        self.range_deletes.resume(now);
        while let Some((step, context, request)) = self.range_deletes.poll_request() {
            self.ask(now, worker, &context, (step.shard(), request), Purpose::RangeDelete(step));
        }
        for (sent, context, request) in self.transactions.poll(now, &mut worker.txn_access()) {
            let request = (request.shard, Request::Txn(Box::new(request)));
            self.ask(now, worker, &context, request, Purpose::Txn(sent));
        }
        for (sent, shard, context, request) in self.hub.poll(now) {
            self.ask(now, worker, &context, (shard, request), Purpose::Watch(sent));
        }
        while let Some((sent, context, follow)) = self.cuts.poll_request(now) {
            let request = (follow.shard, Request::Follow(Box::new(follow)));
            self.ask(now, worker, &context, request, Purpose::Cut(sent));
        }
        self.effects.extend(self.hub.take_woken().map(Effect::Watch));
    }

    pub(crate) fn txn_stats(&self) -> TxnStats {
        self.transactions.stats()
    }

    /// Tests the waits. Runs after the member's turn, and before its frames leave.
    pub(crate) fn poll_waits(&mut self, now: Monotonic, member: &mut Member) {
        let end = |id, result| self.effects.push_back(Effect::WaitEnded(id, result));
        self.waits.poll(now, member, end);
    }

    pub(crate) fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// Executes a request that has passed the checks of its session and its level.
    fn execute(
        &mut self,
        now: Monotonic,
        worker: &mut Worker,
        context: &Context,
        request: KeyRequest,
        waiter: &mut dyn FnMut() -> Handle,
    ) -> Option<RequestResult> {
        let request = match request {
            KeyRequest::Get(get) => Request::Get(get),
            KeyRequest::Write(write) => Request::Write(write),
            KeyRequest::ShardWrite(write) => Request::ShardWrite(write),
            KeyRequest::Follow(follow) => Request::Follow(follow),
            KeyRequest::Redis(shard, request) => Request::Redis(shard, request),
            KeyRequest::Batch(batch) | KeyRequest::Txn(batch) if batch.operations.is_empty() => {
                let detail = "the batch has no operation";
                return Some(Err(Refusal::not_applied(Code::InvalidArgument, detail)));
            }
            KeyRequest::Txn(Batch { operations, identity, .. }) => {
                let shard = self.layout.home_of(&operations).unwrap_or_default();
                Request::Txn(Box::new(TxnRequest {
                    shard,
                    step: TxnStep::Run,
                    share_bytes: None,
                    identity,
                    operations,
                }))
            }
            KeyRequest::Batch(batch) if batch.atomic => Request::Atomic(batch),
            KeyRequest::Batch(batch) => {
                self.scatter(now, worker, context, Split::of_batch(self.layout, batch), waiter());
                return None;
            }
            KeyRequest::DeleteRange(delete) => {
                return self.range_deletes.begin(context, delete, waiter).err().map(Err);
            }
            KeyRequest::Cut => return self.begin_cut(now, context, Scope::AllShards, waiter),
            KeyRequest::PartialCut => return self.begin_cut(now, context, Scope::Partial, waiter),
            KeyRequest::List(list) => {
                self.scatter(now, worker, context, Split::of_list(self.layout, &list), waiter());
                return None;
            }
        };
        worker.request(now, context, request, waiter)
    }

    fn begin_cut(
        &mut self,
        now: Monotonic,
        context: &Context,
        scope: Scope,
        waiter: &mut dyn FnMut() -> Handle,
    ) -> Option<RequestResult> {
        if let Err(refusal) = self.cuts.begin(now, context, scope, waiter) {
            return Some(Err(refusal));
        }
        // The cut needs the distance only when its first probe has ended.
        self.send(0, Message::AskDistance { from: self.number });
        None
    }

    /// Sends a request of the coordinator itself to a shard.
    fn ask(
        &mut self,
        now: Monotonic,
        worker: &mut Worker,
        context: &Context,
        (shard, request): (ShardId, Request),
        purpose: Purpose,
    ) {
        let split = Split::single(self.layout, shard, request);
        self.scatter(now, worker, context, split, (self.internal)());
        self.purposes.insert(self.split.last(), purpose);
    }

    /// Passes each part of a request to its worker.
    fn scatter(
        &mut self,
        now: Monotonic,
        worker: &mut Worker,
        context: &Context,
        split: Split,
        waiter: Handle,
    ) {
        for (owner, part) in self.split.begin(context, split, waiter) {
            match owner == self.number {
                true => self.handle_part(now, worker, part),
                false => self.effects.push_back(Effect::Part(owner, Box::new(part))),
            }
        }
    }

    fn handle_own(&mut self, now: Monotonic, worker: &mut Worker, member: Option<&Member>) {
        while let Some(message) = self.own.pop_front() {
            match message {
                Message::AskLevel { from } => {
                    let outlook = member.map(|member| self.waits.outlook(now, member));
                    self.send(from, Message::Level(outlook.unwrap_or(Outlook::Held)));
                }
                Message::Level(level) => self.handle_level(now, worker, &level),
                Message::AskDistance { from } => {
                    let me = worker.config.node;
                    let farthest = member.map(|of| {
                        // A node keeps its leaders unless another node is three times faster.
                        of.farthest(me) + 3 * of.gossiper.links.common_lateness()
                    });
                    self.send(from, Message::Distance(farthest.unwrap_or_default()));
                }
                Message::Distance(distance) => self.cuts.set_distance(distance),
                Message::Survey(at) => {
                    self.send(
                        0,
                        Message::Surveyed(
                            worker.view().eviction_survey(at),
                            worker.view().holdings(),
                        ),
                    );
                }
                Message::Surveyed(survey, holdings) => {
                    self.continue_pass(|passes| passes.handle_survey(survey, holdings));
                }
                Message::Search { at, need } => {
                    let spans = worker.config.guards.has(NodeGuard::EvictionSpansWorkers);
                    let found = (spans || self.number == 0)
                        .then(|| worker.stores().eviction_candidates(at, need));
                    self.send(0, Message::Found(found.unwrap_or_default()));
                }
                Message::Found(found) => {
                    self.continue_pass(|passes| passes.handle_candidates(now, found));
                }
                Message::Usage(report) => worker.quotas.handle_report(now, &report),
                Message::Orders(orders) => follow(worker, orders),
                Message::Locate { stream, prefix, is_stale } => {
                    self.locate(worker, stream, &prefix, is_stale);
                }
                Message::Located(stream, leaders) => {
                    self.scans.handle_leaders(now, stream, leaders);
                }
            }
        }
    }

    fn handle_level(&mut self, now: Monotonic, worker: &mut Worker, outlook: &Outlook) {
        for (held, verdict) in
            self.levels.handle_outlook(now, worker.replicas.active_level(), outlook)
        {
            let Held { waiter, context, request, .. } = held;
            let at_once = with_waiter(waiter, |waiter| match verdict {
                Ok(()) => self.execute(now, worker, &context, request, waiter),
                Err(refusal) => Some(Err(refusal)),
            });
            self.effects.extend(at_once);
        }
    }

    /// Gives the pass of eviction an input, and does what it asks for.
    fn continue_pass(&mut self, input: impl FnOnce(&mut Passes) -> Option<Action>) {
        let workers = 0..self.layout.workers;
        match self.passes.as_mut().and_then(input) {
            None => {}
            Some(Action::Survey(at)) => workers.for_each(|to| self.send(to, Message::Survey(at))),
            Some(Action::Measure) => self.effects.push_back(Effect::Measure),
            Some(Action::Search { at, need }) => {
                workers.for_each(|to| self.send(to, Message::Search { at, need }));
            }
            Some(Action::Order(orders, shortage)) => {
                workers.zip(orders).for_each(|(to, orders)| self.send(to, Message::Orders(orders)));
                self.effects.extend(shortage.map(Box::new).map(Effect::Evicting));
            }
        }
    }

    fn send(&mut self, to: usize, message: Message) {
        match to == self.number {
            true => self.own.push_back(message),
            false => self.effects.push_back(Effect::ToWorker(to, CoordinatorMessage(message))),
        }
    }
}

/// Executes a request whose waiter exists already. Returns the response if the result is known at once.
fn with_waiter(
    waiter: Handle,
    execute: impl FnOnce(&mut dyn FnMut() -> Handle) -> Option<RequestResult>,
) -> Option<Effect> {
    let mut waiter = Some(waiter);
    let result = execute(&mut || waiter.take().expect("a request takes its waiter once"))?;
    // A request that has taken its waiter is answered through it.
    Some(Effect::Response(waiter?, result))
}

/// Executes the orders of a pass of eviction.
fn follow(worker: &mut Worker, orders: Orders) {
    worker.budgets().set_eviction(orders.state, orders.is_short, orders.put_max);
    worker.budgets().set_evictable(orders.evictable);
    for (group, last) in orders.last_keys {
        worker.replicas.evict(group, last, worker.config.node, &mut worker.outbox);
    }
    if let Some(is_urgent) = orders.reclaim {
        worker.flushes.reclaim(&mut worker.replicas, is_urgent);
    }
}
