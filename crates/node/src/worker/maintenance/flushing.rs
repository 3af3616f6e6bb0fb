//! Starts the [flushes](super::flush) of stores, and records completed flushes in the log so that the log can be compacted.

use ringfort_engine::{Backlog, CompletedFlush, EngineError, Generation};
use ringfort_log::{Base, GroupWrite};
use ringfort_replica::Output;
use ringfort_types::{GroupId, Monotonic};

use super::flush::Record;
use crate::checkpoint::next_generation;
use crate::worker::Stores;

impl Stores<'_> {
    /// The next store to flush.
    fn next_flush(&mut self, now: Monotonic) -> Option<GroupId> {
        let (disk, engine) = (&self.disk, self.replicas.engine.as_ref());
        let fits = |group| {
            disk.fits(engine, group) && engine.compaction_status(group).backlog != Backlog::AtLimit
        };
        self.flushes.checkpoints.next(now, engine.flushes_max(), fits)
    }

    pub(in crate::worker) fn start_flush(&mut self, now: Monotonic) {
        self.flushes.due = false;
        // This store may have waited for its log. If it no longer fits on the disk, its replica must apply entries ahead of the log again.
        if let Some(first) = self.flushes.checkpoints.first()
            && let Ok(open) = self.replicas.get_mut(first)
        {
            open.replica.set_applies_durable(false);
        }
        while let Some(group) = self.next_flush(now) {
            let Ok((open, engine)) = self.replicas.with_engine(group) else {
                self.flushes.checkpoints.finish(group);
                continue;
            };
            let replica = &mut open.replica;
            // The flush would free no log, or a snapshot is about to free more.
            let is_needless = open.installing.is_some()
                || replica.raft().applied() == replica.base().applied.index;
            let waits = !is_needless && replica.raft().applied() > replica.raft().durable();
            replica.set_applies_durable(waits);
            if waits {
                // The flush starts in a later turn: there is one when this store's log becomes durable. Other stores would wait for the
                // same log.
                return self.flushes.checkpoints.put_back(group);
            }
            open.flushed_bytes = replica.state().size().bytes;
            let goes_on = replica.raft().has_more_to_apply();
            if is_needless {
                self.flushes.checkpoints.finish(group);
            } else {
                let generation = next_generation(open.last_generation);
                open.last_generation = generation;
                open.flushing = Some((generation, replica.log_size().applied()));
                if let Err(error) = engine.flush(group, generation) {
                    self.flush_failed(now, group, &error);
                }
            }
            if goes_on {
                self.replicas.mark_dirty(group);
            }
        }
    }

    pub(in crate::worker) fn poll_flushes(&mut self, now: Monotonic, out: &mut Output) {
        while let Some(flushed) = self.replicas.engine.poll_flushed() {
            match flushed {
                Ok(flushed) => self.handle_flushed(flushed, out),
                Err((group, error)) => self.flush_failed(now, group, &error),
            }
        }
    }

    fn handle_flushed(&mut self, flushed: CompletedFlush, out: &mut Output) {
        let CompletedFlush { group, generation, applied, bytes } = flushed;
        self.stats.flushes += 1;
        self.stats.flush_bytes += bytes;
        let Ok(open) = self.replicas.get_mut(group) else {
            // The replica was closed or removed. If it is opened again, it starts from the generation before.
            return self.flushes.checkpoints.finish(group);
        };
        let base = Base { applied, generation: generation.0 };
        let flushing = open.flushing.is_some_and(|(flushing, _)| flushing == generation);
        if !flushing {
            open.flushed_bytes = open.replica.state().size().bytes;
            return self.record_install(group, base, out);
        }
        if open.installing.is_some() {
            // A snapshot has replaced the content that was flushed. That generation must not become the base once the snapshot is.
            open.flushing = None;
            self.replicas.engine.remove_generation(group, generation);
            return self.flushes.checkpoints.finish(group);
        }
        assert!(
            applied.index <= open.replica.raft().durable(),
            "a store is flushed ahead of its log"
        );
        let write = GroupWrite::Compact { group, base };
        self.submit_record(write, Record::Compacted(group, base), out);
    }

    /// Submits a record after the writes of this turn: the log keeps the order of a group's writes.
    pub(in crate::worker) fn submit_record(
        &mut self,
        write: GroupWrite,
        record: Record,
        out: &mut Output,
    ) {
        self.submit(out);
        self.write_record(vec![write], record);
    }

    pub(in crate::worker) fn handle_recorded(&mut self, record: Record) {
        match record {
            Record::Compacted(group, base) => self.handle_compacted(group, base),
            Record::Installed(group, id, base) => self.handle_installed(group, id, base),
            Record::Lifecycle(group) => self.handle_lifecycle(group),
        }
    }

    fn handle_compacted(&mut self, group: GroupId, base: Base) {
        self.flushes.checkpoints.finish(group);
        let Ok(open) = self.replicas.get_mut(group) else { return };
        let before = open.replica.base();
        let log_bytes = open.flushing.take().map_or(0, |(_, log_bytes)| log_bytes);
        open.replica.handle_compacted(base, log_bytes);
        self.replicas.engine.remove_generation(group, Generation(before.generation));
        // The next tick looks at the log that was written meanwhile.
        self.replicas.wake(group);
    }

    fn flush_failed(&mut self, now: Monotonic, group: GroupId, error: &EngineError) {
        self.stats.flushes_failed += 1;
        self.messages.push_back(format!("group {group}: flush abandoned: {error}"));
        let Ok(open) = self.replicas.get_mut(group) else {
            return self.flushes.checkpoints.finish(group);
        };
        if matches!(error, EngineError::Damaged { .. }) {
            // No later flush can succeed, and reads of the store fail.
            self.close(group, &error.clone().into());
            return;
        }
        match &open.installing {
            // A store has one flush at a time. If the snapshot is being flushed, an earlier flush of the store has ended, though its record
            // may not be durable yet.
            Some(installing) if installing.is_flushing() => self.install_flush_failed(now, group),
            Some(_) => {
                open.flushing = None;
                self.flushes.checkpoints.finish(group);
            }
            None => {
                open.flushing = None;
                self.flushes.checkpoints.put_off(now, group);
            }
        }
    }
}
