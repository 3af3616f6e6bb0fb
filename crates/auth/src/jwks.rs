//! Reads the public keys of an identity provider (RFC 7517) from a file or a URL.

use std::fs::File;
use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use jsonwebtoken::jwk::{AlgorithmParameters, Jwk, PublicKeyUse};
use ringfort_types::text_file;
use ureq::tls::{Certificate, RootCerts, TlsConfig};

const BYTES_MAX: u64 = 1 << 20;
const FETCH_TIMEOUT: Duration = Duration::from_secs(3);

/// Where the keys are.
#[derive(Clone, Debug)]
pub enum JwksSource {
    /// In a file.
    File(PathBuf),
    /// At a URL. The system's CAs verify its server.
    Url(String),
}

impl JwksSource {
    /// Checks that the keys can be read. Blocks.
    ///
    /// # Errors
    /// The cause, for the operator.
    pub fn check(&self) -> Result<(), String> {
        self.read().map(drop)
    }

    pub(crate) fn read(&self) -> Result<Vec<Jwk>, String> {
        match self {
            Self::File(path) => {
                let file = File::open(path).map_err(unreadable);
                file.and_then(parse).map_err(|why| format!("{} {why}", path.display()))
            }
            // The query of a URL may have a secret.
            Self::Url(url) => fetch(url).map_err(|why| format!("the answer of the URL {why}")),
        }
    }
}

fn fetch(url: &str) -> Result<Vec<Jwk>, String> {
    // Unreadable CAs show as an unknown issuer below.
    let roots = rustls_native_certs::load_native_certs().certs;
    let roots: Vec<_> = roots.iter().map(|root| Certificate::from_der(root).to_owned()).collect();
    let tls = TlsConfig::builder()
        .root_certs(RootCerts::new_with_certs(&roots))
        .unversioned_rustls_crypto_provider(
            Arc::new(rustls::crypto::aws_lc_rs::default_provider()),
        );
    let config = ureq::Agent::config_builder()
        .tls_config(tls.build())
        .timeout_global(Some(FETCH_TIMEOUT))
        .max_redirects(0)
        .http_status_as_error(false);
    // Plain HTTP is for this machine only.
    let config = if url.starts_with("https:") { config } else { config.proxy(None) };
    let response = config.build().new_agent().get(url).call().map_err(unreadable)?;
    match response.status().as_u16() {
        200 => parse(response.into_body().into_reader()),
        status => Err(format!("has the status {status}")),
    }
}

fn parse(source: impl Read) -> Result<Vec<Jwk>, String> {
    #[derive(serde::Deserialize)]
    struct Set {
        keys: Vec<serde_json::Value>,
    }

    let mut bytes = Vec::new();
    if source.take(BYTES_MAX + 1).read_to_end(&mut bytes).map_err(unreadable)? as u64 > BYTES_MAX {
        return Err("is larger than 1 MiB".into());
    }
    let Set { keys } = serde_json::from_str(&text_file::decode(&bytes)?)
        .map_err(|error| format!("is not a JWKS, {{\"keys\":[…]}}: see line {}", error.line()))?;
    let is_empty = keys.is_empty();
    // Keys of unknown kinds are ignored (RFC 7517, section 5).
    let keys = keys.into_iter().filter_map(|key| serde_json::from_value(key).ok());
    let keys: Vec<_> = keys.filter(is_for_signatures).collect();
    if keys.is_empty() && !is_empty {
        return Err("has no public RSA, EC or OKP key for signatures".into());
    }
    Ok(keys)
}

fn is_for_signatures(key: &Jwk) -> bool {
    use AlgorithmParameters::{EllipticCurve, OctetKeyPair, RSA};
    matches!(key.algorithm, RSA(_) | EllipticCurve(_) | OctetKeyPair(_))
        && matches!(key.common.public_key_use, None | Some(PublicKeyUse::Signature))
}

fn unreadable(error: impl std::fmt::Display) -> String {
    format!("cannot be read: {error}")
}
