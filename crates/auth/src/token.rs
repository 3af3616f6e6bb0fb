//! Tokens of the cluster: JWTs that a node signs with Ed25519.
//!
//! The private key exists only in the memory of its process. The public key is in the accounts, so every node verifies the token, also
//! after the process has ended.

use std::time::Duration;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use bytes::Bytes;
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use ringfort_request::{Code, Refusal};
use serde::{Deserialize, Serialize};

use crate::accounts::{Accounts, PublicKey};
use crate::caller::Caller;
use crate::clock::unix_seconds;
use crate::credentials::unauthenticated;

/// The `typ` that tells these tokens from those of an identity provider (RFC 8725, section 3.11).
pub(crate) const TYPE: &str = "ringfort+jwt";
/// By how much the clocks of machines may differ.
pub(crate) const CLOCK_LEEWAY_SECONDS: u64 = 30;
/// A key is replaced after this time.
const SIGNS_SECONDS: u64 = 24 * 60 * 60;

pub struct Token {
    /// The text after `Bearer`.
    pub text: String,
    /// Its lifetime.
    pub expires_in: Duration,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Claims {
    pub(crate) sub: String,
    pub(crate) exp: u64,
    /// The number of the user's password.
    pub(crate) serial: u64,
}

/// A node's key for new tokens.
pub struct SigningKey {
    private: EncodingKey,
    public: PublicKey,
}

impl SigningKey {
    /// Creates a key for tokens with a lifetime.
    ///
    /// # Errors
    /// The system refused random bytes.
    pub fn generate(node: &str, lifetime: Duration) -> Result<Self, Refusal> {
        let pair = Ed25519KeyPair::generate().map_err(not_signed)?;
        let private = EncodingKey::from_ed_der(pair.to_pkcs8().map_err(not_signed)?.as_ref());
        let public = PublicKey {
            bytes: Bytes::copy_from_slice(pair.public_key().as_ref()),
            node: node.to_owned(),
            signs: true,
            expires: unix_seconds() + SIGNS_SECONDS + lifetime.as_secs(),
            token_seconds: lifetime.as_secs(),
        };
        Ok(Self { private, public })
    }

    /// The half that belongs into the accounts.
    #[must_use]
    pub fn public(&self) -> &PublicKey {
        &self.public
    }

    /// Signs a token for a caller. `None`: the accounts do not allow this key to sign, and a new one is needed.
    ///
    /// # Errors
    /// The library failed.
    pub fn sign(&self, accounts: &Accounts, caller: &Caller) -> Result<Option<Token>, Refusal> {
        // Rounded up: a token never expires early.
        let exp = unix_seconds() + self.public.token_seconds + 1;
        let mut usable = accounts.keys.iter().filter(|(_, key)| key.signs && key.expires >= exp);
        let Some((id, _)) = usable.find(|(_, key)| key.bytes == self.public.bytes) else {
            return Ok(None);
        };
        let mut header = Header::new(Algorithm::EdDSA);
        (header.typ, header.kid) = (Some(TYPE.to_owned()), Some(id.to_string()));
        let claims =
            Claims { sub: caller.principal.as_str().to_owned(), exp, serial: caller.serial };
        let text = jsonwebtoken::encode(&header, &claims, &self.private).map_err(not_signed)?;
        Ok(Some(Token { text, expires_in: Duration::from_secs(self.public.token_seconds) }))
    }
}

/// Verifies a token of the cluster.
pub(crate) fn verify(accounts: &Accounts, header: &Header, token: &str) -> Result<Claims, Refusal> {
    let key = header.kid.as_ref().and_then(|id| accounts.keys.get(&id.parse().ok()?));
    let key = key.filter(|key| key.expires > unix_seconds()).ok_or_else(|| {
        unauthenticated(
            "the signing key of the token is unknown, was removed or has expired: get a new token",
        )
    })?;
    let mut validation = Validation::new(Algorithm::EdDSA);
    validation.leeway = 0;
    let key = DecodingKey::from_ed_der(&key.bytes);
    let claims: Claims =
        jsonwebtoken::decode(token, &key, &validation).map_err(|error| refused(&error))?.claims;
    if accounts.users.get(&claims.sub).is_none_or(|user| !user.accepts(claims.serial)) {
        return Err(unauthenticated("the user of the token was removed or has a new password"));
    }
    Ok(claims)
}

/// Why a token is refused. The library's own texts may quote the token.
pub(crate) fn refused(error: &Error) -> Refusal {
    let why = match error.kind() {
        ErrorKind::ExpiredSignature => "has expired".to_owned(),
        ErrorKind::ImmatureSignature => "is not valid yet".to_owned(),
        ErrorKind::InvalidSignature => "has a wrong signature".to_owned(),
        ErrorKind::InvalidAlgorithm => "has an algorithm that does not fit its key".to_owned(),
        ErrorKind::MissingRequiredClaim(name) | ErrorKind::InvalidClaimFormat(name) => {
            format!("has no valid claim {name}")
        }
        _ => "is not a signed JWT, or its algorithm is not supported".to_owned(),
    };
    unauthenticated(format!("the token {why}"))
}

fn not_signed(error: impl std::fmt::Display) -> Refusal {
    Refusal::not_applied(Code::Internal, format!("a token cannot be signed: {error}"))
}
