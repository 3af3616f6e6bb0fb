//! Writes metrics as text.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use ringfort_api::{BuildInfo, MetricsFormat};

use super::text;

/// The result of writing a metric.
pub type Encoded = Result<(), std::fmt::Error>;

/// All metrics of a collector, as text.
pub fn write(collector: impl Collector, format: MetricsFormat) -> String {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(collector));
    let mut open_metrics = String::new();
    match prometheus_client::encoding::text::encode(&mut open_metrics, &registry) {
        Ok(()) => match format {
            MetricsFormat::Prometheus => text::prometheus(&open_metrics),
            MetricsFormat::OpenMetrics => open_metrics,
        },
        // Writing to a string fails only if a name in this code is malformed.
        Err(error) => {
            tracing::error!("the metrics cannot be written: {error}");
            String::new()
        }
    }
}

/// Writes a counter without labels.
pub fn counter(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, value: u64) -> Encoded {
    ConstCounter::new(value).encode(encoder.encode_descriptor(
        name,
        help,
        None,
        MetricType::Counter,
    )?)
}

/// Writes a gauge without labels.
pub fn gauge(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, value: u64) -> Encoded {
    ConstGauge::new(value).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)
}

/// Writes a gauge without labels, unless its value is unknown.
pub fn known_gauge(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    value: Option<u64>,
) -> Encoded {
    value.map_or(Ok(()), |value| gauge(encoder, name, help, value))
}

/// Writes the version of the executable.
pub fn build_info(encoder: &mut DescriptorEncoder<'_>, build: &BuildInfo) -> Encoded {
    let help = "1, with the version and the revision of the executable";
    let mut metric =
        encoder.encode_descriptor("ringfort_build_info", help, None, MetricType::Gauge)?;
    let labels = [("version", &*build.version), ("revision", &*build.revision)];
    ConstGauge::new(1_u64).encode(metric.encode_family(&labels)?)
}
