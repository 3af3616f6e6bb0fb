//! Mutual TLS between nodes: every node proves with its certificate, under one CA, which node it is.
//!
//! A certificate belongs to a node whose id is one of its subject alternative names: as a DNS name that is exactly the node
//! id, or as the URI `ringfort://node/<node id>`, which also takes ids that are no DNS names (`db_1`). Wildcards name
//! no node, and neither does the common name. Addresses do not count: a node may move. If the certificate has an extended
//! key usage, it needs both `serverAuth` and `clientAuth`: a node dials and is dialled.
//!
//! A certificate that other nodes would refuse is refused here first: when the configuration is checked, at the start, and when
//! the files are read again. The one before it then stays in use.
//!
//! TLS 1.3 only. No session is resumed, so that every connection is checked with the certificates of now.
//!
//! An open connection ends when a reload revokes the other side's certificate. It outlives the expiry of that certificate and the
//! removal of its CA: connections keep the certificates that they began with, so ending them would fail requests in every rotation.

use std::sync::Arc;

use ringfort_tls::files::{read_certificates, read_key};
use ringfort_tls::{
    Expiry, FileSetting, Findings, Reloadable, Trust, Validity, alternative_names, router_name,
};
use ringfort_types::NodeId;
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, ServerConfig, SignatureScheme,
};

use super::tls_error::TlsError;
use super::tls_files::{CA, CERT, CRL, KEY, PeerTlsFiles};

impl PeerTlsFiles {
    /// Reads them as a start does. Without the id of a node, their names are not looked at.
    ///
    /// # Errors
    /// A node could not start with them.
    pub fn check(&self, node_id: Option<&NodeId>) -> Result<Findings, TlsError> {
        read(self, node_id, UnixTime::now()).map(|configs| configs.findings)
    }
}

/// What a node speaks TLS with. Shared by all threads.
#[derive(Debug)]
pub(crate) struct PeerTls {
    pub(crate) files: Arc<Reloadable<Configs, TlsError>>,
}

/// The result of one reading of the files.
pub(crate) struct Configs {
    pub(super) client: Arc<ClientConfig>,
    pub(super) server: Arc<ServerConfig>,
    verifier: Arc<ByChain>,
    pub(crate) findings: Findings,
}

impl PeerTls {
    /// Reads the certificates of this node.
    ///
    /// # Errors
    /// A file cannot be read, key and certificate do not fit, or other nodes would refuse the certificate.
    pub(crate) fn load(files: PeerTlsFiles, node_id: NodeId) -> Result<Self, TlsError> {
        Self::load_with_clock(files, node_id, UnixTime::now)
    }

    /// Reads them as [`Self::load`] does, at the time of this clock.
    pub(super) fn load_with_clock(
        files: PeerTlsFiles,
        node_id: NodeId,
        now: fn() -> UnixTime,
    ) -> Result<Self, TlsError> {
        let all = [(CA, &files.ca), (CERT, &files.cert), (KEY, &files.key)];
        let all = all.into_iter().chain(files.crl.iter().map(|crl| (CRL, crl)));
        let all = all.map(|(setting, path)| FileSetting::new(setting, path)).collect();
        let files = Reloadable::new(all, move || read(&files, Some(&node_id), now()))?;
        Ok(Self { files: Arc::new(files) })
    }

    pub(super) fn configs(&self) -> Arc<Configs> {
        self.files.current()
    }

