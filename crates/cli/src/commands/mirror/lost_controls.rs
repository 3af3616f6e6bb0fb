//! The users, roles and quotas in which an old primary differs from the new one. No history says on which side they were changed.

use std::collections::{BTreeMap, BTreeSet};

use ringfort_auth::Accounts;
use ringfort_request::Controls;

#[derive(Default)]
pub(super) struct Differences {
    /// Such as `user "ada"`.
    pub(super) names: Vec<String>,
    /// The old primary has something that a rejoin overwrites or removes.
    pub(super) is_overwritten: bool,
}

impl Differences {
    /// Returns `None` if a record of accounts is malformed.
    pub(super) fn of(old: &Controls, new: &Controls) -> Option<Self> {
        let accounts = [Accounts::from_bytes(&old.accounts)?, Accounts::from_bytes(&new.accounts)?];
        let accounts = accounts.each_ref();
        let mut found = Self::default();
        found.add(
            "user",
            accounts.map(|it| {
                it.users.iter().map(|(name, user)| (name, (&user.password, &user.roles))).collect()
            }),
        );
        found.add("role", accounts.map(|it| it.roles.iter().collect()));
        found.add(
            "the bar of",
            accounts.map(|it| it.revoked.iter().map(|name| (name, true)).collect()),
        );
        found.add(
            "quota",
            [old, new].map(|it| {
                let quotas = it.quotas.iter();
                quotas.map(|it| (&it.name, (&it.prefix, it.limit_bytes, it.is_cache))).collect()
            }),
        );
        Some(found)
    }

    fn add<T: PartialEq>(&mut self, kind: &str, [old, new]: [BTreeMap<&String, T>; 2]) {
        for name in BTreeSet::from_iter(old.keys().chain(new.keys())) {
            if old.get(name) != new.get(name) {
                self.names.push(format!("{kind} {name:?}"));
                self.is_overwritten |= old.contains_key(name);
            }
        }
    }
}
