//! One turn of a worker: turns everything that was passed in into log entries, submissions to the log, messages and answers. It orders the
//! work of the other parts and owns no state.

use ringfort_disk::{DiskCompletion, DiskRequest};
use ringfort_engine::{Job, JobDone};
use ringfort_log::{SourceId, Submission, SubmissionId};
use ringfort_replica::command::CommandIdentity;
use ringfort_replica::{ChunkRequest, Load, Output, ReadResult, Reply, Submitted, Ticket};
use ringfort_request::{Context, GetResult, Operation, Refusal, RequestResult, Response, Stages};
use ringfort_types::{GroupId, Key, Monotonic};

use super::replicas::spilling;
use super::requests::command::Command;
use super::requests::table::Wanted;
use super::requests::waiter::Waiter;
use super::{Answers, Stores, Worker, WorkerError, answers, stores};
use crate::handle::Handle;
use crate::pending::{Kind, result_of};
use crate::spills::Spills;
use crate::{clocks, downtime};

impl Worker {
    /// Handles the durability of a submission and of all earlier ones from the same source.
    pub fn handle_durable(&mut self, now: Monotonic, source: SourceId, id: SubmissionId) {
        self.submissions.last_durable = self.now;
        while let Some(done) = self.submissions.durable(source, id) {
            for (group, persist) in done.persists {
                self.replicas.notify(group, |replica| replica.handle_persisted(now, persist));
            }
            if let Some(record) = done.record {
                self.stores().handle_recorded(record);
            }
        }
    }

    /// Handles the log's request to flush stores, so that it can be compacted. Groups of other workers are ignored.
    pub fn handle_compaction_needed(&mut self, groups: &[GroupId]) {
        let open = |group: &&GroupId| self.replicas.get(**group).is_ok();
        self.flushes.checkpoints.want(groups.iter().filter(open).copied());
    }

    /// Handles the completion of a disk operation.
    ///
    /// # Errors
    /// A sync failed: the process must end.
    pub fn handle_disk(&mut self, completion: DiskCompletion) -> Result<(), WorkerError> {
        if completion.id == clocks::OPERATION {
            self.replicas.clocks.handle_written();
            return Ok(());
        }
        if completion.id == downtime::OPERATION {
            self.shard_clocks().handle_readings_saved(completion.result.err());
            return Ok(());
        }
        if Spills::owns(completion.id) {
            self.spills.handle_disk(completion);
            return Ok(());
        }
        Ok(self.replicas.engine.handle_disk(completion)?)
    }

    /// The next job to run on a thread that may wait for the disk.
    pub fn poll_job(&mut self) -> Option<Job> {
        self.replicas.engine.poll_job()
    }

    /// Handles the end of a job.
    ///
    /// # Errors
    /// A write failed: the process must end.
    pub fn handle_job(&mut self, done: JobDone) -> Result<(), WorkerError> {
        self.fetches.due = true;
        Ok(self.replicas.engine.handle_job(done)?)
    }

    /// Whether a turn has work to do.
    #[must_use]
    pub fn has_work(&self) -> bool {
        !self.replicas.dirty.is_empty()
            || !self.replicas.backlog.is_empty()
            || self.requests.has_answers()
            || self.flushes.due
            || self.fetches.due
            || self.listings.due
            || self.redis.due
            || self.quotas.due
            || self.transactions.has_work()
            || self.forwarder.due
            || self.term_checks.has_work()
            || self.spills.has_work()
            || self.replicas.clocks.has_request()
            || self.replicas.readings.has_request()
    }

    /// Applies the committed entries of a group before the first turn, and without the limits of a turn. Entries with so many bytes of payloads
    /// were applied before.
    pub(crate) fn replay(&mut self, group: GroupId, replayed_bytes: u64) {
        let (now, mut out) = (self.now, Output::default());
        if let Ok(open) = self.replicas.get_mut(group) {
            open.replica.handle_replayed(replayed_bytes);
        }
        loop {
            let polled = self.replicas.update(group, |open, engine| {
                let polled = open.replica.poll(engine, now, &mut out);
                polled.map(|()| open.replica.raft().has_more_to_apply())
            });
            match polled {
                Ok(Ok(true)) => {}
                Ok(Ok(false)) | Err(_) => break,
                Ok(Err(error)) => {
                    self.stores().close(group, &error);
                    break;
                }
            }
        }
        self.stores().submit(&mut out);
        for (group, message) in out.messages.drain(..) {
            self.outbox.message(group, message);
        }
        self.shard_clocks().poll_downtime(&mut out);
    }

