//! Metrics of authentication and of certificates, which nodes and routers have alike.

use prometheus_client::encoding::DescriptorEncoder;
use ringfort_auth::{Authenticator, ProviderStatus};

use super::auth;
use super::certificates::CertificateMetrics;
use super::encoding::Encoded;
use crate::certificates::Certificates;

/// The figures at one time.
#[derive(Debug, Default)]
pub struct CredentialMetrics {
    certificates: CertificateMetrics,
    provider: ProviderStatus,
}

impl CredentialMetrics {
    /// Reads the figures.
    pub fn of(certificates: &Certificates, authenticator: &Authenticator) -> Self {
        Self {
            certificates: CertificateMetrics::of(certificates),
            provider: authenticator.provider_status(),
        }
    }

    /// Writes them.
    pub fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> Encoded {
        auth::encode(&self.provider, encoder)?;
        self.certificates.encode(encoder)
    }
}
