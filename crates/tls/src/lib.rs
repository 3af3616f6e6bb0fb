//! Certificates and TLS listeners.

pub mod files;
