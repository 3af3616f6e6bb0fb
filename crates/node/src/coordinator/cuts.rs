//! Takes cuts (`docs/rfd/0029-cuts.md`). Each round asks the leaders of all shards, and waits for all answers.
//!
//! ```text
//!   probe ──▶ hold ──▶ release ── same indexes ──▶ resolve (only shards with late parts) ──▶ answer
//!    ▲ │                  │                           │
//!    │ ▼ earlier holds    │                           │
//!   pause ◀── anything else fails ◀───────────────────┘
//! ```
//!
//! A partial cut leaves out the shards that fail its probes for some time, and probes the other shards again.
//!
//! # Invariants
//! - A cut does not rely on its hold. It is true because each shard has the same commit index in two rounds, one of which ends before the other begins.
//! - Before each hold, a cut waits once for the time that the leaders name. Waiting again for later holds would let other cuts starve this one.

mod timing;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use ringfort_request::{
    BETWEEN_CUTS, Cause, Code, Context, Cut, CutRead, Expected, Follow, Refusal, RequestResult,
    Response, ShardCut, ShardRequest, ShardState, UNDECIDED_KEYS_MAX,
};
use ringfort_types::{Monotonic, ShardId};

use crate::guard::{NodeGuard, NodeGuards};
use crate::worker::WorkerConfig;
use timing::Timing;

/// The most cuts that one worker takes at a time.
const OPEN_MAX: usize = 8;

/// The shards that a cut must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    AllShards,
    /// The shards whose leaders answer.
    Partial,
}

/// A request of a cut that awaits its result.
#[derive(Debug)]
pub(super) struct Sent {
    holder: u64,
    shard: ShardId,
    expected: Expected<CutRead>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Round {
    Pause(Monotonic),
    Probe,
    Hold,
    Release,
    Resolve,
}

/// The cuts that a worker takes.
#[derive(Debug)]
pub(super) struct Cuts<W> {
    shards: u32,
    guards: NodeGuards,
    timing: Timing,
    /// The high bits of each holder, which name this worker in the cluster.
    worker: u64,
    begun: u32,
    /// The open cuts by their holders.
    open: BTreeMap<u64, (W, Open)>,
}

#[derive(Debug)]
struct Open {
    context: Context,
    scope: Scope,
    guards: NodeGuards,
    round: Round,
    began: Monotonic,
    hold: Duration,
    /// Whether the cut has waited for the earlier holds since its own last hold.
    has_waited: bool,
    cut: Cut,
    probed: Probed,
    /// Since when each shard has failed every probe of a partial cut.
    silent_since: BTreeMap<u32, Monotonic>,
    /// The transactions that the homes have committed, and those whose homes are missing.
    committed: BTreeSet<String>,
    undecided: BTreeSet<String>,
    unsent: VecDeque<ShardId>,
    unanswered: usize,
    /// Why this attempt has failed.
    failure: Option<String>,
    /// Why the last attempt with a hold has failed. The wait for that hold must not hide this cause.
    last_failure: Option<String>,
    /// Whether a shard has had no leader since the last probe that succeeded. The last round may end too early to notice that again.
    lacks_leader: bool,
}

/// What the answers to one probe have shown.
#[derive(Debug, Default)]
struct Probed {
    /// The longest wait that a leader has named.
    wait: Duration,
    /// The shards that have not answered, if the cut is partial.
    silent: Vec<u32>,
}

impl<W> Cuts<W> {
    pub(super) fn new(config: &WorkerConfig) -> Self {
        Self {
            shards: config.shards,
            guards: config.guards,
            timing: Timing::default(),
            worker: (1 << 63)
                | (u64::from(config.node.0) << 47)
                | (u64::from(config.source.0) << 31),
            begun: 0,
            open: BTreeMap::new(),
        }
    }

    /// Sets the fastest recent round trip to the most distant zone.
    pub(super) fn set_distance(&mut self, distance: Duration) {
        self.timing = Timing { distance };
    }

