//! The backlog: replicas with more committed entries than a turn may apply, which a restart can leave in all groups.
//!
//! These replicas take turns in a queue. Their other polls apply nothing, so that their votes and acknowledgements do not wait for the
//! entries of all other groups. A replica whose entries wait for the engine stays backlogged, but leaves the queue meanwhile.

use ringfort_replica::Output;
use ringfort_types::GroupId;

use super::table::OpenReplica;
use crate::worker::Worker;

impl Worker {
    /// Applies a part of the backlog.
    pub(in crate::worker) fn poll_backlog(&mut self, holds: bool, out: &mut Output) {
        let leads = |group: &GroupId| self.replicas.get(*group).is_ok_and(|it| it.replica.leads());
        // Clients wait for a leader, so one leader has a turn before the group that is next.
        let leader = self.replicas.backlog.iter().position(leads).filter(|at| *at > 0);
        if let Some(group) = leader.and_then(|at| self.replicas.backlog.remove(at)) {
            self.poll_backlogged(group, holds, out);
        }
        let applied_max = out.applied_bytes + self.config.limits.apply_bytes_per_turn as u64;
        for _ in 0..self.replicas.backlog.len() {
            let Some(group) = self.replicas.backlog.pop_front() else { break };
            self.poll_backlogged(group, holds, out);
            if out.applied_bytes >= applied_max {
                break;
            }
        }
    }

    fn poll_backlogged(&mut self, group: GroupId, holds: bool, out: &mut Output) {
        let Ok(open) = self.replicas.get_mut(group) else { return };
        open.in_backlog = false;
        open.replica.set_backlogged(false);
        self.replicas.wake(group);
        self.poll_group(group, holds, out);
        // The engine marks the group when it is ready, and that poll returns the group to the queue.
        if let Ok(open) = self.replicas.get_mut(group)
            && open.replica.raft().holds_applying()
        {
            open.replica.set_backlogged(true);
        }
    }
}

impl OpenReplica {
    /// Marks a replica that has entries left after a poll, because no other event may follow that would have them applied. Returns whether
    /// the caller has to add the group to the queue.
    pub(in crate::worker) fn join_backlog_if_behind(&mut self) -> bool {
        let is_behind =
            self.replica.raft().has_more_to_apply() || self.replica.raft().is_backlogged();
        let joins = is_behind && !self.in_backlog;
        if joins {
            self.replica.set_backlogged(true);
            self.in_backlog = true;
        }
        joins
    }
}
