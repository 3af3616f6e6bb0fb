//! A worker's thread: its connections, and what it does at intervals.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringfort_listener::connections::{self, Stop};
use ringfort_listener::limits::ConnectionSlots;
use ringfort_listener::listeners::ClientListener;
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::watch;

use crate::backend::RouterBackend;
use crate::node_tls::NodeTls;
use crate::readiness;
use crate::shared::{Shared, WorkerState};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// What a worker's thread starts with.
pub(crate) struct Worker {
    pub(crate) shared: Arc<Shared>,
    pub(crate) number: usize,
    pub(crate) slots: ConnectionSlots,
    pub(crate) tls: Option<watch::Receiver<Arc<NodeTls>>>,
}

impl Worker {
    /// Serves within a `LocalSet` until the router has stopped.
    pub(crate) async fn run(self, listeners: Vec<ClientListener>) {
        let worker = Rc::new(self);
        let serving = worker.serve(listeners);
        // A task of its own: the future of a `LocalSet` is polled whenever any of its tasks wakes.
        let background = tokio::task::spawn_local(Rc::clone(&worker).run_background());
        tokio::select! {
            () = serving => {}
            Err(error) = background => std::panic::resume_unwind(error.into_panic()),
        }
    }

    fn state(&self) -> &WorkerState {
        &self.shared.workers[self.number]
    }

    async fn serve(&self, listeners: Vec<ClientListener>) {
        let (shared, stages) = (Arc::clone(&self.shared), Cell::default());
        let backend = Rc::new(RouterBackend { shared, number: self.number, stages });
        let (stop, open) = (self.shared.stop.clone(), &self.state().connections);
        let reached = move |step| reached(stop.clone(), step);
        let mut serving =
            connections::serve(&backend, listeners, self.slots, open, reached.clone());
        reached(Stop::Closing).await;
        let finished = async { while serving.join_next().await.is_some() {} };
        if tokio::time::timeout(self.shared.options.stop_timeout, finished).await.is_err() {
            tracing::warn!("server.stop_timeout has passed: requests in flight are abandoned");
        }
    }

    async fn run_background(self: Rc<Self>) {
        let accounts = self.shared.accounts.follow(&self.state().gateway);
        tokio::join!(accounts, self.follow_tls(), self.sample_saturation(), self.log_readiness());
    }

    async fn follow_tls(&self) {
        let Some(mut files) = self.tls.clone() else { return };
        while files.changed().await.is_ok() {
            self.state().gateway.client().set_tls(files.borrow_and_update().tls.clone());
        }
    }

    async fn sample_saturation(&self) {
        let state = self.state();
        loop {
            let (begun, cpu_before) = (Instant::now(), thread_cpu_seconds());
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            let shares = [
                (thread_cpu_seconds() - cpu_before) / begun.elapsed().as_secs_f64(),
                state.admission.take_peak_share(),
                state.inflight.bytes() as f64 / self.shared.options.inflight_bytes as f64,
                state.connections.get() as f64 / self.slots.served as f64,
            ];
            state.figures().saturation = shares.into_iter().fold(0.0, f64::max).min(1.0);
        }
    }

    /// The first worker logs when other checks fail than before, and each new problem with the TLS of a node.
    async fn log_readiness(&self) {
        if self.number > 0 {
            return;
        }
        let (mut logged, mut logged_problems) = (None, Vec::new());
        loop {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            let problems: Vec<_> =
                readiness::tls_problems(&self.state().gateway.health()).collect();
            for problem in problems.iter().filter(|problem| !logged_problems.contains(*problem)) {
                tracing::warn!("{problem}");
            }
            logged_problems = problems;
            let failed = readiness::checks(&self.shared).into_iter().filter(|check| !check.ok);
            let (names, details): (Vec<_>, Vec<_>) =
                failed.map(|check| (check.name, check.detail)).unzip();
            match &names[..] {
                _ if logged.as_ref() == Some(&names) || self.shared.stop.borrow().is_some() => {}
                [] => tracing::info!("the router is ready"),
                _ => tracing::warn!("the router is not ready: {}", details.join("; ")),
            }
            logged = Some(names);
        }
    }
}

/// Waits until the stop has reached a step, or the router is gone.
async fn reached(mut stop: watch::Receiver<Option<Stop>>, step: Stop) {
    drop(stop.wait_for(|reached| *reached >= Some(step)).await);
}

fn thread_cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}
