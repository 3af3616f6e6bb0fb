//! A password that stays valid for a while after its change, and the record of its use.
//!
//! The old password keeps its serial number, so its tokens and its open connections end together with it. Both hashes of a user have the
//! same salt. A login therefore costs one hash, and a repeated change finds that its password is the present one already.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringfort_request::{Code, Refusal};

use crate::accounts::{Accounts, OldPassword, User};
use crate::clock::unix_seconds;
use crate::password::PasswordHash;

/// The longest time for which an old password can be kept by one change.
const KEEP_DAYS_MAX: u64 = 30;

impl User {
    /// Whether this is the number of a password that is valid now.
    pub(crate) fn accepts(&self, serial: u64) -> bool {
        self.serial == serial
            || self.old_password(unix_seconds()).is_some_and(|old| old.serial == serial)
    }

    /// Sets both passwords. A password that is valid already keeps its number, and another password gets the number after `last`.
    pub(crate) fn set_passwords(
        &mut self,
        present: &PasswordHash,
        old: Option<(&PasswordHash, u64)>,
        last: &mut u64,
        now: u64,
    ) {
        let mut serial_of = |hash: &PasswordHash| match self.old_password(now) {
            _ if self.password.as_ref() == Some(hash) => self.serial,
            Some(old) if old.hash == *hash => old.serial,
            _ => {
                *last += 1;
                *last
            }
        };
        let serial = serial_of(present);
        let old = old.map(|(hash, expires)| OldPassword {
            hash: hash.clone(),
            serial: serial_of(hash),
            expires,
        });
        (self.password, self.serial, self.old) = (Some(present.clone()), serial, old);
    }
}

impl Accounts {
    /// Applies [`Change::KeepOld`](crate::Change::KeepOld).
    pub(crate) fn keep_old(
        &mut self,
        name: &str,
        new: Option<&PasswordHash>,
        keep: Duration,
        now: u64,
    ) -> Result<(), Refusal> {
        let refuse = |code, detail: String| Err(Refusal::not_applied(code, detail));
        if keep > Duration::from_hours(24 * KEEP_DAYS_MAX) {
            let detail = format!("an old password can be kept for at most {KEEP_DAYS_MAX} days");
            return refuse(Code::InvalidArgument, detail);
        }
        let found = self.users.get_mut(name).and_then(|user| Some((user.password.clone()?, user)));
        let Some((present, user)) = found else {
            return refuse(Code::Conflict, format!("the user {name:?} has no password to keep"));
        };
        let (new, kept) = (new.unwrap_or(&present), user.old_password(now).cloned());
        if !new.has_salt_of(&present) {
            let detail = format!("the password of {name:?} has just been changed: try again");
            return refuse(Code::Unavailable, detail);
        }
        let old = match &kept {
            _ if keep.is_zero() => None,
            Some(kept) if *new == present => Some(&kept.hash),
            None if *new == present => {
                let detail = format!("the user {name:?} has no old password: give a new password");
                return refuse(Code::Conflict, detail);
            }
            Some(kept) if kept.hash != *new => {
                let detail = format!(
                    "the user {name:?} still has an old password, which this change would end: wait until that password expires, or end it with `ringfort auth user set NAME --keep-old 0s`"
                );
                return refuse(Code::Conflict, detail);
            }
            _ => Some(&present),
        };
        // Both `now` and the duration are rounded down, and a password never ends early.
        let expires = now + keep.as_secs() + u64::from(keep.subsec_nanos() > 0) + 1;
        user.set_passwords(new, old.map(|hash| (hash, expires)), &mut self.serial, now);
        Ok(())
    }
}

/// When an old password was last used in this process, in Unix seconds. 0: never.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastUse(Arc<AtomicU64>);

impl LastUse {
    pub(crate) fn note(&self) {
        // All threads share the value, so it is written only once a second.
        let now = unix_seconds();
        if self.0.load(Ordering::Relaxed) != now {
            self.0.store(now, Ordering::Relaxed);
        }
    }
}

/// The uses of the old passwords that the accounts have, by serial number.
#[derive(Default)]
pub(crate) struct Uses(Mutex<BTreeMap<u64, LastUse>>);

impl Uses {
    pub(crate) fn of(&self, serial: u64) -> LastUse {
        self.locked().entry(serial).or_default().clone()
    }

    /// Forgets the passwords that these accounts no longer have.
    pub(crate) fn retain(&self, accounts: &Accounts) {
        let olds = || accounts.users.values().filter_map(|user| user.old.as_ref());
        self.locked().retain(|serial, _| olds().any(|old| old.serial == *serial));
    }

    /// The seconds since the last use of each password that was used.
    pub(crate) fn idle_seconds(&self) -> BTreeMap<u64, u64> {
        let (now, all) = (unix_seconds(), self.locked());
        let times = all.iter().map(|(serial, last)| (*serial, last.0.load(Ordering::Relaxed)));
        let used = times.filter(|(_, time)| *time > 0);
        used.map(|(serial, time)| (serial, now.saturating_sub(time))).collect()
    }

