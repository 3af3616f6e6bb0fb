//! The rules by which the definitions of quotas change.
//!
//! A node applies a [`QuotaChange`] to its copy of the definitions. The catalog stores the result only if that copy was the newest one.
//!
//! ```text
//!   Set ─▶ in force ── Remove ─▶ removing ── all shards have applied that; DropRemoved ─▶ gone
//!           ▲    │
//!       Set │    │ Pause, for a cache
//!           paused ◀── Restore
//! ```

use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;

use crate::quota::{self, PREFIX_BYTES_MAX, QUOTAS_MAX, Quota, Quotas, QuotasVersion};
use crate::{Code, Refusal};

const NAME_BYTES_MAX: usize = 64;
/// JavaScript reads numbers exactly up to this limit.
const LIMIT_BYTES_MAX: u64 = 1 << 53;

/// A change of the definitions. Repeating a change has no further effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuotaChange {
    /// Creates a quota, or changes its limit. A paused cache evicts again.
    Set(Quota),
    /// Creates a quota, or changes some of its settings and keeps the others.
    Update(QuotaUpdate),
    /// Ends the effect of the quota with this name.
    Remove(String),
    /// Forgets the removed quotas if the definitions are not newer than this version, which all shards have applied.
    DropRemoved(QuotasVersion),
    /// Pauses all caches.
    Pause,
    /// Replaces all quotas by those of a mirror's source.
    Mirror(Vec<Quota>),
    /// Adds the quotas of a backup that conflict with no existing quota. Its caches begin paused.
    Restore(Vec<Quota>),
}

impl QuotaChange {
    /// The name of the quota that an operator sets or updates.
    #[must_use]
    pub fn defined_name(&self) -> Option<&str> {
        match self {
            Self::Set(Quota { name, .. }) | Self::Update(QuotaUpdate { name, .. }) => Some(name),
            _ => None,
        }
    }
}

/// Some settings of a quota. `None` keeps a setting.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuotaUpdate {
    pub name: String,
    /// A new quota needs a prefix, and an existing quota cannot get another one.
    pub prefix: Option<Bytes>,
    /// `Some(None)` removes the limit.
    pub limit_bytes: Option<Option<u64>>,
    /// `Some(true)` also resumes a paused cache. `Some(false)` turns a cache into a quota that refuses writes.
    pub evicts: Option<bool>,
}

impl QuotaUpdate {
    /// The definition after this update of an existing quota, or of none.
    ///
    /// # Errors
    /// `invalid_argument` if the resulting definition is invalid.
    pub fn applied_to(&self, old: Option<&Quota>) -> Result<Quota, Refusal> {
        let name = self.name.clone();
        if old.is_none() && self.prefix.is_none() {
            return Err(invalid(format!(
                "there is no quota {name:?}: to create it, give its prefix"
            )));
        }
        let old = old.cloned().unwrap_or_default();
        let new = Quota {
            name,
            prefix: self.prefix.clone().unwrap_or(old.prefix),
            limit_bytes: self.limit_bytes.unwrap_or(old.limit_bytes),
            is_cache: self.evicts.unwrap_or(old.is_cache),
            is_paused: old.is_paused && self.evicts.is_none(),
            is_removing: false,
        };
        new.check().map(|()| new)
    }
}

/// How setting a cache could evict keys that are safe so far. Such a change needs confirmation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvictionRisk {
    /// The cache is new. There is a risk only if its prefix has keys.
    NewCache,
    /// The cache uses this many bytes, which is more than eviction keeps under its new limit.
    Shrinks(u64),
    /// The cache may use more than its new limit.
    UnknownUsage,
}

impl Quotas {
    /// The quota with this name.
    #[must_use]
    pub fn named(&self, name: &str) -> Option<&Quota> {
        self.list.iter().find(|quota| quota.name == name)
    }

