//! Stale reads: answers from the state that this replica has applied, with a bound on its age. Owns the reads that wait for a first bound.
//!
//! If a bound is known, the read is answered at once, and the leader is probed to keep the bound small. If none is known yet, the read
//! waits for the leader's first answer, at most for [`BOUND_WAIT_MAX`].
//!
//! A read with a limit that this replica cannot keep is [forwarded](crate::forward) instead.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_replica::{ProbeOutcome, Replica};
use ringfort_request::{Cause, Code, Context, GetResult, Refusal, RequestResult, Response};
use ringfort_types::{GroupId, Key, Monotonic, ShardId};

use super::dispatch::Place;
use crate::pending::Kind;
use crate::worker::{Waiter, Worker};

/// Longest wait for a first bound.
const BOUND_WAIT_MAX: Duration = Duration::from_secs(1);
/// The leader is probed again if the bound is larger than this.
const BOUND_RENEW: Duration = Duration::from_millis(50);
/// For a quiesced group, the leader is probed only above this bound: coalesced heartbeats renew the bound, and a probe would wake the
/// group.
const BOUND_RENEW_QUIESCED: Duration = Duration::from_secs(1);

/// A tenth of a read's limit, and at most this, is left for the time until its answer is sent.
const HEADROOM_MAX: Duration = Duration::from_millis(50);
const NO_COPY: &str =
    "this cluster has no complete copy of a primary: see `ringfort mirror status`";

/// Reads that wait for a bound, by group. They are limited like all requests under way.
#[derive(Debug, Default)]
pub(crate) struct StaleReads {
    waiting: BTreeMap<GroupId, Vec<Waiting>>,
    /// A reading of the wall clock, in milliseconds of Unix time.
    wall_clock: Option<(Monotonic, u64)>,
}

impl StaleReads {
    pub(crate) fn set_wall_clock(&mut self, now: Monotonic, unix_ms: u64) {
        self.wall_clock = Some((now, unix_ms));
    }

    /// The wall clock, in milliseconds of Unix time and rounded down, if the host has read it.
    pub(in crate::worker) fn unix_ms(&self, now: Monotonic) -> Option<u64> {
        let (at, unix_ms) = self.wall_clock?;
        Some(unix_ms.saturating_add(u64::try_from(now.since(at).as_millis()).ok()?))
    }

    /// How far a replica of a mirror may be behind the primary.
    ///
    /// # Errors
    /// There is no bound.
    #[inline]
    pub(in crate::worker) fn lag(
        &self,
        now: Monotonic,
        replica: &Replica,
    ) -> Result<Duration, Refusal> {
        // The reading was rounded down.
        let unix_ms =
            || self.wall_clock.map(|(at, unix_ms)| unix_ms + 1 + milliseconds(now.since(at)));
        match replica.not_primary() {
            None => Ok(Duration::ZERO),
            Some(_) => {
                replica.lag(now, unix_ms()).ok_or_else(|| Refusal::new(Code::Unavailable, NO_COPY))
            }
        }
    }
}

#[derive(Debug)]
struct Waiting {
    ticket: ringfort_replica::Ticket,
    key: Key,
    until: Monotonic,
}

impl Worker {
    /// Whether this node's replica takes stale reads. A stuck node leaves them to the other replicas, because its disk may never answer.
    pub(in crate::worker) fn serves_stale(&self, shard: ShardId) -> bool {
        !self.leaders.shedding.nodes.forwards_stale_reads || self.place_of(shard) == Place::Here
    }

    /// Reads one key from this node's replica.
    pub(in crate::worker) fn get_stale(
        &mut self,
        now: Monotonic,
        context: &Context,
        shard: ShardId,
        key: &Key,
        waiter: impl FnOnce() -> Waiter,
    ) -> Option<RequestResult> {
        let group = GroupId::of_shard(shard);
        let open = match self.replicas.get_mut(group) {
            Ok(open) => open,
            Err(refusal) => return Some(Err(refusal)),
        };
        let bound = open.replica.staleness(now);
        let mut probed = ProbeOutcome::Waiting;
        if bound.is_none_or(|bound| bound > renewed_above(&open.replica)) {
            probed = open.replica.probe(now);
            // A probe wakes the group, even if no leader is known.
            if probed != ProbeOutcome::Waiting {
                self.replicas.mark_dirty(group);
            }
        }
        if bound.is_some() {
            return Some(self.read_stale(now, group, key).map(Response::Read));
        }
        if probed == ProbeOutcome::NoLeader {
            return Some(Err(no_bound()));
        }
        if self.requests.pending.len() >= self.config.requests_max {
            return Some(Err(self.overloaded(false)));
        }
        let ticket = self.requests.pending.insert(now, context.deadline, Kind::Read, waiter());
        let until = now + BOUND_WAIT_MAX;
        let waiting = Waiting { ticket, key: key.clone(), until };
        self.stale.waiting.entry(group).or_default().push(waiting);
        None
    }

