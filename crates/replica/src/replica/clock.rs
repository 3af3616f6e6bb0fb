//! The shard's time as this replica estimates it. The estimate follows the time stamps of other
//! leaders as soon as they are in the log.
//!
//! ```text
//!   entry of another leader ──▶ log ──▶ the clock is set to the newest time stamp, even if that is back ──▶ … applied
//!                                │
//!                                └── from here on this replica may become leader and write time stamps
//! ```
//!
//! A key expires a certain time after the time stamp of its entry. No replica with that entry may
//! assume that more time has passed since than really has. That holds for a leader, and also before
//! the entry is applied, because the next leader's time stamps follow it. The newest time stamp of
//! a log is also the highest.
//!
//! # Restarts
//!
//! The log contains the shard's time at its newest time stamp, but not how long ago that was. A
//! node that restarts again and again would lose up to
//! [`STAMP_INTERVAL`](super::expiry::STAMP_INTERVAL) each time, and keys would live too long. A
//! replica therefore reports its clock as a [`ClockMark`], and the host saves the newest one beside
//! the log.
//!
//! A later process uses the mark under two conditions. The machine must not have been rebooted,
//! because only then the monotonic clock still counts from the same moment. And the log must have
//! no time stamp after the mark, unless the replica has written them as the only voter. The process then reads
//! the same time as the previous one would, so no restart can make a key expire early. Without a
//! usable mark, only the loss described above remains.
//!
//! Marks are local. They never enter a log or a snapshot, because they differ between replicas.
//! More frequent time stamps after a start would need no file, but would only reduce the loss, and
//! would cost every replica a sync for each of them.
//!
//! Time that no mark covers, such as that of a power loss, is added when a new leader counts the
//! [downtime](super::downtime).

use ringfort_raft::{Group, Position};
use ringfort_types::{Entry, FeatureLevel, HardState, Monotonic, ShardTime, Term};

use super::leadership::Leadership;
use super::witness::Witness;
use crate::command::PayloadReader;
use crate::machine::Machine;

/// The state of a replica's clock, and the end of the log that it refers to. Marks are comparable
/// until the machine is rebooted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockMark {
    /// The last log entry whose time stamp the clock has followed.
    pub upto: Position,
    /// The shard's time at `since`.
    pub stamp: ShardTime,
    /// A time of the machine's monotonic clock.
    pub since: Monotonic,
}

/// A replica's estimate of the shard's time: the newest time stamp in its log, plus the time since
/// it arrived. A leader writes time stamps by this clock, and a new leader continues from its own.
#[derive(Clone, Copy, Debug)]
pub(super) struct ShardClock {
    /// The log was examined up to this position, and this is its newest time stamp.
    upto: Position,
    newest: ShardTime,
    /// The clock's time at `since`. It is ahead of `newest` if the entry with the newer time stamp
    /// was replaced.
    stamp: ShardTime,
    since: Monotonic,
    /// The last term in which this replica was leader, while the clock continues from its own time
    /// stamps.
    led: Term,
    /// The log position of the newest [`ClockMark`].
    marked: Position,
    /// The time stamp of the last entry with downtime that was in the log.
    pub(super) outage_end: ShardTime,
}

impl ShardClock {
    /// A clock that starts at the newest applied time stamp.
    pub(super) fn new(stamp: ShardTime, now: Monotonic) -> Self {
        let (upto, marked, outage_end) = Default::default();
        Self { upto, newest: stamp, stamp, since: now, led: Term(0), marked, outage_end }
    }

    /// The shard's time now. The time that an entry needed to arrive counts as not passed, so the
    /// clock is never ahead.
    pub(super) fn now(&self, now: Monotonic) -> ShardTime {
        self.stamp.advanced_by(now.since(self.since))
    }

    /// Sets the clock of a new leader forward to `time`, unless it is there already.
    pub(super) fn advance_to(&mut self, time: ShardTime, now: Monotonic) {
        if time > self.now(now) {
            (self.stamp, self.since) = (time, now);
        }
    }

