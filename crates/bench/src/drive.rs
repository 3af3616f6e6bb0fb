//! Runs the lanes of a phase, and measures between the warm-up and the end.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::Context;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::arguments::Arguments;
use crate::cost::{Cost, CostSources, own_cpu_us};
use crate::drivers::{AnyClient, Client, Failure, Servers, connect};
use crate::pace::Pacer;
use crate::progress::{Progress, Until};
use crate::record::Recorder;
use crate::watchers::{Events, Watchers};
use crate::workload::{Operation, Operations, Values};

/// The pause of a lane between failed attempts to connect.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);

/// A phase: loading, or the measured run.
#[derive(Debug)]
pub(crate) struct Phase {
    pub(crate) name: &'static str,
    pub(crate) operations: Operations,
    pub(crate) warmup: Duration,
    pub(crate) until: Until,
    pub(crate) rate: Option<f64>,
    pub(crate) is_watched: bool,
}

/// The result of a phase.
#[derive(Debug)]
pub(crate) struct Measured {
    pub(crate) recorder: Recorder,
    pub(crate) elapsed: Duration,
    /// Whether the user interrupted the phase.
    pub(crate) interrupted: bool,
    /// The costs of the servers during the measurement.
    pub(crate) cost: Cost,
    /// The CPU time of this process, in microseconds.
    pub(crate) own_cpu_us: Option<f64>,
    /// The messages of the first failures.
    pub(crate) examples: Vec<String>,
    /// What the watchers got.
    pub(crate) events: Option<Events>,
}

/// The state of a phase, which all lanes share.
#[derive(Debug)]
struct Run {
    operations: RefCell<Operations>,
    recorder: RefCell<Recorder>,
    examples: RefCell<Vec<String>>,
    pacer: Option<Pacer>,
    watchers: Option<Watchers>,
    /// The remaining operations of the measurement. The phase ends after the last one.
    remaining: Cell<u64>,
    measuring: Cell<bool>,
    stopped: Cell<bool>,
    stopping: Notify,
}

/// An operation, with the time at which its latency begins.
#[derive(Debug)]
struct Ticket {
    operation: Operation,
    /// In an open loop, the time at which the operation was due.
    due: Option<Instant>,
    measured: bool,
}

impl Run {
    async fn next(&self) -> Option<Ticket> {
        if self.stopped.get() {
            return None;
        }
        let due = match &self.pacer {
            Some(pacer) => Some(pacer.due().await),
            None => None,
        };
        if self.stopped.get() {
            return None;
        }
        let measured = self.measuring.get();
        if measured {
            let left = self.remaining.get().checked_sub(1)?;
            self.remaining.set(left);
            if left == 0 {
                // Lanes that wait for a due time must not delay the end.
                self.stop();
            }
        }
        let operation = self.operations.borrow_mut().next()?;
        Some(Ticket { operation, due, measured })
    }

    fn stop(&self) {
        self.stopped.set(true);
        self.stopping.notify_waiters();
        if let Some(pacer) = &self.pacer {
            pacer.release();
        }
    }

    fn record(&self, ticket: &Ticket, started: Instant, result: Result<(), Failure>) {
        match result {
            Ok(()) if !ticket.measured => {}
            Ok(()) => {
                let since = ticket.due.unwrap_or(started);
                let latency = since.elapsed();
                let mut recorder = self.recorder.borrow_mut();
                recorder.succeeded(ticket.operation.kind, latency);
            }
            // Failures count during the warm-up too.
            Err(failure) => {
                let mut examples = self.examples.borrow_mut();
                if examples.len() < 5 {
                    examples.push(format!("{}: {}", failure.code, failure.detail));
                }
                self.recorder.borrow_mut().failed(failure.code);
            }
        }
    }
}

async fn run_lane(run: Rc<Run>, values: Rc<Values>, mut client: impl Client) {
    while let Some(ticket) = run.next().await {
        let due = Instant::now();
        if let Err(failure) = client.prepare().await {
            run.record(&ticket, due, Err(failure));
            tokio::select! {
                () = run.stopping.notified() => {}
                () = tokio::time::sleep(RECONNECT_DELAY) => {}
            }
            continue;
        }
        let watched =
            run.watchers.as_ref().map(|watchers| watchers.expect(&ticket.operation, &values));
        let started = Instant::now();
        let result = client.exchange(&ticket.operation, &values).await;
        if let (Some(put), Ok(())) = (watched, &result) {
            put.acknowledge(ticket.measured);
        }
        run.record(&ticket, started, result);
    }
}