    fn read_stale(
        &mut self,
        now: Monotonic,
        group: GroupId,
        key: &Key,
    ) -> Result<GetResult, Refusal> {
        let open = self.replicas.get(group)?;
        if open.replica.is_key_restoring(key) {
            return Err(Refusal::of(Cause::Restoring));
        }
        let Some(bound) = open.replica.staleness_of(now, key) else { return Err(no_bound()) };
        let bound = bound.max(self.stale.lag(now, &open.replica)?);
        open.replica.note_read(key.as_bytes(), now);
        match open.replica.get_applied(self.replicas.engine.as_ref(), now, key) {
            Ok(found) => Ok(GetResult { found, staleness_ms: Some(milliseconds(bound)) }),
            Err(error) => Err(self.close(group, &error)),
        }
    }

    /// Answers the waiting stale reads of a group once a bound is known.
    pub(in crate::worker) fn finish_stale(&mut self, now: Monotonic, group: GroupId) {
        if !self.stale.waiting.contains_key(&group) {
            return;
        }
        let bound =
            self.replicas.get_mut(group).is_ok_and(|open| open.replica.staleness(now).is_some());
        if !bound {
            return;
        }
        for Waiting { ticket, key, .. } in self.stale.waiting.remove(&group).unwrap_or_default() {
            let got = self.read_stale(now, group, &key);
            self.respond(ticket, got.map(Response::Read));
        }
    }

    /// Refuses stale reads that have waited too long, and drops those that were answered otherwise.
    pub(in crate::worker) fn expire_stale(&mut self, now: Monotonic) {
        let mut late = Vec::new();
        let pending = &self.requests.pending;
        self.stale.waiting.retain(|_, waiting| {
            waiting.retain(|waiting| {
                let is_late = waiting.until <= now;
                if is_late {
                    late.push(waiting.ticket);
                }
                !is_late && pending.contains(waiting.ticket)
            });
            !waiting.is_empty()
        });
        for ticket in late {
            self.respond(ticket, Err(no_bound()));
        }
    }
}

/// Rounded up: the age is never more than the bound.
pub(in crate::worker) fn milliseconds(bound: Duration) -> u64 {
    u64::try_from(bound.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

fn renewed_above(replica: &Replica) -> Duration {
    if replica.is_quiesced() { BOUND_RENEW_QUIESCED } else { BOUND_RENEW }
}

fn no_bound() -> Refusal {
    Refusal::new(Code::Unavailable, "no bound can be given for how old an answer would be")
}

/// Whether this node has a replica of a shard that is recent enough for a stale read. If it is behind, it probes its leader, so that
/// later reads can stay here.
pub(in crate::worker) fn is_recent(
    worker: &mut Worker,
    now: Monotonic,
    context: &Context,
    shard: ShardId,
    max_staleness: Option<Duration>,
    bound: impl FnOnce(&Replica) -> Option<Duration>,
) -> bool {
    if !worker.serves_stale(shard) {
        return false;
    }
    let group = GroupId::of_shard(shard);
    let Ok(open) = worker.replicas.get_mut(group) else { return false };
    let Some(limit) = max_staleness else { return true };
    let left = limit.saturating_sub(now.since(context.arrived) + HEADROOM_MAX.min(limit / 10));
    // In a mirror, another replica may know a lower bound on the lag.
    let lag = worker.stale.lag(now, &open.replica).unwrap_or_default();
    let is_recent = bound(&open.replica).is_some_and(|bound| bound.max(lag) <= left);
    if open.replica.staleness(now).is_none_or(|own| own > limit / 2)
        && open.replica.probe(now) != ProbeOutcome::Waiting
    {
        worker.replicas.mark_dirty(group);
    }
    is_recent
}

/// Probes the leader if the bound is large. The node that has sent a listing may need a smaller one for its next page.
pub(in crate::worker) fn renew_bound(worker: &mut Worker, now: Monotonic, shard: ShardId) {
    let group = GroupId::of_shard(shard);
    if let Ok(open) = worker.replicas.get_mut(group)
        && open.replica.staleness(now).is_some_and(|bound| bound > renewed_above(&open.replica))
        && open.replica.probe(now) != ProbeOutcome::Waiting
    {
        worker.replicas.mark_dirty(group);
    }
}
