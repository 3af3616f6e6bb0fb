//! What a restore point needs of a cluster, and whether the cluster has it.

use bytes::Bytes;
use ringfort_request::redis::keys;
use ringfort_request::{Change, ChangeKind, Description};
use ringfort_types::limits::KEY_BYTES_MAX;

use super::age::Expiry;
use super::claims::CALL_BYTES;
use super::expired::Deadlines;
use super::mapping::Mapping;
use super::patches::Patches;
use super::quotas::QuotaNeeds;
use super::range::Present;
use super::redis::Collections;
use super::sample::{RECORDS_MAX, Sample};
use super::spool::SpoolWriter;
use crate::replay::Replay;
use crate::{Error, Verified};

/// What a key takes in a store besides its own bytes and its value, roughly.
const OVERHEAD_BYTES: u64 = 96;
/// The engine `memory` packs a value up to this size beside its key, with less overhead and without the prefix that its neighbours share.
const PACKED_BYTES_MAX: usize = 245;
const PACKED_OVERHEAD_BYTES: u64 = 24;
const PACKED_PREFIX_BYTES_MAX: usize = 128;
/// The least that a restore has to free on a full node.
const RELIEF_BYTES_MIN: u64 = 1 << 20;

/// Of the entries with a prefix.
#[derive(Default)]
pub(super) struct Needs {
    /// The shortest and the longest name behind the prefix.
    rests: Option<(usize, usize)>,
    value_bytes_max: u64,
    /// Of a name behind the prefix with its value, which may be a group.
    entry_bytes_max: u64,
    /// The room of the records. The manifest states only the room of the whole cluster.
    room: Sample,
    /// By how much packing can make that room smaller.
    packed_bytes: u64,
    pub(super) collections: Collections,
    pub(super) quotas: QuotaNeeds,
    pub(super) deadlines: Deadlines,
    pub(super) patches: Patches,
}

/// Reads all files, and passes their entries to the local copy.
pub(super) async fn read(
    replay: &mut Replay<'_>,
    prefix: &[u8],
    spool: &mut SpoolWriter<'_>,
    quotas: QuotaNeeds,
) -> Result<(Verified, Needs), Error> {
    let mut needs = Needs { quotas, ..Needs::default() };
    let mut previous = Bytes::new();
    while let Some(entries) = replay.next().await? {
        spool.add(&entries, prefix).await;
        entries.iter().for_each(|entry| needs.quotas.note(entry, prefix));
        for entry in &entries {
            let change = &entry.change;
            needs.collections.note(change, prefix);
            let Some(rest) = change.key.strip_prefix(prefix).map(<[u8]>::len) else { continue };
            needs.deadlines.note(entry);
            needs.patches.note(change);
            let (least, most) = needs.rests.unwrap_or((rest, rest));
            needs.rests = Some((least.min(rest), most.max(rest)));
            if matches!(change.kind(), ChangeKind::Put | ChangeKind::Patch | ChangeKind::Appended) {
                needs.value_bytes_max = needs.value_bytes_max.max(change.value_len() as u64);
            }
            needs.entry_bytes_max = needs.entry_bytes_max.max((rest + change.value.len()) as u64);
            let size = |value_len: usize| (change.key.len() + value_len) as u64 + OVERHEAD_BYTES;
            needs.room.note(entry, size, RECORDS_MAX / 4);
            if change.position == 0 {
                needs.packed_bytes += saved_by_packing(&previous, change);
                previous = change.key.clone();
            }
        }
    }
    let verified = replay.finish()?;
    needs.deadlines.finish(&verified.manifest);
    Ok((verified, needs))
}

/// What an item saves at best. An estimate that is too high would refuse a backup in a cluster as large as the backup's source.
fn saved_by_packing(previous_key: &[u8], item: &Change) -> u64 {
    let pairs = previous_key.iter().zip(&item.key).take(PACKED_PREFIX_BYTES_MAX);
    let shared = pairs.take_while(|(left, right)| left == right).count() as u64;
    if item.value.len() <= PACKED_BYTES_MAX {
        shared + OVERHEAD_BYTES - PACKED_OVERHEAD_BYTES
    } else {
        0
    }
}

