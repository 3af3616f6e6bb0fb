//! Stale reads: answers from the state that this replica has applied, with a bound on its age. Owns the reads that wait for a first bound.
//!
//! If a bound is known, the read is answered at once, and the leader is probed to keep the bound small. If none is known yet, the read
//! waits for the leader's first answer, at most for [`BOUND_WAIT_MAX`].
//!
//! A read with a limit that this replica cannot keep is [forwarded](crate::forward) instead. A leader without a lease confirms such
//! a read like a linearizable one.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_replica::{ProbeOutcome, Replica};
use ringfort_request::{Cause, Code, Context, Get, GetResult, Refusal, RequestResult, Response};
use ringfort_types::{GroupId, Key, Monotonic, ShardId};

use super::waiter::Waiter;
use crate::pending::Kind;
use crate::worker::{Replicas, Stores};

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
        match replica.state().not_primary() {
            None => Ok(Duration::ZERO),
            Some(_) => replica
                .state()
                .lag(now, unix_ms())
                .ok_or_else(|| Refusal::new(Code::Unavailable, NO_COPY)),
        }
    }
}

#[derive(Debug)]
struct Waiting {
    ticket: ringfort_replica::Ticket,
    key: Key,
    since: Monotonic,
    limit: Option<Duration>,
}

impl StaleReads {
    /// Whether this node has a replica of a shard that is recent enough for a stale read. If it is behind, it probes its leader, so that
    /// later reads can stay here.
    pub(in crate::worker) fn is_recent(
        &self,
        now: Monotonic,
        replicas: &mut Replicas,
        context: &Context,
        shard: ShardId,
        max_staleness: Option<Duration>,
        bound: impl FnOnce(&Replica) -> Option<Duration>,
    ) -> bool {
        let group = GroupId::of_shard(shard);
        let Ok(open) = replicas.get_mut(group) else { return false };
        let Some(limit) = max_staleness else { return true };
        let left = limit.saturating_sub(now.since(context.arrived) + HEADROOM_MAX.min(limit / 10));
        // In a mirror, another replica may know a lower bound on the lag.
        let lag = self.lag(now, &open.replica).unwrap_or_default();
        let is_recent = bound(&open.replica).is_some_and(|bound| bound.max(lag) <= left);
        if open.replica.freshness().staleness(now).is_none_or(|own| own > limit / 2)
            && open.replica.probe(now) != ProbeOutcome::Waiting
        {
            replicas.mark_dirty(group);
        }
        is_recent
    }

    /// Reads one key from this node's replica.
    pub(in crate::worker) fn get(
        &mut self,
        now: Monotonic,
        stores: &mut Stores<'_>,
        context: &Context,
        shard: ShardId,
        get: &Get,
        waiter: impl FnOnce() -> Waiter,
    ) -> Option<RequestResult> {
        let (group, key, limit) = (GroupId::of_shard(shard), &get.key, get.max_staleness);
        let open = match stores.replicas.get_mut(group) {
            Ok(open) => open,
            Err(refusal) => return Some(Err(refusal)),
        };
        let is_too_old = open.replica.freshness().is_too_old_for(now, now, limit);
        if is_too_old {
            open.replica.handle_read_arrival(now);
        }
        let bound = open.replica.freshness().staleness(now).filter(|_| !is_too_old);
        let mut probed = ProbeOutcome::Waiting;
        if bound.is_none_or(|bound| bound > renewed_above(&open.replica)) {
            probed = open.replica.probe(now);
            // A probe wakes the group, even if no leader is known.
            if probed != ProbeOutcome::Waiting {
                stores.replicas.mark_dirty(group);
            }
        }
        if bound.is_some() {
            return Some(self.read(now, stores, group, key, Duration::ZERO).map(Response::Read));
        }
        if probed == ProbeOutcome::NoLeader {
            return Some(Err(no_bound()));
        }
        if stores.requests.pending.len() >= stores.config.requests_max {
            return Some(Err(stores.stats.overloaded(Kind::Read)));
        }
        let ticket = stores.requests.pending.insert(now, context.deadline, Kind::Read, waiter());
        let waiting = Waiting { ticket, key: key.clone(), since: now, limit };
        self.waiting.entry(group).or_default().push(waiting);
        None
    }

