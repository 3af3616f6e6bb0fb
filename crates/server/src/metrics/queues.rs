//! Streams of messages and their consumer groups. Only the leader of a shard reports them, so sums over the nodes count each once.
//!
//! Around a change of leaders, such a sum can lack a shard or have it twice. The numbers of reported shards then do not add up either.

use std::time::Duration;

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use ringfort_listener::metrics::encoding::{Encoded, gauge};
use ringfort_node::LedQueues;
use ringfort_request::GroupInfo;
use ringfort_status::diagnostics::name_label;

#[derive(Debug, Default)]
pub(crate) struct QueueMetrics {
    pub(crate) led: LedQueues,
    /// The size of the streams in all replicas of the node.
    pub(crate) replica_bytes: u64,
    /// Whether labels have the names of streams and groups, or only hashes.
    pub(crate) shows_names: bool,
}

type Of = fn(&GroupInfo) -> f64;

/// Each of these figures has a total, and a series for each named group.
const OF_GROUPS: [(&str, &str, Of); 7] = [
    ("backlog_messages", "Messages that were never delivered", |of| of.backlog as f64),
    ("delayed_messages", "The part of the backlog whose delay has not ended", |of| {
        of.delayed as f64
    }),
    ("pending_messages", "Messages that were claimed and not acknowledged", |of| of.pending as f64),
    ("waiting_messages", "Messages that wait for another delivery", |of| of.waiting as f64),
    ("dead_messages", "Messages that have used up their deliveries", |of| of.dead as f64),
    ("missed_messages", "Messages that expired or were trimmed before they were finished", |of| {
        of.missed as f64
    }),
    (
        "oldest_waiting_seconds",
        "The longest time that a deliverable message has been waiting",
        |of| Duration::from_millis(of.oldest_waiting_ms).as_secs_f64(),
    ),
];

impl QueueMetrics {
    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> Encoded {
        let figures = &self.led.figures;
        let help = "Bytes that streams take in all replicas of this node, including their overhead";
        gauge(encoder, "ringfort_queue_replica_bytes", help, self.replica_bytes)?;
        let help = "Shards in the totals of this node; a sum of totals is exact only if these add up to the shards of the cluster";
        let shards = if self.led.is_partial { 0 } else { self.led.shards };
        gauge(encoder, "ringfort_queue_reported_shards", help, shards)?;
        let if_groups = |value: f64| (!figures.lacks_groups).then_some(value);
        for (name, help, value) in [
            ("streams", "Streams of messages", Some(figures.streams as f64)),
            ("groups", "Consumer groups", if_groups(figures.groups as f64)),
            ("messages", "Messages of streams", Some(figures.messages as f64)),
            ("bytes", "Bytes of the values of messages", Some(figures.bytes as f64)),
            (
                "survey_age_seconds",
                "The age of the figures of streams",
                Some(self.led.age.as_secs_f64()),
            ),
        ] {
            self.total(
                encoder,
                name,
                &format!("{help}, in the shards that this node leads"),
                value,
            )?;
        }

        let label = |name: &[u8]| name_label(name, self.shows_names);
        let help = "Bytes of the values of messages, by `stream`, for the 16 largest streams that this node leads";
        let name = "ringfort_queue_stream_bytes";
        let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (stream, bytes) in &figures.largest {
            ConstGauge::new(*bytes).encode(metric.encode_family(&[("stream", label(stream))])?)?;
        }

        let named = Vec::from_iter(figures.named.iter().map(|(stream, group)| {
            ([("stream", label(stream)), ("group", label(&group.name))], group)
        }));
        for (name, help, of) in OF_GROUPS {
            let of_all = format!("{help}, over all consumer groups that this node leads");
            self.total(encoder, name, &of_all, if_groups(of(&figures.total)))?;
            let name = format!("ringfort_queue_group_{name}");
            let help = format!("{help}, by `stream` and `group`, for at most 64 consumer groups");
            let mut metric = encoder.encode_descriptor(&name, &help, None, MetricType::Gauge)?;
            for (labels, group) in &named {
                ConstGauge::new(of(group)).encode(metric.encode_family(labels)?)?;
            }
        }
        Ok(())
    }

    /// Writes a total. It has no sample until all shards are surveyed, because a low value would look like an empty queue.
    fn total(
        &self,
        encoder: &mut DescriptorEncoder<'_>,
        name: &str,
        help: &str,
        value: Option<f64>,
    ) -> Encoded {
        let name = format!("ringfort_queue_{name}");
        let metric = encoder.encode_descriptor(&name, help, None, MetricType::Gauge)?;
        value
            .filter(|_| !self.led.is_partial)
            .map_or(Ok(()), |it| ConstGauge::new(it).encode(metric))
    }
}
