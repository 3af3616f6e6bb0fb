//! Metrics of the log.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Unit;
use ringfort_listener::metrics::encoding::{Encoded, counter, gauge};
use ringfort_listener::metrics::histogram::{Latencies, Sizes};
use ringfort_node::host::LogStats;
use ringfort_types::Monotonic;

/// How long a slow sync counts as recent.
const SLOW_KEPT: Duration = Duration::from_secs(5);

/// The log's counters and figures as they were before its last sync began: reading them does not wait for a disk that hangs.
#[derive(Debug, Default)]
pub(crate) struct PublishedLogStats {
    stats: Mutex<(LogStats, LogFigures)>,
    /// When the sync under way began, in nanoseconds; 0: none is.
    syncing_since: AtomicU64,
}

impl PublishedLogStats {
    pub(crate) fn read(&self) -> (LogStats, LogFigures) {
        *self.stats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a sync begins, or `None` when it has ended.
    pub(crate) fn set_syncing(&self, since: Option<Monotonic>) {
        self.syncing_since.store(since.map_or(0, |since| since.0), Ordering::Relaxed);
    }

    /// The slowest sync of the last seconds, including the one under way.
    pub(crate) fn slowest_sync(&self, now: Monotonic) -> Duration {
        let since = Monotonic(self.syncing_since.load(Ordering::Relaxed));
        let current = if since.0 == 0 { Duration::ZERO } else { now.since(since) };
        let (at, slowest) = self.read().1.slowest;
        if now.since(at) < SLOW_KEPT { slowest.max(current) } else { current }
    }

    pub(crate) fn write(&self, stats: LogStats, figures: LogFigures) {
        *self.stats.lock().unwrap_or_else(PoisonError::into_inner) = (stats, figures);
    }
}

/// Durations and sizes of the log's batches.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LogFigures {
    syncs: Latencies,
    /// The slowest recent sync, and when it ended.
    slowest: (Monotonic, Duration),
    /// Bytes of each batch, padding included; they are multiples of 512.
    batch_bytes: Sizes<9>,
    /// Records of each batch; none in one that only marks the one before as durable.
    batch_records: Sizes<0>,
}

impl LogFigures {
    /// Counts a sync, with the log's counters before and after it.
    pub(crate) fn observe(
        &mut self,
        now: Monotonic,
        took: Duration,
        before: &LogStats,
        after: &LogStats,
    ) {
        self.syncs.observe(took);
        let (at, slowest) = self.slowest;
        if took >= slowest || now.since(at) >= SLOW_KEPT {
            self.slowest = (now, took);
        }
        // One sync, one batch. After a failure the process is about to end.
        self.batch_bytes.observe(after.bytes - before.bytes);
        self.batch_records.observe(after.records - before.records);
    }
}

pub(super) fn encode(
    log: &LogStats,
    figures: &LogFigures,
    encoder: &mut DescriptorEncoder<'_>,
) -> Encoded {
    encode_batches(log, figures, encoder)?;
    encode_segments(log, encoder)
}

fn encode_batches(
    log: &LogStats,
    figures: &LogFigures,
    encoder: &mut DescriptorEncoder<'_>,
) -> Encoded {
    counter(encoder, "ringfort_log_syncs", "Syncs of log segments", log.syncs)?;
    let (name, help) = ("ringfort_log_sync_duration", "Time that a sync of the log took");
    let unit = Some(&Unit::Seconds);
    figures.syncs.encode(encoder.encode_descriptor(name, help, unit, MetricType::Histogram)?)?;
    counter(encoder, "ringfort_log_batches", "Batches written to the log and synced", log.batches)?;
    let (name, help) =
        ("ringfort_log_batch_bytes", "Bytes of a batch in the log, padding included");
    let family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
    figures.batch_bytes.encode(family)?;
    let (name, help) = ("ringfort_log_batch_records", "Records of a batch in the log");
    let family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
    figures.batch_records.encode(family)?;
    counter(encoder, "ringfort_log_records", "Records written to the log and synced", log.records)?;
    counter(
        encoder,
        "ringfort_log_written_bytes",
        "Bytes written to the log, padding included",
        log.bytes,
    )
}

fn encode_segments(log: &LogStats, encoder: &mut DescriptorEncoder<'_>) -> Encoded {
    counter(
        encoder,
        "ringfort_log_segments_recycled",
        "Segment files of the log that were used again",
        log.segments_recycled,
    )?;
    counter(
        encoder,
        "ringfort_log_stragglers_rewritten",
        "Old entries written to the log again, so that their segment could be freed",
        log.entries_rewritten,
    )?;
    gauge(
        encoder,
        "ringfort_log_segments",
        "Segment files of the log, prepared ones included",
        log.segments,
    )?;
    gauge(
        encoder,
        "ringfort_log_live_bytes",
        "Bytes of log that a start would read",
        log.live_bytes,
    )?;
    counter(
        encoder,
        "ringfort_log_segments_failed",
        "Attempts to prepare, recycle or delete a segment that failed",
        log.segments_failed,
    )?;
    counter(
        encoder,
        "ringfort_log_segment_waits",
        "Times that the log waited for a prepared segment",
        log.segment_waits,
    )?;
    gauge(
        encoder,
        "ringfort_log_room_bytes",
        "Bytes that can be written before another segment is needed",
        log.headroom_bytes,
    )
}
