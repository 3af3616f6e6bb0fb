//! Metrics of authentication.

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use ringfort_auth::audit;

use super::encoding::Encoded;

/// Writes the refusals of this process.
pub fn encode(encoder: &mut DescriptorEncoder<'_>) -> Encoded {
    let help = "Requests that were refused for their credentials or permissions";
    let mut metric =
        encoder.encode_descriptor("ringfort_auth_refusals", help, None, MetricType::Counter)?;
    for (code, count) in audit::refusals() {
        ConstCounter::new(count).encode(metric.encode_family(&[("code", code.as_str())])?)?;
    }
    Ok(())
}