    /// Runs one turn.
    pub fn poll(&mut self, now: Monotonic) {
        let mut out = Output::default();
        self.now = self.now.max(now);
        if std::mem::take(&mut self.fetches.due) {
            self.poll_fetched(now);
            self.follows.handle_fetched();
        }
        let holds = self.holds();
        self.poll_backlog(holds, &mut out);
        self.poll_groups(holds, &mut out);
        // Applying entries may have ended the reason to hold commands back.
        if holds && !self.holds() {
            self.poll_groups(false, &mut out);
        }
        // The entry of the previous round may just have been applied. An eviction then shares the entry of the next round.
        if self.poll_redis(now) | self.poll_quotas(now) | self.count_databases(now) {
            self.poll_groups(false, &mut out);
        }
        while self.send_chunks(&mut out) | self.spilling().poll_spills(&mut out) {
            let holds = self.holds();
            self.poll_groups(holds, &mut out);
        }
        let mut stores = self.stores();
        stores.begin_installs(std::mem::take(&mut out.installs));
        stores.poll_flushes(now, &mut out);
        stores.flush_installs(now);
        stores.start_flush(now);
        stores.submit(&mut out);
        if self.replicas.clocks.is_early() {
            self.replicas.note_clocks();
        }
        if !out.roles.is_empty() {
            self.leaders.announce_soon();
        }
        for (group, message) in out.messages.drain(..) {
            self.outbox.message(group, message);
        }
        self.shard_clocks().poll_downtime(&mut out);
        if out.has_followed_write {
            self.pace.handle_followed_write(now);
        }
        for (ticket, answer, milestones) in std::mem::take(&mut out.answers) {
            let Some(waiting) = self.requests.pending.take(ticket) else { continue };
            // Proposals of the node itself to the catalog are not counted: they are not commands of clients.
            self.stats.commands += u64::from(!matches!(waiting.waiter, Waiter::Catalog(_)));
            let stages = waiting.with_disk_read(milestones.stages(waiting.since, now));
            let is_read = waiting.kind == Kind::Read;
            if answer.reply.is_foreground() && !matches!(waiting.waiter, Waiter::Catalog(_)) {
                self.pace.handle_write(now, now.since(waiting.since));
            }
            let is_blocked = matches!(answer.reply, Reply::Locked { .. } | Reply::TooManyLocks);
            let result = result_of(answer)
                .map_err(|it| Refusal { outcome: it.outcome.filter(|_| !is_read), ..it });
            if let (Waiter::Part { gathering, .. }, Err(refusal), true) =
                (&waiting.waiter, &result, is_blocked)
            {
                self.large.refuse_rest_of_batch(&mut answers!(self), *gathering, refusal.code);
            }
            self.answers().answer_after(stages, waiting.waiter, result);
        }
        for ticket in std::mem::take(&mut out.reads) {
            self.finish_read(now, ticket);
        }
        for (ticket, error) in out.refused.drain(..) {
            self.handle_unproposed(now, ticket, error);
        }
        if self.follows.is_due() {
            self.following().poll(now);
        }
        self.wake_redis(now);
        self.work_on_listings(now);
        self.redirect_transactions(now);
        self.forwarder.due = false;
        self.poll_forwards(now);
        let lost = self.requests.pending.lose(out.lost);
        self.answers().answer_unfinished(lost);
        self.poll_large(now);
        self.term_checks.poll(&mut self.replicas, &self.forwarder.distances, &mut self.outbox);
    }

    /// Polls the groups that have work. Stops after a limited number of applied bytes; the remaining groups are polled first in the next
    /// turn.
    fn poll_groups(&mut self, holds: bool, out: &mut Output) {
        let applied_before = out.applied_bytes;
        let mut groups = std::mem::take(&mut self.replicas.dirty).into_iter();
        for group in groups.by_ref() {
            if let Ok(open) = self.replicas.get_mut(group) {
                open.dirty = false;
            }
            self.poll_group(group, holds, out);
            let applied = out.applied_bytes - applied_before;
            if applied >= self.config.limits.apply_bytes_per_turn as u64 {
                break;
            }
        }
        if groups.len() > 0 {
            self.stats.groups_put_off += 1;
            self.replicas.dirty.splice(..0, groups);
        }
    }

