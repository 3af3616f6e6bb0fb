//! Metrics of gossip: the states of the nodes as this one sees them, and its own health.

use std::time::Duration;

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;
use ringfort_cluster::{GossipStats, Health};
use ringfort_listener::metrics::encoding::{Encoded, counter, gauge};
use ringfort_status::{ConditionView, NodeState};

use super::cluster::ClusterMetrics;

/// The states of members.
const STATES: [NodeState; 6] = [
    NodeState::Joining,
    NodeState::Active,
    NodeState::Suspect,
    NodeState::Down,
    NodeState::Unreachable,
    NodeState::Draining,
];

/// What the node's member knows.
#[derive(Debug, Default)]
pub(crate) struct GossipMetrics {
    pub(crate) conditions: Vec<ConditionView>,
    pub(crate) health: Health,
    pub(crate) stats: GossipStats,
    pub(crate) feature_level: u8,
    /// By the id of the other node.
    pub(crate) round_trips: Vec<(String, Duration)>,
    /// In percent, by the id of the other node.
    pub(crate) packet_losses: Vec<(String, u8)>,
    /// `None`: the node is stopping.
    pub(crate) cluster: Option<ClusterMetrics>,
}

impl GossipMetrics {
    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> Encoded {
        if let Some(cluster) = &self.cluster {
            cluster.encode(encoder)?;
        }
        let help = "Time of the latest probe to another node and back, by `peer`";
        let (name, unit) = ("ringfort_peer_round_trip", Some(&Unit::Seconds));
        let mut trips = encoder.encode_descriptor(name, help, unit, MetricType::Gauge)?;
        for (peer, time) in &self.round_trips {
            ConstGauge::new(time.as_secs_f64())
                .encode(trips.encode_family(&[("peer", peer.as_str())])?)?;
        }
        let help = "Share of the packets to another node that were lost in the last 30 s, rounded down to 0.01, by `peer`";
        let name = "ringfort_peer_packet_loss_ratio";
        let mut losses = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (peer, percent) in &self.packet_losses {
            ConstGauge::new(f64::from(*percent) / 100.0)
                .encode(losses.encode_family(&[("peer", peer.as_str())])?)?;
        }
        let help = "The feature level of the cluster. Versions that lack it cannot return";
        gauge(encoder, "ringfort_cluster_feature_level", help, self.feature_level.into())?;
        let help = "Members of the cluster, by their state as this node sees it";
        let mut nodes =
            encoder.encode_descriptor("ringfort_cluster_nodes", help, None, MetricType::Gauge)?;
        for state in STATES {
            let count = self.conditions.iter().filter(|node| node.state == state).count();
            ConstGauge::new(count as u64)
                .encode(nodes.encode_family(&[("state", state.as_str())])?)?;
        }
        let help = "1 while this node is slow and gives its leaderships away, by the cause";
        let mut slow =
            encoder.encode_descriptor("ringfort_node_slow", help, None, MetricType::Gauge)?;
        for (cause, is_slow) in [
            ("disk", self.health.has_slow_disk),
            ("processor", self.health.has_slow_processor),
            ("network", self.health.has_slow_network),
        ] {
            ConstGauge::new(u64::from(is_slow)).encode(slow.encode_family(&[("cause", cause)])?)?;
        }
        stuck(encoder, self.health.is_stuck)?;
        let help = "1 if files of this node's data directory were deleted or moved, otherwise 0";
        gauge(encoder, "ringfort_node_lost_files", help, self.health.has_lost_files.into())?;
        let help = "Direct links of this node that are broken or slow, up to 4";
        gauge(
            encoder,
            "ringfort_node_bad_links",
            help,
            self.health.bad_links.iter().flatten().count() as u64,
        )?;
        let help =
            "How far this node's wall clock is ahead of most others, or 0 if it is within 2 s";
        let (name, unit) = ("ringfort_clock_offset", Some(&Unit::Seconds));
        let offset = encoder.encode_descriptor(name, help, unit, MetricType::Gauge)?;
        ConstGauge::new(self.health.clock_offset_ms / 1_000).encode(offset)?;
        let GossipStats { suspicions, failures, statuses_sent } = self.stats;
        for (name, help, value) in [
            ("ringfort_gossip_suspicions", "Times that another node became suspect", suspicions),
            ("ringfort_gossip_failures", "Times that another node was declared down", failures),
            ("ringfort_gossip_messages_sent", "Messages of gossip, probes included", statuses_sent),
        ] {
            counter(encoder, name, help, value)?;
        }
        Ok(())
    }
}

pub(super) fn stuck(encoder: &mut DescriptorEncoder<'_>, is_stuck: bool) -> Encoded {
    let help = "1 while the disk or a worker of this node makes almost no progress";
    gauge(encoder, "ringfort_node_stuck", help, is_stuck.into())
}
