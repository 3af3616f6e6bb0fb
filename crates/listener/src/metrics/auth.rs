//! Metrics of authentication.

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use ringfort_auth::{ProviderStatus, audit};

use super::encoding::{Encoded, gauge};

/// Writes the refusals of this process, and the state of its identity provider.
pub(super) fn encode(provider: &ProviderStatus, encoder: &mut DescriptorEncoder<'_>) -> Encoded {
    let help = "1 if the latest attempt to read the keys of the identity provider failed";
    gauge(encoder, "ringfort_jwks_unreadable", help, provider.is_unreadable.into())?;
    let help = "Keys of the identity provider that can verify tokens";
    gauge(encoder, "ringfort_jwks_usable_keys", help, provider.usable_keys as u64)?;
    let help = "Signing keys of the identity provider that are malformed, weak or unsupported";
    gauge(encoder, "ringfort_jwks_unusable_keys", help, provider.unusable_keys as u64)?;
    let help = "Requests that were refused for their credentials or permissions";
    let mut metric =
        encoder.encode_descriptor("ringfort_auth_refusals", help, None, MetricType::Counter)?;
    for (code, count) in audit::refusals() {
        ConstCounter::new(count).encode(metric.encode_family(&[("code", code.as_str())])?)?;
    }
    Ok(())
}
