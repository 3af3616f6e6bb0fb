//! Changes of the accounts, as a pure function.

use std::fmt;
use std::time::Duration;

use prost::Message;
use ringfort_request::{Code, Refusal};
use ringfort_types::limits::KEY_BYTES_MAX;
use ringfort_types::{Epoch, NodeId, format_duration};

use crate::accounts::{Accounts, EXTERNAL, PublicKey, ROOT, Role};
use crate::password::PasswordHash;
use crate::rights::{Grant, Verb};
use crate::token::CLOCK_LEEWAY_SECONDS;

/// The accounts are one record of the catalog, which must fit into an entry of the smallest log.
const BYTES_MAX: usize = 240 << 10;
/// Users and roles leave room, so that logins and revocations still work at the limit.
const USERS_BYTES_MAX: usize = 200 << 10;
/// The number of changes whose stamps are kept. A stamp takes 6 bytes.
const STAMPS_MAX: usize = 256;
/// The longest name. A subject of OpenID Connect has up to 255 bytes.
pub(crate) const NAME_BYTES_MAX: usize = 255 + EXTERNAL.len();

/// A change of the accounts.
#[derive(Clone, Debug)]
pub enum Change {
    /// Turns authentication on, with the password of `root`.
    Enable(PasswordHash),
    /// The same, unless it has ever been on.
    EnableOnce(PasswordHash),
    /// Turns authentication off. Users and roles remain.
    Disable,
    /// Creates or changes a user.
    PutUser {
        /// The user.
        name: String,
        /// `None`: unchanged. `Some(None)`: the user has none.
        password: Option<Option<PasswordHash>>,
        /// `None`: unchanged.
        roles: Option<Vec<String>>,
    },
    /// Keeps the old password of a user valid for a time, which begins now. Zero ends the old password.
    KeepOld {
        /// The user.
        name: String,
        /// The new password, with the salt of the present one. `None`: only the time changes.
        password: Option<PasswordHash>,
        /// How long the old password stays valid.
        keep: Duration,
    },
    /// Removes a user. One of the identity provider is barred until it is created again.
    DeleteUser(String),
    /// Creates or replaces a role.
    PutRole {
        name: String,
        role: Role,
        /// The role as the caller has read it. The change is refused if the role differs by now.
        expected: Option<Role>,
    },
    /// Removes a role, also from its users.
    DeleteRole(String),
    /// Adds a node's signing key in place of its earlier ones.
    AddKey(PublicKey),
    /// Makes all nodes sign with new keys. Earlier tokens remain valid.
    RotateKeys,
    /// Removes a signing key, and with it its tokens.
    DeleteKey(u64),
    /// Adds the users and roles of a backup, in place of those with the same names. `root` stays, and one other user with its roles.
    Restore {
        /// The accounts of the backup.
        accounts: Box<Accounts>,
        /// The user who restores them.
        kept: String,
    },
    /// Replaces all users and roles by those of a mirror's source. Authentication is turned on with the source's, and never off.
    Mirror(Box<Accounts>),
    /// Removes a user on a mirror, and keeps [`Change::Mirror`] from adding the user again until the primary has removed the user too.
    ShutOut(String),
}

impl Change {
    /// Whether the change can take away a right that these accounts give, in a way that a mirror copies.
    #[must_use]
    pub fn may_revoke(&self, accounts: &Accounts) -> bool {
        match self {
            Self::PutUser { name, .. } | Self::KeepOld { name, .. } => {
                accounts.users.contains_key(name)
            }
            Self::PutRole { name, .. } => accounts.roles.contains_key(name),
            Self::Enable(_) => !accounts.is_enabled,
            Self::DeleteUser(_) | Self::DeleteRole(_) | Self::Restore { .. } => true,
            _ => false,
        }
    }
}

