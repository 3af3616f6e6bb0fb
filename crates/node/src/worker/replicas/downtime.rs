//! The worker's part in counting downtime: it carries the replicas' questions about the time, saves their readings, and reports the result.

use std::collections::VecDeque;
use std::time::Duration;

use ringfort_disk::DiskError;
use ringfort_log::GroupWrite;
use ringfort_proto::peer::{self, Channel, consensus};
use ringfort_replica::{ClockBody, ClockMessage, ClockReading, Output};
use ringfort_types::{FeatureLevel, GroupId, Monotonic, NodeNumber, ReplicaId, ShardTime, Term};

use crate::downtime::Unreported;
use crate::guard::NodeGuard;
use crate::outbox::Outbox;
use crate::worker::{Replicas, StaleReads, Submissions, WorkerConfig, WorkerStats, describe};

/// The shards of one outage elect their leaders within about this time, and share a message.
const REPORT_AFTER: Duration = Duration::from_secs(1);

/// The parts of a worker that count downtime. `stale` has the latest reading of the wall clock.
pub(crate) struct ShardClocks<'a> {
    pub(in crate::worker) config: &'a WorkerConfig,
    pub(in crate::worker) submissions: &'a Submissions,
    pub(in crate::worker) replicas: &'a mut Replicas,
    pub(in crate::worker) stale: &'a mut StaleReads,
    pub(in crate::worker) outbox: &'a mut Outbox,
    pub(in crate::worker) messages: &'a mut VecDeque<String>,
    pub(in crate::worker) stats: &'a mut WorkerStats,
    /// The latest time that the host passed in.
    pub(in crate::worker) now: Monotonic,
}

impl ShardClocks<'_> {
    /// Takes a reading of the wall clock, in milliseconds of Unix time.
    pub(crate) fn handle_wall_clock(&mut self, now: Monotonic, unix_ms: u64) {
        self.stale.set_wall_clock(now, unix_ms);
        self.replicas.readings.handle_wall_clock(now, unix_ms);
        if !self.replicas.readings.is_recall_due(now) {
            return;
        }
        let mut readings = std::mem::take(&mut self.replicas.readings);
        // Recalls are repeated, because the clock may be corrected while the node waits for a majority.
        readings.recall((now, unix_ms), |group, reading| {
            let Ok(open) = self.replicas.get_mut(group) else { return false };
            open.replica.handle_saved_clock(now, reading);
            let is_needed = open.replica.clock_reading(now).is_none();
            self.replicas.mark_dirty(group);
            is_needed
        });
        self.replicas.readings = readings;
    }

    /// Handles a question or an answer about the time of a shard.
    pub(in crate::worker) fn handle_clock_message(
        &mut self,
        now: Monotonic,
        sender: NodeNumber,
        wire: &peer::Consensus,
    ) {
        let Some(message) = from_wire(wire).filter(|message| message.from.node() == sender) else {
            self.stats.frames_foreign += 1;
            return;
        };
        self.replicas
            .notify(GroupId(wire.group), |replica| replica.handle_clock_message(now, message));
    }

    /// Executes what the replicas have put out about their clocks.
    pub(in crate::worker) fn poll_downtime(&mut self, out: &mut Output) {
        for (group, message) in out.clock_messages.drain(..) {
            let frame = self.outbox.frame(message.to.node(), Channel::Consensus);
            frame.consensus.push(to_wire(group, message));
        }
        for downtime in out.downtimes.drain(..) {
            self.stats.downtime_max = self.stats.downtime_max.max(downtime.counted);
            let first = Unreported { since: self.now, shards: 0, longest: downtime };
            let Unreported { shards, longest, .. } = self.replicas.unreported.get_or_insert(first);
            *shards += 1;
            longest.counted = longest.counted.max(downtime.counted);
            longest.unconfirmed = longest.unconfirmed.max(downtime.unconfirmed);
        }
        if let Some(change) = out.clock_change.take() {
            self.replicas.readings.handle_change(self.now, change);
            self.save_readings();
        }
    }

    pub(in crate::worker) fn tick_downtime(&mut self, now: Monotonic) {
        let unreported = self.replicas.unreported.take_if(|it| now.since(it.since) >= REPORT_AFTER);
        self.messages.extend(unreported.map(report));
        self.save_readings();
    }

    pub(in crate::worker) fn handle_readings_saved(&mut self, error: Option<DiskError>) {
        if let Some(error) = self.replicas.readings.handle_disk(error) {
            self.messages.push_back(format!(
                "the clocks of the shards cannot be saved, so this node may confirm a wrong downtime after an outage: {}",
                describe(&error)
            ));
        }
        self.save_readings();
    }

    /// Whether the next submission has to wait for a save. Its entries would otherwise lose time that passed before they were written.
    pub(in crate::worker) fn awaits_saved_readings(&mut self) -> bool {
        let (now, replicas) = (self.now, &mut self.replicas);
        let Some(submission) = self.submissions.next() else { return false };
        let Some(unix_ms) = self.stale.unix_ms(now) else { return false };
        let is_ahead = |write: &GroupWrite| {
            let GroupWrite::Append { group, entries, .. } = write else { return false };
            let open = replicas.get(*group).ok().filter(|_| !entries.is_empty());
            let Some(reading) = open.and_then(|it| it.replica.clock_reading(now)) else {
                return false;
            };
            replicas.readings.hurry_if_ahead(now, unix_ms, *group, reading.time)
        };
        let waits = submission.writes.iter().any(is_ahead)
            && self.replicas.settings.levels.active >= FeatureLevel::DOWNTIME
            && self.config.guards.has(NodeGuard::EntriesWaitForSavedClocks);
        if waits {
            self.save_readings();
        }
        waits
    }

    fn save_readings(&mut self) {
        let now = self.now;
        let has_level = self.replicas.settings.levels.active >= FeatureLevel::DOWNTIME;
        if !has_level || !self.replicas.readings.is_due(now) {
            return;
        }
        let Some(unix_ms) = self.stale.unix_ms(now) else { return };
        let reading_of = |group: &GroupId| {
            Some((*group, self.replicas.get(*group).ok()?.replica.clock_reading(now)?))
        };
        let readings = Vec::from_iter(self.replicas.groups().iter().filter_map(reading_of));
        self.replicas.readings.save((now, unix_ms), readings.into_iter());
    }
}

