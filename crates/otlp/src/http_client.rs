//! The HTTP client of the library's exporter. It blocks, which is harmless on the exporter's own thread.

use std::sync::{Arc, Mutex, PoisonError};

use opentelemetry_http::{Bytes, HttpError, Request, Response};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use ureq::tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig};

use crate::options::{ExportOptions, Files, OptionError};

/// The answer of a collector is a few bytes.
const ANSWER_BYTES_MAX: u64 = 1 << 20;

/// Clones share the connection and the last error.
#[derive(Clone, Debug)]
pub(crate) struct HttpClient {
    agent: ureq::Agent,
    /// The library reports only "network error".
    last_error: Arc<Mutex<Option<String>>>,
}

impl HttpClient {
    pub(crate) fn new(options: &ExportOptions, files: &Files) -> Result<Self, OptionError> {
        let owned = |der: CertificateDer<'_>| Certificate::from_der(&der).to_owned();
        let chain =
            |pem| CertificateDer::pem_slice_iter(pem).flatten().map(owned).collect::<Vec<_>>();
        let roots = match &files.ca {
            Some(ca) => chain(ca),
            None if options.is_tls() => {
                rustls_native_certs::load_native_certs().certs.into_iter().map(owned).collect()
            }
            None => Vec::new(),
        };
        let identity = files.identity.as_ref().map(|(cert, key)| {
            let key = PrivateKey::from_pem(key)
                .map_err(|error| OptionError::new("tracing.key", error))?;
            Ok(ClientCert::new_with_certs(&chain(cert), key))
        });
        let tls = TlsConfig::builder()
            .root_certs(RootCerts::new_with_certs(&roots))
            .client_cert(identity.transpose()?)
            .unversioned_rustls_crypto_provider(Arc::new(
                rustls::crypto::aws_lc_rs::default_provider(),
            ));
        let config = ureq::Agent::config_builder()
            .tls_config(tls.build())
            .timeout_global(Some(options.timeout))
            .max_redirects(0)
            .proxy(None)
            .http_status_as_error(false);
        Ok(Self { agent: config.build().new_agent(), last_error: Arc::default() })
    }

    /// Why the last attempt got no answer, if it got none.
    pub(crate) fn last_error(&self) -> Option<String> {
        self.last_error.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, ureq::Error> {
        let (head, mut body) = self.agent.run(request.map(Vec::from))?.into_parts();
        let body = body.with_config().limit(ANSWER_BYTES_MAX).read_to_vec()?;
        Ok(Response::from_parts(head, body.into()))
    }
}

#[async_trait::async_trait]
impl opentelemetry_http::HttpClient for HttpClient {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let result = self.send(request);
        *self.last_error.lock().unwrap_or_else(PoisonError::into_inner) =
            result.as_ref().err().map(ToString::to_string);
        Ok(result?)
    }
}
