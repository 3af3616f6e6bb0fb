//! The background task of a client. It refreshes the map, and runs a task with health checks for each node.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use http::{Method, StatusCode};
use ringfort_retry::RetrySafety;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::node::{Check, Node};
use super::refresh::FETCH_TIMEOUT;
use super::state::{Monitor, Routing, Task};
use crate::encoding::call::Call;
use crate::error::Failure;
use crate::execution::attempt::Attempt;
use crate::options::Bounds;

/// A node that answers neither a check nor a call within this time is down. Its shards elect new leaders after about the same time.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// The minimum pause between two checks of a node.
const CHECK_PAUSE_MIN: Duration = Duration::from_millis(50);
/// A check is repeated at once if its connection breaks, up to this many attempts.
const CHECK_ATTEMPTS: usize = 8;

/// A client can outlive the runtime of its task. The next call then starts another one.
struct Running(Arc<Routing>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.monitor.is_running.store(false, Ordering::Release);
    }
}

impl Routing {
    /// Starts the background task if this client needs one, has none, and is within a runtime.
    pub(crate) fn start(self: &Arc<Self>) {
        let Monitor { is_running, task, .. } = &self.monitor;
        if self.is_monitored()
            && !is_running.load(Ordering::Acquire)
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
            && !is_running.swap(true, Ordering::AcqRel)
        {
            let mut task = task.lock().unwrap_or_else(PoisonError::into_inner);
            *task = Some(Task(runtime.spawn(run(Running(Arc::clone(self))))));
        }
    }

    /// Ends the background task.
    pub(crate) fn stop(&self) {
        *self.monitor.task.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

async fn run(running: Running) {
    let routing = &running.0;
    let mut checked: Vec<(Arc<Node>, Task)> = Vec::new();
    loop {
        let nodes: Vec<_> = routing.lock().map.nodes().cloned().collect();
        checked.retain(|(known, _)| nodes.iter().any(|node| Arc::ptr_eq(node, known)));
        for node in nodes {
            if !checked.iter().any(|(known, _)| Arc::ptr_eq(known, &node)) {
                let task = tokio::spawn(keep_checking(Arc::clone(routing), Arc::clone(&node)));
                checked.push((node, Task(task)));
            }
        }
        if !routing.options.route {
            return std::future::pending().await;
        }
        let due = routing.lock().schedule.due;
        if due <= Instant::now() {
            routing.refresh(FETCH_TIMEOUT).await;
        } else {
            wait(due - Instant::now(), &routing.monitor.wake).await;
        }
    }
}

async fn keep_checking(routing: Arc<Routing>, node: Arc<Node>) {
    let interval = routing.settings.interval;
    loop {
        let begun = Instant::now();
        let check = check(&routing, &node).await;
        routing.handle_check(&node, begun, check);
        node.pool.close_expired();
        let pause = if check == Check::Ready { interval } else { interval / 5 };
        sleep(CHECK_PAUSE_MIN).await;
        wait(pause.saturating_sub(CHECK_PAUSE_MIN), &node.check_now).await;
    }
}

async fn check(routing: &Routing, node: &Node) -> Check {
    let call = Call::new(Method::GET, "/readyz".into(), RetrySafety::Read);
    let attempt = Attempt::new(&node.pool, &call, Bounds::new(routing.options, CHECK_TIMEOUT));
    for _ in 0..CHECK_ATTEMPTS {
        let result = attempt.run(|_| false).await;
        let refused = result.as_ref().err().and_then(Failure::connect_error);
        node.status().tls_error =
            refused.filter(|error| error.is_tls_mismatch()).map(ToString::to_string);
        match result {
            Ok(answer) if answer.status == StatusCode::OK => return Check::Ready,
            Ok(_) => return Check::NotReady,
            // What broke this connection has probably broken those too, and no check uses them.
            Err(Failure::Lost(_)) => node.pool.http2.close_all(),
            Err(_) => break,
        }
    }
    // After a failure of the network, each idle connection could fail another check.
    node.pool.close_idle();
    Check::Down
}

async fn wait(time: Duration, early: &Notify) {
    tokio::select! {
        () = sleep(time) => {}
        () = early.notified() => {}
    }
}
