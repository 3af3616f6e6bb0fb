//! Reads the public keys of an identity provider (RFC 7517) from a file or a URL.

use std::fs::File;
use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ringfort_tls::explain;
use ringfort_types::text_file;
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use crate::jwk::{Key, Unusable};

const BYTES_MAX: u64 = 1 << 20;
/// The most keys that get a warning of their own.
const WARNINGS_MAX: usize = 3;
const FETCH_TIMEOUT: Duration = Duration::from_secs(3);

/// Where the keys are.
#[derive(Clone, Debug)]
pub enum JwksSource {
    /// In a file.
    File(PathBuf),
    /// At a URL. The system's CAs verify its server.
    Url(String),
}

/// The keys of one reading.
#[derive(Default, PartialEq)]
pub(crate) struct KeySet(pub(crate) Vec<Key>);

impl KeySet {
    /// The number of keys that verify one of these algorithms.
    pub(crate) fn usable(&self, algorithms: &[String]) -> usize {
        let algorithms: Vec<_> = algorithms.iter().filter_map(|name| name.parse().ok()).collect();
        self.0
            .iter()
            .filter(|key| algorithms.iter().any(|one| key.verifier(*one).is_some()))
            .count()
    }

    /// The keys that are meant for signatures and verify none. Providers often publish keys for encryption too.
    pub(crate) fn defective(&self) -> impl Iterator<Item = &Key> {
        self.0.iter().filter(|key| matches!(key.unusable(), Some(Unusable::Defective(_))))
    }

    pub(crate) fn warnings(&self, setting: &str, algorithms: &[String]) -> Vec<String> {
        let defective = self.defective().take(WARNINGS_MAX).filter_map(Key::problem);
        let mut warnings: Vec<_> = defective
            .map(|problem| {
                format!(
                    "{setting}: {problem}. Its tokens are refused: have the provider replace it"
                )
            })
            .collect();
        if self.usable(algorithms) == 0 {
            warnings.push(format!(
                "{setting}: no key of the identity provider can verify an algorithm of security.jwt_algorithms, so all its tokens \
                 are refused: compare the members alg, use and key_ops of its keys with that setting"
            ));
        }
        warnings
    }
}

impl JwksSource {
    /// Checks that the keys can be read, and returns the warnings about them. Blocks.
    ///
    /// # Errors
    /// The cause, for the operator.
    pub fn check(&self, algorithms: &[String]) -> Result<Vec<String>, String> {
        Ok(self.read()?.warnings(self.setting(), algorithms))
    }

    pub(crate) fn setting(&self) -> &'static str {
        match self {
            Self::File(_) => "security.jwks_file",
            Self::Url(_) => "security.jwks_url",
        }
    }

    pub(crate) fn read(&self) -> Result<KeySet, String> {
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

fn fetch(url: &str) -> Result<KeySet, String> {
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
    let response = config.build().new_agent().get(url).call();
    let response = response.map_err(|error| match error {
        ureq::Error::Io(error) => unreadable(explain::connection(&error)),
        ureq::Error::Rustls(error) => unreadable(explain::error(&error)),
        other => unreadable(other),
    })?;
    match response.status().as_u16() {
        200 => parse(response.into_body().into_reader()),
        status @ 300..400 => Err(format!("is a redirect ({status}), which is not followed")),
        status => Err(format!("has the status {status}")),
    }
}

fn parse(source: impl Read) -> Result<KeySet, String> {
    #[derive(serde::Deserialize)]
    struct Set {
        keys: Vec<serde_json::Value>,
    }

    let mut bytes = Vec::new();
    if source.take(BYTES_MAX + 1).read_to_end(&mut bytes).map_err(unreadable)? as u64 > BYTES_MAX {
        return Err("is larger than 1 MiB".into());
    }
    let text = text_file::decode(&bytes).map_err(|error| error.cause)?;
    let Set { keys } = serde_json::from_str(&text)
        .map_err(|error| format!("is not a JWKS, {{\"keys\":[…]}}: see line {}", error.line()))?;
    // Such a document is probably not the provider's, so the known keys stay.
    let is_public = |key: &serde_json::Value| {
        matches!(key["kty"].as_str(), Some("RSA" | "EC" | "OKP"))
            && key["use"].as_str().is_none_or(|usage| usage == "sig")
    };
    if !keys.is_empty() && !keys.iter().any(is_public) {
        return Err("has no public RSA, EC or OKP key for signatures".into());
    }
    Ok(KeySet(keys.iter().map(Key::parse).collect()))
}

fn unreadable(error: impl std::fmt::Display) -> String {
    format!("cannot be read: {error}")
}
