//! Metrics of the whole cluster, as this node sees it. They say what `ringfort cluster status` says.

use std::collections::BTreeSet;

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use ringfort_listener::metrics::encoding::{Encoded, gauge};
use ringfort_status::diagnostics::TrafficView;
use ringfort_status::health::{Health, State, copies};
use ringfort_status::{ClusterReport, ShardState, ShardView};

/// What this node knows about the cluster.
#[derive(Debug, Default)]
pub(crate) struct ClusterMetrics {
    pub(crate) report: ClusterReport,
    /// The operations that this node's clients ask for.
    pub(crate) traffic: TrafficView,
    /// A check that keeps this node from being ready.
    pub(crate) not_ready: Option<&'static str>,
    pub(crate) is_restoring: bool,
}

impl ClusterMetrics {
    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> Encoded {
        let report = &self.report;
        ready(encoder, self.not_ready.is_none())?;

        let present = Health::of(report, self.not_ready).state;
        let help =
            "1 for the state of the cluster as this node sees it, and 0 for the other states";
        let states =
            State::ALL.map(|state| ([("state", state.as_str())], (state == present).into()));
        family(encoder, "ringfort_cluster_state", help, states)?;

        let count = |has: &dyn Fn(&ShardView) -> bool| {
            report.shards.iter().filter(|shard| has(shard)).count() as u64
        };
        let help = "Shards of the cluster, by their state as this node sees it";
        let states = [ShardState::Serving, ShardState::NoLeader, ShardState::Closed];
        let states = states
            .each_ref()
            .map(|state| ([("state", state.as_str())], count(&|shard| shard.state == *state)));
        family(encoder, "ringfort_cluster_shards", help, states)?;
        let help =
            "Shards with fewer working copies than the cluster is configured and has nodes for";
        let short = count(&|shard| copies::are_missing(report, shard));
        gauge(encoder, "ringfort_cluster_shards_under_replicated", help, short)?;
        let help = "Warnings that `ringfort cluster status` shows";
        gauge(encoder, "ringfort_cluster_warnings", help, report.warnings.len() as u64)?;

        let help = "1 for each member of the cluster, with its state, zone and version as this node knows them";
        let nodes = report.nodes.iter().map(|node| {
            let labels = [
                ("node", node.id.as_str()),
                ("state", node.state.as_str()),
                ("zone", node.zone.as_str()),
                ("version", node.version.as_str()),
            ];
            (labels, 1)
        });
        family(encoder, "ringfort_cluster_node_info", help, nodes)?;
        let help = "1 for each problem that a member has announced, by `node` and `problem`";
        let problems = report.conditions.iter().flat_map(|node| {
            node.problems
                .iter()
                .map(|problem| ([("node", &*node.node), ("problem", problem.kind.as_str())], 1))
        });
        // A node has one problem for each bad link, but a series must appear only once.
        family(encoder, "ringfort_cluster_node_problem", help, BTreeSet::from_iter(problems))?;
        self.encode_backups(encoder)?;
        self.encode_mirror(encoder)?;
        self.encode_traffic(encoder)
    }

    fn encode_backups(&self, encoder: &mut DescriptorEncoder<'_>) -> Encoded {
        let backups = self.report.backups.clone().unwrap_or_default();
        let good = backups.last_good.as_ref().map_or(0, |good| good.unix_ms);
        let failures = backups
            .run
            .as_ref()
            .filter(|_| backups.active().is_some())
            .map_or(0, |run| run.failures);
        let gauges: [(_, _, u64); 5] = [
            (
                "ringfort_backup_last_good_timestamp_seconds",
                "Unix time of the last good backup of the cluster, or 0",
                good / 1000,
            ),
            (
                "ringfort_backup_overdue",
                "1 if backups are scheduled and the last good backup is too old or unproven, otherwise 0",
                backups.now_unix_ms.is_some_and(|now_ms| backups.is_overdue(now_ms)).into(),
            ),
            (
                "ringfort_backup_failures",
                "Scheduled backups in a row that have failed",
                failures.into(),
            ),
            (
                "ringfort_backup_gap_timestamp_seconds",
                "Unix time at which a continuous backup last lost its position, or 0",
                backups.gap_unix_ms.unwrap_or(0) / 1000,
            ),
            (
                "ringfort_restore_under_way",
                "1 if a restore has closed a range in a replica of this node, otherwise 0",
                self.is_restoring.into(),
            ),
        ];
        gauges.into_iter().try_for_each(|(name, help, value)| gauge(encoder, name, help, value))
    }

