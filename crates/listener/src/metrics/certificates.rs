//! Metrics of the certificates and revocation lists in use.

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use ringfort_tls::Expiry;
use rustls::pki_types::UnixTime;

use super::encoding::{Encoded, gauge};
use crate::certificates::Certificates;

/// The figures at one time.
#[derive(Debug, Default)]
pub(super) struct CertificateMetrics {
    expiries: Vec<Expiry>,
    warnings: usize,
}

impl CertificateMetrics {
    /// Reads the figures.
    pub(super) fn of(certificates: &Certificates) -> Self {
        Self { expiries: certificates.findings().expiries, warnings: certificates.warnings().len() }
    }

    /// Writes the end of each file, and the number of warnings.
    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> Encoded {
        let name = "ringfort_certificate_expiry_days";
        let help = "Days until the first certificate or revocation list of a setting expires; negative after that";
        self.by_setting(encoder, name, help, |one| {
            ConstGauge::new(one.days_left(UnixTime::now()))
        })?;
        let name = "ringfort_certificate_expiry_timestamp_seconds";
        let help =
            "Unix time at which the first certificate or revocation list of a setting expires";
        self.by_setting(encoder, name, help, |one| ConstGauge::new(one.unix_seconds()))?;
        let help =
            "Present warnings about certificates and revocation lists; the log has their texts";
        gauge(encoder, "ringfort_certificate_warnings", help, self.warnings as u64)
    }

    fn by_setting<M: EncodeMetric>(
        &self,
        encoder: &mut DescriptorEncoder<'_>,
        name: &str,
        help: &str,
        value: fn(&Expiry) -> M,
    ) -> Encoded {
        let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for expiry in &self.expiries {
            value(expiry).encode(metric.encode_family(&[("setting", expiry.setting)])?)?;
        }
        Ok(())
    }
}
