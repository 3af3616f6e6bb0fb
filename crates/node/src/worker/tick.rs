//! The tick: advances the time of all parts (deadlines, heartbeats, announcements) and of the replicas that need it. It owns no state.

use ringfort_types::{GroupId, Monotonic};

use super::leadership::transfers::{Transfers, transfers};
use super::maintenance::stream_space::StreamSpace;
use super::replicas::table::Quiet;
use super::status::is_led;
use super::{Answers, Stores, Worker, answers, stores};
use crate::guard::NodeGuard;

impl Worker {
    /// Advances the time. The host calls it about every 20 ms.
    pub fn handle_tick(&mut self, now: Monotonic) {
        self.now = self.now.max(now);
        self.replicas.clocks.handle_tick(now);
        self.stale.expire(now, &mut stores!(self));
        self.shard_clocks().tick_downtime(now);
        self.tick_timing(now);
        self.coalescing().tick_heartbeats(now);
        let distances = &self.forwarder.distances;
        self.term_checks.handle_tick(now, &mut self.replicas, distances, &mut self.outbox);
        self.leaders.handle_tick(now, &self.replicas, &self.placement, &mut self.outbox);
        self.disk.announce(now, &self.config, self.placement.nodes(), &mut self.outbox);
        let is_full = self.is_full();
        self.flushes.tick_compactions(now, &mut self.replicas, &self.disk, &self.pace, is_full);
        self.spilling().tick_spills();
        let mut transfers = transfers!(self);
        transfers.tick_spread(&mut self.spread, now);
        transfers.tick_shed(&mut self.shedding, now);
        transfers.tick_zones(&mut self.zones, now);
        self.stores().tick_map();
        self.stores().tick_removal(now);
        self.following().tick(now);
        self.tick_redis(now);
        let nodes = self.placement.nodes();
        self.quotas.handle_tick(
            now,
            &self.config,
            &self.replicas,
            &self.disk,
            &self.requests.pending,
        );
        self.quotas.send_report(now, self.config.workers, nodes, &mut self.outbox);
        self.retention.handle_tick(now, &mut stores!(self));
        self.disk.history_bytes_max = self.retention.reach_bytes;
        self.surveys.handle_tick(now, &mut stores!(self), &mut self.fetches);
        self.outbox.retry();
        self.forwarder.handle_tick(now);
        self.forwarder.due = true;
        let expired = self.requests.pending.expire(now);
        self.stats.timeouts += expired.len() as u64;
        self.answers().answer_unfinished(expired);
        self.large.expire(now, &mut answers!(self), &self.disk, &mut self.quotas.ledger);
        self.fetches.expire(now, &mut answers!(self));
        // Large writes under way may have ended because their group was closed.
        self.poll_large(now);
        let pending = &self.requests.pending;
        self.requests.reads.retain(|ticket, _| pending.contains(*ticket));
        self.listings.queue.retain(|asked| pending.contains(asked.ticket));
        self.flushes.checkpoints.want(self.replicas.engine.flush_wanted());
        if self.disk.memory.take_lack() {
            self.flushes.checkpoints.want(self.replicas.engine.release_memory());
        }
        let most = self.replicas.engine.flushes_max();
        self.flushes.due = self.flushes.checkpoints.is_due(now, most)
            || self.flushes.install_due(now, &self.replicas);
        let mut all_led = true;
        for position in 0..self.replicas.groups().len() {
            let group = self.replicas.groups()[position];
            // Quiet groups are skipped. They are most groups of an idle node, and a look at each would cost much on a node with many of
            // them.
            if self.replicas.quiet(group) == Quiet::No {
                all_led &= self.tick_group(now, group);
            } else {
                debug_assert!(
                    self.replicas.get(group).is_ok_and(|open| open.replica.needs_no_ticks()),
                    "{group} is active, and was not marked so"
                );
            }
        }
        if all_led {
            self.leaders.all_led = Some(now);
        }
    }

    /// Returns whether the group has a leader. The catalog and groups that are not open count as led.
    fn tick_group(&mut self, now: Monotonic, group: GroupId) -> bool {
        let Ok(open) = self.replicas.get(group) else { return true };
        // Overwrites make the log much longer than the data.
        if self.disk.memory.is_long(open.replica.log_size().replay_bytes()) {
            self.flushes.checkpoints.want([group]);
        }
        self.flushes.want_fewer_entries(&self.replicas, group, self.disk.memory.log_entries_max());
        if open.replica.state().has_transactions() && open.replica.serves() {
            self.transactions.unresolved.extend(group.shard());
        }
        let is_led = group == GroupId::CATALOG || is_led(&open.replica);
        let unmonitored = self.config.guards.has(NodeGuard::QuiescedAreMonitored)
            && !open.replica.leads()
            && !self.heartbeats.covers(group);
        if open.replica.needs_no_ticks() && !open.healing && !unmonitored {
            self.replicas.set_quiet(group, Quiet::Yes);
            return is_led;
        }
        let last_durable = self.submissions.last_durable;
        let ticked = self.replicas.update(group, |open, engine| {
            open.replica.handle_log_progress(last_durable);
            let was_quiesced = open.replica.raft().is_quiesced();
            let result = open.replica.handle_tick(engine, now);
            self.heartbeats.has_new_group |= open.replica.raft().is_quiesced() && !was_quiesced;
            let mark = open.replica.clock_mark().map(|mark| (open.replica.id(), mark));
            let healed = open.healing && !open.replica.raft().has_lost_entries();
            open.healing &= !healed;
            let lacked_space = open.replica.poll_snapshot_lacked_space();
            (result, mark, healed, open.replica.has_queued(), lacked_space)
        });
        let Ok((result, mark, healed, queued, lacked_space)) = ticked else { return is_led };
        if let Some((replica, mark)) = mark {
            self.replicas.clocks.note(group, replica, mark);
        }
        if healed {
            self.flushes.checkpoints.want([group]);
        }
        match result {
            Ok(()) if queued => self.replicas.mark_dirty(group),
            Ok(()) => {}
            Err(error) => drop(self.stores().close(group, &error)),
        }
        if lacked_space {
            self.stores().handle_snapshot_without_space(group);
        }
        is_led
    }

    /// Begins the surveys of streams that are due. `elsewhere` is the space of the node's other workers.
    pub(crate) fn survey_streams(&mut self, now: Monotonic, elsewhere: StreamSpace) {
        self.disk.streams_elsewhere = elsewhere;
        self.surveys.begin(now, &self.replicas);
    }
}
