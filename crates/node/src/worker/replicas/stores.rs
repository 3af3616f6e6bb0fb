//! Creates, flushes, closes and removes the replicas of a worker, together with their stores.
//!
//! This file closes replicas. The other steps are in [`lifecycle`](super::lifecycle), [`install`](super::install),
//! [`placing`](super::placing), [`removal`](super::removal), [`outgrown`](super::outgrown) and `maintenance/flushing.rs`.

use std::collections::VecDeque;

use ringfort_engine::Generation;
use ringfort_log::GroupWrite;
use ringfort_replica::{MachineError, Output};
use ringfort_request::Refusal;
use ringfort_types::{GroupId, Monotonic};

use super::closed::{Reason, closed};
use super::placement::Placement;
use super::table::{OpenReplica, Slot};
use crate::outbox::Outbox;
use crate::worker::maintenance::flush::{Flushes, Record};
use crate::worker::submissions::{Submissions, Writes};
use crate::worker::{
    Answers, ClosedGroup, DiskAdmission, RESTORE, Replicas, RequestTable, Rounds, WorkerConfig,
    WorkerStats, answers, describe, has_others, name_of, reason_of,
};

/// The parts of a worker that change when a replica begins, is flushed or ends. A replica that ends has its waiting requests answered at
/// once, so the parts that deliver answers are among them. Any code that reads a store needs these parts, because a read can find damage.
pub struct Stores<'a> {
    pub(in crate::worker) config: &'a WorkerConfig,
    pub(in crate::worker) disk: &'a DiskAdmission,
    pub(crate) replicas: &'a mut Replicas,
    pub(in crate::worker) placement: &'a mut Placement,
    pub(in crate::worker) flushes: &'a mut Flushes,
    pub(in crate::worker) submissions: &'a mut Submissions,
    pub(in crate::worker) messages: &'a mut VecDeque<String>,
    pub(in crate::worker) requests: &'a mut RequestTable,
    pub(in crate::worker) redis: &'a mut Rounds,
    pub(in crate::worker) outbox: &'a mut Outbox,
    pub(in crate::worker) stats: &'a mut WorkerStats,
    /// The latest time that the host passed in.
    pub(in crate::worker) now: Monotonic,
}

/// Borrows [`Stores`] from the fields of the same names. Unlike a method, the macro leaves the other fields free.
macro_rules! stores {
    ($parts:ident) => {
        Stores {
            config: &$parts.config,
            disk: &$parts.disk,
            replicas: &mut $parts.replicas,
            placement: &mut $parts.placement,
            flushes: &mut $parts.flushes,
            submissions: &mut $parts.submissions,
            messages: &mut $parts.messages,
            requests: &mut $parts.requests,
            redis: &mut $parts.redis,
            outbox: &mut $parts.outbox,
            stats: &mut $parts.stats,
            now: $parts.now,
        }
    };
}
pub(in crate::worker) use stores;

impl Stores<'_> {
    /// Lends the parts that deliver answers.
    #[inline]
    pub(in crate::worker) fn answers(&mut self) -> Answers<'_> {
        answers!(self)
    }

    /// Closes a group whose replica had to stop, and answers all requests that wait for it. Returns the refusal for the request at hand.
    #[cold]
    pub(in crate::worker) fn close(&mut self, group: GroupId, error: &MachineError) -> Refusal {
        let reason = self.reason(group, error);
        self.close_for(group, reason)
    }

    /// Closes a group like [`Self::close`], for any reason.
    pub(in crate::worker) fn close_for(&mut self, group: GroupId, reason: Reason) -> Refusal {
        let refusal = closed(group, &reason);
        self.messages.push_back(format!("{} is closed: {reason}", name_of(group)));
        if let Some(open) = self.end_replica(group) {
            let (replica, generation) =
                (open.replica.id(), Generation(open.replica.base().generation));
            let quarantined = has_others(open.replica.raft().configuration(), replica);
            let closed = ClosedGroup { replica, reason, quarantined, in_log: true, generation };
            self.replicas.set(group, Slot::Closed(closed));
            // The map may already name a successor.
            self.placement.retry();
        }
        refusal
    }

    /// Why a group's replica had to stop. If its store is malformed, names the file that it was read from.
    fn reason(&self, group: GroupId, error: &MachineError) -> Reason {
        let what = describe(error);
        match (error, self.replicas.get(group)) {
            (MachineError::Malformed(_), Ok(open)) if open.replica.base().generation > 0 => {
                let file =
                    self.replicas.engine.file(group, Generation(open.replica.base().generation));
                let quarantined =
                    has_others(open.replica.raft().configuration(), open.replica.id());
                reason_of(quarantined, &format!("{file}: {what}"), RESTORE)
            }
            _ => what.into(),
        }
    }

    /// Removes an open replica from the worker. The requests that wait for it are answered, its flush under way is ignored, and the parts
    /// of a snapshot that it was receiving are discarded.
    pub(in crate::worker) fn end_replica(&mut self, group: GroupId) -> Option<Box<OpenReplica>> {
        self.flushes.checkpoints.forget(group);
        let mut open = self.replicas.take(group)?;
        open.replica.release_snapshots(self.replicas.engine.as_mut());
        self.replicas.engine.discard_staged(group);
        self.stats.departed += open.replica.status().raft.counters;
        let lost = self.requests.pending.lose(open.replica.abandon());
        self.answers().answer_unfinished(lost);
        Some(open)
    }

    /// Submits the writes that the replicas have put out.
    #[inline]
    pub(in crate::worker) fn submit(&mut self, out: &mut Output) {
        if out.writes.is_empty() {
            return;
        }
        let writes = std::mem::take(&mut out.writes);
        self.stats.entries += writes.len() as u64;
        let persists = std::mem::take(&mut out.persists);
        let operations = std::mem::take(&mut out.commands);
        self.submissions.submit(Writes { writes, persists, record: None, operations });
    }

    /// Submits writes of one group that `record` describes. They follow all earlier writes of that group.
    pub(in crate::worker) fn write_record(&mut self, writes: Vec<GroupWrite>, record: Record) {
        self.submissions.submit(Writes { writes, record: Some(record), ..Writes::default() });
    }
}
