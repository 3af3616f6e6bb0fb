//! The streams of all workers, as operators see them.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringfort_api::diagnostics::{GroupView, KeyName, QueuesView, StreamView, streams_warning};
use ringfort_listener::clock;
use ringfort_node::{Input, LedQueues, StreamSpace};

use crate::metrics::queues::QueueMetrics;
use crate::worker::host::{Host, Shared};

/// The space that streams take, by the number of the worker.
#[derive(Debug, Default)]
pub(crate) struct StreamSpaces(Mutex<BTreeMap<usize, StreamSpace>>);

impl StreamSpaces {
    fn total(&self) -> StreamSpace {
        self.lock().values().copied().sum()
    }

    /// Takes the space of one worker, and returns that of the others.
    fn exchange(&self, worker: usize, space: StreamSpace) -> StreamSpace {
        let mut all = self.lock();
        all.insert(worker, space);
        all.iter().filter(|(number, _)| **number != worker).map(|(_, space)| *space).sum()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<usize, StreamSpace>> {
        // Changed by single calls: valid even after a panic.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Publishes the space of this worker's streams, and has it begin the surveys that are due.
pub(super) fn survey(host: &Host) {
    let space = host.with_worker(|worker| worker.stream_space());
    let elsewhere = host.shared.info.stream_spaces.exchange(host.number, space);
    host.handle(Input::SurveyStreams { elsewhere });
}

/// The warning of a node that is full or almost full, if its streams take much of the space.
pub(super) fn warning(shared: &Shared) -> Option<String> {
    let space = Some(shared.info.stream_spaces.total()).filter(|space| space.is_notable())?;
    let (disk, memory) = (shared.disk_space.figures(), shared.memory.figures());
    // The doctor uses the same margin. A node that evicts is meant to be almost full.
    let is_low = |free: u64, reserve: u64| !shared.info.evicts && free < reserve.saturating_mul(2);
    let lacks_disk = disk.is_full || is_low(disk.free, disk.reserve);
    let lacks_memory =
        memory.is_full || is_low(memory.limit.saturating_sub(memory.used), memory.reserve);
    let is_in_memory = shared.info.tables.is_none();
    (lacks_disk || lacks_memory && is_in_memory)
        .then(|| streams_warning(space.stream_bytes, space.data_bytes))
}

pub(super) async fn metrics(host: &Host) -> QueueMetrics {
    let shared = &host.shared;
    // Without authentication and without the health listener, whoever can read the metrics can read the streams too.
    let is_open =
        !shared.info.has_health_listener && !shared.accounts.authenticator.accounts().is_enabled;
    QueueMetrics {
        led: led(host).await,
        replica_bytes: shared.info.stream_spaces.total().stream_bytes,
        shows_names: shared.info.shows_stream_names || is_open,
    }
}

/// The view for the diagnostics, with all names.
pub(super) async fn view(host: &Host) -> QueuesView {
    let figures = led(host).await.figures;
    let largest = figures.largest.iter();
    let largest =
        largest.map(|(name, bytes)| StreamView { stream: KeyName::of(name), bytes: *bytes });
    let groups = figures.named.iter().map(|(name, group)| GroupView {
        stream: KeyName::of(name),
        group: String::from_utf8_lossy(&group.name).into_owned(),
        dead: group.dead,
        oldest_waiting_ms: group.oldest_waiting_ms,
    });
    let groups = groups.filter(|of| of.dead > 0 || of.oldest_waiting_ms > 0);
    QueuesView { largest: largest.collect(), groups: groups.collect() }
}

async fn led(host: &Host) -> LedQueues {
    let mut all = LedQueues::default();
    for number in 0..host.shared.workers.len() {
        match host.on_worker(number, |worker| worker.led_queues(clock::now())).await {
            Ok(of_worker) => all.add(&of_worker),
            // The server is stopping.
            Err(_) => all.is_partial = true,
        }
    }
    all
}
