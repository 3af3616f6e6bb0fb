//! The streams of all workers, as operators see them.

use ringfort_listener::clock;
use ringfort_node::{Input, LedQueues};
use ringfort_status::diagnostics::{GroupView, KeyName, QueuesView, StreamView};

use crate::metrics::queues::QueueMetrics;
use crate::services::handles::Workers;
use crate::shell::worker::host::Host;

/// Publishes the space of this worker's streams, and has it begin the surveys that are due.
pub(super) fn survey(host: &Host) {
    let space = host.with_worker(|worker| worker.stream_space());
    let elsewhere = host.shared.found.stream_spaces.exchange(host.number, space);
    host.handle(Input::SurveyStreams { elsewhere });
}

pub(super) async fn metrics(host: &Host) -> QueueMetrics {
    let shared = &host.shared;
    // Without authentication and without the health listener, whoever can read the metrics can read the streams too.
    let is_open =
        !shared.info.has_health_listener && !shared.accounts.authenticator.accounts().is_enabled;
    QueueMetrics {
        led: led(host).await,
        replica_bytes: shared.found.stream_spaces.total().stream_bytes,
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
            // The worker hangs, or the server is stopping.
            Err(_) => all.is_partial = true,
        }
    }
    all
}