    pub(super) fn poll_group(&mut self, group: GroupId, holds: bool, out: &mut Output) {
        let (now, mut joins_backlog) = (self.now, false);
        let (answered, mut has_quotas) = (out.answers.len(), !self.quotas.ledger.is_empty());
        let polled = self.replicas.update(group, |open, engine| {
            let polled = match holds {
                true => open.replica.poll_batching(engine, now, out),
                false => open.replica.poll(engine, now, out).map(|()| false),
            };
            let removed = open.replica.take_removed();
            open.garbage.count(removed.bytes, open.replica.state().size().bytes);
            self.disk.eviction.keys_evicted += removed.evicted_keys;
            self.stats.rounds.expired += removed.expired_redis_keys;
            if open.replica.lacks_memory_for_answers(self.config.retry_bytes_max) {
                self.redis.short_of_answers.entry(group).or_insert(now);
            }
            if !open.replica.state().programs().is_empty() && open.replica.leads() {
                self.redis.handle_programs(group);
            }
            if open.replica.has_to_sweep() {
                self.redis.unswept.insert(group);
            }
            self.redis.counting.note(group, &open.replica);
            if open.replica.raft().wants_term_check() {
                self.term_checks.want(group);
            }
            has_quotas |= !open.replica.state().quotas().list.is_empty();
            let is_held = matches!(polled, Ok(true)) && !open.held;
            open.held |= is_held;
            joins_backlog = open.join_backlog_if_behind();
            (polled, is_held, open.replica.raft().leader())
        });
        let Ok((polled, is_held, hint)) = polled else { return };
        if is_held {
            self.batching.hold(group);
        }
        if let (Some(shard), Some(leader)) = (group.shard(), hint.leader) {
            self.forwarder.handle_leader(now, shard, leader, hint.term);
        }
        if has_quotas {
            self.count_usage(group, out.answers[answered..].iter().map(|answer| answer.0));
        }
        if self.stale.awaits(group) {
            self.stale.finish(now, &mut stores!(self), group);
        }
        self.follows.handle_polled(group);
        match polled {
            Err(error) => drop(self.stores().close(group, &error)),
            Ok(_) if joins_backlog => self.replicas.backlog.push_back(group),
            Ok(_) => {}
        }
    }

    /// Returns whether a replica has to be polled again.
    fn poll_quotas(&mut self, now: Monotonic) -> bool {
        let (has_proposed, failures) =
            self.quotas.poll(now, &self.config, &mut self.replicas, &self.disk);
        for (group, error) in failures {
            self.stores().close(group, &error);
        }
        has_proposed
    }

    /// Takes the counters of a replica's quotas, and ends the charges of the answered writes. Redis requests may have waited for that.
    pub(super) fn count_usage(&mut self, group: GroupId, answered: impl Iterator<Item = Ticket>) {
        if self.quotas.handle_polled(&mut self.replicas, group, answered) {
            self.redis.handle_usage_changed(group, &self.quotas.ledger);
        }
    }

    /// Whether queued commands are held back to be batched with later ones. If not, the groups that held some back are marked for this
    /// turn.
    fn holds(&mut self) -> bool {
        let Load { queued, proposed, .. } = self.replicas.load();
        if self.batching.holds(self.now, queued, proposed, self.config.batching_min) {
            return true;
        }
        let held = self.batching.release();
        if held.is_empty() {
            return false;
        }
        let others = std::mem::take(&mut self.replicas.dirty);
        for group in held {
            if let Ok(open) = self.replicas.get_mut(group) {
                open.held = false;
            }
            self.replicas.mark_dirty(group);
        }
        // They have waited already, so they come first if the turn does not reach all groups.
        self.replicas.dirty.extend(others);
        false
    }

