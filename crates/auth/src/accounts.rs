//! The users, roles and signing keys of a cluster, and their bytes (`docs/formats/catalog.md`).

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

use crate::password::PasswordHash;
use crate::rights::{Grant, Rights, Verb};

/// The name of the first user, and of the role that allows everything.
pub const ROOT: &str = "root";
/// The names of an identity provider's subjects begin with this.
pub(crate) const EXTERNAL: &str = "jwt:";

/// The users, roles and signing keys of a cluster.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Accounts {
    /// Requests need credentials.
    #[prost(bool, tag = "1")]
    pub is_enabled: bool,
    /// They did at some time.
    #[prost(bool, tag = "2")]
    pub was_enabled: bool,
    /// The highest number that a password or a key has had.
    #[prost(uint64, tag = "3")]
    pub(crate) serial: u64,
    /// The users by name.
    #[prost(btree_map = "string, message", tag = "4")]
    pub users: BTreeMap<String, User>,
    /// The roles by name, without `root`.
    #[prost(btree_map = "string, message", tag = "5")]
    pub roles: BTreeMap<String, Role>,
    /// Users of the identity provider that were removed. Their JWTs are refused.
    #[prost(string, repeated, tag = "6")]
    pub revoked: Vec<String>,
    /// The keys that verify tokens, by id.
    #[prost(btree_map = "uint64, message", tag = "7")]
    pub keys: BTreeMap<u64, PublicKey>,
    /// Users that were removed on this mirror, and that its primary may still have. They are not copied from there.
    #[prost(string, repeated, tag = "8")]
    pub(crate) shut_out: Vec<String>,
    /// The stamps of the latest changes of users and roles, in ascending order. The list begins with 0 until a stamp has been discarded.
    #[prost(uint64, repeated, tag = "9")]
    pub(crate) stamps: Vec<u64>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct User {
    /// `None`: the user has a certificate or a JWT.
    #[prost(message, optional, tag = "1")]
    pub password: Option<PasswordHash>,
    /// The number of the password. Tokens name it, so they end with the password, and do not fit a later user of the same name.
    #[prost(uint64, tag = "2")]
    pub(crate) serial: u64,
    /// The names of the roles.
    #[prost(string, repeated, tag = "3")]
    pub roles: Vec<String>,
    /// The previous password. It may have expired, so read it through [`User::old_password`].
    #[prost(message, optional, tag = "4")]
    pub(crate) old: Option<OldPassword>,
}

/// The previous password of a user.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct OldPassword {
    #[prost(message, required, tag = "1")]
    pub(crate) hash: PasswordHash,
    /// The number that the password had while it was the present one.
    #[prost(uint64, tag = "2")]
    pub serial: u64,
    /// When the password ends, in Unix seconds.
    #[prost(uint64, tag = "3")]
    pub expires: u64,
}

impl OldPassword {
    /// Whether a user of another cluster accepts this password for at least as long.
    fn ends_with(&self, other: &User) -> bool {
        other.old.as_ref().is_some_and(|old| old.hash == self.hash && old.expires >= self.expires)
    }
}

impl User {
    /// The previous password, if it is still valid at a time in Unix seconds.
    #[must_use]
    pub fn old_password(&self, now: u64) -> Option<&OldPassword> {
        self.old.as_ref().filter(|old| old.expires > now)
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Role {
    /// What it allows.
    #[prost(message, repeated, tag = "1")]
    pub grants: Vec<Grant>,
}

/// The public half of a node's signing key.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PublicKey {
    /// The Ed25519 key.
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) bytes: Bytes,
    /// The node that has the private half.
    #[prost(string, tag = "2")]
    pub node: String,
    /// The node may sign new tokens with it.
    #[prost(bool, tag = "3")]
    pub signs: bool,
    /// When its last token expires at the latest, in Unix seconds.
    #[prost(uint64, tag = "4")]
    pub expires: u64,
    /// The lifetime of its tokens.
    #[prost(uint64, tag = "5")]
    pub(crate) token_seconds: u64,
}

impl Accounts {
    /// The stored form.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    /// Reads the stored form. `None`: the bytes are malformed.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Self::decode(bytes).ok()
    }

    /// A role, which may be `root`.
    #[must_use]
    pub fn role(&self, name: &str) -> Option<Role> {
        if name != ROOT {
            return self.roles.get(name).cloned();
        }
        let (on_keys, others): (Vec<_>, Vec<_>) =
            Verb::ALL.into_iter().partition(|verb| verb.is_on_keys());
        let grants = vec![Grant::new(Some(Bytes::new()), on_keys), Grant::new(None, others)];
        Some(Role { grants })
    }

    /// Whether these accounts of a mirror allow nothing that the accounts of its primary have revoked. `now` is in Unix seconds.
    #[must_use]
    pub fn has_revocations_of(&self, primary: &Self, now: u64) -> bool {
        let is_current = |(name, user): (&String, &User)| match primary.users.get(name) {
            Some(theirs) => {
                (&user.password, &user.roles) == (&theirs.password, &theirs.roles)
                    && user.old_password(now).is_none_or(|old| old.ends_with(theirs))
            }
            // A mirror keeps its own `root` while the primary has none.
            None => name == ROOT,
        };
        (self.is_enabled || !primary.is_enabled)
            && self.users.iter().all(is_current)
            && self.roles.iter().all(|(name, role)| primary.roles.get(name) == Some(role))
            && primary.revoked.iter().all(|name| self.revoked.contains(name))
    }

    /// What roles allow together. Unknown ones allow nothing.
    pub(crate) fn rights(&self, roles: &[String]) -> Rights {
        let roles = roles.iter().filter_map(|name| self.role(name));
        Rights::new(roles.flat_map(|role| role.grants).collect())
    }
}