    /// # Errors
    /// Too many cuts are under way.
    pub(super) fn begin(
        &mut self,
        now: Monotonic,
        context: &Context,
        scope: Scope,
        waiter: impl FnOnce() -> W,
    ) -> Result<(), Refusal> {
        if self.open.len() >= OPEN_MAX {
            return Err(Refusal::new(
                Code::Overloaded,
                "this worker is taking too many other cuts",
            ));
        }
        let mut open = Open {
            context: Context { arrived: now, ..context.clone() },
            scope,
            guards: self.guards,
            round: Round::Probe,
            began: now,
            hold: Duration::ZERO,
            has_waited: false,
            cut: Cut { shards: vec![ShardCut::default(); self.shards as usize], ..Cut::default() },
            probed: Probed::default(),
            silent_since: BTreeMap::new(),
            committed: BTreeSet::new(),
            undecided: BTreeSet::new(),
            unsent: VecDeque::new(),
            unanswered: 0,
            failure: None,
            last_failure: None,
            lacks_leader: false,
        };
        open.begin_round(now, Round::Probe);
        self.begun = (self.begun + 1) % (1 << 31);
        self.open.insert(self.worker | u64::from(self.begun), (waiter(), open));
        Ok(())
    }

    pub(super) fn has_requests(&self) -> bool {
        self.open.values().any(|(_, open)| !open.unsent.is_empty())
    }

    /// The time at which the next pause of a cut ends.
    pub(super) fn due(&self) -> Option<Monotonic> {
        let pause = |(_, open): &(W, Open)| match open.round {
            Round::Pause(until) => Some(until),
            _ => None,
        };
        self.open.values().filter_map(pause).min()
    }

    /// The next request to a shard. Its result goes to [`Self::handle_result`].
    pub(super) fn poll_request(&mut self, now: Monotonic) -> Option<(Sent, Context, Follow)> {
        self.open.iter_mut().find_map(|(holder, (_, open))| {
            if matches!(open.round, Round::Pause(until) if until <= now) {
                open.begin_round(now, Round::Probe);
            }
            let shard = open.unsent.pop_front()?;
            let deadline = open.context.deadline.min(now + open.round_time(self.timing));
            let context = Context { arrived: now, deadline, ..open.context.clone() };
            let (follow, expected) =
                CutRead { holder: *holder, ..open.read(shard) }.to_shard(shard);
            Some((Sent { holder: *holder, shard, expected }, context, follow))
        })
    }

    /// Returns the answer to the client, if that is known now.
    pub(super) fn handle_result(
        &mut self,
        now: Monotonic,
        Sent { holder, shard, expected }: Sent,
        result: RequestResult,
    ) -> Option<(W, RequestResult)> {
        let (_, open) = self.open.get_mut(&holder)?;
        match expected.answer(result) {
            Ok(state) => open.handle_state(shard, state),
            Err(refusal) => open.handle_refusal(shard, &refusal, self.timing),
        }
        open.unanswered -= 1;
        let result = (open.unanswered == 0).then(|| open.end_round(now, self.timing))??;
        Some((self.open.remove(&holder)?.0, result))
    }
}

impl Open {
    fn begin_round(&mut self, now: Monotonic, round: Round) {
        let asked =
            self.present().filter(|(_, shard)| round != Round::Resolve || !shard.late.is_empty());
        self.unsent = asked.map(|(number, _)| ShardId(number)).collect();
        (self.round, self.began, self.unanswered) = (round, now, self.unsent.len());
    }

    /// The shards that are not missing, with their numbers.
    fn present(&self) -> impl Iterator<Item = (u32, &ShardCut)> {
        let shards = (0_u32..).zip(&self.cut.shards);
        shards.filter(|(number, _)| self.cut.missing.binary_search(number).is_err())
    }

    /// How long the present round waits. A partial cut expects its probe to wait in vain, and keeps half of its time for the other rounds.
    fn round_time(&self, timing: Timing) -> Duration {
        match (self.scope, self.round) {
            (Scope::Partial, Round::Probe) => {
                timing.round().min(self.context.deadline.since(self.context.arrived) / 2)
            }
            _ => timing.round(),
        }
    }

