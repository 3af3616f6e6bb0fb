//! Quotas and caches. The gauges describe the whole cluster, and the counters describe this node.

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType::{self, Counter, Gauge};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use ringfort_listener::metrics::encoding::Encoded;
use ringfort_request::quota::QuotaStatus;

type Of = fn(&QuotaStatus) -> Option<u64>;

const METRICS: [(&str, MetricType, &str, Of); 6] = [
    (
        "ringfort_quota_used_bytes",
        Gauge,
        "Bytes that count against a `quota` in the whole cluster; absent while the node lacks recent figures of a shard",
        |of| of.is_exact().then_some(of.used_bytes),
    ),
    ("ringfort_quota_limit_bytes", Gauge, "The limit of a `quota`, if it has one", |of| {
        of.quota.enforced_limit()
    }),
    (
        "ringfort_quota_evicts",
        Gauge,
        "1 if a `quota` is a cache that is not paused, and otherwise 0",
        |of| Some(of.quota.evicts().into()),
    ),
    (
        "ringfort_quota_blocked",
        Gauge,
        "1 if a `quota` is a cache that is full of data that it cannot evict, and otherwise 0",
        |of| (of.is_exact() || of.blocked_by.is_some()).then_some(of.blocked_by.is_some().into()),
    ),
    (
        "ringfort_quota_refused",
        Counter,
        "Writes that this node has refused because of a `quota`",
        |of| Some(of.refused),
    ),
    (
        "ringfort_quota_evicted_keys",
        Counter,
        "Keys that this node has evicted from a cache as a leader, by `quota`",
        |of| Some(of.evicted_keys),
    ),
];

pub(super) fn encode(quotas: &[QuotaStatus], encoder: &mut DescriptorEncoder<'_>) -> Encoded {
    for (name, kind, help, of) in METRICS {
        let mut metric = encoder.encode_descriptor(name, help, None, kind)?;
        for status in quotas {
            let Some(value) = of(status) else { continue };
            let labels = [("quota", status.quota.name.as_str())];
            match kind {
                Counter => ConstCounter::new(value).encode(metric.encode_family(&labels)?)?,
                _ => ConstGauge::new(value).encode(metric.encode_family(&labels)?)?,
            }
        }
    }
    Ok(())
}
