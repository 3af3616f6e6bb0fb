//! Users, roles and credentials, independent of any protocol.
//!
//! ```text
//!   Authorization header ─┐                  ┌─ password   argon2id, remembered, slowed down after failures
//!                         ├─▶ Authenticator ─┼─ token      signed by a node; the public key is in the accounts  ─▶ Caller, with Rights
//!   client certificate ───┘        ▲         └─ provider   JWT, checked against a JWKS
//!                              Accounts ◀── Change
//! ```
//!
//! The host stores and distributes the [`Accounts`], and tells the [`Authenticator`] until when its copy may be trusted.
//!
//! # Invariants
//!
//! - Rights always follow from the present accounts. A token of the cluster carries none.
//! - Only accepted tokens are remembered, and only until the accounts or the provider's keys change. The result for a password is
//!   remembered until the user gets a new one.
//! - Only a router may forward a caller, and the proof is checked against the present accounts.
//! - Without a trusted copy of the accounts, no request is accepted.
//! - The accounts contain no password and no private key. No error and no `Debug` output contains a secret.

mod accounts;
pub mod audit;
mod authenticator;
mod caller;
mod change;
mod claims;
mod clock;
mod credentials;
mod forwarded;
mod jwk;
mod jwks;
mod old_password;
mod password;
mod peer;
mod provider;
mod rights;
mod snapshot;
mod throttle;
mod token;

pub use accounts::{Accounts, OldPassword, PublicKey, ROOT, Role, User};
pub use authenticator::{Authenticator, Connection, Trust};
pub use caller::{Caller, CredentialKind, Via};
pub use change::{Change, Receipt};
pub use clock::unix_seconds;
pub use forwarded::{FORWARDED_ANONYMOUS, forwarded_scope};
pub use jwks::JwksSource;
pub use password::{Password, PasswordHash};
pub use peer::{Peer, PeerCertificate};
pub use provider::{Provider, ProviderOptions, ProviderStatus};
pub use rights::{Grant, Rights, Verb};
pub use token::{SigningKey, Token};
