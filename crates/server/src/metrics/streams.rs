//! Streams, such as scans.

use prometheus_client::encoding::DescriptorEncoder;
use ringfort_listener::metrics::encoding::{Encoded, counter, gauge};
use ringfort_node::ScanStats;

type Of = fn(&ScanStats) -> u64;

const GAUGES: [(&str, &str, Of); 3] = [
    ("ringfort_stream_readers", "Streams that clients read from this node", |s| s.readers),
    ("ringfort_stream_producers", "Parts of streams that this node produces", |s| s.producers),
    ("ringfort_stream_bytes", "Bytes that streams have read ahead", |s| s.bytes),
];

const COUNTERS: [(&str, &str, Of); 3] = [
    ("ringfort_stream_items_received", "Items of streams received from other nodes", |s| {
        s.items_received
    }),
    (
        "ringfort_stream_takeovers",
        "Parts of streams that this node took over because another node did not continue them",
        |s| s.taken_over,
    ),
    ("ringfort_stream_rests", "Times that a slow reader lost what was read ahead", |s| s.rests),
];

/// The sums of all workers.
pub(super) fn encode(workers: &[ScanStats], encoder: &mut DescriptorEncoder<'_>) -> Encoded {
    let sum = |of: Of| workers.iter().map(of).sum::<u64>();
    for (name, help, of) in GAUGES {
        gauge(encoder, name, help, sum(of))?;
    }
    COUNTERS.into_iter().try_for_each(|(name, help, of)| counter(encoder, name, help, sum(of)))
}
