//! The order of jobs that write: two of them on the same tables run one after the other, except that
//! changes may be added during a compaction.

use std::collections::{BTreeMap, VecDeque};

use super::JobResult;
use crate::job::{Job, JobId, JobLane};
use crate::tables::TablesId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteKind {
    /// The first flush of a store. It waits until older tables of its group are removed, because a
    /// start could not tell them apart.
    Creation,
    Flush,
    Compaction,
    Removal,
}

impl WriteKind {
    fn excludes(self, other: Self) -> bool {
        let adds_beside_compaction = matches!(
            (self, other),
            (Self::Flush, Self::Compaction) | (Self::Compaction, Self::Flush)
        );
        !adds_beside_compaction
    }

    fn lane(self) -> JobLane {
        if self == Self::Compaction { JobLane::Compaction } else { JobLane::Write }
    }
}

struct Queued {
    tables: TablesId,
    kind: WriteKind,
    work: Box<dyn FnOnce() -> JobResult + Send>,
}

/// Waiting and running writes.
#[derive(Default)]
pub(super) struct Writes {
    queued: VecDeque<Queued>,
    running: BTreeMap<JobId, (TablesId, WriteKind)>,
    /// A write may have become possible.
    changed: bool,
}

impl Writes {
    pub(super) fn push(
        &mut self,
        tables: TablesId,
        kind: WriteKind,
        work: impl FnOnce() -> JobResult + Send + 'static,
    ) {
        self.queued.push_back(Queued { tables, kind, work: Box::new(work) });
        self.changed = true;
    }

    /// Whether a compaction waits or runs.
    pub(super) fn has_compaction(&self) -> bool {
        let queued = self.queued.iter().map(|queued| queued.kind);
        let mut all = queued.chain(self.running.values().map(|(_, kind)| *kind));
        all.any(|kind| kind == WriteKind::Compaction)
    }

    /// The next write that no other one excludes.
    pub(super) fn next(&mut self, new_id: impl FnOnce() -> JobId) -> Option<Job> {
        if !self.changed {
            return None;
        }
        let may_run = |position: &usize| {
            let next = &self.queued[*position];
            let excluded = |tables: TablesId, kind: WriteKind| match next.kind {
                WriteKind::Creation if kind == WriteKind::Removal => {
                    tables.group == next.tables.group
                }
                _ => tables == next.tables && next.kind.excludes(kind),
            };
            let before = self.queued.range(..*position);
            !self.running.values().any(|(tables, kind)| excluded(*tables, *kind))
                && !before.into_iter().any(|before| excluded(before.tables, before.kind))
        };
        let Some(Queued { tables, kind, work }) =
            (0..self.queued.len()).find(may_run).and_then(|position| self.queued.remove(position))
        else {
            self.changed = false;
            return None;
        };
        let id = new_id();
        self.running.insert(id, (tables, kind));
        Some(Job::new(id, kind.lane(), work))
    }

    /// Handles the end of a write. Returns its tables.
    pub(super) fn finish(&mut self, id: JobId) -> TablesId {
        self.changed = true;
        let (tables, _) = self.running.remove(&id).expect("the job is running");
        tables
    }
}
