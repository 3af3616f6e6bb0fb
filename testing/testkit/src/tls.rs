//! The client's side of TLS, with blocking sockets.

use std::io;
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion,
};

use crate::certificates::CertificateFiles;

/// A connection after its handshake.
pub type TlsStream = StreamOwned<ClientConnection, TcpStream>;

/// What a client trusts and presents. Clones share their sessions, and resume them.
#[derive(Clone, Debug)]
pub struct ClientTls(Arc<ClientConfig>);

impl ClientTls {
    /// Trusts the CAs that this file contains now, and presents the certificate if one is given.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn new(ca: &Path, own: Option<&CertificateFiles>) -> Result<Self> {
        Self::with_versions(ca, own, rustls::ALL_VERSIONS)
    }

    /// The same with only these versions of TLS.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn with_versions(
        ca: &Path,
        own: Option<&CertificateFiles>,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        for root in CertificateDer::pem_file_iter(ca)? {
            roots.add(root?)?;
        }
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)?
            .with_root_certificates(roots);
        let Some(own) = own else { return Ok(Self(Arc::new(builder.with_no_client_auth()))) };
        let chain = CertificateDer::pem_file_iter(&own.cert)?.collect::<Result<_, _>>()?;
        let key = PrivateKeyDer::from_pem_file(&own.key)?;
        Ok(Self(Arc::new(builder.with_client_auth_cert(chain, key)?)))
    }

    /// Offers a protocol by ALPN.
    #[must_use]
    pub fn with_protocol(mut self, protocol: &str) -> Self {
        Arc::make_mut(&mut self.0).alpn_protocols.push(protocol.into());
        self
    }

    /// Performs the handshake with a server whose certificate names 127.0.0.1.
    ///
    /// # Errors
    /// The handshake fails. With TLS 1.3, a refusal of the client's certificate shows only at the first read.
    pub fn handshake(&self, mut socket: TcpStream) -> io::Result<TlsStream> {
        let mut connection = ClientConnection::new(Arc::clone(&self.0), Ipv4Addr::LOCALHOST.into())
            .map_err(io::Error::other)?;
        while connection.is_handshaking() {
            connection.complete_io(&mut socket)?;
        }
        Ok(StreamOwned::new(connection, socket))
    }
}
