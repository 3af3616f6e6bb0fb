//! The turns of a worker: hands its driver what came in, and does what the driver asks for.
//!
//! A turn begins when something waits: requests that connections enqueued, events of the log, completions of disk operations,
//! calls from other workers. Tasks that are ready run before the turn's task does, so that a turn takes along what all of
//! them enqueued.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Sender;
use std::time::Duration;

use ringfort_cluster::DiskWork;
use ringfort_listener::clock;
use ringfort_node::host::SubmissionId;
use ringfort_node::{Driver, Input, MemberInput, Output, WorkerMessage, WorkerView};
use ringfort_request::Stage;
use ringfort_types::Monotonic;
use tokio::sync::oneshot;

use crate::fatal;
use crate::services::handles::Workers;
use crate::shell::cluster::formation::FormationHost;
use crate::shell::directory::lineage_files::unix_ms;
use crate::shell::storage::background::Job;
use crate::shell::storage::engine_jobs::EngineJobs;
use crate::shell::storage::log_thread::LogInput;
use crate::shell::worker::alarm::Alarm;
use crate::shell::worker::eviction::EvictionLog;
use crate::shell::worker::host::{Host, WorkerInput};
use crate::shell::worker::inflight::Waiter;
use crate::shell::worker::link_checks::LinkChecks;
use crate::shell::worker::repairs::RepairLog;
use crate::shell::worker::sync_pause::{PAUSE_MAX, SyncPauses};
use crate::shell::worker::{measurements, peer_events, probes, queues, readiness};

/// How often deadlines and expiry are looked at.
const TICK: Duration = Duration::from_millis(20);
/// Longest time that a node which stops waits for others to take over its leadership.
const HAND_OVER_MAX: Duration = Duration::from_secs(1);
/// After a longer turn the thread yields its core: under the batch policy no other thread gets it before the next tick of the
/// system's clock, and other nodes on the same machine, or the log's thread, would wait for that at each step of a write.
const LONG_TURN: Duration = Duration::from_micros(500);
/// For this long after a read, the worker does not pause for a sync, so that further reads never wait for the disk.
const READ_MEMORY: Duration = Duration::from_secs(1);
/// How often the sockets are polled again before a turn that will probably end with a pause.
const ARRIVAL_POLLS_MAX: usize = 4;
/// How often free space and the size of the data are measured, unless the worker asks earlier.
const SPACE_INTERVAL: Duration = Duration::from_millis(500);

/// The turns of one worker.
pub(crate) struct Turns {
    host: Rc<Host>,
    background: Sender<Job>,
    engine_jobs: EngineJobs,
    /// On the first worker's thread.
    formation: Option<Rc<FormationHost>>,
    /// Signalled once when every open shard can be read and written.
    ready: Cell<Option<Sender<()>>>,
    /// Signalled once when this worker has no leadership left that another node could take over. Present while leadership is
    /// handed over.
    handing_over: Cell<Option<oneshot::Sender<()>>>,
    /// The last submission of this turn, and the last submission that is durable. Neither counts bulk writes, which no client waits for.
    submitted: Cell<Option<SubmissionId>>,
    durable: Cell<SubmissionId>,
    pauses: RefCell<SyncPauses>,
    evictions: EvictionLog,
    repairs: RepairLog,
}

impl Turns {
    pub(crate) fn new(
        host: &Rc<Host>,
        (background, engine_jobs): (Sender<Job>, EngineJobs),
        formation: Option<Rc<FormationHost>>,
        ready: Sender<()>,
    ) -> Self {
        let ready = Cell::new(Some(ready));
        let (host, handing_over, evictions) =
            (Rc::clone(host), Cell::default(), EvictionLog::default());
        Self {
            host,
            background,
            engine_jobs,
            formation,
            ready,
            handing_over,
            submitted: Cell::default(),
            durable: Cell::default(),
            pauses: RefCell::default(),
            evictions,
            repairs: RepairLog::default(),
        }
    }

