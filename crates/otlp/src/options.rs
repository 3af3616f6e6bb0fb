//! Where traces go, and the files of TLS for the way there.

use std::path::PathBuf;
use std::time::Duration;

use ringfort_types::text_file;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

/// The transports of OTLP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// gRPC, usually on port 4317.
    Grpc,
    /// Protobuf over HTTP, usually on port 4318.
    Http,
}

/// The options of an exporter. The library reads headers and compression from the standard `OTEL_` variables.
#[derive(Clone, Debug)]
pub struct ExportOptions {
    /// The URL of the collector. For HTTP it includes the path.
    pub endpoint: String,
    /// The transport.
    pub protocol: Protocol,
    /// The time for one attempt. No further attempt begins after it.
    pub timeout: Duration,
    /// The CAs of the collector. `None`: those of the system.
    pub ca: Option<PathBuf>,
    /// The certificate that the collector gets to see.
    pub cert: Option<PathBuf>,
    /// Its private key.
    pub key: Option<PathBuf>,
    /// `service.name`.
    pub service: String,
    /// `service.version`.
    pub version: String,
    /// `service.instance.id`. `None`: the id of the node.
    pub instance: Option<String>,
}

/// Why traces cannot be exported as the options say.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub struct OptionError {
    /// The setting to blame.
    pub setting: &'static str,
    reason: String,
}

impl OptionError {
    pub(crate) fn new(setting: &'static str, reason: impl std::fmt::Display) -> Self {
        Self { setting, reason: reason.to_string() }
    }
}

/// The content of the files of TLS, in PEM.
pub(crate) struct Files {
    pub(crate) ca: Option<Vec<u8>>,
    pub(crate) identity: Option<(Vec<u8>, Vec<u8>)>,
}

/// The URL of a collector for messages. Some services have a token in the path, so only the standard path is shown.
#[must_use]
pub fn shown_endpoint(url: &str) -> String {
    let host = url.find("://").map_or(0, |at| at + 3);
    match url[host..].split_once('/') {
        None | Some((_, "" | "v1/traces")) => url.to_owned(),
        Some((authority, _)) => format!("{}{authority}/…", &url[..host]),
    }
}

impl ExportOptions {
    /// Checks the files. It does not connect.
    ///
    /// # Errors
    /// A file cannot be read, or lacks what it should contain.
    pub fn check(&self) -> Result<(), OptionError> {
        self.files().map(drop)
    }

    pub(crate) fn is_tls(&self) -> bool {
        self.endpoint.starts_with("https:")
    }

    pub(crate) fn files(&self) -> Result<Files, OptionError> {
        let certificate = |setting, path| read::<CertificateDer<'_>>(setting, path, "certificate");
        let ca = self.ca.as_ref().map(|path| certificate("tracing.ca", path)).transpose()?;
        let identity = match (&self.cert, &self.key) {
            (None, None) => None,
            (Some(_), None) => {
                return Err(OptionError::new("tracing.cert", "needs tracing.key too"));
            }
            (None, Some(_)) => {
                return Err(OptionError::new("tracing.key", "needs tracing.cert too"));
            }
            (Some(cert), Some(key)) => Some((
                certificate("tracing.cert", cert)?,
                read::<PrivateKeyDer<'_>>("tracing.key", key, "private key")?,
            )),
        };
        // The HTTP client would panic.
        if let Some((cert, key)) = &identity {
            let unfit = |why: &dyn std::fmt::Display| {
                OptionError::new("tracing.key", format_args!("does not fit tracing.cert: {why}"))
            };
            let chain = CertificateDer::pem_slice_iter(cert).flatten().collect();
            let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| unfit(&error))?;
            CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider())
                .map_err(|error| unfit(&error))?;
        }
        Ok(Files { ca, identity })
    }
}

fn read<T: PemObject>(
    setting: &'static str,
    path: &PathBuf,
    what: &str,
) -> Result<Vec<u8>, OptionError> {
    let unusable = |why: &dyn std::fmt::Display| {
        OptionError::new(setting, format_args!("{} {why}", path.display()))
    };
    let bytes =
        std::fs::read(path).map_err(|error| unusable(&format_args!("cannot be read: {error}")))?;
    let text = text_file::decode(&bytes).map_err(|error| unusable(&error.cause))?;
    T::from_pem_slice(text.as_bytes())
        .map_err(|_| unusable(&format_args!("contains no {what} in PEM")))?;
    Ok(text.into_owned().into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_standard_path_is_shown() {
        for url in ["http://a:4317", "http://a/", "https://a/v1/traces", "off"] {
            assert_eq!(shown_endpoint(url), url);
        }
        assert_eq!(shown_endpoint("https://a:1/token/v1/traces"), "https://a:1/…");
    }
}
