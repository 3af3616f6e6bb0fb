//! The requests and responses of `/v1/auth`.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::encoding::wire;

/// Where a change of users, roles or keys is in force.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Receipt {
    /// Whether the request changed anything.
    pub changed: bool,
    /// For a removal, whether the user, role or key existed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted: Option<bool>,
    /// The epoch of the catalog that contains the change.
    pub epoch: u64,
    /// The nodes that enforce the change.
    #[serde(default)]
    pub enforced: Vec<String>,
    /// The nodes that have not confirmed it.
    #[serde(default)]
    pub unreachable: Vec<String>,
    /// The time within which those nodes enforce the change or refuse all requests.
    #[serde(default)]
    pub unreachable_within_ms: u64,
    /// An earlier attempt of the call may have made the change, even if `changed` and `deleted` are false.
    #[serde(skip)]
    pub may_be_repeated: bool,
}

/// The identity that the server derives from the credentials.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Identity {
    /// The name of the user. Empty if authentication is off.
    pub name: String,
    /// `password`, `token`, `jwt` or `certificate`; `none` if authentication is off.
    pub kind: String,
    /// The names of the roles.
    #[serde(default)]
    pub roles: Vec<String>,
    /// The grants of these roles.
    #[serde(default)]
    pub grants: Vec<Grant>,
}

/// All users.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Users {
    /// The users.
    pub users: Vec<User>,
    /// The subjects of the identity provider that are barred, as `jwt:SUBJECT`.
    #[serde(default)]
    pub revoked: Vec<String>,
}

/// A user.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct User {
    /// The name.
    pub name: String,
    /// The names of the roles.
    #[serde(default)]
    pub roles: Vec<String>,
    /// Whether the user can log in with a password.
    #[serde(default)]
    pub has_password: bool,
    /// The previous password, while it is still valid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_password: Option<OldPassword>,
}

/// A password that [`UserChange::keeping_old`] has kept.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct OldPassword {
    /// The end of its validity, in seconds since 1970.
    pub expires: u64,
    /// The time since a node last accepted the password or one of its tokens. `None`: no node that answered has done so since the change, or
    /// since that node's start.
    pub idle_seconds: Option<u64>,
    /// The nodes whose uses are unknown.
    #[serde(default)]
    pub unreachable: Vec<String>,
}

/// A named set of grants.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Role {
    /// The name.
    pub name: String,
    /// What the role allows.
    #[serde(default)]
    pub grants: Vec<Grant>,
}

/// A key with which a node signs tokens.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct SigningKey {
    /// The key's id.
    pub id: u64,
    /// The node that has the private half.
    pub node: String,
    /// Whether new tokens are signed with it.
    pub signs: bool,
    /// The end of its validity, in seconds since 1970.
    pub expires: u64,
}

/// A token of the cluster. `Debug` does not show it.
#[derive(Clone, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Token {
    /// The secret, for [`crate::Credentials::token`].
    pub token: String,
    /// The number of seconds for which it is valid.
    pub expires_in: u64,
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").field("expires_in", &self.expires_in).finish_non_exhaustive()
    }
}

/// A change of a user. What is not set stays as it is. `Debug` does not show the password.
#[derive(Clone, Default, Serialize)]
pub struct UserChange {
    #[serde(skip_serializing_if = "Option::is_none")]
    password: Option<Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    roles: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    keep_old_ms: Option<u64>,
}

impl UserChange {
    /// Sets the password.
    #[must_use]
    pub fn with_password(self, password: impl Into<String>) -> Self {
        Self { password: Some(Some(password.into())), ..self }
    }

    /// Keeps the old password valid for this time. Without a new password, only that time changes, and zero ends the old password. The server
    /// refuses this together with roles.
    #[must_use]
    pub fn keeping_old(self, time: Duration) -> Self {
        Self { keep_old_ms: Some(time.as_millis().try_into().unwrap_or(u64::MAX)), ..self }
    }

    /// Removes the password.
    #[must_use]
    pub fn without_password(self) -> Self {
        Self { password: Some(None), ..self }
    }

    /// Replaces the roles.
    #[must_use]
    pub fn with_roles(self, roles: impl IntoIterator<Item: Into<String>>) -> Self {
        Self { roles: Some(roles.into_iter().map(Into::into).collect()), ..self }
    }
}

impl fmt::Debug for UserChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UserChange").field("roles", &self.roles).finish_non_exhaustive()
    }
}

/// Verbs that are allowed. They are text, so that a role keeps the verbs of a newer server when it is read and written again.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(try_from = "GrantDocument", into = "GrantDocument")]
#[non_exhaustive]
pub struct Grant {
    /// The prefix of the keys; empty for all keys. `None`: the verbs do not concern keys.
    pub prefix: Option<Bytes>,
    /// The verbs.
    pub allow: Vec<String>,
}

impl Grant {
    /// Allows `read`, `write` or both on the keys with a prefix.
    pub fn on_prefix(
        prefix: impl Into<Bytes>,
        verbs: impl IntoIterator<Item: Into<String>>,
    ) -> Self {
        Self { prefix: Some(prefix.into()), ..Self::global(verbs) }
    }

    /// Allows verbs that do not concern keys: `cluster`, `auth`, `backup`, `metrics`.
    pub fn global(verbs: impl IntoIterator<Item: Into<String>>) -> Self {
        Self { prefix: None, allow: verbs.into_iter().map(Into::into).collect() }
    }
}

#[derive(Deserialize, Serialize)]
struct GrantDocument {
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix_b64: Option<String>,
    allow: Vec<String>,
}

impl From<Grant> for GrantDocument {
    fn from(grant: Grant) -> Self {
        let (prefix, prefix_b64) = grant.prefix.as_deref().map_or_default(wire::text_or_base64);
        Self { prefix, prefix_b64, allow: grant.allow }
    }
}

impl TryFrom<GrantDocument> for Grant {
    type Error = String;

    fn try_from(document: GrantDocument) -> Result<Self, String> {
        let prefix = wire::bytes_of(document.prefix, document.prefix_b64.as_deref())?;
        Ok(Self { prefix, allow: document.allow })
    }
}

/// A change of users or roles, for [`Client::change_accounts`](crate::Client::change_accounts).
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum AccountChange<'a> {
    /// Creates or changes the user with this name.
    PutUser(&'a str, &'a UserChange),
    /// Removes the user with this name.
    DeleteUser(&'a str),
    /// Creates or replaces the role with this name.
    PutRole(&'a str, &'a [Grant]),
    /// Replaces the grants of a role, and fails with `conflict` if the role was changed or removed since it was read.
    UpdateRole {
        /// The role as it was read.
        read: &'a Role,
        /// The new grants.
        grants: &'a [Grant],
    },
    /// Removes the role with this name.
    DeleteRole(&'a str),
}

/// Where a change of users or roles is in force: on which nodes, and whether on the other cluster of a mirror.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Confirmation {
    /// What the cluster's own nodes have confirmed.
    #[serde(flatten)]
    pub receipt: Receipt,
    /// The addresses of the cluster's mirror, if the change can revoke a right and the mirror has not confirmed it. Otherwise empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mirror_lacking: Vec<String>,
    /// The addresses of the cluster's primary, if a user was removed on a mirror and the primary may still have that user. Otherwise empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub primary_lacking: Vec<String>,
}

impl From<Receipt> for Confirmation {
    fn from(receipt: Receipt) -> Self {
        Self { receipt, mirror_lacking: Vec::new(), primary_lacking: Vec::new() }
    }
}