    /// The definitions after a change. The version stays the same, because the catalog assigns the next one.
    ///
    /// # Errors
    /// `invalid_argument` for an invalid definition, and `conflict` if an existing quota prevents the change.
    pub fn changed(&self, change: &QuotaChange) -> Result<Self, Refusal> {
        let mut next = self.clone();
        match change {
            QuotaChange::Set(quota) => next.set(quota, false)?,
            QuotaChange::Update(update) => {
                next.set(&update.applied_to(self.named(&update.name))?, true)?;
            }
            QuotaChange::Remove(name) => {
                next.list.iter_mut().for_each(|quota| quota.is_removing |= quota.name == *name);
            }
            QuotaChange::DropRemoved(applied) => {
                next.list.retain(|quota| !quota.is_removing || *applied < self.version);
            }
            QuotaChange::Pause => next.pause(),
            // Shards report their progress only while there is a quota, and a switchover has to wait for that progress.
            QuotaChange::Mirror(list) if list.is_empty() => {
                next.list.iter_mut().for_each(|quota| quota.is_removing = true);
            }
            QuotaChange::Mirror(list) => next.list.clone_from(list),
            QuotaChange::Restore(list) => {
                for quota in list {
                    quota.check()?;
                    if next.named(&quota.name).is_none() && next.obstacle_to(quota).is_none() {
                        next.insert(Quota { is_paused: quota.is_cache, ..quota.clone() });
                    }
                }
            }
        }
        next.check().map(|()| next)
    }

    /// The risk of setting a quota. `used_bytes` is its present usage, if all shards have reported that.
    #[must_use]
    pub fn risk_of(&self, new: &Quota, used_bytes: Option<u64>) -> Option<EvictionRisk> {
        let limit = new.limit_bytes.filter(|_| new.evicts())?;
        match (self.named(&new.name), used_bytes) {
            (None, _) => Some(EvictionRisk::NewCache),
            (Some(old), _) if old.evicts() && old.limit_bytes <= new.limit_bytes => None,
            (Some(_), None) => Some(EvictionRisk::UnknownUsage),
            (Some(_), Some(used)) => {
                (used > limit - limit / quota::FREE_SHARE).then_some(EvictionRisk::Shrinks(used))
            }
        }
    }

    /// Pauses all caches.
    pub fn pause(&mut self) {
        self.list.iter_mut().for_each(|quota| quota.is_paused = quota.is_cache);
    }

    /// Checks the invariants of definitions that come from another process.
    ///
    /// # Errors
    /// A definition is invalid, or the definitions contradict each other.
    pub fn check(&self) -> Result<(), Refusal> {
        self.list.iter().try_for_each(Quota::check)?;
        let names: BTreeSet<_> = self.list.iter().map(|quota| &quota.name).collect();
        let is_valid = self.list.len() <= QUOTAS_MAX
            && names.len() == self.list.len()
            && self.list.is_sorted_by(|a, b| a.prefix < b.prefix && !a.overlaps(&b.prefix));
        is_valid.then_some(()).ok_or_else(|| invalid("the quotas overlap, or are too many"))
    }

    fn set(&mut self, new: &Quota, may_end_eviction: bool) -> Result<(), Refusal> {
        new.check()?;
        let name = &new.name;
        match self.list.iter_mut().find(|old| old.name == *name) {
            Some(old) if old.is_removing => Err(conflict(format!(
                "the quota \"{name}\" is being removed: set it again when all shards have applied the removal"
            ))),
            Some(old) if old.prefix != new.prefix || new.is_cache && !old.is_cache => {
                Err(conflict(format!(
                    "the {old} exists, and can neither get another prefix nor become a cache: delete it first, which keeps its keys"
                )))
            }
            Some(old) if old.is_cache && !new.is_cache && !may_end_eviction => {
                Err(conflict(format!(
                    "the {old} exists: add \"when_full\":\"evict\" to keep it a cache, or turn its eviction off with PATCH"
                )))
            }
            Some(old) => {
                old.clone_from(new);
                Ok(())
            }
            None => {
                self.obstacle_to(new).map_or(Ok(()), Err)?;
                self.insert(new.clone());
                Ok(())
            }
        }
    }

