//! A poll: proposes the queue, and executes the effects of the Raft group, which are writes, messages, and committed entries.

use ringfort_engine::StorageEngine;
use ringfort_log::GroupWrite;
use ringfort_raft::{Effects, Persist, Role};
use ringfort_types::{Entry, Monotonic};

use crate::batches;
use crate::interface::Output;
use crate::machine::{MachineError, Removed};
use crate::replica::Replica;
use crate::replica::leadership::Leadership;

impl Replica {
    /// Whether [`Replica::poll`] may have something to do.
    #[must_use]
    pub fn has_queued(&self) -> bool {
        self.proposals.needs_poll() || self.raft.has_effects() || self.time.is_counting(&self.raft)
    }

    /// Sets whether polls apply nothing, because the replica waits for its turn among those with many entries to apply.
    pub fn set_backlogged(&mut self, is_backlogged: bool) {
        self.raft.set_backlogged(is_backlogged);
    }

    /// Proposes the queued commands, applies committed entries, and adds writes, messages and
    /// answers to `out`.
    ///
    /// # Errors
    /// An entry could not be applied. The replica must stop; the content of `out` is valid.
    pub fn poll(
        &mut self,
        engine: &mut dyn StorageEngine,
        now: Monotonic,
        out: &mut Output,
    ) -> Result<(), MachineError> {
        let now = self.advance(now);
        loop {
            self.proposer().release_deferred(engine, now)?;
            self.expiry().continue_round(engine)?;
            self.proposer().propose(now);
            self.poll_proposed(engine, out)?;
            // The poll may have applied what deferred commands wait for, or made space for more
            // Expire commands.
            if !self.can_queue_more() {
                return Ok(());
            }
        }
    }

    /// Like [`Replica::poll`], but leaves commands in the queue if this replica leads other
    /// replicas, so that more commands share an entry. Returns whether the queue has commands; the
    /// caller must then poll again later.
    ///
    /// # Errors
    /// See [`Replica::poll`].
    pub fn poll_batching(
        &mut self,
        engine: &mut dyn StorageEngine,
        now: Monotonic,
        out: &mut Output,
    ) -> Result<bool, MachineError> {
        let now = self.advance(now);
        if !self.raft.serves() || self.raft.is_only_voter() {
            return self.poll(engine, now, out).map(|()| false);
        }
        self.poll_proposed(engine, out)?;
        self.proposer().release_deferred(engine, now)?;
        self.expiry().continue_round(engine)?;
        if !self.proposals.locking.answers.is_empty() {
            self.poll_proposed(engine, out)?;
        }
        Ok(!self.proposals.is_queue_empty())
    }

    fn poll_proposed(
        &mut self,
        engine: &mut dyn StorageEngine,
        out: &mut Output,
    ) -> Result<(), MachineError> {
        self.proposals.begin_poll(out);
        // A chunk that was read or staged causes further messages, which are sent in the same turn.
        // So does the end of a count of downtime.
        self.timekeeper().keep_time(out);
        while self.execute_effects(engine, out)? | self.timekeeper().keep_time(out) {}
        self.proposals.end_poll(self.now, out);
        Ok(())
    }