    /// See [`Replica::clock_mark`](crate::Replica::clock_mark).
    pub(super) fn mark(&mut self, raft: &Group, machine: &Machine) -> Option<ClockMark> {
        let is_wanted = machine.awaits_time() || machine.next_forget().is_some();
        let index = raft.durable();
        // Under load, the end of the log is never durable. The only voter does not need that.
        let is_possible = index == raft.last().index || raft.leads() && raft.is_only_voter();
        if !is_wanted || !is_possible {
            return None;
        }
        let upto = Position { term: raft.term_at(index)?, index };
        let Self { stamp, since, .. } = *self;
        (std::mem::replace(&mut self.marked, upto) != upto).then_some(ClockMark {
            upto,
            stamp,
            since,
        })
    }

    /// Continues from the clock of an earlier process, if the log has no later time stamp of another clock.
    pub(super) fn resume(
        &mut self,
        raft: &Group,
        now: Monotonic,
        mark: &ClockMark,
        restored: &HardState,
    ) {
        let ClockMark { upto, stamp, since } = *mark;
        // A leader's clock runs evenly through its term, so it does not matter how far the log has gone on.
        let has_led =
            restored.term == upto.term && restored.vote == Some(raft.id()) && raft.is_only_voter();
        let ends_there = || {
            raft.term_at(upto.index) == Some(upto.term)
                && raft
                    .entries_from(upto.index.next())
                    .iter()
                    .all(|entry| header_of(entry).is_none())
        };
        let is_later = stamp.advanced_by(now.since(since)) >= self.now(now);
        if is_later && (has_led || ends_there()) {
            (self.stamp, self.since) = (stamp, since);
        }
    }

    /// Starts the clock again from the applied state, which a snapshot has replaced.
    pub(super) fn reset(
        &mut self,
        raft: &Group,
        machine: &Machine,
        witness: &mut Witness,
        now: Monotonic,
    ) {
        *self = Self {
            marked: self.marked,
            outage_end: self.outage_end,
            ..Self::new(machine.time(), now)
        };
        witness.handle_old(raft.leader().term, machine.time());
    }

    /// Follows the time stamps that were added to the log since the last call.
    pub(super) fn follow_stamps(
        &mut self,
        raft: &Group,
        machine: &Machine,
        witness: &mut Witness,
        now: Monotonic,
    ) {
        if raft.leads() {
            self.led = raft.leader().term;
            return;
        }
        let last = raft.last();
        let Self { upto, newest, led, .. } = *self;
        if last == upto {
            return;
        }
        // If examined entries were replaced, start again from the applied state.
        let applied = raft.applied();
        let continues = upto.index > applied && raft.term_at(upto.index) == Some(upto.term);
        let (from, known) = match continues {
            true => (upto.index.next(), newest),
            false => (applied.next(), machine.time()),
        };
        let mut newest = known;
        let mut came = None;
        for entry in raft.entries_from(from) {
            let Some(PayloadReader { stamp, downtime, .. }) = header_of(&entry) else { continue };
            newest = newest.max(stamp);
            if downtime.is_some() {
                self.outage_end = stamp;
            }
            // The clock continues from this replica's own time stamps.
            if entry.term != led {
                came = Some(Position { term: entry.term, index: entry.index });
            }
        }
        (self.upto, self.newest) = (last, newest);
        let Some(Position { term, index }) = came else { return };
        self.led = Term(0);
        (self.stamp, self.since) = (newest, now);
        let is_of_leader = raft.followed_leader().is_some() && term == raft.leader().term;
        match is_of_leader && index > raft.commit() {
            true => witness.handle_current(now, term, newest),
            false => witness.handle_old(term, newest),
        }
    }
}

fn header_of(entry: &Entry) -> Option<PayloadReader> {
    // The feature level does not matter, because the time stamp is always in the same place.
    // Entries without commands have none. A malformed or newer entry stops the replica when it is
    // applied.
    PayloadReader::new(entry.payload.clone(), FeatureLevel(u8::MAX)).ok()
}