    /// Why a quota with a new name cannot be added.
    fn obstacle_to(&self, new: &Quota) -> Option<Refusal> {
        if let Some(other) = self.list.iter().find(|other| other.overlaps(&new.prefix)) {
            return Some(conflict(format!(
                "the prefix overlaps with the {other}, and a key can belong to only one quota: choose another prefix, or delete that quota"
            )));
        }
        (self.list.len() >= QUOTAS_MAX).then(|| {
            conflict(format!("a cluster can have at most {QUOTAS_MAX} quotas: delete one first"))
        })
    }

    fn insert(&mut self, new: Quota) {
        self.list.insert(self.list.partition_point(|quota| quota.prefix < new.prefix), new);
    }
}

impl Quota {
    /// Whether a key can have both this quota's prefix and the given prefix.
    #[must_use]
    pub fn overlaps(&self, prefix: &[u8]) -> bool {
        self.prefix.starts_with(prefix) || prefix.starts_with(&self.prefix)
    }

    /// # Errors
    /// `invalid_argument` if no quota can have this name.
    pub fn check_name(name: &str) -> Result<(), Refusal> {
        let is_valid = name.len() <= NAME_BYTES_MAX
            && name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        is_valid.then_some(()).ok_or_else(|| invalid(format!(
            "the name of a quota has 1 to {NAME_BYTES_MAX} ASCII letters, digits, '-', '_' and '.', and begins with a letter or a digit"
        )))
    }

    /// # Errors
    /// `invalid_argument` if the definition is invalid in any cluster.
    pub fn check(&self) -> Result<(), Refusal> {
        Self::check_name(&self.name)?;
        if !(1..=PREFIX_BYTES_MAX).contains(&self.prefix.len()) {
            return Err(invalid(format!(
                "the prefix of a quota has 1 to {PREFIX_BYTES_MAX} bytes"
            )));
        }
        let problem = if quota::is_exempt(&self.prefix) {
            "the keys below this prefix are internal to a Redis database, and belong to no quota: use a prefix such as {redis0}/"
        } else if self.limit_bytes.is_some_and(|limit| !(1..=LIMIT_BYTES_MAX).contains(&limit)) {
            "a limit is 1 to 2^53 bytes: a quota without a limit only counts"
        } else if self.is_cache && self.limit_bytes.is_none() {
            "a cache needs a limit: give one, or turn eviction off (--no-evict, or \"when_full\":\"refuse\" in the API)"
        } else if self.is_cache && !matches!(self.prefix.last(), Some(b'/' | b':' | b'}')) {
            "the prefix of a cache must end with '/', ':' or '}', so that a cache for user1 cannot evict the keys of user10"
        } else {
            return Ok(());
        };
        Err(invalid(problem))
    }
}

/// Names the quota in a sentence: `cache "pages" with the prefix "pages/"`.
impl fmt::Display for Quota {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_cache { "cache" } else { "quota" };
        write!(
            f,
            "{kind} {:?} with the prefix {:?}",
            self.name,
            String::from_utf8_lossy(&self.prefix)
        )
    }
}

/// Describes the change for the audit log.
impl fmt::Display for QuotaChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Set(quota) => match quota.limit_bytes {
                Some(limit) => write!(f, "set the {quota} to {limit} bytes"),
                None => write!(f, "set the {quota} without a limit"),
            },
            Self::Update(QuotaUpdate { name, prefix, limit_bytes, evicts }) => {
                let kind = if *evicts == Some(true) { "cache" } else { "quota" };
                write!(f, "set the {kind} {name:?}")?;
                if let Some(prefix) = prefix {
                    write!(f, " with the prefix {:?}", String::from_utf8_lossy(prefix))?;
                }
                match limit_bytes {
                    Some(Some(limit)) => write!(f, " to {limit} bytes")?,
                    Some(None) => f.write_str(" without a limit")?,
                    None => {}
                }
                f.write_str(if *evicts == Some(false) { ", without eviction" } else { "" })
            }
            Self::Remove(name) => write!(f, "delete the quota {name:?}"),
            Self::DropRemoved(_) => f.write_str("forget the deleted quotas"),
            Self::Pause => f.write_str("pause all caches"),
            Self::Mirror(_) => f.write_str("copy the quotas of the primary"),
            Self::Restore(_) => f.write_str("restore the quotas of a backup"),
        }
    }
}