    /// Executes the effects of the Raft group. Returns whether that may have caused new ones.
    fn execute_effects(
        &mut self,
        engine: &mut dyn StorageEngine,
        out: &mut Output,
    ) -> Result<bool, MachineError> {
        self.fetches.fetch_for_apply(engine, &mut self.raft, &self.state);
        if std::mem::take(&mut self.fetches.has_finished) {
            self.snapshots.retry_chunks(out);
            self.snapshots.continue_staging(engine, &mut self.raft);
        }
        let Effects { persist, messages, snapshots, apply, reads, reads_lost, role } =
            self.raft.poll_effects();
        let has_snapshots = !snapshots.is_empty();
        if let Some(persist) = persist {
            self.persist(persist, out);
        }
        out.messages.extend(messages.into_iter().map(|message| (self.group, message)));
        for effect in snapshots {
            self.snapshots.execute(engine, &mut self.raft, effect, out);
        }
        let (mut apply, mut has_rewritten) = (&apply[..], false);
        while !apply.is_empty() {
            // Raft limits only the payloads of a poll, and thousands of tiny entries could each rewrite a megabyte. One batch limits
            // that, and a second batch could go beyond the entries that were fetched.
            if has_rewritten {
                self.raft.handle_unapplied();
                break;
            }
            let applied = self.apply(engine, batches::first(apply), out)?;
            apply = &apply[applied..];
            has_rewritten = self.state.machine.rewritten_bytes > 0;
        }
        self.reads.confirm_all(reads.into_iter(), self.raft.applied(), &mut out.reads);
        self.reads.fail(&reads_lost, out);
        if let Some((role, term)) = role {
            out.roles.push((self.group, role, term));
            if role != Role::Leader {
                self.step_down(engine, out);
            }
        }
        let is_handing_over = self.raft.is_transferring() && self.hold_transfer();
        Ok(has_snapshots || is_handing_over)
    }

    fn persist(&mut self, persist: Persist, out: &mut Output) {
        let Persist { id, hard_state, mut entries } = persist;
        if self.snapshots.recording {
            // The record of the installed snapshot removes these entries from the log on disk.
            entries.clear();
        }
        self.log_size.append(&entries, &self.raft);
        if !self.raft.leads() {
            // The leader's clients wait for each of these entries.
            out.commands =
                out.commands.saturating_add(u32::try_from(entries.len()).unwrap_or(u32::MAX));
        }
        out.persists.push((self.group, id));
        out.writes.push(GroupWrite::Append { group: self.group, hard_state, entries });
    }

    fn apply(
        &mut self,
        engine: &mut dyn StorageEngine,
        entries: &[Entry],
        out: &mut Output,
    ) -> Result<usize, MachineError> {
        let mut applying = std::mem::take(&mut out.apply);
        self.state.machine.prepared_since = self.freshness().prepared_since(self.now);
        let applied = self.state.machine.apply(engine, entries, &mut applying)?;
        self.count_removed(self.raft.has_applied_to_current_term());
        out.applied_bytes +=
            self.log_size.apply(&entries[..applied], self.state.machine.rewritten_bytes as u64);
        debug_assert!(
            self.state.clock.now(self.now) >= self.state.machine.time(),
            "stamps come before they are applied"
        );
        let (mut answers, is_shard) = (applying.answers.drain(..), self.group.shard().is_some());
        for (position, count) in applying.entries.drain(..) {
            self.raft.handle_applied(position.index);
            self.expiry.handle_applied(position.index);
            let mut answers = answers.by_ref().take(count);
            self.proposals.answer(position, &mut answers, out);
            // No client waits here for the answers to another leader's entry.
            for answer in answers {
                out.has_followed_write |= is_shard && answer.reply.is_foreground();
            }
        }
        drop(answers);
        out.apply = applying;
        Ok(applied)
    }

    /// This replica is no longer leader.
    fn step_down(&mut self, engine: &mut dyn StorageEngine, out: &mut Output) {
        self.expiry.step_down();
        self.upkeep.step_down();
        out.lost.extend(self.reads.give_up());
        self.proposals.step_down(self.raft.leader(), out);
        self.snapshots.release_all(engine);
    }

    /// Counts what the entries that were just applied have removed. `are_own`: this replica proposed them.
    fn count_removed(&mut self, are_own: bool) {
        let Removed { bytes, evicted_keys, expired_redis_keys } = self.state.machine.take_removed();
        self.removed.bytes += bytes;
        if are_own {
            self.removed.evicted_keys += evicted_keys;
            self.removed.expired_redis_keys += expired_redis_keys;
        }
    }
}
