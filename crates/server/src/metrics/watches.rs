//! Watches, and the history that they read.

use prometheus_client::encoding::DescriptorEncoder;
use ringfort_listener::metrics::encoding::{Encoded, counter, gauge};
use ringfort_node::WatchStats;

/// Of one worker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WatchMetrics {
    pub(crate) watchers: u64,
    pub(crate) hub: WatchStats,
    pub(crate) history_bytes: u64,
    pub(crate) trims: u64,
}

type Of = fn(&WatchMetrics) -> u64;

const GAUGES: [(&str, &str, Of); 3] = [
    ("ringfort_watchers", "Watches and waiting reads open", |s| s.watchers),
    ("ringfort_watch_bytes", "Bytes of changes that wait for watchers", |s| s.hub.bytes),
    ("ringfort_history_bytes", "Bytes of history in the replicas of this node", |s| {
        s.history_bytes
    }),
];

const COUNTERS: [(&str, &str, Of); 4] = [
    ("ringfort_watch_changes", "Changes sent to watchers", |s| s.hub.changes),
    (
        "ringfort_watch_catch_up_reads",
        "Reads for single watchers that copied the state or were behind",
        |s| s.hub.own_reads,
    ),
    (
        "ringfort_watch_history_gone",
        "Watches that ended because their changes were no longer kept",
        |s| s.hub.gone,
    ),
    (
        "ringfort_history_trims",
        "Commands that removed old history from the shards that this node leads",
        |s| s.trims,
    ),
];

pub(super) fn encode(workers: &[WatchMetrics], encoder: &mut DescriptorEncoder<'_>) -> Encoded {
    let sum = |of: Of| workers.iter().map(of).sum::<u64>();
    GAUGES.into_iter().try_for_each(|(name, help, of)| gauge(encoder, name, help, sum(of)))?;
    COUNTERS.into_iter().try_for_each(|(name, help, of)| counter(encoder, name, help, sum(of)))
}