/// Which nodes enforce a change.
#[derive(Clone, Debug, Default)]
pub struct Receipt {
    /// The accounts were different before.
    pub changed: bool,
    /// The epoch of the catalog that has these accounts.
    pub epoch: Epoch,
    /// The nodes that enforce them.
    pub enforced: Vec<NodeId>,
    /// The nodes that did not confirm it.
    pub unreachable: Vec<NodeId>,
    /// Within this time, those enforce the change or refuse all requests.
    pub unreachable_within: Duration,
    /// The addresses of this primary's mirror, if the mirror has not confirmed a revocation. No time limit applies there.
    pub mirror_lacking: Vec<String>,
    /// After the removal of a user on a mirror, the addresses of its primary, unless the primary has confirmed that it has no such user.
    pub primary_lacking: Vec<String>,
}

impl Accounts {
    /// The accounts after a change. `now` is in Unix seconds.
    ///
    /// # Errors
    /// The change is invalid, or the accounts forbid it.
    pub fn changed(&self, change: &Change, now: u64) -> Result<Self, Refusal> {
        let mut next = self.clone();
        next.apply(change, now)?;
        if next != *self {
            next.keys.retain(|_, key| key.expires > now);
            for user in next.users.values_mut() {
                user.old.take_if(|old| old.expires <= now);
            }
        }
        let bytes_max = match change {
            Change::PutUser { .. }
            | Change::KeepOld { .. }
            | Change::PutRole { .. }
            | Change::Restore { .. } => USERS_BYTES_MAX,
            Change::DeleteUser(_) | Change::ShutOut(_) => USERS_BYTES_MAX.midpoint(BYTES_MAX),
            _ => BYTES_MAX,
        };
        if next.encoded_len() > bytes_max.max(self.encoded_len()) {
            let detail = format!(
                "users, roles and signing keys would take more than {} KiB: remove some",
                bytes_max >> 10
            );
            return Err(Refusal::not_applied(Code::TooLarge, detail));
        }
        Ok(next)
    }

    /// Records a change of users or roles, so that a mirror notices when a rollback of the disks loses that change.
    ///
    /// The stamp is the time of the change, because a counter would repeat its values after a rollback.
    pub fn stamp(&mut self, change: &Change, unix_ms: u64) {
        if matches!(change, Change::AddKey(_) | Change::RotateKeys | Change::DeleteKey(_)) {
            return;
        }
        match self.stamps.last() {
            Some(last) => self.stamps.push(unix_ms.max(last + 1)),
            None => self.stamps = vec![0, unix_ms],
        }
        self.stamps.drain(..self.stamps.len().saturating_sub(STAMPS_MAX));
    }

    fn apply(&mut self, change: &Change, now: u64) -> Result<(), Refusal> {
        match change {
            Change::EnableOnce(_) if self.was_enabled => {}
            Change::Enable(_) if self.is_enabled => {
                return Err(conflict("authentication is already on"));
            }
            Change::Enable(hash) | Change::EnableOnce(hash) => {
                (self.is_enabled, self.was_enabled) = (true, true);
                self.put_user(ROOT, Some(Some(hash)), Some(&[ROOT.to_owned()]))?;
            }
            Change::Disable => self.is_enabled = false,
            // Lifts a bar and stores nothing instead, so that its space can be freed.
            Change::PutUser { name, password: None, roles: None }
                if self.revoked.contains(name) =>
            {
                self.revoked.retain(|revoked| revoked != name);
                self.shut_out.retain(|shut_out| shut_out != name);
            }
            Change::PutUser { name, password, roles } => {
                self.put_user(name, password.as_ref().map(Option::as_ref), roles.as_deref())?;
            }
            Change::KeepOld { name, password, keep } => {
                self.keep_old(name, password.as_ref(), *keep, now)?;
            }
            Change::DeleteUser(name) => self.delete_user(name)?,
            Change::PutRole { name, role, expected } => {
                check_not_root(name)?;
                // A repetition finds the role that it has stored.
                let present = self.roles.get(name);
                if expected.is_some() && present != expected.as_ref() && present != Some(role) {
                    return Err(conflict(
                        "the role was changed or removed since it was read: look at the role, and repeat the change",
                    ));
                }
                self.put_role(name, role)?;
            }
            Change::DeleteRole(name) => {
                check_not_root(name)?;
                self.roles.remove(name);
                self.users.values_mut().for_each(|user| user.roles.retain(|role| role != name));
            }
            // A repetition adds nothing.
            Change::AddKey(key) if self.keys.values().any(|known| known.bytes == key.bytes) => {}
            Change::AddKey(key) => {
                self.retire_keys(now, |earlier| earlier.node == key.node);
                self.serial += 1;
                self.keys.insert(self.serial, key.clone());
            }
            Change::RotateKeys => self.retire_keys(now, |_| true),
            Change::DeleteKey(id) => drop(self.keys.remove(id)),
            Change::Restore { accounts, kept } => self.restore(accounts, kept)?,
            Change::Mirror(source) => self.mirror(source, now)?,
            Change::ShutOut(name) => self.shut_out(name)?,
        }
        Ok(())
    }