    /// Sends the snapshot chunks that the rate limit allows. Returns whether their replicas have to be polled again.
    fn send_chunks(&mut self, out: &mut Output) -> bool {
        for chunk in out.chunks.drain(..) {
            self.snapshot_rate.want(chunk);
        }
        let mut sent = false;
        loop {
            let (room, replicas, spills) =
                (self.spilling().room_of_spills(), &self.replicas, &self.spills);
            let is_rate_set = self
                .placement
                .map()
                .is_some_and(|map| map.settings().balancer.bytes_per_second > 0);
            let urgent = |chunk: &ChunkRequest| {
                let open = replicas.get(chunk.group);
                // A rate that an operator has set holds for as long as the spill has room.
                let outgrown = open.is_ok_and(|open| {
                    open.replica.raft().is_catch_up_log_half_full()
                        && (!is_rate_set || spilling::is_tight(spills, chunk.group, open, room))
                });
                chunk.group == GroupId::CATALOG || chunk.is_continuation && outgrown
            };
            let waits = !self.snapshot_rate.is_free(self.now);
            let next = self.snapshot_rate.next(self.now, urgent);
            let Some(ChunkRequest { group, to, .. }) = next else { break };
            self.stats.chunks_urgent += u64::from(waits && group != GroupId::CATALOG);
            let Ok((open, engine)) = self.replicas.with_engine(group) else { continue };
            let distance = self.forwarder.distances.get(&to.node());
            let round_trip = distance.copied().filter(|time| *time < std::time::Duration::MAX);
            let bytes =
                open.replica.send_chunk(engine, self.now, to, round_trip.unwrap_or_default());
            self.snapshot_rate.sent(self.now, bytes);
            self.replicas.mark_dirty(group);
            sent = true;
        }
        sent
    }

    /// When the next turn is due even without new input, if one is: to propose held commands, to run a delayed round, or to send the next snapshot chunk.
    #[must_use]
    pub fn turn_due(&self) -> Option<Monotonic> {
        let all = [self.batching.until(), self.redis.delayed_until, self.snapshot_rate.until()];
        all.into_iter().flatten().min()
    }

    /// Serves a read whose replica has confirmed that it leads.
    pub(super) fn finish_read(&mut self, now: Monotonic, ticket: Ticket) {
        let (group, key, context) = match self.requests.reads.remove(&ticket) {
            Some((group, Wanted::Key(key, context))) => (group, key, context),
            Some((group, Wanted::Together(operations))) => {
                let result = self.stores().read_together(now, group, &operations);
                return self.answers().respond(ticket, result);
            }
            None => return,
        };
        let reading = match self.replicas.get(group) {
            Ok(open) => open.replica.get(self.replicas.engine.as_ref(), now, &key),
            Err(refusal) => return self.answers().respond(ticket, Err(refusal)),
        };
        match reading {
            Ok(ReadResult::Found(found)) => {
                self.answers()
                    .respond(ticket, Ok(Response::Read(GetResult { found, staleness_ms: None })));
            }
            // The read follows the removal of the expired key, or the end of its lock, through the log.
            Ok(ReadResult::Due) => self.get_through_log(now, &context, group, ticket, key),
            Err(error) => {
                let refusal = self.stores().close(group, &error);
                self.answers().respond(ticket, Err(refusal));
            }
        }
    }

    fn get_through_log(
        &mut self,
        now: Monotonic,
        context: &Context,
        group: GroupId,
        ticket: Ticket,
        key: Key,
    ) {
        let operation = [Operation::Get { key }];
        let Some(until) = self.requests.pending.deadline(ticket) else { return };
        let (identity, operations) = (&CommandIdentity::None, &operation[..]);
        // A transfer of leadership may have begun while the read awaited its confirmation.
        let read =
            Command { kind: Kind::Read, ..Command::write(context, group, identity, operations) };
        self.keep_for_next_leader(ticket, &read);
        let command = Submitted { ticket, identity, atomic: false, operations, step: None, until };
        let enqueued =
            self.replicas.update(group, |open, engine| open.replica.submit(engine, now, command));
        match enqueued {
            Ok(Ok(())) => self.replicas.mark_dirty(group),
            Err(refusal) => self.answers().respond(ticket, Err(refusal)),
            Ok(Err(error)) => {
                let refusal = self.stores().close(group, &error);
                self.answers().respond(ticket, Err(refusal));
            }
        }
    }

    /// The next submission for the log. The host has to pass submissions on in this order.
    pub fn poll_submission(&mut self) -> Option<Submission> {
        self.submissions.next()?;
        if self.shard_clocks().awaits_saved_readings() { None } else { self.submissions.poll() }
    }

    /// The next disk operation to execute.
    pub fn poll_disk(&mut self) -> Option<DiskRequest> {
        let request = self.replicas.clocks.poll_disk().or_else(|| self.spills.poll_disk());
        let request = request.or_else(|| self.replicas.readings.poll_disk());
        request.or_else(|| self.replicas.engine.poll_disk())
    }

    /// The next message for the operator.
    pub fn poll_message(&mut self) -> Option<String> {
        self.messages.pop_front()
    }

    /// The next answer for the host, with the time that the request spent in each stage.
    pub fn poll_response(&mut self) -> Option<(Handle, RequestResult, Stages)> {
        self.requests.poll()
    }
}
