//! Why a node cannot use its certificates, and what to do about it.

use std::path::PathBuf;

use ringfort_tls::{SettingError, explain};
use ringfort_types::NodeId;
use rustls::{CertificateError, Error, ExtendedKeyPurpose};

use super::tls_files::{CERT, PeerTlsFiles};

/// Why certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read, or holds no such thing.
    #[error(transparent)]
    File(#[from] SettingError),
    /// Other nodes would refuse the certificate, or it does not fit its key.
    #[error("the certificate {} cannot be used: {why}", path.display())]
    Certificate {
        /// The certificate's file.
        path: PathBuf,
        /// Why, and what to do.
        why: String,
    },
    /// Other nodes would refuse this node.
    #[error(
        "the certificate {} does not name this node: it needs the subject alternative name DNS:{node_id} or \
         URI:ringfort://node/{node_id}, and has {found}; the common name does not count",
        path.display()
    )]
    Name {
        /// The certificate's file.
        path: PathBuf,
        node_id: NodeId,
        /// The names that the certificate has.
        found: String,
    },
}

impl TlsError {
    /// The setting that names the file to blame.
    #[must_use]
    pub fn setting(&self) -> &'static str {
        match self {
            Self::File(error) => error.setting,
            Self::Certificate { .. } | Self::Name { .. } => CERT,
        }
    }

    /// The error of a certificate that TLS does not take.
    pub(super) fn of(files: &PeerTlsFiles, error: &Error) -> Self {
        Self::Certificate { path: files.cert.clone(), why: explain(files, error) }
    }
}

fn explain(files: &PeerTlsFiles, error: &Error) -> String {
    let (ca, key) = (files.ca.display(), files.key.display());
    match error {
        Error::InconsistentKeys(_) => {
            format!("the private key {key} belongs to another certificate: set the key of this one")
        }
        Error::InvalidCertificate(CertificateError::ExpiredContext { time, not_after }) => {
            let ago = span(time.as_secs().saturating_sub(not_after.as_secs()));
            format!("it expired {ago} ago: have a new one signed")
        }
        Error::InvalidCertificate(CertificateError::NotValidYetContext { time, not_before }) => {
            let left = span(not_before.as_secs().saturating_sub(time.as_secs()));
            format!(
                "it becomes valid in {left} by this machine's clock: correct the clock, or wait"
            )
        }
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => format!(
            "no CA in {ca} signed it: have one of those sign it, or add its CA to that file. Intermediate certificates belong \
             into the file of this one, behind it"
        ),
        Error::InvalidCertificate(CertificateError::InvalidPurposeContext { required, .. }) => {
            let missing = match required {
                ExtendedKeyPurpose::ClientAuth => "client",
                _ => "server",
            };
            format!(
                "it does not allow {missing} authentication, and a node is both client and server to others: have it signed \
                 with extendedKeyUsage = serverAuth, clientAuth"
            )
        }
        Error::InvalidCertificate(why) if explain::is_authority(why) => {
            "it is the certificate of a CA: have that CA sign one for this node".to_owned()
        }
        Error::InvalidCertificate(CertificateError::Revoked) => {
            "security.peer_crl revokes it: have a new one signed".to_owned()
        }
        other => explain::error(other),
    }
}

/// A time in the largest unit of which there are two.
fn span(seconds: u64) -> String {
    for (unit, length) in [("days", 86_400), ("hours", 3600), ("minutes", 60)] {
        if seconds >= 2 * length {
            return format!("{} {unit}", seconds / length);
        }
    }
    format!("{seconds} seconds")
}
