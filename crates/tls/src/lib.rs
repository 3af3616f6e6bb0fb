//! Certificates and TLS listeners.
