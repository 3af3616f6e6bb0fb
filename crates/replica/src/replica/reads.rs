//! Reads that wait for confirmation, and the probes from which the [staleness](super::freshness) of the applied state is known.
//!
//! ```text
//!   probe sent ─────── leader: committed up to i ─────── i applied here ────────── stale read
//!       └──────── everything committed by then is included ───────────┘  staleness: at most now - probe sent
//! ```
//!
//! A leader answers a probe only after it has confirmed its leadership, by its lease or by a
//! quorum. Everything acknowledged before the probe was sent is therefore at or below the
//! index in the answer. A probe is a read by the replica itself. It is sent for stale reads, and
//! periodically while entries arrive, so that the staleness is known even if all other replicas
//! fail. For a quiesced group, heartbeats between nodes replace probes.
//!
//! A linearizable read that waits for a probe uses times only to tell which of the two came first,
//! so a clock that has stopped does no harm. [`Reads::handle_arrival`] decides a tie.

use std::collections::VecDeque;
use std::time::Duration;

use ringfort_raft::{Group, ProposeError, ReadId, ReadReady};
use ringfort_types::{Index, Monotonic};

use super::quiesce::Quiescence;
use crate::interface::{Output, Ticket};

/// A probe without an answer after this time may be lost, and another one can be sent. A late answer
/// still counts, because a round trip can take longer.
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);
/// The most probes whose answers are awaited. They span more than 12 s.
const PROBES_MAX: usize = 64;
/// Interval of probes that no read has requested.
const PROBE_EVERY: Duration = Duration::from_secs(1);
/// The followers of a mirror date each cut by a probe, so they probe once for each cut.
const MIRROR_PROBE_EVERY: Duration = Duration::from_millis(300);

/// The result of requesting a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeOutcome {
    /// The probe is sent with the next poll.
    Sent,
    /// Another probe is in progress.
    Waiting,
    /// No leader is known.
    NoLeader,
}

/// The reads of a replica.
#[derive(Debug, Default)]
pub(super) struct Reads {
    last: u64,
    waiting: VecDeque<(ReadId, Ticket)>,
    /// Confirmed reads whose index is not applied yet.
    confirmed: VecDeque<(Index, Ticket)>,
    /// The probes without an answer, oldest first, and when each was sent.
    probes: Vec<(ReadId, Monotonic)>,
    /// The index in the answer to a probe, if it is not applied yet, and when the probe was sent.
    answered: Option<(Index, Monotonic)>,
    /// Everything acknowledged before this time is applied here.
    pub(super) fresh: Option<Monotonic>,
    /// When the latest read arrived that may wait for a probe.
    arrived: Monotonic,
    /// When the last periodic probe was sent, and the applied index at that time.
    kept: Option<(Monotonic, Index)>,
}

impl Reads {
    fn take(&mut self, id: ReadId) -> Option<Ticket> {
        let position = self.waiting.iter().position(|(read, _)| *read == id)?;
        self.waiting.remove(position).map(|(_, ticket)| ticket)
    }

    /// Removes all waiting reads and returns their tickets.
    pub(super) fn give_up(&mut self) -> Vec<Ticket> {
        let waiting = self.waiting.drain(..).map(|(_, ticket)| ticket);
        waiting.chain(self.confirmed.drain(..).map(|(_, ticket)| ticket)).collect()
    }

    /// Handles confirmations, and adds the reads whose index is applied to `out`. Reads are confirmed in the order of their indexes.
    pub(super) fn confirm_all(
        &mut self,
        ready: impl Iterator<Item = ReadReady>,
        applied: Index,
        out: &mut Vec<Ticket>,
    ) {
        self.settle(applied);
        for ready in ready {
            self.confirm(ready);
            self.settle(applied);
        }
        while let Some((_, ticket)) = self.confirmed.pop_front_if(|(index, _)| *index <= applied) {
            out.push(ticket);
        }
    }

    /// Whether reads of clients wait. Probes do not count.
    pub(super) fn has_requests(&self) -> bool {
        !self.waiting.is_empty() || !self.confirmed.is_empty()
    }

    pub(super) fn has_probes(&self) -> bool {
        !self.probes.is_empty()
    }

