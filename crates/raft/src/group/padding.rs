//! Padding: empty entries that let a replica with lost entries vote again in an idle group.
//!
//! ```text
//!   leader     1 2 3            1 2 3 _ _     two empty entries
//!   follower   1 2 3 x x   ──▶  1 2 3 _ _     committed up to the last lost entry
//! ```
//!
//! A replica that lost entries does not vote until the commit index covers them. If they were never
//! committed, the leader's log may be shorter, and only writes would extend it. So a follower that
//! has caught up rejects the index of its last lost entry, and the leader appends empty entries up
//! to that index. No append refers to an index after the leader's log, so the request cannot be
//! mistaken.

use bytes::Bytes;
use ringfort_types::{Index, ReplicaId};

use super::Group;
use crate::config::DataLoss;
use crate::message::{Body, ReportedLoss};

/// The most entries that one request adds. The follower asks again after each heartbeat.
const ENTRIES_PER_REQUEST: u64 = 256;
/// No leader has this many uncommitted entries, so a request for more is ignored.
const ENTRIES_MAX: u64 = 1 << 21;

impl Group {
    /// Asks for padding if entries are still lost although a heartbeat shows that the whole log is
    /// committed.
    pub(super) fn request_padding(&mut self, leader: ReplicaId, commit: Index) {
        let DataLoss::Entries(through) = self.lost else { return };
        let last = self.log.last();
        let has_caught_up = last.term == self.term && last.index == commit && self.commit == commit;
        if has_caught_up && self.has_lost_entries() {
            let lost = ReportedLoss::Entries;
            self.send(leader, Body::AppendReject { previous: through, hint: last, lost });
        }
    }

    /// Extends an idle leader's log towards `through`, which is after its last entry.
    pub(super) fn handle_padding_request(&mut self, from: ReplicaId, through: Index) {
        let last = self.log.last().index;
        let missing = through.0 - last.0;
        if self.record_contact(from).is_none() {
            return;
        }
        if missing > ENTRIES_MAX {
            self.counters.dropped_impossible += 1;
        } else if self.commit == last && self.may_propose(0).is_ok() {
            for _ in 0..missing.min(ENTRIES_PER_REQUEST) {
                self.append(Bytes::new(), None);
            }
        }
    }
}
