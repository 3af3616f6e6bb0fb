//! The authenticated sender of a request.

use std::net::IpAddr;
use std::sync::Arc;

use ringfort_request::{Code, Principal, Refusal};

use crate::accounts::Accounts;
use crate::credentials::unauthenticated;
use crate::old_password::LastUse;
use crate::rights::{Rights, Verb};

/// A refusal shows this many bytes of a key.
const KEY_BYTES_SHOWN: usize = 100;

/// How a caller has proved its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CredentialKind {
    /// Authentication is off.
    None,
    Password,
    /// A token of the cluster.
    Token,
    /// A JWT of the identity provider.
    Jwt,
    /// A client certificate.
    Certificate,
}

impl CredentialKind {
    /// The name in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Password => "password",
            Self::Token => "token",
            Self::Jwt => "jwt",
            Self::Certificate => "certificate",
        }
    }
}

/// The authenticated sender of a request. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The name.
    pub principal: Principal,
    /// How it was proved.
    pub kind: CredentialKind,
    /// The names of the roles.
    pub roles: Arc<[String]>,
    /// What they allow.
    pub rights: Arc<Rights>,
    /// The router that has sent the request.
    pub via: Option<Via>,
    /// The state of accounts and provider that all this follows from.
    pub(crate) generation: u64,
    /// The number of the user's password.
    pub(crate) serial: u64,
    /// The record of use, if that password is the user's old one.
    pub(crate) old_use: Option<LastUse>,
    /// The key that has signed its token.
    pub(crate) key: Option<u64>,
    /// The roles are those of a JWT, not of a user.
    pub(crate) has_claimed_roles: bool,
    /// When the credentials expire, in Unix seconds.
    pub(crate) expires: Option<u64>,
    /// The ids of its certificate and of the CAs above that.
    pub(crate) certificates: Vec<u64>,
}

/// What is known about a request from a router.
#[derive(Clone, Debug)]
pub struct Via {
    /// The address of the router's client.
    pub address: Option<IpAddr>,
    /// The router knows which keys the caller may read now.
    pub knows_reads: bool,
}

impl Caller {
    /// Checks a permission. See [`Rights::allows`].
    ///
    /// # Errors
    /// `permission_denied`, which names the verb.
    pub fn check(&self, verb: Verb, key: &[u8]) -> Result<(), Refusal> {
        if self.rights.allows(verb, key) {
            return Ok(());
        }
        let name = self.principal.as_str();
        let mut detail = format!("the user {name} lacks the permission {}", verb.as_str());
        if verb.is_on_keys() {
            let shown = String::from_utf8_lossy(&key[..key.len().min(KEY_BYTES_SHOWN)]);
            detail += &format!(" on {shown:?}");
        }
        if self.kind == CredentialKind::Jwt && !self.has_claimed_roles && self.roles.is_empty() {
            detail +=
                "; it has no roles, and its token lacks the claim of security.jwt_roles_claim";
        }
        Err(Refusal::new(Code::PermissionDenied, detail))
    }
}

impl Accounts {
    /// Checks that a caller, which was found with earlier accounts, may change these. Otherwise a change that waits could undo the
    /// removal of its own sender.
    ///
    /// # Errors
    /// `unauthenticated` or `permission_denied`.
    pub fn confirm(&self, caller: &Caller) -> Result<(), Refusal> {
        if !self.is_enabled {
            return Ok(());
        }
        self.check_credentials(caller)?;
        let user = self.users.get(caller.principal.as_str());
        let of_user = user.map_or_default(|user| &user.roles[..]);
        let rights = self.rights(if caller.has_claimed_roles { &caller.roles } else { of_user });
        Caller { rights: rights.into(), ..caller.clone() }.check(Verb::Auth, b"")
    }

    /// Checks that credentials which were verified with other accounts are valid with these.
    pub(crate) fn check_credentials(&self, caller: &Caller) -> Result<(), Refusal> {
        let name = caller.principal.as_str();
        let user = self.users.get(name);
        let is_valid = match caller.kind {
            CredentialKind::None => false,
            CredentialKind::Password | CredentialKind::Token => {
                user.is_some_and(|user| user.accepts(caller.serial))
            }
            CredentialKind::Certificate => user.is_some(),
            CredentialKind::Jwt => !self.revoked.iter().any(|revoked| revoked == name),
        };
        if !is_valid || caller.key.is_some_and(|key| !self.keys.contains_key(&key)) {
            return Err(unauthenticated(
                "the credentials of the request are missing or no longer valid",
            ));
        }
        Ok(())
    }
}