    fn encode_mirror(&self, encoder: &mut DescriptorEncoder<'_>) -> Encoded {
        let known = self.report.mirror.as_ref();
        let help =
            "The generation of a cluster that has a part in a mirror, with its `role` and `state`";
        let series = known.map(|of| ([("role", &*of.role), ("state", &*of.state)], of.generation));
        family(encoder, "ringfort_mirror_generation", help, series)?;
        let help = "How far a mirror may be behind its source; 0 for its primary, and absent while the lag is unknown, as during the first copy";
        let name = "ringfort_mirror_lag_seconds";
        let lag_metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        if let Some(lag_ms) =
            known.and_then(|of| of.lag_ms.or((of.state == "serving").then_some(0)))
        {
            let lag = std::time::Duration::from_millis(lag_ms);
            ConstGauge::new(lag.as_secs_f64()).encode(lag_metric)?;
        }
        let help = "1 if the lag may be longer than shown, because the mirror has not measured it since a restart, otherwise 0";
        let is_lower_bound = known.is_some_and(|of| of.lag_is_lower_bound);
        gauge(encoder, "ringfort_mirror_lag_is_lower_bound", help, is_lower_bound.into())?;
        let help = "1 if `ringfort mirror status` shows a problem, otherwise 0";
        gauge(
            encoder,
            "ringfort_mirror_problem",
            help,
            known.is_some_and(|of| of.problem.is_some()).into(),
        )
    }

    fn encode_traffic(&self, encoder: &mut DescriptorEncoder<'_>) -> Encoded {
        let help = "Operations on single keys per second that this node's clients asked for in the last 10 to 20 seconds, estimated from a sample";
        let all = self.traffic.per_second();
        gauge(encoder, "ringfort_key_operations_per_second", help, all)?;
        let busy =
            self.traffic.keys.iter().filter(|key| key.is_busy() && key.per_second >= all / 10);
        let busy: Vec<_> =
            busy.map(|key| (key, format!("{:016x}", key.hash.0), key.shard.to_string())).collect();
        let series = busy.iter().map(|(key, hash, shard)| {
            let leader = self
                .report
                .shards
                .get(key.shard as usize)
                .and_then(|shard| shard.leader.as_deref());
            (
                [("hash", &**hash), ("shard", &**shard), ("leader", leader.unwrap_or_default())],
                key.per_second,
            )
        });
        let help = "Operations per second on each key that gets 50 or more, and a tenth of those of this node's clients; by a hash of the key, its shard and that shard's leader";
        family(encoder, "ringfort_hot_key_operations_per_second", help, series)
    }
}

pub(super) fn ready(encoder: &mut DescriptorEncoder<'_>, is_ready: bool) -> Encoded {
    let help = "1 if this node is ready, as /readyz says, otherwise 0";
    gauge(encoder, "ringfort_node_ready", help, is_ready.into())
}

fn family<'a, const N: usize>(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    series: impl IntoIterator<Item = ([(&'a str, &'a str); N], u64)>,
) -> Encoded {
    let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for (labels, value) in series {
        ConstGauge::new(value).encode(metric.encode_family(&labels)?)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ringfort_api::MetricsFormat;
    use serde_json::json;

    use super::*;
    use crate::metrics::{NodeMetrics, write};

    #[test]
    fn two_bad_links_of_a_node_are_one_series() {
        let problems = ["b", "c"].map(|peer| json!({"kind": "broken_link", "peer": peer}));
        let report =
            serde_json::from_value(json!({"conditions": [{"node": "a", "problems": problems}]}))
                .unwrap();
        let mut all = NodeMetrics::default();
        all.gossip.cluster = Some(ClusterMetrics { report, ..ClusterMetrics::default() });
        assert_eq!(
            write(all, MetricsFormat::OpenMetrics)
                .matches("ringfort_cluster_node_problem{")
                .count(),
            1
        );
    }
}
