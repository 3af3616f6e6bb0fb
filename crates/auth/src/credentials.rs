//! The value of an `Authorization` header: Basic (RFC 7617) or Bearer (RFC 6750).

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringfort_request::{Code, Refusal};

/// The scheme with which a router forwards a caller. No client may use this scheme.
pub(crate) const ROUTER_SCHEME: &str = "Ringfort-Router ";

/// The longest header. JWTs with many groups have several KiB.
const BYTES_MAX: usize = 16 << 10;

/// Credentials as a client has sent them.
pub(crate) enum Credentials<'a> {
    Basic { user: String, password: String },
    Bearer(&'a str),
}

impl<'a> Credentials<'a> {
    pub(crate) fn parse(header: &'a [u8]) -> Result<Self, Refusal> {
        if header.len() > BYTES_MAX {
            return Err(unauthenticated("the Authorization header is longer than 16 KiB"));
        }
        match str::from_utf8(header).ok().and_then(|text| text.trim().split_once(' ')) {
            Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => {
                Ok(Self::Bearer(token.trim()))
            }
            Some((scheme, encoded)) if scheme.eq_ignore_ascii_case("basic") => {
                basic(encoded.trim())
                    .ok_or_else(|| unauthenticated("Basic credentials are NAME:PASSWORD in Base64"))
            }
            _ if header.starts_with(ROUTER_SCHEME.as_bytes()) => Err(unauthenticated(
                "only a router may forward a user, with a valid certificate of the peer CA",
            )),
            _ => Err(unauthenticated("the Authorization header is neither Basic nor Bearer")),
        }
    }
}

fn basic(encoded: &str) -> Option<Credentials<'static>> {
    // Some clients send ISO 8859-1, as HTTP once specified.
    let text = String::from_utf8(STANDARD.decode(encoded).ok()?)
        .unwrap_or_else(|error| error.into_bytes().into_iter().map(char::from).collect());
    let (user, password) = text.split_once(':')?;
    Some(Credentials::Basic { user: user.to_owned(), password: password.to_owned() })
}

/// The refusal of credentials.
pub(crate) fn unauthenticated(detail: impl Into<Cow<'static, str>>) -> Refusal {
    Refusal::new(Code::Unauthenticated, detail)
}
