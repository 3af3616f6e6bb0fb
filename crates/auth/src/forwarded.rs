//! How a router tells a node about the caller that it has verified.
//!
//! ```text
//!   Authorization: Ringfort-Router NAME.PROOF      both in Base64 for URLs; the proof is protobuf
//! ```
//!
//! The proof says which credentials were verified, and grants no rights. It is not signed: the router's certificate vouches for it.

use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use prost::Message;
use ringfort_request::Principal;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::caller::{Caller, CredentialKind};
use crate::credentials::ROUTER_SCHEME;
use crate::rights::Rights;

/// The header for a client of a router for which authentication is off.
pub const FORWARDED_ANONYMOUS: &str = "Ringfort-Router .";

/// The kinds by their numbers in a proof.
const KINDS: [CredentialKind; 5] = [
    CredentialKind::None,
    CredentialKind::Password,
    CredentialKind::Token,
    CredentialKind::Jwt,
    CredentialKind::Certificate,
];

/// What a router has verified. The fields are those of a [`Caller`].
#[derive(Message)]
pub(crate) struct Proof {
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) serial: u64,
    #[prost(uint64, optional, tag = "3")]
    pub(crate) key: Option<u64>,
    #[prost(uint64, optional, tag = "4")]
    pub(crate) expires: Option<u64>,
    #[prost(bool, tag = "5")]
    pub(crate) has_claimed_roles: bool,
    #[prost(string, repeated, tag = "6")]
    pub(crate) claimed_roles: Vec<String>,
    /// The client's IP address. Empty: unknown.
    #[prost(string, tag = "7")]
    pub(crate) address: String,
    /// See [`reads_digest`].
    #[prost(fixed64, tag = "8")]
    pub(crate) reads: u64,
    /// The ids of the client's certificate and its CAs. The node looks them up in its own revocation lists.
    #[prost(fixed64, repeated, tag = "9")]
    pub(crate) certificates: Vec<u64>,
}

impl Caller {
    /// The header that forwards this caller, as the principal of a router's requests. Anonymous stays anonymous.
    #[must_use]
    pub fn forwarded(&self, address: Option<IpAddr>) -> Principal {
        let Some(name) = &self.principal.0 else { return Principal::default() };
        let proof = Proof {
            kind: (0..)
                .zip(KINDS)
                .find(|(_, kind)| *kind == self.kind)
                .map_or(0, |(number, _)| number),
            serial: self.serial,
            key: self.key,
            expires: self.expires,
            has_claimed_roles: self.has_claimed_roles,
            claimed_roles: if self.has_claimed_roles { self.roles.to_vec() } else { Vec::new() },
            address: address.map_or_default(|address| address.to_string()),
            reads: reads_digest(&self.rights),
            certificates: self.certificates.clone(),
        };
        let (name, proof) = (BASE64.encode(name.as_bytes()), BASE64.encode(proof.encode_to_vec()));
        Principal(Some([ROUTER_SCHEME, &name, ".", &proof].concat().into()))
    }
}

/// The part of a forwarded principal that is the same for all requests of one user, and differs between users.
#[must_use]
pub fn forwarded_scope(principal: &Principal) -> &str {
    principal.as_str().split('.').next().unwrap_or_default()
}

/// Reads the name, the kind and the proof of a header. `None`: it is malformed, or has another scheme.
pub(crate) fn parse(header: &[u8]) -> Option<(String, CredentialKind, Proof)> {
    let (name, proof) =
        str::from_utf8(header).ok()?.strip_prefix(ROUTER_SCHEME)?.split_once('.')?;
    let proof = Proof::decode(&BASE64.decode(proof).ok()?[..]).ok()?;
    Some((
        String::from_utf8(BASE64.decode(name).ok()?).ok()?,
        *KINDS.get(proof.kind as usize)?,
        proof,
    ))
}

/// A digest of the readable prefixes. It shows a node whether the router expects it to filter a listing in the same way.
pub(crate) fn reads_digest(rights: &Rights) -> u64 {
    rights.readable_within(b"").fold(0, |digest, prefix| xxh3_64_with_seed(prefix, digest))
}
