//! Limits how many entries one command gives to a consumer.
//!
//! A backlog is delivered in parts if it exceeds the memory of a program, or the space that the nodes or a quota have for pending entries.
//! A consumer that names no `COUNT`, or whose library chooses the `COUNT`, would otherwise fail for ever.

use ringfort_request::redis::keys;

use super::layout::Stream;
use crate::db::Db;
use crate::reply::Reply;

/// The memory that a delivery takes: so many times the size of the entry, and the elements and pages of a pending entry.
const ENTRY_COPIES: usize = 4;
const DELIVERY_BYTES: usize = 2048;
/// What a pending entry adds to a quota, besides the name of its consumer.
const PENDING_BYTES: u64 = 512;
/// A full quota admits this much growth from one command that removes data, and a cache admits this share of its limit.
const QUOTA_BYTES_MAX: u64 = 4 << 20;
const CACHE_SHARE: u64 = 8;
/// A full disk admits a rewrite of twice this size without a charge to its reserve.
const REWRITTEN_BYTES_MIN: usize = 32 << 10;
/// Rewrites leave this much of the reserve for the growth of later commands, such as a new consumer or a split page.
const KEPT_BYTES: usize = 256 << 10;
/// A long program stores its reply, and a full node has room for a reply of twice this size.
const REPLY_BYTES_MIN: usize = 8 << 20;

/// What remains for the deliveries from one stream.
pub(super) struct Budget {
    bytes: usize,
    /// The cost of each delivery besides its entry.
    delivery_bytes: usize,
    count: u64,
    /// The size of the pages that the command may rewrite. A rewrite takes space on a disk, although the data does not grow.
    rewritten_bytes: usize,
}

impl Budget {
    /// The budget of deliveries that add no pending entries. So many `streams` share the command.
    pub(super) fn without_growth(db: &Db<'_>, consumer: &[u8], streams: usize) -> Self {
        let spare_bytes = db.leader.spare_bytes;
        let bytes = spare_bytes.max(ENTRY_COPIES * REPLY_BYTES_MIN);
        let rewritten_bytes = spare_bytes.saturating_sub(KEPT_BYTES) / 2;
        Self {
            bytes: (db.leader.long_bytes_max() / 2).min(bytes) / streams,
            delivery_bytes: DELIVERY_BYTES + ENTRY_COPIES * consumer.len(),
            count: u64::MAX,
            rewritten_bytes: rewritten_bytes.max(REWRITTEN_BYTES_MIN) / streams,
        }
    }

    /// The budget of deliveries that add pending entries to the stream `name`.
    pub(super) fn with_growth(db: &Db<'_>, name: &[u8], consumer: &[u8], streams: usize) -> Self {
        let quotas = &db.leader.quotas;
        let quota = quotas.position_of(&keys::key(db.number(), name)).map(|it| &quotas.list[it]);
        let quota_bytes = quota.and_then(|quota| {
            let limit = quota.enforced_limit()?;
            Some(QUOTA_BYTES_MAX.min(if quota.evicts() { limit / CACHE_SHARE } else { u64::MAX }))
        });
        let pending_bytes = PENDING_BYTES + consumer.len() as u64;
        let budget = Self::without_growth(db, consumer, streams);
        Self {
            bytes: budget.bytes.min(db.leader.spare_bytes / streams),
            count: quota_bytes.map_or(u64::MAX, |bytes| bytes / streams as u64 / pending_bytes),
            ..budget
        }
    }

    /// Adds an entry to the reply.
    pub(super) fn add(&mut self, entries: &mut Vec<Reply>, entry: Reply) {
        self.bytes = self.bytes.saturating_sub(self.delivery_bytes + ENTRY_COPIES * entry.bytes());
        self.count = self.count.saturating_sub(1);
        entries.push(entry);
    }

    /// Whether no further entry may follow. Callers ask only after their first entry, so that every command makes progress.
    pub(super) fn is_spent(&self, stream: &Stream) -> bool {
        self.bytes == 0
            || self.count == 0
            || stream.collection.changed_bytes() >= self.rewritten_bytes
    }
}
