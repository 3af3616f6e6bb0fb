//! Metrics of authentication and of certificates, which nodes and routers have alike.

use prometheus_client::encoding::DescriptorEncoder;
use ringfort_auth::{Authenticator, ProviderStatus};

use super::auth;
use super::certificates::CertificateMetrics;
use super::encoding::{Encoded, gauge};
use crate::certificates::Certificates;

/// The figures at one time.
#[derive(Debug, Default)]
pub struct CredentialMetrics {
    certificates: CertificateMetrics,
    provider: ProviderStatus,
    old_passwords: u64,
}

impl CredentialMetrics {
    /// Reads the figures.
    pub fn of(certificates: &Certificates, authenticator: &Authenticator) -> Self {
        let idle = authenticator.old_passwords_idle();
        Self {
            certificates: CertificateMetrics::of(certificates),
            provider: authenticator.provider_status(),
            old_passwords: idle.values().filter(|idle| **idle < 60).count() as u64,
        }
    }

    /// Writes them.
    pub fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> Encoded {
        auth::encode(&self.provider, encoder)?;
        let help = "Users whose old password, or a token of that password, was used here in the last minute";
        gauge(encoder, "ringfort_auth_old_passwords_in_use", help, self.old_passwords)?;
        self.certificates.encode(encoder)
    }
}
