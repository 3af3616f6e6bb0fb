//! Certificates and TLS listeners. The crate knows nothing about nodes or requests.
//!
//! ```text
//!   files ─► Reloadable ─► ListenerTls ─► Acceptor (one for each thread) ─► stream, ClientCertificate
//!             ▲ poll, reload     └───────────── trust of now ─────────────────────────────┘
//! ```
//!
//! Invariants:
//! - Certificate, key, CAs, revocation lists, ticket keys and session cache are replaced together, or not at all.
//! - A client's certificate names a user only while the present CAs and lists accept it, however old its connection is.
//! - Every entry of a revocation list counts, also against a CA of the CA file. A list that matches no CA causes a warning.
//! - Only the peer CA makes a router, and only a CA of clients makes a user. No certificate is both.
//! - Handshakes are bounded in time and number. A new one never waits for an old one.
//! - No error contains a part of a key.
//!
//! Left out on purpose: OCSP, fetching revocation lists, early data, and several certificates chosen by SNI.

mod acceptor;
mod authorities;
mod client_certificate;
mod expiry;
pub mod explain;
pub mod files;
mod findings;
mod ids;
mod listener;
mod lists;
mod names;
mod places;
mod reload;
mod revocation;
mod routers;
mod servers;
mod setting;
mod trust;
mod validity;

pub use acceptor::{Accepted, Acceptor, HandshakeError, HandshakeLimits};
pub use authorities::Authorities;
pub use client_certificate::ClientCertificate;
pub use expiry::Expiry;
pub use findings::Findings;
pub use ids::CertificateId;
pub use listener::{ClientCertificates, ListenerFiles, ListenerTls};
pub use names::{alternative_names, router_name};
pub use reload::Reloadable;
pub use routers::{RouterTrust, load_router_trust};
pub use servers::ServerTrust;
pub use setting::{FileSetting, SettingError};
pub use trust::Trust;
pub use validity::{Lapse, Validity};