    /// Whether a probe is under way that makes another one needless. A term check costs so little that a read does not wait for the
    /// end of one that began before it, as long as no awaited probe would be forgotten.
    fn awaits_probe(&self, now: Monotonic, is_cheap: bool) -> bool {
        let Some((_, sent)) = self.probes.last() else { return false };
        let is_too_early = is_cheap && *sent < self.arrived && self.probes.len() < PROBES_MAX / 2;
        now.since(*sent) < PROBE_TIMEOUT && !is_too_early
    }

    fn confirm(&mut self, ready: ReadReady) {
        if let Some(position) = self.probes.iter().position(|(id, _)| *id == ready.id) {
            let (_, sent) = self.probes[position];
            // The answers to earlier probes would prove less.
            self.probes = self.probes.split_off(position + 1);
            // Keep the older one, so that a waiting read is not delayed again and again.
            self.answered.get_or_insert((ready.index, sent));
        } else if let Some(ticket) = self.take(ready.id) {
            self.confirmed.push_back((ready.index, ticket));
        }
    }

    /// Whether a probe has been answered with an index that is not applied yet.
    pub(super) fn awaits_apply(&self) -> bool {
        self.answered.is_some()
    }

    fn settle(&mut self, applied: Index) {
        if let Some((_, sent)) = self.answered.take_if(|(index, _)| *index <= applied) {
            self.refresh(Some(sent));
        }
    }

    /// Everything acknowledged before this time is applied here.
    pub(super) fn refresh(&mut self, before: Option<Monotonic>) {
        self.fresh = self.fresh.max(before);
    }

    pub(super) fn enqueue(
        &mut self,
        raft: &mut Group,
        quiescence: &Quiescence,
        now: Monotonic,
        ticket: Ticket,
    ) -> Result<(), ProposeError> {
        let id = self.begin(raft, quiescence, now)?;
        self.waiting.push_back((id, ticket));
        Ok(())
    }

    fn begin(
        &mut self,
        raft: &mut Group,
        quiescence: &Quiescence,
        now: Monotonic,
    ) -> Result<ReadId, ProposeError> {
        if raft.wakes_for_reads() {
            quiescence.wake(raft, now);
        }
        self.last += 1;
        let id = ReadId(self.last);
        raft.read(now, id).map(|()| id)
    }

    /// See [`Replica::handle_read_arrival`](crate::Replica::handle_read_arrival).
    pub(super) fn handle_arrival(&mut self, now: Monotonic) {
        let before = Monotonic(now.0.saturating_sub(1));
        self.arrived = self.arrived.max(now);
        let probes = self.probes.iter_mut().map(|(_, sent)| sent);
        let answered = self.answered.iter_mut().map(|(_, sent)| sent);
        for sent in probes.chain(answered).chain(&mut self.fresh) {
            *sent = before.min(*sent);
        }
    }

    pub(super) fn probe(
        &mut self,
        raft: &mut Group,
        quiescence: &Quiescence,
        now: Monotonic,
    ) -> ProbeOutcome {
        if self.awaits_probe(now, !raft.wakes_for_reads()) {
            return ProbeOutcome::Waiting;
        }
        let Ok(id) = self.begin(raft, quiescence, now) else { return ProbeOutcome::NoLeader };
        if self.probes.len() == PROBES_MAX {
            self.probes.remove(0);
        }
        self.probes.push((id, now));
        ProbeOutcome::Sent
    }

    /// Sends periodic probes from a follower while entries arrive.
    pub(super) fn send_probes(
        &mut self,
        raft: &mut Group,
        quiescence: &Quiescence,
        now: Monotonic,
        is_primary: bool,
    ) {
        let applied = raft.applied();
        let wanted = |index| index < applied || self.fresh.is_none();
        let every = if is_primary { PROBE_EVERY } else { MIRROR_PROBE_EVERY };
        let is_due = |(at, index)| wanted(index) && now.since(at) >= every;
        if !raft.is_quiesced()
            && raft.followed_leader().is_some()
            && self.kept.is_none_or(is_due)
            && self.probe(raft, quiescence, now) == ProbeOutcome::Sent
        {
            self.kept = Some((now, applied));
        }
    }

    pub(super) fn fail(&mut self, lost: &[ReadId], out: &mut Output) {
        for id in lost {
            self.probes.retain(|(probe, _)| probe != id);
            out.lost.extend(self.take(*id));
        }
    }
}
