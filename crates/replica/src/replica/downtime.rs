//! A new leader counts the time for which its shard had no leader, before it serves (`docs/rfd/0056-downtime.md`).
//!
//! ```text
//!   elected ─┬─ its witness is current ───────────────────┬─ no outage ──────────────────────────┬──▶ serves
//!            └─ else: asks the voters for their readings ─┴─ outage: an entry with the downtime ─┘
//! ```
//!
//! Invariants:
//! - A leader confirms no read and writes no time stamp before it has counted.
//! - Readings are times of the shard, and not durations. So no downtime is counted twice, however often it is reported.
//! - The clock advances only to a time that a majority of the voters has reached, or that this process has measured itself.

use std::time::Duration;

use ringfort_raft::{Group, Position};
use ringfort_types::{FeatureLevel, GroupId, Index, Monotonic, ReplicaId, ShardTime, Term};

use super::clock::ShardClock;
use super::leadership::Leadership;
use super::testimony::{AGREEMENT_MS, Testimony, Verdict};
use super::witness::Witness;
use crate::command;
use crate::interface::{ClockBody, ClockMessage, CountedDowntime, Output};
use crate::machine::Machine;
use crate::outages::Downtime;

/// A shorter time without a leader is an election, and not an outage.
const OUTAGE_MIN_MS: u64 = 2000;
/// A question without an answer is repeated after this time.
const ASK_EVERY: Duration = Duration::from_millis(200);

/// Whose clocks decide about the downtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confirmation {
    /// The clocks of a majority of the voters.
    Majority,
    /// The clock that is furthest ahead. That is a fault, which a simulation has to detect.
    AnyVoter,
}

#[derive(Debug, Default)]
pub(super) struct Timekeeping {
    /// `None`: the host carries no [`ClockMessage`], so no downtime is counted.
    confirmation: Option<Confirmation>,
    pub(super) witness: Witness,
    count: Option<Count>,
    /// The last term in which this replica has begun to serve.
    served: Term,

    /// No question is sent before this time.
    next_question: Monotonic,
    outbox: Vec<ClockMessage>,
}

/// The count of a new leader.
#[derive(Debug)]
struct Count {
    /// The end of the log at the election.
    first: Position,
    testimony: Testimony,
}

impl Timekeeping {
    pub(super) fn begin(&mut self, confirmation: Confirmation, has_saved: bool) {
        (self.confirmation, self.witness) = (Some(confirmation), Witness::new(has_saved));
    }

    /// Whether this replica is a new leader that has not counted yet.
    pub(super) fn is_counting(&self, raft: &Group) -> bool {
        raft.leads() && self.served != raft.leader().term && self.confirmation.is_some()
    }

    /// Whether the clock may include downtime that the applied state does not know as such.
    pub(super) fn has_unapplied_downtime(
        &self,
        raft: &Group,
        clock: &ShardClock,
        machine: &Machine,
    ) -> bool {
        self.is_counting(raft) || clock.outage_end > machine.outages.last_end()
    }
}

/// The parts of a replica that a count changes, at one moment.
pub(super) struct Timekeeper<'a> {
    pub(super) group: GroupId,
    pub(super) now: Monotonic,
    pub(super) level: FeatureLevel,
    pub(super) machine: &'a Machine,
    pub(super) raft: &'a mut Group,
    pub(super) clock: &'a mut ShardClock,
    pub(super) time: &'a mut Timekeeping,
    /// When the leader last proposed a time stamp.
    pub(super) stamped: &'a mut Monotonic,
}

