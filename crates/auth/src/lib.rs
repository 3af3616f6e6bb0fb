//! Users, roles and credentials.

mod peer;

pub use peer::{Peer, PeerCertificate};
