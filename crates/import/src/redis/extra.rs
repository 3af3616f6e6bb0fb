//! Extra keys: those that the target has and the source lacks.

use super::key::{Stop, Word, parse};
use super::record::LeftOut;
use super::server::{Pair, is_match};

/// A copy can expire this much later than its original.
const EXPIRING_MS: i64 = 2000;

/// What becomes of the extra keys of one database, and which of its keys may be missing.
#[derive(Default)]
pub(super) struct Policy {
    pub(super) deletes: bool,
    /// Whether an extra key may be left from an earlier copy, so that the transfer must not report success.
    pub(super) is_strict: bool,
    /// A key that matches one of these patterns may have come from another source, and is never deleted.
    pub(super) protected: Vec<String>,
    /// For an export: a key that matches none of these patterns may never have been imported, and is never deleted.
    pub(super) imported: Option<Vec<String>>,
    /// For an export: the keys that imports could not copy. They are neither deleted nor stale.
    pub(super) left_out: Vec<LeftOut>,
    /// For an import: the prefixes of the names that are in a cache of Ringfort.
    pub(super) caches: Vec<Word>,
}

impl Policy {
    /// Whether Ringfort may evict the key at any time.
    pub(super) fn is_cached(&self, name: &[u8]) -> bool {
        self.caches.iter().any(|prefix| name.starts_with(prefix))
    }

    fn is_protected(&self, name: &[u8]) -> bool {
        let matches = |patterns: &[String]| patterns.iter().any(|it| is_match(it, name));
        matches(&self.protected) || !self.imported.as_deref().is_none_or(matches)
    }
}

/// The numbers of keys that the target has and the source lacks.
#[derive(Clone, Copy, Default)]
pub struct Extra {
    pub deleted: u64,
    pub remaining: u64,
    /// The remaining keys that prevent success.
    pub stale: u64,
    /// Whether the policy protects a stale key.
    pub has_protected: bool,
}

/// Those of the names that the source lacks.
pub(super) async fn among(pair: Pair<'_>, names: Vec<Word>) -> Result<Vec<Word>, Stop> {
    let mut extra = Vec::new();
    for (reply, name) in pair.source.read_each("EXISTS", &names).await?.into_iter().zip(names) {
        // The source's user may lack the permission for a key, which is no evidence that the key is absent.
        extra.extend((reply == redis::Value::Int(0)).then_some(name));
    }
    Ok(extra)
}

impl Extra {
    /// Deletes or counts extra keys.
    pub(super) async fn settle(
        &mut self,
        pair: Pair<'_>,
        policy: &Policy,
        names: Vec<Word>,
    ) -> Result<(), Stop> {
        let (left_out, names): (Vec<_>, Vec<_>) =
            names.into_iter().partition(|name| policy.left_out.iter().any(|it| it.has(name)));
        self.remaining += left_out.len() as u64;
        let (deleted, kept): (Vec<_>, Vec<_>) =
            names.into_iter().partition(|name| policy.deletes && !policy.is_protected(name));
        pair.target.delete(&deleted).await?;
        self.deleted += deleted.len() as u64;
        for (name, ttl) in kept.iter().zip(pair.target.read_each("PTTL", &kept).await?) {
            if matches!(parse(Some(ttl))?, -1 | EXPIRING_MS..) {
                self.remaining += 1;
                self.stale += u64::from(policy.is_strict);
                self.has_protected |= policy.is_strict && policy.is_protected(name);
            }
        }
        Ok(())
    }

    pub(super) fn add(&mut self, other: Self) {
        self.deleted += other.deleted;
        self.remaining += other.remaining;
        self.stale += other.stale;
        self.has_protected |= other.has_protected;
    }
}
