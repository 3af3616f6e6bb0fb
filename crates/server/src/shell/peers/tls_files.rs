//! The files of TLS between nodes, and the settings that name them.

use std::path::PathBuf;

pub(super) const CA: &str = "security.peer_ca";
pub(super) const CERT: &str = "security.peer_cert";
pub(super) const CRL: &str = "security.peer_crl";
pub(super) const KEY: &str = "security.peer_key";

/// The files of TLS between nodes.
#[derive(Clone, Debug)]
pub struct PeerTlsFiles {
    /// The certificates of the CAs that sign those of nodes.
    pub ca: PathBuf,
    /// This node's certificate, followed by the intermediate ones.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// Revocation lists for those CAs.
    pub crl: Option<PathBuf>,
}