    fn locked(&self) -> MutexGuard<'_, BTreeMap<u64, LastUse>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Change;

    const MINUTE: Duration = Duration::from_secs(60);

    /// The hashes of one letter have the same salt.
    fn hash(name: &str) -> PasswordHash {
        let (salt, output) = (name[..1].repeat(16), name.repeat(16));
        PasswordHash::parse(&format!("$argon2id$v=19$m=8,t=1,p=1${salt}${output}")).unwrap()
    }

    fn put(password: Option<&str>) -> Change {
        Change::PutUser { name: "app".into(), password: Some(password.map(hash)), roles: None }
    }

    fn keep(password: Option<&str>, keep: Duration) -> Change {
        Change::KeepOld { name: "app".into(), password: password.map(hash), keep }
    }

    fn after(accounts: &Accounts, change: &Change) -> Accounts {
        accounts.changed(change, 100).unwrap()
    }

    /// Accounts before and after a change from `a1` to `a2` at the time 100.
    fn changing() -> [Accounts; 2] {
        let before = after(&Accounts::default(), &put(Some("a1")));
        let during = after(&before, &keep(Some("a2"), MINUTE));
        [before, during]
    }

    /// The numbers of the present and of the old password.
    fn serials(accounts: &Accounts, now: u64) -> (u64, Option<u64>) {
        let user = &accounts.users["app"];
        (user.serial, user.old_password(now).map(|old| old.serial))
    }

    #[test]
    fn the_old_password_keeps_its_number_until_its_time_ends() {
        let [_, during] = changing();
        assert_eq!([serials(&during, 160), serials(&during, 161)], [(2, Some(1)), (2, None)]);
        assert_eq!(serials(&after(&during, &keep(None, 2 * MINUTE)), 220), (2, Some(1)));
        assert_eq!(serials(&after(&during, &keep(Some("a1"), MINUTE)), 100), (1, Some(2)));
    }

    #[test]
    fn a_repeated_change_does_not_end_the_old_password() {
        let [_, during] = changing();
        assert_eq!(after(&during, &keep(Some("a2"), MINUTE)), during);
    }

    #[test]
    fn other_changes_of_the_password_end_the_old_one_at_once() {
        let [before, during] = changing();
        let restore = Change::Restore { accounts: before.into(), kept: "root".into() };
        for change in [keep(None, Duration::ZERO), put(Some("b1")), put(None), restore] {
            assert_eq!(serials(&after(&during, &change), 100).1, None, "{change}");
        }
        let restore = Change::Restore { accounts: during.into(), kept: "root".into() };
        assert_eq!(serials(&after(&Accounts::default(), &restore), 100).1, None);
    }

    #[test]
    fn a_change_that_cannot_keep_its_promise_is_refused() {
        let [before, during] = changing();
        for (accounts, change, now, code) in [
            (&during, keep(Some("a3"), MINUTE), 160, Code::Conflict),
            (&during, keep(None, MINUTE), 161, Code::Conflict),
            (&Accounts::default(), keep(Some("a1"), MINUTE), 100, Code::Conflict),
            (&before, keep(Some("b1"), MINUTE), 100, Code::Unavailable),
            (&before, keep(Some("a2"), Duration::MAX), 100, Code::InvalidArgument),
        ] {
            assert_eq!(accounts.changed(&change, now).unwrap_err().code, code, "{change}");
        }
        let later = during.changed(&keep(Some("a3"), MINUTE), 161).unwrap();
        assert_eq!(serials(&later, 161), (3, Some(2)));
    }

    #[test]
    fn a_mirror_keeps_its_own_numbers_and_confirms_an_early_end() {
        let now = unix_seconds();
        let changed = |accounts: &Accounts, change| accounts.changed(&change, now).unwrap();
        let copy = |own, source: &Accounts| changed(own, Change::Mirror(source.clone().into()));
        let [before, _] = changing();
        let during = changed(&before, keep(Some("a2"), 60 * MINUTE));
        let ended = changed(&during, keep(None, Duration::ZERO));

        let empty = Accounts { serial: 10, ..Accounts::default() };
        let first = copy(&empty, &before);
        let mirror = copy(&first, &during);
        assert_eq!([serials(&first, now), serials(&mirror, now)], [(11, None), (12, Some(11))]);
        assert_eq!(copy(&mirror, &during), mirror);
        assert!(mirror.has_revocations_of(&during, now) && !mirror.has_revocations_of(&ended, now));
        assert!(!mirror.has_revocations_of(&changed(&during, keep(None, MINUTE)), now));
        assert_eq!(serials(&copy(&mirror, &ended), now), (12, None));
    }

    #[test]
    fn an_old_password_has_the_bytes_of_its_format() {
        let bytes = b"\x22\x09\x0a\x03\x0a\x01h\x10\x01\x18\x3c";
        let user = <User as prost::Message>::decode(&bytes[..]).unwrap();
        let old = user.old_password(0).unwrap();
        assert_eq!((old.hash.as_str(), old.serial, old.expires), ("h", 1, 60));
        assert_eq!(prost::Message::encode_to_vec(&user), bytes);
    }
}