    /// What the present round asks of a shard.
    fn read(&self, shard: ShardId) -> CutRead {
        let mut read = CutRead::default();
        match self.round {
            Round::Hold if !self.guards.has(NodeGuard::CutsNeedTheirHold) => read.hold_us = Some(1),
            Round::Hold => {
                read.hold_us = u64::try_from(self.hold.as_micros()).ok();
                read.missing.clone_from(&self.cut.missing);
            }
            Round::Release => read.hold_us = Some(0),
            Round::Resolve => read.resolved.clone_from(&self.cut.shards[shard.0 as usize].late),
            Round::Probe | Round::Pause(_) => {}
        }
        read
    }

    fn handle_state(&mut self, shard: ShardId, state: ShardState) {
        let ShardState { index, position, time_ms, fingerprint, .. } = state;
        // To wait within the hold would keep the program from finishing.
        if let (Some(database), Round::Probe | Round::Hold) = (state.half_applied, self.round)
            && self.guards.has(NodeGuard::CutsHaveWholePrograms)
        {
            self.failure.get_or_insert(format!(
                "the effects of a long program are being applied to Redis database {database}"
            ));
        }
        let own = &mut self.cut.shards[shard.0 as usize];
        match self.round {
            Round::Probe => {
                let wait = Duration::from_micros(state.wait_us.unwrap_or(0));
                self.probed.wait = self.probed.wait.max(wait);
            }
            Round::Hold => {
                *own = ShardCut {
                    index,
                    position,
                    late: state.locked,
                    late_through: position,
                    time_ms,
                    figures: state.figures,
                    fingerprint,
                };
                self.committed.extend(state.committed);
                self.undecided.extend(state.undecided);
                self.cut.undecided_keys.extend(state.undecided_keys);
                self.cut.undecided_keys.truncate(UNDECIDED_KEYS_MAX);
            }
            Round::Release
                if index != own.index && self.guards.has(NodeGuard::CutsNeedTheirHold) =>
            {
                self.failure.get_or_insert(format!(
                    "the hold of shard {shard} has ended before all leaders had answered: look for a slow or overloaded node with `ringfort doctor`"
                ));
            }
            Round::Resolve => (own.late_through, own.fingerprint) = (position, fingerprint),
            Round::Release | Round::Pause(_) => {}
        }
    }

    fn handle_refusal(&mut self, shard: ShardId, refusal: &Refusal, timing: Timing) {
        self.lacks_leader |= refusal.has_cause(&Cause::NoLeader);
        // An overloaded leader exists, and a probe that the deadline has shortened proves nothing.
        let is_silent = self.round == Round::Probe
            && refusal.code != Code::Overloaded
            && self.began + self.round_time(timing) <= self.context.deadline;
        if is_silent && self.scope == Scope::Partial {
            self.probed.silent.push(shard.0);
        } else {
            self.failure.get_or_insert(format!("shard {shard}: {}", refusal.detail));
        }
    }

    fn end_round(&mut self, now: Monotonic, timing: Timing) -> Option<RequestResult> {
        match self.round {
            Round::Probe => return self.end_probe(now, timing).err().map(Err),
            Round::Hold => {
                if self.is_between_cuts() {
                    self.failure
                        .get_or_insert("this cluster has no complete copy of a primary, or is between two cuts of its source: see `ringfort mirror status`".into());
                }
                // Holds are released also after a failure.
                self.begin_round(now, Round::Release);
                return None;
            }
            Round::Release | Round::Resolve | Round::Pause(_) => {}
        }
        if let Some(why) = self.failure.take() {
            self.last_failure = Some(why.clone());
            return self.fail(now, &why).err().map(Err);
        }
        if self.round == Round::Release {
            let has_late_parts = self.guards.has(NodeGuard::CutsHaveLateParts);
            for shard in &mut self.cut.shards {
                shard.late.retain(|id| has_late_parts && self.committed.contains(id));
            }
            self.begin_round(now, Round::Resolve);
        }
        (self.unanswered == 0).then(|| {
            self.cut.undecided.extend(std::mem::take(&mut self.undecided));
            Ok(Response::Cut(Box::new(std::mem::take(&mut self.cut))))
        })
    }

