//! A replica whose disk cannot hold its old files and the leader's snapshot together. Such a replica would never catch up, so it
//! quarantines itself. Its [successor](super::lifecycle) on the same node starts without the old files.
//!
//! - *No committed entry is lost.* The replica lacks the last entry of the snapshot, so a majority without it has that entry and all
//!   earlier ones. The files are deleted only after such a majority has also committed the addition of the successor. Until then, a
//!   restart brings the replica back.
//! - *There is no loop.* If the snapshot does not fit even then, the successor has no files to give up, and waits for space.

use std::time::Duration;

use ringfort_placement::Replica;
use ringfort_types::{GroupId, Index};

use crate::worker::{RESTORE, Stores, reason_of};

/// A shard has one voter less during a replacement, so a short lack of space must not cause one.
const PATIENCE: Duration = Duration::from_secs(60);

impl Stores<'_> {
    /// Handles a snapshot for which the disk had no space. Unless the replica is quarantined, the snapshot is tried again.
    pub(in crate::worker) fn handle_snapshot_without_space(&mut self, group: GroupId) {
        let Ok(open) = self.replicas.get_mut(group) else { return };
        let base = open.replica.base().applied.index;
        open.lacks_space_since.take_if(|(_, then)| *then != base);
        let (since, _) = *open.lacks_space_since.get_or_insert((self.now, base));
        // If other programs have taken most of the disk, the snapshot may not fit without the old files either.
        let owns_disk = self.disk.owned_at >= Some(since);
        if self.now.since(since) >= PATIENCE && owns_disk && self.should_make_way(group) {
            let what = "it has fallen behind, and the disk has no space for a new copy beside the old copy";
            drop(self.close_for(group, reason_of(true, what, RESTORE)));
        }
    }

    fn should_make_way(&self, group: GroupId) -> bool {
        let placement = self.placement.map().and_then(|map| map.group(group));
        let (Ok(open), Some(placement)) = (self.replicas.get(group), placement) else {
            return false;
        };
        let engine = self.replicas.engine.as_ref();
        // Where the node reserves a whole copy, the lack of space has another cause.
        let is_reserved = engine.scratch_bytes(group).is_none()
            || engine.size(group).unwrap_or_default().bytes <= self.disk.copy_bytes_max;
        if group == GroupId::CATALOG || is_reserved || open.replica.base().applied.index == Index(0)
        {
            return false;
        }
        // The map counts, because the configuration of a replica that is behind may be outdated.
        let can_commit = |voter: &&Replica| {
            let node = voter.id.node();
            node != self.config.node
                && !voter.quarantined
                && !self.disk.peers.is_silent(node)
                && !self.disk.rooms.has_full_log(node)
        };
        2 * placement.voters().filter(can_commit).count() > placement.voters().count()
    }
}
