//! TLS for clients, the reload of certificates, and safe defaults.

mod expired;
mod files;
mod listeners;
mod nodes;
mod reload;
mod revocation;
mod self_signed;
mod support;
mod users;
