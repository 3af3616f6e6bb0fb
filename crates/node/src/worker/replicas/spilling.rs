//! Connects the leaders with their [spills](crate::spills), and ends a spill before it harms the node.

use std::collections::VecDeque;

use ringfort_cluster::control::SpillObstacle;
use ringfort_replica::{Output, SpillRequest};
use ringfort_types::{GroupId, Monotonic};

use super::table::OpenReplica;
use crate::spills::{Reader, SpillEvent, Spills};
use crate::worker::{DiskAdmission, Replicas, WorkerConfig, WorkerStats, name_of};

/// A peer may be this many bytes behind, or twice the size of its store. A peer that is further behind is better served by a new snapshot.
const SPILL_BYTES_MIN: u64 = 1 << 30;

/// The parts of a worker that spills use.
pub(in crate::worker) struct Spilling<'a> {
    pub(in crate::worker) config: &'a WorkerConfig,
    pub(in crate::worker) disk: &'a DiskAdmission,
    pub(in crate::worker) spills: &'a mut Spills,
    pub(in crate::worker) replicas: &'a mut Replicas,
    pub(in crate::worker) messages: &'a mut VecDeque<String>,
    pub(in crate::worker) stats: &'a mut WorkerStats,
    /// The latest time that the host passed in.
    pub(in crate::worker) now: Monotonic,
}

impl Spilling<'_> {
    /// Executes the requests of the leaders, and passes them what was read. Returns whether their replicas have to be polled again.
    pub(in crate::worker) fn poll_spills(&mut self, out: &mut Output) -> bool {
        for (group, request) in std::mem::take(&mut out.spills) {
            match request {
                SpillRequest::Append { previous, entries } => {
                    self.free_room_of_spills();
                    if self.spills.is_abandoning(group) {
                        continue;
                    }
                    match self.obstacle_to_spill(group) {
                        Some(why) => self.spills.abandon(group, why, None),
                        None => self.spills.append(
                            group,
                            previous,
                            entries,
                            &self.replicas.settings.raft,
                        ),
                    }
                }
                SpillRequest::Read { to, after } => self.spills.read(Reader { group, to, after }),
            }
        }
        let mut has_news = false;
        while let Some(event) = self.spills.poll_event() {
            has_news = true;
            match event {
                SpillEvent::Read(Reader { group, to, after }, found) => {
                    let Ok(open) = self.replicas.get_mut(group) else { continue };
                    self.stats.spilled_reads += u64::from(found.is_some());
                    open.replica.handle_spilled(self.now, to, after, found);
                    self.replicas.mark_dirty(group);
                }
                SpillEvent::Abandoned(group, why, error) => {
                    let Ok(open) = self.replicas.get_mut(group) else { continue };
                    let readers = open.replica.handle_spill_lost(self.now);
                    // The last reader has finished since the last tick.
                    if readers.is_empty() && error.is_none() {
                        continue;
                    }
                    self.spills.lost.extend(readers.into_iter().map(|it| ((group, it), why)));
                    self.replicas.mark_dirty(group);
                    self.stats.spills_abandoned += 1;
                    let (cause, remedy) = why.explain("this node");
                    let error = error.map_or_default(|error| format!(" ({error})"));
                    self.messages.push_back(format!(
                        "the copy of {} to another replica begins again, because {cause}{error}: {remedy}",
                        name_of(group)
                    ));
                }
                SpillEvent::Undeleted(error) => {
                    self.messages.push_back(format!("a temporary file stays on the disk: {error}"));
                }
            }
        }
        has_news
    }

    /// Deletes the spills that no peer needs any more, and those whose room the clients need.
    pub(in crate::worker) fn tick_spills(&mut self) {
        let replica = |group| self.replicas.get(group).ok().map(|open| &open.replica);
        let is_needed = |group| replica(group).is_some_and(|it| it.raft().needs_spilled());
        for group in Vec::from_iter(self.spills.groups().filter(|group| !is_needed(*group))) {
            self.spills.remove(group);
        }
        self.spills.lost.retain(|&(group, reader), _| {
            let peers = replica(group).map_or_default(|it| it.status().raft.peers);
            peers.iter().any(|peer| peer.id == reader && peer.is_far_behind)
        });
        self.free_room_of_spills();
    }

    /// The size that the spills of this worker may have.
    pub(in crate::worker) fn room_of_spills(&self) -> u64 {
        room(self.disk.own(), self.config.workers)
    }

    /// Gives up the largest spills until the others fit.
    fn free_room_of_spills(&mut self) {
        while self.spills.bytes() >= self.room_of_spills()
            && let Some(largest) = self.spills.largest()
        {
            self.spills.abandon(largest, SpillObstacle::Room, None);
        }
    }

    /// Why the spill of a group must not grow.
    fn obstacle_to_spill(&self, group: GroupId) -> Option<SpillObstacle> {
        let unread_max = self.replicas.get(group).map_or(0, unread_bytes_max);
        if self.room_of_spills() == 0 {
            Some(SpillObstacle::Room)
        } else if self.spills.unread_bytes(group) > unread_max {
            Some(SpillObstacle::Behind)
        } else {
            self.spills.is_congested().then_some(SpillObstacle::SlowDisk)
        }
    }
}

/// Whether a spill is halfway to one of its limits, or has little room from the start. `room` is the worker's room for spills.
pub(in crate::worker) fn is_tight(
    spills: &Spills,
    group: GroupId,
    open: &OpenReplica,
    room: u64,
) -> bool {
    room < SPILL_BYTES_MIN.max(spills.bytes().saturating_mul(3))
        || spills.unread_bytes(group) > unread_bytes_max(open) / 2
}

fn unread_bytes_max(open: &OpenReplica) -> u64 {
    SPILL_BYTES_MIN.max(open.replica.state().size().bytes.saturating_mul(2))
}

/// One busy shard often causes all spills of a node, so its worker may use the shares of half of all workers.
fn room(share: u64, workers: u16) -> u64 {
    share.saturating_mul((workers / 2).max(1).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_room_of_a_spill_does_not_shrink_with_the_number_of_workers() {
        assert_eq!(
            [1, 2, 16].map(|workers| room(1600 / u64::from(workers), workers)),
            [1600, 800, 800]
        );
    }
}
