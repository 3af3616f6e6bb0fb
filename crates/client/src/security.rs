//! How a client verifies servers, and how it proves its own identity.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;

use crate::error::Error;
use crate::tls::Tls;

/// The TLS settings and credentials of a client. The default trusts the CAs of the system and has no credentials.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Security {
    /// The settings for `https` endpoints. `None`: the CAs of the system, and no client certificate.
    pub tls: Option<Tls>,
    /// The credentials of every request. With credentials, [an endpoint without a scheme](crate::Endpoint) means `https`.
    pub credentials: Option<Credentials>,
}

impl Security {
    /// Sets the settings for `https` endpoints.
    #[must_use]
    pub fn with_tls(self, tls: Tls) -> Self {
        Self { tls: Some(tls), ..self }
    }

    /// Sets the credentials.
    #[must_use]
    pub fn with_credentials(self, credentials: Credentials) -> Self {
        Self { credentials: Some(credentials), ..self }
    }
}

/// A user with a password, or a token. Neither `Debug` nor an error shows them.
#[derive(Clone)]
pub struct Credentials(HeaderValue);

impl Credentials {
    /// Basic credentials (RFC 7617).
    ///
    /// # Errors
    /// The name is empty or contains a colon.
    pub fn password(user: &str, password: &str) -> Result<Self, Error> {
        if user.is_empty() || user.contains(':') {
            let detail = "the name of a user with a password cannot be empty or contain a colon";
            return Err(Error::invalid(detail, false));
        }
        Self::new("Basic", &STANDARD.encode(format!("{user}:{password}")))
    }

    /// A bearer token: that of the cluster, or a JWT of an identity provider.
    ///
    /// # Errors
    /// The token is empty, or has characters that RFC 6750 does not allow.
    pub fn token(token: &str) -> Result<Self, Error> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte);
        if token.is_empty() || !token.bytes().all(is_allowed) {
            let detail =
                "a token is one word of letters, digits and -._~+/=, without quotes or \"Bearer\"";
            return Err(Error::invalid(detail, false));
        }
        Self::new("Bearer", token)
    }

    /// The value of the `Authorization` header. It is a secret.
    #[must_use]
    pub fn authorization(&self) -> &[u8] {
        self.0.as_bytes()
    }

    pub(crate) fn into_header(self) -> HeaderValue {
        self.0
    }

    fn new(scheme: &str, secret: &str) -> Result<Self, Error> {
        let mut value = HeaderValue::try_from(format!("{scheme} {secret}"))
            .map_err(|error| Error::invalid(format!("the credentials: {error}"), false))?;
        value.set_sensitive(true);
        Ok(Self(value))
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Credentials").finish_non_exhaustive()
    }
}