    fn restore(&mut self, backup: &Self, kept: &str) -> Result<(), Refusal> {
        let own_roles = self.users.get(kept).map_or_default(|user| user.roles.clone());
        for (name, role) in backup.roles.iter().filter(|(name, _)| !own_roles.contains(name)) {
            self.put_role(name, role)?;
        }
        let stays =
            |own: &Self, name: &str| (name == ROOT || name == kept) && own.users.contains_key(name);
        for (name, user) in &backup.users {
            // A bar of today counts more than a user of the past.
            if !stays(self, name) && !self.revoked.contains(name) {
                self.put_user(name, Some(user.password.as_ref()), Some(&user.roles))?;
            }
        }
        let mut barred =
            backup.revoked.iter().filter(|name| name.starts_with(EXTERNAL) && *name != kept);
        barred.try_for_each(|name| self.delete_user(name))
    }

    fn mirror(&mut self, source: &Self, now: u64) -> Result<(), Refusal> {
        self.roles.clear();
        for (name, role) in &source.roles {
            self.put_role(name, role)?;
        }
        let mut shut_out = std::mem::take(&mut self.shut_out);
        shut_out.retain(|name| source.admits(name));
        // Without `root`, no user could repair this cluster.
        self.users.retain(|name, _| name == ROOT || source.users.contains_key(name));
        for (name, user) in source.users.iter().filter(|(name, _)| !shut_out.contains(name)) {
            if let Some(present) = &user.password {
                let old = user.old_password(now).map(|old| (&old.hash, old.expires));
                let own = self.users.entry(name.clone()).or_default();
                own.set_passwords(present, old, &mut self.serial, now);
            }
            self.put_user(name, Some(user.password.as_ref()), Some(&user.roles))?;
        }
        self.revoked.clone_from(&source.revoked);
        shut_out.iter().try_for_each(|name| self.delete_user(name))?;
        self.shut_out = shut_out;
        self.is_enabled |= source.is_enabled && self.users.contains_key(ROOT);
        self.was_enabled |= self.is_enabled;
        Ok(())
    }

    /// Whether a user of this name can log in. A subject of the identity provider needs no record for that.
    #[must_use]
    pub fn admits(&self, name: &str) -> bool {
        match name.starts_with(EXTERNAL) {
            true => !self.revoked.iter().any(|revoked| revoked == name),
            false => self.users.contains_key(name),
        }
    }

    fn shut_out(&mut self, name: &str) -> Result<(), Refusal> {
        if name == ROOT {
            return Err(conflict("the user root cannot be removed on a mirror"));
        }
        if self.admits(name) {
            self.shut_out.push(name.to_owned());
        }
        self.delete_user(name)
    }

    fn put_role(&mut self, name: &str, role: &Role) -> Result<(), Refusal> {
        check_not_root(name)?;
        check_name(name, "role")?;
        role.grants.iter().try_for_each(check_grant)?;
        self.roles.insert(name.to_owned(), role.clone());
        Ok(())
    }

