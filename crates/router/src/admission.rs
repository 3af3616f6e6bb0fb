//! Load shedding: which requests of a worker go to the nodes now, soon, or not at all.
//!
//! ```text
//!   request ─► held (limits.inflight_requests) ─► waits in order ─► at the nodes (places_at_nodes)
//!                 └─ full: 429                       └─ too long: 429
//! ```
//!
//! More requests at the nodes would add connections and latency, but no throughput. A request leaves the queue with at least half of
//! its time, so that nodes do not work on requests that are about to time out.
//!
//! A request that shares its connection with others first waits in a queue of its own. So the hundreds of streams of one client do not
//! stand before the only request of another.
//!
//! Refusals have a lower priority than admitted requests. A worker runs its ready tasks in order, and a refused client usually sends its
//! next request at once. If all refusals were ready together, an admitted request would wait behind thousands of them at each of its steps.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use ringfort_api::Budget;
use ringfort_request::{Code, Refusal};
use tokio::sync::{Semaphore, SemaphorePermit};

/// Each of these takes a connection.
const AT_NODES_MAX: usize = 1024;
const AT_NODES_MIN: usize = 64;
/// The memory of a connection to a node whose buffers have grown, and of its request.
const AT_NODES_BYTES: usize = 128 << 10;
const WAIT_MAX: Duration = Duration::from_millis(500);
/// The most refusals among the ready tasks of a worker.
const REFUSING_MAX: usize = 16;
/// The most refusals that wait for their turn. Each keeps its task and its headers, which no budget counts.
const WAITING_REFUSALS_MAX: usize = 10_000;

/// How many requests a worker may have at the nodes. Their connections get as much memory as those of its clients.
pub(crate) fn places_at_nodes(connection_bytes: usize) -> usize {
    (connection_bytes / AT_NODES_BYTES).clamp(AT_NODES_MIN, AT_NODES_MAX)
}

/// The requests of one worker.
pub(crate) struct Admission {
    held: Semaphore,
    held_max: usize,
    at_nodes: Semaphore,
    at_nodes_max: usize,
    /// The multiplexed requests that are at the nodes, or wait in order. They leave a quarter of the places to others.
    multiplexed: Semaphore,
    refusing: Semaphore,
    waiting_refusals: Semaphore,
    /// The most requests that were held since the last sample.
    peak: AtomicUsize,
    shed: AtomicU64,
}

/// The place of a request at the nodes, until it is dropped.
pub(crate) type Place<'a> = ([SemaphorePermit<'a>; 2], Option<SemaphorePermit<'a>>);

impl Admission {
    pub(crate) fn new(held_max: usize, at_nodes_max: usize) -> Self {
        Self {
            held: Semaphore::new(held_max),
            held_max,
            at_nodes: Semaphore::new(at_nodes_max),
            at_nodes_max,
            multiplexed: Semaphore::new(at_nodes_max - at_nodes_max / 4),
            refusing: Semaphore::new(REFUSING_MAX),
            waiting_refusals: Semaphore::new(WAITING_REFUSALS_MAX),
            peak: AtomicUsize::new(0),
            shed: AtomicU64::new(0),
        }
    }