impl Needs {
    pub(super) fn check_limits(
        &self,
        mapping: &Mapping,
        cluster: &Description,
    ) -> Result<(), Error> {
        let Some((least, most)) = self
            .rests
            .map(|(least, most)| (least + mapping.range.len(), most + mapping.range.len()))
        else {
            // With --replace, a typing error would empty the range.
            return match mapping.prefix.is_empty() {
                true => Ok(()),
                false if mapping.excluded.contains(&mapping.range) => Err(Error::Usage(format!(
                    "this backup excludes the keys with the prefix \"{}\". Nothing was changed. Choose another backup",
                    mapping.prefix.escape_ascii()
                ))),
                false => Err(Error::Damaged(format!(
                    "the backup has nothing with the prefix \"{}\"",
                    mapping.prefix.escape_ascii()
                ))),
            };
        };
        if least == 0 || most > KEY_BYTES_MAX {
            let bytes = if least == 0 { least } else { most };
            return Err(Error::Usage(format!(
                "with --into, a key would have {bytes} bytes; keys have 1 to {KEY_BYTES_MAX}"
            )));
        }
        let value = self.value_bytes_max;
        let call = self.entry_bytes_max + 2 * mapping.range.len() as u64 + CALL_BYTES;
        let limits = [
            (value, cluster.value_bytes_max, "value"),
            (call, cluster.request_bytes_max, "request"),
        ];
        match limits.into_iter().find(|(needed, limit, _)| needed > limit) {
            Some((needed, limit, name)) => Err(Error::Cluster(format!(
                "the backup has a value of {value} bytes: raise limits.max_{name}_bytes from {limit} to at least {needed}"
            ))),
            None => Ok(()),
        }
    }

    pub(super) fn check_room(
        &self,
        verified: &Verified,
        expiry: Expiry,
        mapping: &Mapping,
        cluster: &Description,
        present: Present,
    ) -> Result<(), Error> {
        let whole =
            verified.manifest.bytes().saturating_add(verified.keys.saturating_mul(OVERHEAD_BYTES));
        let is_whole = mapping.prefix.is_empty() && mapping.excluded.is_empty();
        let needed = if is_whole {
            whole
        } else {
            self.room.bytes(&verified.manifest, Expiry::AtPoint).min(whole)
        };
        let expired = self.deadlines.count_unwritten(&verified.manifest, expiry, &self.patches);
        let needed = needed
            .saturating_sub(self.packed_bytes)
            .saturating_sub(expired.bytes)
            .saturating_sub((expired.keys + expired.messages) * OVERHEAD_BYTES);
        let deleted = present.bytes + present.items * OVERHEAD_BYTES;
        check_nodes(cluster, &mapping.range, needed, deleted)
    }
}

/// What a key with a value of this size takes in a store besides its name and its value, at best.
pub(super) fn overhead_bytes(value_bytes: u64) -> u64 {
    if value_bytes <= PACKED_BYTES_MAX as u64 { PACKED_OVERHEAD_BYTES } else { OVERHEAD_BYTES }
}

/// Refuses a restore that first deletes and then writes these numbers of bytes, if a node lacks the space.
///
/// A Redis database lives in one shard. The keys of any other range are taken to be spread evenly over the shards.
pub(super) fn check_nodes(
    cluster: &Description,
    range: &[u8],
    needed: u64,
    deleted: u64,
) -> Result<(), Error> {
    let only = keys::split(range).map(|(database, _)| keys::shard_of(database, cluster.shards).0);
    for node in &cluster.nodes {
        // A node of version 0.4.0 does not name the shards.
        let only = only.filter(|_| !node.shards.is_empty());
        if only.is_some_and(|shard| !node.shards.contains(&shard)) {
            continue;
        }
        let share_of = |bytes: u64| match only {
            Some(_) => bytes,
            None => (bytes / u64::from(cluster.shards)).saturating_mul(node.replicas.into()),
        };
        let share = share_of(needed.saturating_sub(deleted));
        if share > node.room_bytes {
            let (id, needs, has) =
                (node.id.escape_debug(), share.div_ceil(1 << 20), node.room_bytes >> 20);
            return Err(Error::Cluster(format!(
                "the cluster is too small: node {id} would get about {needs} MiB, but has free space for only {has} MiB. Add nodes, memory or disk space, or restore a part with --prefix or --match. If TMPDIR is on the disk of that node, set TMPDIR to another disk"
            )));
        }
        // A full node accepts the deletes, and may still be full afterwards. It does not report how much it lacks, so only a restore
        // that removes far more than it writes is likely to end.
        let relief = share_of(deleted.saturating_sub(needed.saturating_mul(2)));
        if node.is_full && needed > 0 && relief < RELIEF_BYTES_MIN {
            return Err(Error::Cluster(format!(
                "node {} is full, so the restore could not write its keys. Delete keys that you do not need, or add nodes, memory or disk space",
                node.id.escape_debug()
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_item_with_a_short_value_counts_as_packed() {
        let saved = |len| {
            let (key, value) = (Bytes::from("session:2"), vec![0; len].into());
            saved_by_packing(b"session:1", &Change { key, value, ..Change::default() })
        };
        assert_eq!([saved(16), saved(1024)], [8 + 72, 0]);
    }
}