/// Runs a phase until its end or until `interrupt` completes. Must be called within a [`tokio::task::LocalSet`].
///
/// # Errors
/// No server responds at the endpoint, or a given server process cannot be read.
pub(crate) async fn drive(
    arguments: &Arguments,
    servers: &Servers,
    values: &Rc<Values>,
    phase: Phase,
    interrupt: &mut (impl Future<Output = std::io::Result<()>> + Unpin),
) -> anyhow::Result<Measured> {
    // All lanes connect first, so that no operation is due before it can be sent.
    let clients = connect(arguments, servers, arguments.connections).await?;
    let watchers =
        if phase.is_watched { Some(Watchers::start(arguments, servers).await?) } else { None };
    let costs = CostSources::new(arguments, servers);
    let mut before = costs.sample().await?;
    let mut own_before = own_cpu_us();
    let run = Rc::new(Run {
        operations: RefCell::new(phase.operations),
        recorder: RefCell::new(Recorder::new()?),
        examples: RefCell::default(),
        pacer: phase.rate.map(Pacer::new),
        watchers,
        remaining: Cell::new(match phase.until {
            Until::Operations(operations) => operations,
            Until::Elapsed(_) => u64::MAX,
        }),
        measuring: Cell::new(phase.warmup.is_zero()),
        stopped: Cell::new(false),
        stopping: Notify::new(),
    });
    let mut started = Instant::now();
    let mut lanes = start_lanes(clients, &run, values);
    let progress = Progress::new(phase.name, phase.until);
    let mut interrupted = false;
    let monitor = async {
        let measure = async {
            if !phase.warmup.is_zero() {
                tokio::time::sleep(phase.warmup).await;
                before = costs.sample().await?;
                own_before = own_cpu_us();
                started = Instant::now();
                run.measuring.set(true);
            }
            let end = async {
                match phase.until {
                    Until::Elapsed(duration) => tokio::time::sleep(duration).await,
                    // This ends, because the number of operations is limited, and each has a timeout.
                    Until::Operations(_) => std::future::pending().await,
                }
            };
            tokio::select! {
                () = end => {}
                () = join(&mut lanes) => {}
                never = progress.follow(started, || run.recorder.borrow().operations()) => match never {},
            }
            anyhow::Ok(())
        };
        tokio::select! {
            result = measure => result?,
            result = interrupt => {
                result.context("cannot listen for Ctrl-C")?;
                interrupted = true;
            }
        }
        run.stop();
        join(&mut lanes).await;
        anyhow::Ok(())
    };
    match &run.pacer {
        None => monitor.await?,
        Some(pacer) => tokio::select! {
            result = monitor => result?,
            result = pacer.run() => result.context("the pacer's timer failed")?,
        },
    }
    let elapsed = started.elapsed();
    let own_cpu_us = own_cpu_us().zip(own_before).map(|(late, early)| late - early);
    let cost = costs.sample().await?.since(&before);
    progress.finish();
    let run = Rc::into_inner(run).context("a lane is still running")?;
    let (mut recorder, mut events) = (run.recorder.into_inner(), None);
    if let Some(watchers) = run.watchers {
        events = Some(watchers.finish(started, arguments.timeout, &mut recorder).await?);
    }
    Ok(Measured {
        recorder,
        events,
        elapsed,
        interrupted,
        cost,
        own_cpu_us,
        examples: run.examples.into_inner(),
    })
}

async fn join(lanes: &mut JoinSet<()>) {
    while let Some(ended) = lanes.join_next().await {
        if let Err(error) = ended
            && error.is_panic()
        {
            std::panic::resume_unwind(error.into_panic());
        }
    }
}

/// Starts a lane for each client.
fn start_lanes(clients: Vec<AnyClient>, run: &Rc<Run>, values: &Rc<Values>) -> JoinSet<()> {
    let mut lanes = JoinSet::new();
    for client in clients {
        let (run, values) = (Rc::clone(run), Rc::clone(values));
        // Each protocol has its own type of lane, so that operations need no dynamic dispatch.
        match client {
            AnyClient::Http(client) => lanes.spawn_local(run_lane(run, values, client)),
            AnyClient::Routed(client) => lanes.spawn_local(run_lane(run, values, client)),
            AnyClient::Redis(client) => lanes.spawn_local(run_lane(run, values, client)),
            AnyClient::Etcd(client) => lanes.spawn_local(run_lane(run, values, client)),
            AnyClient::Grpc(client) => lanes.spawn_local(run_lane(run, values, client)),
        };
    }
    lanes
}