    /// Waits until the files revoke one of these chains, which are valid now.
    pub(super) async fn revoked(&self, chains: &[Vec<CertificateDer<'_>>]) {
        // At a later time, an expiry would hide the revocation.
        let connected = UnixTime::now();
        let mut configs = self.files.subscribe();
        // They may have changed during the handshake.
        configs.mark_changed();
        while configs.changed().await.is_ok() {
            for (own, between) in chains.iter().filter_map(|chain| chain.split_first()) {
                let verified = self.configs().verifier.verify(own, between, connected);
                if verified == Err(CertificateError::Revoked.into()) {
                    return;
                }
            }
        }
        std::future::pending::<()>().await;
    }
}

/// The certificate that the other side has proved to own.
#[derive(Clone, Debug)]
pub(crate) struct PeerCertificate(CertificateDer<'static>);

impl PeerCertificate {
    /// The first of a chain, as TLS gives it.
    pub(super) fn of(chain: Option<&[CertificateDer<'static>]>) -> Option<Self> {
        chain?.first().cloned().map(Self)
    }

    /// Its names, for a message.
    pub(super) fn shown(&self) -> String {
        alternative_names(&self.0)
    }

    /// Whether it belongs to this node.
    #[must_use]
    pub(crate) fn names(&self, node_id: &NodeId) -> bool {
        let Ok(certificate) = webpki::EndEntityCert::try_from(&self.0) else {
            return false;
        };
        // A router may run on the machine of a node, and have its host name.
        if router_name(&self.0).is_some() {
            return false;
        }
        let uri = format!("ringfort://node/{node_id}");
        certificate.valid_dns_names().any(|name| name == node_id.as_str())
            || certificate.valid_uri_names().any(|name| name == uri)
    }
}

fn read(
    files: &PeerTlsFiles,
    node_id: Option<&NodeId>,
    now: UnixTime,
) -> Result<Configs, TlsError> {
    let crl = files.crl.as_ref().map(|crl| FileSetting::new(CRL, crl));
    let trust = Trust::required(&FileSetting::new(CA, &files.ca), crl.as_ref())?;
    let chain = FileSetting::new(CERT, &files.cert).read(read_certificates)?;
    let key = FileSetting::new(KEY, &files.key).read(read_key)?;
    if let (Some(node_id), Some(own)) = (node_id, PeerCertificate::of(Some(&chain)))
        && !own.names(node_id)
    {
        let (path, node_id) = (files.cert.clone(), node_id.clone());
        return Err(TlsError::Name { path, node_id, found: own.shown() });
    }
    let authorities = FileSetting::new(CA, &files.ca).read(read_certificates)?;
    let validity = Validity::for_nodes(&chain, &authorities);
    let mut configs =
        configure(trust, chain, key, now).map_err(|error| TlsError::of(files, &error))?;
    configs.findings.validity = validity;
    Ok(configs)
}

/// Fails if key and chain do not fit, or if another node would refuse the chain at this time: as the node that it dials, or as
/// the one that dials it.
fn configure(
    trust: Trust,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    now: UnixTime,
) -> Result<Configs, Error> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let versions = [&rustls::version::TLS13];
    let (mut findings, trust) = (trust.findings.clone(), Arc::new(trust));
    findings.expiries.extend(Expiry::of(CERT, &chain));
    let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&versions)?
        .with_client_cert_verifier(trust.clone())
        .with_single_cert(chain.clone(), key.clone_key())?;
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    let verifier = Arc::new(ByChain { trust, provider: Arc::clone(&provider) });
    let (own, between) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
    verifier.verify_as_server(own, between, now)?;
    findings.warnings.extend(verifier.trust.check_own(CERT, &chain, now)?);
    let mut client = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&versions)?
        .dangerous()
        .with_custom_certificate_verifier(verifier.clone())
        .with_client_auth_cert(chain, key)?;
    client.resumption = Resumption::disabled();
    client.enable_sni = false;
    Ok(Configs { client: Arc::new(client), server: Arc::new(server), verifier, findings })
}

/// Checks that the CA signed the certificate of the node that was dialled, and that it is valid now. Which node it names is
/// checked by the dialer: a node id is not a host name, and the expected one is not always known.
#[derive(Debug)]
struct ByChain {
    trust: Arc<Trust>,
    provider: Arc<CryptoProvider>,
}

impl ByChain {
    fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        self.verify_as_server(end_entity, intermediates, now)?;
        // A node's certificate is also that of a client, and this check includes revocation.
        self.trust.verify_client_cert(end_entity, intermediates, now).map(drop)
    }

    fn verify_as_server(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(
            &certificate,
            &self.trust.roots,
            intermediates,
            now,
            algorithms,
        )
    }
}

impl ServerCertVerifier for ByChain {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(end_entity, intermediates, now)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        // TLS 1.2 is not spoken.
        Err(Error::InvalidCertificate(CertificateError::BadSignature))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