    /// Finds a place for a request with so much time left.
    ///
    /// A refusal that waits keeps the memory of its request, so it does not wait once half of the `budget` is in use.
    pub(crate) async fn enter(
        &self,
        left: Duration,
        is_multiplexed: bool,
        budget: &Budget,
    ) -> Result<Place<'_>, Refusal> {
        let detail = match self.take_place(left, is_multiplexed).await {
            Ok(place) => return Ok(place),
            Err(detail) => detail,
        };
        self.shed.fetch_add(1, Ordering::Relaxed);
        if budget.bytes() < budget.free_bytes()
            && let Ok(_waiting) = self.waiting_refusals.try_acquire()
        {
            // The box keeps the future of every admitted request small.
            Box::pin(self.await_turn_to_refuse(left)).await;
        }
        Err(Refusal::not_applied(Code::Overloaded, detail))
    }

    async fn take_place(
        &self,
        left: Duration,
        is_multiplexed: bool,
    ) -> Result<Place<'_>, &'static str> {
        let full = "the router has reached limits.inflight_requests: try again later";
        let held = self.held.try_acquire().map_err(|_| full)?;
        self.peak.fetch_max(self.pending(), Ordering::Relaxed);
        if let Ok(turn) = is_multiplexed.then(|| self.multiplexed.try_acquire()).transpose()
            && let Ok(place) = self.at_nodes.try_acquire()
        {
            return Ok(([held, place], turn));
        }
        let waiting = async {
            let turn = if is_multiplexed { Some(self.multiplexed.acquire().await?) } else { None };
            self.at_nodes.acquire().await.map(|place| ([held, place], turn))
        };
        match tokio::time::timeout(WAIT_MAX.min(left / 2), Box::pin(waiting)).await {
            Ok(Ok(place)) => Ok(place),
            _ => Err("the router gets more requests than the nodes answer: try again later"),
        }
    }

    /// Lets the other ready tasks run first. The refusal still leaves well before the deadline, so that the client learns the outcome.
    async fn await_turn_to_refuse(&self, left: Duration) {
        let turn = tokio::time::timeout(WAIT_MAX.min(left / 4), self.refusing.acquire()).await;
        if turn.is_ok() {
            tokio::task::yield_now().await;
        }
    }

    /// The requests that wait here or for a node.
    pub(crate) fn pending(&self) -> usize {
        self.held_max - self.held.available_permits()
    }

    /// The requests that were refused.
    pub(crate) fn shed(&self) -> u64 {
        self.shed.load(Ordering::Relaxed)
    }

    /// The largest share of the places that was asked for since the last call.
    pub(crate) fn take_peak_share(&self) -> f64 {
        self.peak.swap(self.pending(), Ordering::Relaxed) as f64
            / self.at_nodes_max.min(self.held_max) as f64
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::task::Poll;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_for_half_of_its_time_and_the_queue_is_bounded() {
        let (admission, left) =
            (Admission::new(AT_NODES_MAX + 1, AT_NODES_MAX), Duration::from_millis(100));
        let (mut places, budget) = (Vec::new(), &Budget::new(1));
        for _ in 0..AT_NODES_MAX {
            places.push(admission.enter(left, false, budget).await.unwrap());
        }
        let begun = tokio::time::Instant::now();
        let (waited, beyond) = tokio::join!(
            admission.enter(left, false, budget),
            admission.enter(left, false, budget)
        );
        assert!(waited.unwrap_err().detail.contains("than the nodes answer"));
        assert!(beyond.unwrap_err().detail.contains("limits.inflight_requests"));
        assert_eq!((begun.elapsed(), admission.shed()), (left / 2, 2));

        let (next, ()) =
            tokio::join!(admission.enter(left, false, budget), async { places.clear() });
        drop(next.unwrap());
        assert!(admission.take_peak_share() > 1.0);
        assert_eq!((admission.pending(), admission.take_peak_share()), (0, 0.0));
    }

    #[tokio::test(start_paused = true)]
    async fn the_only_request_of_a_connection_passes_the_streams_that_wait() {
        let (admission, budget) = (Admission::new(100, 1), Budget::new(1));
        let enter = |is_multiplexed| {
            Box::pin(admission.enter(Duration::from_secs(5), is_multiplexed, &budget))
        };
        let first = enter(true).await.unwrap();
        let context = &mut std::task::Context::from_waker(std::task::Waker::noop());
        let mut waiting = [true, true, false].map(enter);
        assert!(waiting.iter_mut().all(|request| request.as_mut().poll(context).is_pending()));
        drop(first);
        let passed = waiting.each_mut().map(|request| request.as_mut().poll(context));
        assert!(matches!(passed, [Poll::Pending, Poll::Pending, Poll::Ready(Ok(_))]));
    }

    #[tokio::test(start_paused = true)]
    async fn only_so_many_refusals_wait() {
        let (admission, budget) = (Admission::new(0, 1), Budget::new(1));
        let enter = || Box::pin(admission.enter(Duration::from_secs(5), false, &budget));
        let mut requests = Vec::from_iter((0..WAITING_REFUSALS_MAX + 7).map(|_| enter()));
        let context = &mut std::task::Context::from_waker(std::task::Waker::noop());
        requests.retain_mut(|request| request.as_mut().poll(context).is_pending());
        assert_eq!(requests.len(), WAITING_REFUSALS_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn an_admitted_request_does_not_wait_behind_all_refusals() {
        let (admission, refused) = (Arc::new(Admission::new(0, 1)), Arc::new(AtomicUsize::new(0)));
        let mut clients = tokio::task::JoinSet::new();
        for _ in 0..2_000 {
            let (admission, refused) = (Arc::clone(&admission), Arc::clone(&refused));
            clients.spawn(async move {
                for _ in 0..3 {
                    assert!(
                        admission
                            .enter(Duration::from_secs(5), false, &Budget::new(1))
                            .await
                            .is_err()
                    );
                    refused.fetch_add(1, Ordering::Relaxed);
                    tokio::task::yield_now().await;
                }
            });
        }
        // Each step of an admitted request is a task that joins the end of the worker's queue.
        let mut most = 0;
        while refused.load(Ordering::Relaxed) < 6_000 {
            let before = refused.load(Ordering::Relaxed);
            tokio::spawn(async {}).await.unwrap();
            most = most.max(refused.load(Ordering::Relaxed) - before);
        }
        assert!(most <= 100, "a step has waited for {most} refusals");
        clients.join_all().await;
    }
}