fn invalid(detail: impl Into<String>) -> Refusal {
    Refusal::not_applied(Code::InvalidArgument, detail.into())
}

fn conflict(detail: String) -> Refusal {
    Refusal::not_applied(Code::Conflict, detail)
}

#[cfg(test)]
mod tests {
    use super::QuotaChange::{DropRemoved, Mirror, Pause, Remove, Restore, Set, Update};
    use super::*;

    fn quota(name: &str, prefix: &str) -> Quota {
        let prefix = prefix.to_owned().into();
        Quota { name: name.into(), prefix, limit_bytes: Some(1000), ..Quota::default() }
    }

    fn cache(name: &str, prefix: &str) -> Quota {
        Quota { is_cache: true, ..quota(name, prefix) }
    }

    /// Applies changes to a cluster with a cache and a quota, at revision 2.
    fn after(changes: &[QuotaChange]) -> Result<Vec<Quota>, Code> {
        let list = vec![cache("pages", "pages/"), quota("shop", "shop/")];
        let first = Quotas { version: revision(2), list };
        let last = changes.iter().try_fold(first, |quotas, change| quotas.changed(change));
        last.map(|quotas| quotas.list).map_err(|refusal| refusal.code)
    }

    fn revision(revision: u64) -> QuotasVersion {
        QuotasVersion { recovery: 0, revision }
    }

    #[test]
    fn invalid_definitions_are_refused() {
        for invalid in [
            quota("", "a"),
            quota("..", "a"),
            quota("a\"b", "a"),
            quota(&"n".repeat(65), "a"),
            quota("a", ""),
            quota("a", &"p".repeat(513)),
            quota("a", "{redis3}~p"),
            cache("a", "user1"),
            Quota { limit_bytes: None, ..cache("a", "a/") },
            Quota { limit_bytes: Some(0), ..quota("a", "a/") },
            Quota { limit_bytes: Some(u64::MAX), ..quota("a", "a/") },
        ] {
            let list = vec![invalid.clone()];
            for change in [Set(invalid), Mirror(list.clone()), Restore(list)] {
                assert_eq!(
                    after(std::slice::from_ref(&change)),
                    Err(Code::InvalidArgument),
                    "{change:?}"
                );
            }
        }
        for second in [quota("b", "b/c"), quota("b", "a/"), quota("a", "c/")] {
            assert_eq!(
                after(&[Mirror(vec![quota("a", "b/"), second])]),
                Err(Code::InvalidArgument)
            );
        }
    }

    #[test]
    fn prefixes_do_not_overlap_and_only_the_limit_changes() {
        let overlapping = ["s", "shop/", "shop/a"].map(|prefix| quota("new", prefix));
        for refused in overlapping.into_iter().chain([quota("shop", "b/"), cache("shop", "shop/")])
        {
            assert_eq!(after(&[Set(refused)]), Err(Code::Conflict));
        }
        let unlimited = Quota { limit_bytes: None, ..quota("shop", "shop/") };
        let list = after(&[Set(unlimited.clone()), Set(cache("z", "q:"))]).unwrap();
        assert_eq!(list[1..], [cache("z", "q:"), unlimited]);
    }

    #[test]
    fn the_number_of_quotas_is_limited() {
        let sets =
            Vec::from_iter((2..=QUOTAS_MAX).map(|n| Set(quota(&n.to_string(), &format!("{n}/")))));
        assert_eq!(after(&sets[1..]).unwrap().len(), QUOTAS_MAX);
        assert_eq!(after(&sets), Err(Code::Conflict));
    }

    #[test]
    fn a_removed_quota_keeps_its_name_and_prefix_until_all_shards_know() {
        for new in [cache("pages", "pages/"), quota("other", "pages/")] {
            let reuse = |applied| {
                after(&[Remove("pages".into()), DropRemoved(revision(applied)), Set(new.clone())])
            };
            assert_eq!(reuse(1), Err(Code::Conflict));
            assert_eq!(reuse(2), Ok(vec![new.clone(), quota("shop", "shop/")]));
        }
    }