    fn end_probe(&mut self, now: Monotonic, timing: Timing) -> Result<(), Refusal> {
        let Probed { wait, silent } = std::mem::take(&mut self.probed);
        let since = |shard| (shard, self.silent_since.get(&shard).copied().unwrap_or(self.began));
        self.silent_since = silent.into_iter().map(since).collect();
        if let Some(why) = self.failure.take() {
            return self.fail(now, &why);
        }
        if !self.silent_since.is_empty() {
            return self.leave_out_silent(now, timing);
        }
        self.lacks_leader = false;
        let (probe, limit) = (now.since(self.began), timing.probe_max());
        if probe > limit {
            let why = format!(
                "the leaders took {probe:?} to answer, and the limit is {limit:?}: look for a slow node with `ringfort doctor`. Between distant sites, set node.zone"
            );
            return self.fail(now, &why);
        }
        if !wait.is_zero() && !std::mem::replace(&mut self.has_waited, true) {
            let why = self.last_failure.take().unwrap_or_else(|| {
                "earlier cuts have delayed writes for a tenth of the time, so this cut has to wait".into()
            });
            // The probe, the hold and the release follow the wait.
            return self.pause(now + wait, 3 * probe, &why);
        }
        (self.hold, self.has_waited) = (timing.hold(probe, self.cut.attempts), false);
        self.cut.attempts += 1;
        self.cut.delay_ms = u64::try_from(now.since(self.context.arrived).as_millis()).unwrap_or(0);
        self.committed.clear();
        self.undecided.clear();
        self.cut.undecided_keys.clear();
        self.begin_round(now, Round::Hold);
        Ok(())
    }

    /// Declares the silent shards missing once all of them have had time to answer. The other shards are then probed again.
    fn leave_out_silent(&mut self, now: Monotonic, timing: Timing) -> Result<(), Refusal> {
        // A probe fails at once during an election, or on an outdated route. A probe that times out ends a little before its deadline.
        let patience = self.round_time(timing) * 3 / 4;
        let is_recent = |(_, since): &(&u32, &Monotonic)| now.since(**since) < patience;
        if let Some((shard, _)) = self.silent_since.iter().find(is_recent) {
            let why = format!("shard {shard} does not answer");
            return self.fail(now, &why);
        }
        for shard in std::mem::take(&mut self.silent_since).into_keys() {
            self.cut.shards[shard as usize] = ShardCut::default();
            self.cut.missing.push(shard);
        }
        self.cut.missing.sort_unstable();
        if self.cut.missing.len() == self.cut.shards.len() {
            return Err(Refusal::of(Cause::NoLeader));
        }
        self.lacks_leader = false;
        self.begin_round(now, Round::Probe);
        Ok(())
    }

    /// Whether the shards of a mirror have different cuts of their source.
    fn is_between_cuts(&self) -> bool {
        let mut labels = self.present().map(|(_, shard)| shard.figures.mirrored);
        let first = labels.next();
        first == Some(BETWEEN_CUTS) || labels.any(|label| Some(label) != first)
    }

    /// Ends an attempt that has failed.
    fn fail(&mut self, now: Monotonic, why: &str) -> Result<(), Refusal> {
        self.pause(now + timing::pause(self.hold), Duration::ZERO, why)
    }

    /// Probes again at `until`, or gives up if less than `needed` is left then.
    fn pause(&mut self, until: Monotonic, needed: Duration, why: &str) -> Result<(), Refusal> {
        self.round = Round::Pause(until);
        if until + needed < self.context.deadline {
            return Ok(());
        }
        let detail = format!("no cut was taken: {why}");
        Err(match self.lacks_leader {
            true => Refusal::of(Cause::NoLeader).with_detail(detail),
            false => Refusal::new(Code::Timeout, detail),
        })
    }
}

#[cfg(test)]
mod tests;