    fn put_user(
        &mut self,
        name: &str,
        password: Option<Option<&PasswordHash>>,
        roles: Option<&[String]>,
    ) -> Result<(), Refusal> {
        check_name(name, "user")?;
        // Basic credentials end the name at the first colon.
        if name.contains(':') && (!name.starts_with(EXTERNAL) || password.flatten().is_some()) {
            return Err(invalid(
                "only users named jwt:SUBJECT have a colon, and they have no password",
            ));
        }
        for role in roles.unwrap_or_default() {
            check_name(role, "role")?;
            if role != ROOT && !self.roles.contains_key(role) {
                return Err(invalid(format!("there is no role {role:?}: create it first")));
            }
        }
        self.revoked.retain(|revoked| revoked != name);
        self.shut_out.retain(|shut_out| shut_out != name);
        let user = self.users.entry(name.to_owned()).or_default();
        if let Some(password) = password.filter(|new| *new != user.password.as_ref()) {
            self.serial += 1;
            (user.password, user.serial, user.old) = (password.cloned(), self.serial, None);
        }
        if let Some(roles) = roles {
            user.roles = roles.to_vec();
            user.roles.sort();
            user.roles.dedup();
        }
        let can_repair = user.password.is_some() && user.roles.iter().any(|role| role == ROOT);
        if name == ROOT && !can_repair {
            return Err(conflict("the user root needs a password and the role root"));
        }
        Ok(())
    }

    fn delete_user(&mut self, name: &str) -> Result<(), Refusal> {
        check_name(name, "user")?;
        if name == ROOT && self.is_enabled {
            return Err(conflict("the user root cannot be removed while authentication is on"));
        }
        self.users.remove(name);
        if name.starts_with(EXTERNAL) && !self.revoked.iter().any(|revoked| revoked == name) {
            self.revoked.push(name.to_owned());
        }
        Ok(())
    }

    fn retire_keys(&mut self, now: u64, is_meant: impl Fn(&PublicKey) -> bool) {
        for key in self.keys.values_mut().filter(|key| key.signs && is_meant(key)) {
            key.signs = false;
            key.expires = key.expires.min(now + key.token_seconds + CLOCK_LEEWAY_SECONDS);
        }
    }
}

/// For the audit log: one line, without secrets.
impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Enable(_) | Self::EnableOnce(_) => f.write_str("enable authentication"),
            Self::Disable => f.write_str("disable authentication"),
            Self::PutUser { name, password, roles } => {
                let password = match password {
                    None => "",
                    Some(None) => ", no password",
                    Some(Some(_)) => ", new password",
                };
                write!(f, "put user {name}{password}")?;
                roles.iter().try_for_each(|roles| write!(f, ", roles [{}]", roles.join(", ")))
            }
            Self::KeepOld { name, password, keep } => {
                let new = if password.is_some() { ", new password" } else { "" };
                write!(f, "put user {name}{new}, keep the old one for {}", format_duration(*keep))
            }
            Self::DeleteUser(name) | Self::ShutOut(name) => write!(f, "delete user {name}"),
            Self::PutRole { name, role, .. } => {
                write!(f, "put role {name}")?;
                for grant in &role.grants {
                    let verbs: Vec<_> = grant.verbs().map(Verb::as_str).collect();
                    write!(f, ", {}", verbs.join("+"))?;
                    grant
                        .prefix
                        .iter()
                        .try_for_each(|on| write!(f, " on '{}'", on.escape_ascii()))?;
                }
                Ok(())
            }
            Self::DeleteRole(name) => write!(f, "delete role {name}"),
            Self::AddKey(key) => write!(f, "add a signing key of node {}", key.node),
            Self::Restore { accounts, .. } => write!(
                f,
                "restore {} users and {} roles from a backup",
                accounts.users.len(),
                accounts.roles.len()
            ),
            Self::Mirror(source) => write!(
                f,
                "take {} users and {} roles from the primary",
                source.users.len(),
                source.roles.len()
            ),
            Self::RotateKeys => f.write_str("rotate the signing keys"),
            Self::DeleteKey(id) => write!(f, "delete signing key {id}"),
        }
    }
}

/// Whether a user or a role can have this name.
pub(crate) fn is_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.trim() == name
        && !name.contains(char::is_control)
}

fn check_name(name: &str, of: &str) -> Result<(), Refusal> {
    if is_name(name) {
        return Ok(());
    }
    Err(invalid(format!(
        "the name of a {of} has 1 to {NAME_BYTES_MAX} bytes, no control characters, and no spaces at its ends"
    )))
}

