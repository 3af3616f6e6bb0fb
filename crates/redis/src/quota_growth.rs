//! Computes how the writes of a program change the usage of each quota.

use ringfort_request::quota::{plain_usage, usage_of};
use ringfort_request::redis::keys;

use crate::buffer::Slot;
use crate::db::Db;
use crate::error::Result;
use crate::long;

/// The usage of the keys that a program has written in one quota, before and after the program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaGrowth {
    /// The prefix of the quota.
    pub prefix: bytes::Bytes,
    pub old_bytes: u64,
    pub new_bytes: u64,
    /// Whether the program works off data of this quota: its first write removes or moves something, and it takes nothing from elsewhere.
    /// A program that only replaces keys by larger ones does not.
    pub is_draining: bool,
}

pub(crate) fn of_program(db: &mut Db<'_>) -> Result<Vec<QuotaGrowth>> {
    let (quotas, mut all) = (&db.leader.quotas, Vec::<QuotaGrowth>::new());
    if quotas.list.is_empty() {
        return Ok(all);
    }
    // The quotas of the keys that have shrunk. `None` stands for keys without a quota.
    let mut sources = Vec::new();
    for (key, earlier, slot) in db.buffer.program_writes() {
        long::pause_if_due();
        if !keys::is_name(key) {
            continue;
        }
        let usage = |slot: &Slot| match slot.edits() {
            Some(edits) => plain_usage(key.len(), edits.len),
            None => slot.value.as_ref().map_or(0, |value| usage_of(key, value)),
        };
        let old = match (earlier, slot.stored_len) {
            (Some(earlier), _) => usage(earlier),
            (None, Some(len)) if keys::may_have_pages(key, len) => {
                db.store.get(key)?.map_or(0, |stored| usage_of(key, &stored.value))
            }
            (None, len) => len.map_or(0, |len| plain_usage(key.len(), len)),
        };
        let (new, prefix) =
            (usage(slot), quotas.position_of(key).map(|it| &quotas.list[it].prefix));
        if new < old && !sources.contains(&prefix) {
            sources.push(prefix);
        }
        let Some(prefix) = prefix else { continue };
        match all.iter_mut().rfind(|it| it.prefix == prefix) {
            Some(sum) => {
                (sum.old_bytes, sum.new_bytes) =
                    (sum.old_bytes.saturating_add(old), sum.new_bytes.saturating_add(new));
            }
            None => all.push(QuotaGrowth {
                prefix: prefix.clone(),
                old_bytes: old,
                new_bytes: new,
                is_draining: false,
            }),
        }
    }
    for growth in &mut all {
        growth.is_draining = db.running.removes_first == Some(true)
            && growth.old_bytes > 0
            && !(db.running.has_added && sources.is_empty())
            && sources.iter().all(|source| *source == Some(&growth.prefix));
    }
    Ok(all)
}