    /// Runs turns until the task is dropped.
    pub(crate) async fn run(self: Rc<Self>, mut alarm: Alarm) {
        let inbox = self.host.inbox();
        let mut has_paused = false;
        loop {
            let turn_due = self.host.driver().turn_due();
            match turn_due {
                None => inbox.notified().await,
                // The turn finds out by itself which of the two it was.
                Some(until) => tokio::select! {
                    biased;
                    () = inbox.notified() => {}
                    () = alarm.wait_until(until) => {}
                },
            }
            if has_paused {
                self.take_arrived().await;
            }
            let began = clock::now();
            // The runtime would catch a panic and go on.
            fatal::guard(|| self.poll());
            has_paused = self.submitted.get().is_some()
                && self.may_pause(began)
                && self.pauses.borrow_mut().handle_submission();
            if has_paused {
                fatal::guard(|| self.pause());
            } else if clock::now().since(began) >= LONG_TURN {
                std::thread::yield_now();
            }
            // Another turn follows one that leaves work, or during which more came in: ticks, connections and links run in between.
            if self.host.driver().has_work() || !inbox.is_empty() {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Gives the driver its ticks until the task is dropped.
    pub(crate) async fn run_ticks(self: Rc<Self>) {
        let mut ticks = crate::ticks::every(TICK);
        let mut since_space = SPACE_INTERVAL;
        let mut link_checks = LinkChecks::default();
        loop {
            ticks.tick().await;
            self.host.watchdog.handle_tick(self.host.number, &self.host.shared.ticks, TICK);
            if self.host.number == 0 {
                link_checks.handle_tick(&self.host, TICK);
            }
            since_space += TICK;
            let is_due = since_space >= SPACE_INTERVAL;
            if is_due || self.host.with_worker(|worker| worker.wants_measurement()) {
                let measure =
                    |worker: WorkerView<'_>| measurements::for_admission(&self.host, &worker);
                self.host.handle(Input::Measured(self.host.with_worker(measure)));
            }
            if is_due {
                since_space = Duration::ZERO;
                queues::survey(&self.host);
                self.announce_status();
            }
            if let Some(formation) = &self.formation {
                peer_events::report_discovered(&self.host, formation);
                let threads = &self.engine_jobs.watched;
                let work =
                    DiskWork { read: threads.reads.oldest(), flush: threads.flushes.oldest() };
                self.host.handle(Input::Member(MemberInput::DiskWork(work)));
            }
            self.host.handle(Input::Tick);
        }
    }

    /// Passes the slowest recent sync of the log, the wall clock and the warnings to the node's part in the catalog, which announces them.
    fn announce_status(&self) {
        let host = &*self.host;
        let shards = host.with_worker(|worker| worker.shards());
        host.shared.laggards().handle_shards(clock::now(), host.number, &shards);
        readiness::look_at_replicas(host, &shards);
        if host.number == 0 {
            let sync = host.shared.log_stats.slowest_sync(clock::now());
            // The warnings are taken later, so that they cover these shards.
            let examined = host.shared.laggards().examined();
            let warnings = host.shared.warnings();
            let has_failed_measurement = !host.shared.failed_measurements().is_empty();
            let status = MemberInput::Status { sync, warnings, examined, has_failed_measurement };
            host.handle(Input::Member(status));
            host.handle(Input::Member(MemberInput::WallClock(unix_ms())));
            let fault = crate::shell::certificates::fault(&host.shared.certificates);
            host.handle(Input::Member(MemberInput::Certificates(fault)));
            let is_slow =
                host.with_driver(|driver| driver.member().is_some_and(|me| me.health().is_slow()));
            host.shared.is_slow.store(is_slow, Ordering::Relaxed);
        }
    }

    /// Lets the connections pass on the requests that have arrived meanwhile, because no request is read during a pause.
    async fn take_arrived(&self) {
        for _ in 0..ARRIVAL_POLLS_MAX {
            let before = self.host.arrivals.get();
            // The runtime polls the sockets before it resumes this task.
            tokio::task::yield_now().await;
            if self.host.arrivals.get() == before {
                break;
            }
        }
    }

    /// Waits a short time for the log thread's sync, and answers the requests at once.
    fn pause(&self) {
        let (began, awaited) = (clock::now(), self.submitted.get());
        self.host.inbox().pause(PAUSE_MAX);
        let took = clock::now().since(began);
        self.poll();
        if Some(self.durable.get()) == awaited {
            self.pauses.borrow_mut().handle_synced(took);
        }
    }

    /// Whether only writes would wait for a pause: no heartbeat, no read, and no other worker.
    fn may_pause(&self, now: Monotonic) -> bool {
        let host = &*self.host;
        host.shared.workers.len() == 1
            && now.since(host.last_read.get()) >= READ_MEMORY
            && host.shared.map().members().nth(1).is_none()
    }

    fn poll(&self) {
        let host = &*self.host;
        self.submitted.set(None);
        // Requests of other workers first: they see everything applied that the turn before took note of.
        let is_request =
            |input: &WorkerInput| matches!(input, WorkerInput::Call(_) | WorkerInput::Part(_));
        let (requests, others): (Vec<_>, Vec<_>) =
            host.inbox().take().into_iter().partition(is_request);
        for input in requests.into_iter().chain(others) {
            match input {
                WorkerInput::Call(call) => call(host),
                WorkerInput::Part(part) => host.driver().handle_part(clock::now(), *part),
                WorkerInput::Driver(input) => self.handle(input),
                WorkerInput::Frame { input, permit, until_durable } => {
                    self.handle(input);
                    if until_durable {
                        host.unsynced.borrow_mut().hold(permit);
                    }
                }
            }
        }
        let mut driver = host.driver();
        let now = clock::now();
        pass(&mut driver, now, Input::WallClock(unix_ms()));
        self.continue_hand_over(&mut driver, now);
        host.peers.each_backlog(|node, bytes| pass(&mut driver, now, Input::Backlog(node, bytes)));
        driver.poll(now);
        let turn_time = clock::now().since(now);
        if let Some(input) = driver.member().and_then(|of| host.shared.accounts.follow(now, of)) {
            pass(&mut driver, now, Input::Member(input));
        }
        while let Some(output) = driver.poll_output() {
            self.perform(&mut driver, output, turn_time);
        }
        if driver.has_work() {
            host.inbox().wake();
        }
        // The frames of a submission that waits keep their permits, so that their senders wait too.
        if !driver.view().holds_submission() {
            host.unsynced.borrow_mut().end_turn();
        }
        if let Some(ready) = self.ready.take() {
            if driver.view().is_replayed(clock::now()) {
                // The start may have been given up.
                let _ = ready.send(());
            } else {
                self.ready.set(Some(ready));
            }
        }
    }

    /// Hands an input to the driver within a turn.
    fn handle(&self, input: Input) {
        let host = &*self.host;
        match &input {
            Input::Durable(source, id) => {
                host.shared.refusals.ledger.handle_write();
                if !source.is_bulk() {
                    self.durable.set(*id);
                }
                host.unsynced.borrow_mut().durable(*source, *id);
            }
            Input::FromWorker(WorkerMessage::Map(map)) => host.peers.handle_map(map),
            Input::FromWorker(WorkerMessage::Relays(relays)) => {
                if let Some(links) = host.peers.links() {
                    links.set_relays(relays);
                }
            }
            _ => {}
        }
        pass(&mut host.driver(), clock::now(), input);
    }

    /// Does what the driver asks for. Its poll has taken `turn_time`, which a core cannot measure: it counts as applying.
    fn perform(&self, driver: &mut Driver, output: Output, turn_time: Duration) {
        let host = &*self.host;
        match output {
            Output::Frame(to, channel, mut frame) => {
                let stages =
                    frame.responses.iter_mut().filter_map(|response| response.stages.as_mut());
                for stages in stages.filter(|stages| stages.apply_us > 0) {
                    let turn_us = turn_time.as_micros().try_into().unwrap_or(u32::MAX);
                    stages.apply_us = stages.apply_us.saturating_add(turn_us);
                }
                // A frame that no link takes comes back before the turn ends.
                if let Err((frame, why)) = host.peers.send(to, channel, *frame) {
                    pass(driver, clock::now(), Input::Unsent { to, channel, frame, why });
                }
            }
            Output::Submit(submission) => {
                host.unsynced.borrow_mut().submitted(&submission);
                if !submission.source.is_bulk() {
                    self.submitted.set(Some(submission.id));
                }
                // The log thread ends last. If it has ended, no request waits for an answer any more.
                drop(host.shared.log.send(LogInput::Submit(submission)));
            }
            Output::Disk(owner, request) => {
                let inbox = host.inbox().clone();
                let done = Box::new(move |completion| {
                    inbox.push(WorkerInput::Driver(Input::Disk(owner, completion)));
                });
                // The background thread ends after this one.
                drop(self.background.send(Job { request, done }));
            }
            Output::Job(job) => {
                let inbox = host.inbox().clone();
                let done = move |done| inbox.push(WorkerInput::Driver(Input::Job(done)));
                self.engine_jobs.run(job, done);
            }
            Output::Response { waiter, result, mut stages } => {
                if stages.forwarded_to.is_none() && stages.micros(Stage::Apply) > 0 {
                    stages = stages.with(Stage::Apply, turn_time);
                }
                host.stages.borrow_mut().observe(&stages);
                let body_bytes_max = host.shared.info.limits.request_bytes_max;
                let waiter: Waiter = waiter.into_waiter();
                match waiter.deliver(&host.inflight, body_bytes_max, result, stages) {
                    Some((id, result)) if id.worker() == host.number => {
                        pass(driver, clock::now(), Input::PartResult(id, result));
                    }
                    Some((id, result)) => {
                        let input = WorkerInput::Driver(Input::PartResult(id, result));
                        host.shared.workers[id.worker()].push(input);
                    }
                    None => {}
                }
            }
            Output::Scan(id, event) => host.streams.deliver(&host.inflight, id, *event),
            Output::Watch(id) => {
                host.watches.borrow_mut().remove(&id).into_iter().for_each(std::task::Waker::wake);
            }
            Output::Part(worker, part) => host.shared.workers[worker].push(WorkerInput::Part(part)),
            Output::Admission(report) => measurements::report(host, &driver.view(), &report),
            Output::MeasureForEviction => {
                let measured = measurements::for_eviction(host, &driver.view());
                pass(driver, clock::now(), Input::MeasuredForEviction(measured));
            }
            Output::Evicting(shortage) => self.evictions.handle(clock::now(), &shortage),
            Output::HandedOver => {
                if let Some(done) = self.handing_over.take() {
                    // The receiver may have given up.
                    let _ = done.send(());
                }
            }
            Output::WaitEnded(id, result) => host.changes.waits.finish(&id, result),
            // These requests are repeated all the time, and would pile up for a worker that hangs.
            Output::ToWorker(worker, WorkerMessage::ReportRequest)
                if host.watchdog.check(Some(worker)).is_err() => {}
            Output::ToWorker(worker, message) => {
                if let WorkerMessage::Map(map) = &message {
                    crate::shell::cluster::upgrade::log_rise(&host.shared.map(), map);
                    host.shared.set_map(map);
                    if worker == 0 {
                        self.repairs.handle_map(clock::now(), map);
                    }
                    host.changes.handle_map();
                    crate::shell::cluster::removed::handle_map(&host.shared, map);
                }
                host.shared.workers[worker].push(WorkerInput::Driver(Input::FromWorker(message)));
            }
            Output::ProbeAddress(node, address) => probes::address(&self.host, node, address),
            Output::ProbeLink(node) => probes::link(&self.host, node),
            Output::ProbeDisk => probes::disk(&self.host),
            Output::Introduce(node, records) => {
                crate::shell::cluster::introductions::send(host, node, &records);
            }
            Output::CommandEnded(id, result) => host.changes.commands.finish(&id, result),
            Output::Stop(reason) => crate::fatal::refused(&reason),
            Output::Message(message) | Output::CatalogError(message) => {
                tracing::warn!(worker = host.number, "{message}");
            }
        }
    }

    /// Hands leadership over to other nodes, turn by turn, until none is left or the time is up. Requests are answered
    /// meanwhile: through the new leaders.
    pub(crate) async fn hand_over(&self) {
        self.host.is_stopping.set(true);
        crate::services::redis::pubsub::notes::handle_stop(&self.host.shared.redis.broker);
        let (done, handed_over) = oneshot::channel();
        self.handing_over.set(Some(done));
        self.host.handle(Input::Stop);
        if tokio::time::timeout(HAND_OVER_MAX, handed_over).await.is_err() {
            tracing::warn!(
                worker = self.host.number,
                "other nodes did not take over all leadership in time"
            );
        }
        self.handing_over.set(None);
    }

    fn continue_hand_over(&self, driver: &mut Driver, now: Monotonic) {
        let Some(done) = self.handing_over.take() else { return };
        self.handing_over.set(Some(done));
        let peers = &self.host.peers;
        let mut nodes: Vec<_> = peers.directory().peers.keys().copied().collect();
        nodes.retain(|node| peers.is_up(*node) == Some(true));
        pass(driver, now, Input::HandOver(nodes));
    }
}

/// Hands an input to a driver that is in its turn.
fn pass(driver: &mut Driver, now: Monotonic, input: Input) {
    if let Err(error) = driver.handle(now, input) {
        fatal::disk_failed(&error);
    }
}