    #[test]
    fn a_mirror_keeps_its_last_quotas_until_all_shards_know_of_their_removal() {
        let removed = after(&[Remove("pages".into()), Remove("shop".into())]);
        assert_eq!(after(&[Mirror(Vec::new())]), removed);
        assert_eq!(after(&[Mirror(vec![quota("a", "p")])]), Ok(vec![quota("a", "p")]));
    }

    #[test]
    fn a_paused_cache_evicts_again_when_it_is_set() {
        assert!(!after(&[Pause]).unwrap()[0].evicts());
        assert_eq!(after(&[Pause, Set(cache("pages", "pages/"))]), after(&[]));
    }

    #[test]
    fn an_update_keeps_what_it_does_not_name() {
        let update = |name: &str, limit_bytes, evicts| {
            Update(QuotaUpdate { name: name.into(), prefix: None, limit_bytes, evicts })
        };
        let pages = |changes: &[QuotaChange]| after(changes).map(|list| list[0].clone());
        let larger = Quota { limit_bytes: Some(2000), ..cache("pages", "pages/") };
        let [raise, resume] =
            [update("pages", Some(Some(2000)), None), update("pages", None, Some(true))];
        assert_eq!(pages(&[Pause, raise.clone()]), Ok(Quota { is_paused: true, ..larger.clone() }));
        assert_eq!(pages(&[Pause, raise, resume]), Ok(larger));
        assert_eq!(
            pages(&[Pause, update("pages", None, Some(false))]),
            Ok(quota("pages", "pages/"))
        );
        assert_eq!(after(&[update("shop", None, None)]), after(&[]));
        assert_eq!(after(&[update("shop", Some(None), None)]).unwrap()[1].limit_bytes, None);
        for (refused, code) in [
            (update("pages", Some(None), None), Code::InvalidArgument),
            (update("new", Some(Some(1)), None), Code::InvalidArgument),
            (update("shop", None, Some(true)), Code::Conflict),
            (Set(quota("pages", "pages/")), Code::Conflict),
        ] {
            assert_eq!(after(&[refused]), Err(code));
        }
    }

    #[test]
    fn a_cache_is_a_risk_if_it_is_new_or_has_to_shrink() {
        let mut quotas = Quotas { list: after(&[]).unwrap(), ..Quotas::default() };
        assert_eq!(quotas.risk_of(&cache("new", "n/"), None), Some(EvictionRisk::NewCache));
        assert_eq!(quotas.risk_of(&quota("shop", "shop/"), Some(5000)), None);
        let risks = |quotas: &Quotas, limit| {
            let new = Quota { limit_bytes: Some(limit), ..cache("pages", "pages/") };
            [Some(limit - limit / 16), Some(5000), None].map(|used| quotas.risk_of(&new, used))
        };
        let by_usage = [None, Some(EvictionRisk::Shrinks(5000)), Some(EvictionRisk::UnknownUsage)];
        assert_eq!([risks(&quotas, 1000), risks(&quotas, 999)], [[None; 3], by_usage]);
        let lower = Quota { limit_bytes: Some(800), ..cache("pages", "pages/") };
        assert_eq!(quotas.risk_of(&lower, Some(751)), Some(EvictionRisk::Shrinks(751)));
        quotas.pause();
        assert_eq!(risks(&quotas, 2000), by_usage);
    }

    #[test]
    fn a_restore_adds_paused_caches_and_changes_no_existing_quota() {
        let smaller = Quota { limit_bytes: Some(1), ..cache("pages", "pages/") };
        let backup = vec![cache("old", "old/"), smaller, cache("carts", "shop/carts/")];
        let list = after(&[Restore(backup)]).unwrap();
        assert_eq!(list[0], Quota { is_paused: true, ..cache("old", "old/") });
        assert_eq!(list[1..], after(&[]).unwrap());
    }
}