fn report(Unreported { shards, longest, .. }: Unreported) -> String {
    let noun = if shards == 1 { "shard" } else { "shards" };
    let counted = format!(
        "counted up to {:.1} s of downtime for the times to live and delays of {shards} {noun}",
        longest.counted.as_secs_f64()
    );
    match longest.unconfirmed {
        Duration::ZERO => counted,
        more => format!(
            "{counted}; a node has measured {:.1} s more, which no majority confirms: check the clocks of the nodes",
            more.as_secs_f64()
        ),
    }
}

fn to_wire(group: GroupId, ClockMessage { from, to, term, body }: ClockMessage) -> peer::Consensus {
    let clock = match body {
        ClockBody::Question => peer::ShardClock::default(),
        ClockBody::Answer(None) => peer::ShardClock { is_answer: true, ..Default::default() },
        ClockBody::Answer(Some(reading)) => peer::ShardClock {
            is_answer: true,
            term: reading.term.0,
            time_ms: reading.time.0,
            led_until_ms: reading.led_until.0,
        },
    };
    let body = Some(consensus::Body::ShardClock(clock));
    peer::Consensus { group: group.0, from: from.0, to: to.0, term: term.0, body }
}

fn from_wire(wire: &peer::Consensus) -> Option<ClockMessage> {
    let Some(consensus::Body::ShardClock(clock)) = &wire.body else { return None };
    let reading = (clock.term > 0).then_some(ClockReading {
        term: Term(clock.term),
        time: ShardTime(clock.time_ms),
        led_until: ShardTime(clock.led_until_ms),
    });
    let body = if clock.is_answer { ClockBody::Answer(reading) } else { ClockBody::Question };
    let (from, to) = (ReplicaId(wire.from), ReplicaId(wire.to));
    Some(ClockMessage { from, to, term: Term(wire.term), body })
}