fn check_not_root(role: &str) -> Result<(), Refusal> {
    if role == ROOT { Err(conflict("the role root cannot be changed")) } else { Ok(()) }
}

fn check_grant(grant: &Grant) -> Result<(), Refusal> {
    if grant.verbs().next().is_none() {
        return Err(invalid("a grant allows at least one verb"));
    }
    let is_limited = |prefix: &[u8]| !prefix.is_empty() && !grant.verbs().all(Verb::is_on_keys);
    match &grant.prefix {
        None if grant.verbs().any(Verb::is_on_keys) => {
            Err(invalid("a grant of read or write needs a prefix; \"\" means all keys"))
        }
        Some(prefix) if is_limited(prefix) => Err(invalid(
            "a prefix limits only read and write: put other verbs into a grant without one",
        )),
        Some(prefix) if prefix.len() > KEY_BYTES_MAX => {
            Err(invalid(format!("a prefix has at most {KEY_BYTES_MAX} bytes")))
        }
        _ => Ok(()),
    }
}

fn invalid(detail: impl Into<String>) -> Refusal {
    Refusal::not_applied(Code::InvalidArgument, detail.into())
}

fn conflict(detail: &'static str) -> Refusal {
    Refusal::not_applied(Code::Conflict, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(accounts: &Accounts, change: &Change) -> Accounts {
        accounts.changed(change, 0).unwrap()
    }

    #[test]
    fn a_user_that_was_shut_out_of_a_mirror_returns_only_after_the_primary_has_removed_it() {
        for name in ["ada", "jwt:ada"] {
            let add =
                Change::PutUser { name: name.into(), password: None, roles: Some(Vec::new()) };
            let copy = |mirror: &Accounts, primary: &Accounts| {
                after(mirror, &Change::Mirror(primary.clone().into()))
            };
            let with = after(&Accounts::default(), &add);
            let without = after(&with, &Change::DeleteUser(name.into()));
            let mirror = copy(&Accounts::default(), &with);
            assert!(mirror.admits(name) && !mirror.has_revocations_of(&without, 0));

            let mirror = copy(&after(&mirror, &Change::ShutOut(name.into())), &with);
            assert!(!mirror.admits(name) && mirror.has_revocations_of(&without, 0));
            assert!(copy(&copy(&mirror, &without), &with).admits(name));
        }
    }

    #[test]
    fn a_change_of_a_role_that_was_read_earlier_undoes_no_revocation() {
        let role = |prefix: &'static str| Role {
            grants: vec![Grant::new(Some(prefix.into()), [Verb::Read])],
        };
        let put = |new, expected: Option<&'static str>| Change::PutRole {
            name: "r".into(),
            role: role(new),
            expected: expected.map(role),
        };
        let read = after(&Accounts::default(), &put("a", None));
        let revocation = put("a/1", Some("a"));
        let revoked = after(&read, &revocation);
        assert_eq!(after(&revoked, &revocation), revoked);
        for present in [revoked, after(&read, &Change::DeleteRole("r".into()))] {
            assert_eq!(present.changed(&put("", Some("a")), 0).unwrap_err().code, Code::Conflict);
        }
    }

    #[test]
    fn stamps_ascend_are_bounded_and_have_the_bytes_of_their_format() {
        let (mut accounts, change) = (Accounts::default(), Change::DeleteUser("ada".into()));
        accounts.stamp(&change, 7);
        accounts.stamp(&Change::RotateKeys, 20);
        accounts.stamp(&change, 5);
        assert_eq!(accounts.to_bytes(), &b"\x4a\x03\x00\x07\x08"[..]);
        (0..STAMPS_MAX).for_each(|_| accounts.stamp(&change, 30));
        assert_eq!((accounts.stamps[0], accounts.stamps.len()), (30, STAMPS_MAX));
    }

    #[test]
    fn the_users_that_were_shut_out_have_the_bytes_of_their_format() {
        let accounts = Accounts { shut_out: vec!["ada".into()], ..Accounts::default() };
        assert_eq!(accounts.to_bytes(), &b"\x42\x03ada"[..]);
    }
}