impl Timekeeper<'_> {
    pub(super) fn handle_message(&mut self, message: ClockMessage) {
        let (now, ClockMessage { from, to, term, body }) = (self.now, message);
        if to != self.raft.id() {
            return;
        }
        match body {
            ClockBody::Question if self.time.witness.awaits_saved() => {}
            // The follower would take the downtime for time with a leader, and could be elected without the entry that says otherwise.
            ClockBody::Question
                if self.raft.leads()
                    && self.time.has_unapplied_downtime(self.raft, self.clock, self.machine) => {}
            ClockBody::Question => {
                let body = ClockBody::Answer(self.time.witness.reading(now));
                self.time.outbox.push(ClockMessage { from: to, to: from, term, body });
            }
            ClockBody::Answer(reading) => {
                if let Some(count) = self.time.count.as_mut().filter(|it| it.first.term == term) {
                    count.testimony.add(now, from, reading);
                } else if let Some(reading) = reading
                    && self.leader_to_ask() == Some(from)
                    && reading.term == self.raft.leader().term
                {
                    self.time.witness.handle_current(now, reading.term, reading.time);
                }
            }
        }
    }

    /// Continues the count of a leader, or keeps the witness of a follower current. Returns whether a count has ended.
    pub(super) fn keep_time(&mut self, out: &mut Output) -> bool {
        if self.time.confirmation.is_none() {
            return false;
        }
        // A new leader has counted once it has shown its clock. Below the level, no follower asks for that clock.
        let hint = self.raft.leader();
        let is_led = hint.leader.is_some()
            && (self.time.witness.follows(hint.term) || self.level < FeatureLevel::DOWNTIME)
            && !self.time.has_unapplied_downtime(self.raft, self.clock, self.machine);
        self.time.witness.set_led(self.now, is_led);
        let has_ended = self.time.is_counting(self.raft) && self.count(out);
        if !self.time.is_counting(self.raft) {
            self.time.count = None;
        }
        if let Some(leader) = self.leader_to_ask() {
            self.ask(&[leader]);
        }
        out.clock_change = out.clock_change.max(self.time.witness.take_change());
        out.clock_messages.extend(self.time.outbox.drain(..).map(|message| (self.group, message)));
        has_ended
    }

    /// The leader whose clock this follower lacks. The follower's log must be a part of the leader's, because only that clock fits both.
    fn leader_to_ask(&self) -> Option<ReplicaId> {
        let term = self.raft.leader().term;
        let lacks = !self.time.witness.follows(term) && self.raft.last().term == term;
        self.raft.followed_leader().filter(|_| lacks)
    }

    fn ask(&mut self, replicas: &[ReplicaId]) {
        if self.now >= self.time.next_question && self.level >= FeatureLevel::DOWNTIME {
            self.time.next_question = self.now + ASK_EVERY;
            let (from, term, body) = (self.raft.id(), self.raft.leader().term, ClockBody::Question);
            self.time.outbox.extend(replicas.iter().map(|&to| ClockMessage {
                from,
                to,
                term,
                body,
            }));
        }
    }

    /// Returns whether the count has ended.
    fn count(&mut self, out: &mut Output) -> bool {
        let (now, term) = (self.now, self.raft.leader().term);
        let own = self.own_verdict();
        let first = match self.time.count.as_ref().map(|it| it.first).filter(|it| it.term == term) {
            Some(first) => first,
            None if self.level < FeatureLevel::DOWNTIME => {
                self.begin_serving(self.clock.now(now));
                return true;
            }
            None => {
                let is_applied = self.clock.outage_end <= self.machine.outages.last_end();
                if let Some(own) = own.filter(|it| is_applied && !self.is_outage(it)) {
                    self.begin_serving(own.confirmed);
                    return true;
                }
                let first = Position { term, index: self.raft.last().index };
                self.time.count = Some(Count { first, testimony: Testimony::new(now) });
                self.time.next_question = now;
                self.raft.set_term_start(Index(u64::MAX));
                first
            }
        };
        // Only the applied state says which readings are retired, and which keys are due.
        let verdict = own.or_else(|| self.hear_voters());
        let Some(verdict) = verdict.filter(|_| self.raft.applied() >= first.index) else {
            return false;
        };
        let Some(start) = self.log_downtime(&verdict, own.is_none(), first.index, out) else {
            return false;
        };
        self.begin_serving(verdict.confirmed);
        self.raft.set_term_start(start);
        true
    }

    /// What this process has measured itself, if its witness is current.
    fn own_verdict(&self) -> Option<Verdict> {
        let reading =
            self.time.witness.reading(self.now).filter(|_| self.time.witness.is_current())?;
        let confirmed = reading.time.max(self.clock.now(self.now));
        Some(Verdict { confirmed, highest: confirmed, led_until: Some(reading.led_until) })
    }

    /// Asks the voters that have not answered, and returns their verdict once there is one.
    fn hear_voters(&mut self) -> Option<Verdict> {
        let (now, configuration) = (self.now, self.raft.configuration());
        let testimony = &mut self.time.count.as_mut()?.testimony;
        if !self.time.witness.awaits_saved() {
            testimony.add(now, self.raft.id(), self.time.witness.reading(now));
        }
        let verdict =
            testimony.verdict(now, configuration, &self.machine.outages, self.clock.now(now));
        let mut silent = configuration.members();
        silent.retain(|id| {
            *id != self.raft.id() && configuration.is_voter(*id) && !testimony.has(*id)
        });
        self.ask(&silent);
        match self.time.confirmation? {
            Confirmation::Majority => verdict,
            Confirmation::AnyVoter => verdict.map(|it| Verdict { confirmed: it.highest, ..it }),
        }
    }

    /// The last time at which the shard is known to have had a leader. `None`: no voter has a reading, so no downtime is counted.
    fn led_until(&self, verdict: &Verdict) -> Option<ShardTime> {
        Some(verdict.led_until?.max(self.machine.time()))
    }

    fn is_outage(&self, verdict: &Verdict) -> bool {
        self.led_until(verdict)
            .is_some_and(|led| verdict.highest.millis_since(led) >= OUTAGE_MIN_MS)
    }

    /// Proposes the entry with the downtime, if one is needed. Returns the entry that reads have to wait for, or `None` if Raft has
    /// refused the proposal.
    fn log_downtime(
        &mut self,
        verdict: &Verdict,
        has_asked: bool,
        first: Index,
        out: &mut Output,
    ) -> Option<Index> {
        let (time, is_outage) = (verdict.confirmed, self.is_outage(verdict));
        let is_due =
            self.machine.next_due().is_some_and(|due| due <= self.machine.expiry_time(time));
        // The clock of a single voter may be ahead by less than an outage, too.
        let spares_locks =
            has_asked && self.raft.is_only_voter() && self.machine.may_have_client_locks();
        let needs_entry = is_outage || is_due || spares_locks;
        let Some(led_until) = self.led_until(verdict).filter(|_| needs_entry) else {
            self.clock.outage_end = self.machine.outages.last_end();
            return Some(first);
        };
        let retires_clocks = has_asked && is_outage;
        let downtime = Downtime { ms: time.millis_since(led_until), retires_clocks, spares_locks };
        let payload = command::downtime_payload(time, self.level, downtime);
        let position = self.raft.propose(self.now, payload).ok()?;
        (self.clock.outage_end, *self.stamped) = (time, self.now);
        if is_outage {
            let disputed_ms =
                Some(verdict.highest.millis_since(time)).filter(|ms| *ms > AGREEMENT_MS);
            out.downtimes.push(CountedDowntime {
                counted: Duration::from_millis(downtime.ms),
                unconfirmed: Duration::from_millis(disputed_ms.unwrap_or(0)),
            });
        }
        // A stale read shows a key until a later time stamp is applied. Other reads do not wait, because a full log takes no entry.
        Some(if is_due { position.index } else { first })
    }

    fn begin_serving(&mut self, time: ShardTime) {
        let term = self.raft.leader().term;
        self.clock.advance_to(time, self.now);
        self.time.witness.handle_current(self.now, term, time);
        self.time.served = term;
    }
}
