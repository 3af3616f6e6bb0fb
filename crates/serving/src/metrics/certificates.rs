//! Metrics of the certificates and revocation lists in use.

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use ringfort_tls::Expiry;
use rustls::pki_types::UnixTime;

use super::encoding::Encoded;

/// Writes the time that each file has left.
pub fn encode(expiries: &[Expiry], encoder: &mut DescriptorEncoder<'_>) -> Encoded {
    let name = "ringfort_certificate_expiry_days";
    let help = "Days until the first certificate or revocation list of a setting expires; negative after that";
    let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for expiry in expiries {
        let labels = [("setting", expiry.setting)];
        ConstGauge::new(expiry.days_left(UnixTime::now()))
            .encode(metric.encode_family(&labels)?)?;
    }
    Ok(())
}