    fn read(
        &self,
        now: Monotonic,
        stores: &mut Stores<'_>,
        group: GroupId,
        key: &Key,
        waited: Duration,
    ) -> Result<GetResult, Refusal> {
        let open = stores.replicas.get(group)?;
        if open.replica.state().is_key_restoring(key) {
            return Err(Refusal::of(Cause::Restoring));
        }
        let Some(bound) = open.replica.freshness().staleness_of(now, key) else {
            return Err(no_bound());
        };
        let bound = bound.saturating_sub(waited).max(self.lag(now, &open.replica)?);
        open.replica.note_read(key.as_bytes(), now);
        match open.replica.state().get_applied(stores.replicas.engine.as_ref(), now, key) {
            Ok(found) => Ok(GetResult { found, staleness_ms: Some(milliseconds(bound)) }),
            Err(error) => Err(stores.close(group, &error)),
        }
    }

    /// Whether a read may wait for a bound of a group.
    #[inline]
    pub(in crate::worker) fn awaits(&self, group: GroupId) -> bool {
        self.waiting.contains_key(&group)
    }

    /// Answers the waiting stale reads of a group for which a bound is known that is as low as it can get.
    pub(in crate::worker) fn finish(
        &mut self,
        now: Monotonic,
        stores: &mut Stores<'_>,
        group: GroupId,
    ) {
        let Some(waiting) = self.waiting.get_mut(&group) else { return };
        let Some(replica) = stores.replicas.replica(group) else { return };
        if replica.freshness().staleness(now).is_none() {
            return;
        }
        let is_ready =
            |read: &mut Waiting| !replica.freshness().is_too_old_for(now, read.since, read.limit);
        let ready = Vec::from_iter(waiting.extract_if(.., is_ready));
        let is_checked = replica.leads() && replica.raft().checks_terms();
        for Waiting { ticket, key, since, .. } in ready {
            // The age counts from the read's arrival, and whoever judges it adds the time since then.
            let waited = if is_checked { now.since(since) } else { Duration::ZERO };
            let got = self.read(now, stores, group, &key, waited);
            stores.answers().respond(ticket, got.map(Response::Read));
        }
    }

    /// Refuses stale reads that have waited too long, and drops those that were answered otherwise.
    pub(in crate::worker) fn expire(&mut self, now: Monotonic, stores: &mut Stores<'_>) {
        for group in Vec::from_iter(self.waiting.keys().copied()) {
            self.finish(now, stores, group);
            // A read may have arrived while no further probe could be sent.
            if self.waiting.get(&group).is_some_and(|waiting| !waiting.is_empty())
                && let Ok(open) = stores.replicas.get_mut(group)
                && open.replica.leads()
                && open.replica.confirm_leadership(now)
            {
                stores.replicas.mark_dirty(group);
            }
        }
        let mut late = Vec::new();
        let pending = &stores.requests.pending;
        self.waiting.retain(|_, waiting| {
            waiting.retain(|waiting| {
                let is_late = now.since(waiting.since) >= BOUND_WAIT_MAX;
                if is_late {
                    late.push(waiting.ticket);
                }
                !is_late && pending.contains(waiting.ticket)
            });
            !waiting.is_empty()
        });
        for ticket in late {
            stores.answers().respond(ticket, Err(no_bound()));
        }
    }
}

/// Rounded up: the age is never more than the bound.
pub(in crate::worker) fn milliseconds(bound: Duration) -> u64 {
    u64::try_from(bound.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

fn renewed_above(replica: &Replica) -> Duration {
    if replica.raft().is_quiesced() { BOUND_RENEW_QUIESCED } else { BOUND_RENEW }
}

fn no_bound() -> Refusal {
    Refusal::new(Code::Unavailable, "no bound can be given for how old an answer would be")
}

/// Probes the leader if the bound is large. The node that has sent a listing may need a smaller one for its next page.
pub(in crate::worker) fn renew_bound(replicas: &mut Replicas, now: Monotonic, shard: ShardId) {
    let group = GroupId::of_shard(shard);
    if let Ok(open) = replicas.get_mut(group)
        && open
            .replica
            .freshness()
            .staleness(now)
            .is_some_and(|bound| bound > renewed_above(&open.replica))
        && open.replica.probe(now) != ProbeOutcome::Waiting
    {
        replicas.mark_dirty(group);
    }
}
