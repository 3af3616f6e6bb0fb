//! Where a command connects to, and as which user.
//!
//! ```text
//!   flags ► RINGFORT_URL ► other variables ► profile file ──► Access ──► endpoints, TLS, credentials
//! ```
//!
//! The first source that has a setting decides. The identity is one setting: a source that names a user, a token or a certificate hides
//! the users and tokens of later sources. Only the URL can contain a secret; other sources have the names of files.
//!
//! The credentials of the URL and of the profile go only to the endpoints that the same source names.

mod bound;
mod environment;
mod profile;
mod resolve;
pub(crate) mod secret;
mod source;
mod token_file;

pub(crate) use resolve::{Access, AccessArguments};
