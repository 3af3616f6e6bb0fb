//! The Redis requests of the shards that this worker leads. Owns them until they are answered.
//!
//! ```text
//!   request ── only reads ─▶ reads ── leadership confirmed ─▶ runs on the applied state ─▶ answer
//!        └──── may write ──▶ writes ── replica settled ─▶ runs in a round ─▶ entry ─▶ applied ─▶ answer
//!                              ▲                               │ meets a lock, the disk, or a full node
//!                              └──────────── paused ◀──────────┘
//! ```
//!
//! A shard has one round in flight, and the requests that arrive meanwhile form the next round. A request that waits here has had no
//! effect. A round is never forwarded or proposed again: the connections repeat their requests, and the shard remembers their answers.

mod queue;
mod room;
mod run;
mod sweep;
mod waits;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_redis::{Leader, Moment};
use ringfort_replica::command::Round;
use ringfort_request::redis::keys::CollectionHead;
use ringfort_request::redis::{Effect, RedisAnswer, RedisRequest, RedisWait};
use ringfort_request::{Cause, Code, Context, Refusal, RequestResult, Stage, Stages};
use ringfort_types::{GroupId, Monotonic, Outcome, ShardId};

use super::{Waiter, Worker};
use crate::guard::NodeGuard;
use crate::pending::Kind;
use queue::{Pause, Queue, Waiting};
use room::{Exemptions, Room};
use run::{Ran, Runner};
use waits::Waits;

/// After this much work, further requests wait for the next turn, so that heartbeats and other shards are not delayed.
const TURN_WORK: Duration = Duration::from_millis(5);
/// After a longer program, its shard runs no program for a while. The other shards then get the turns that their writes need.
const LONG_WORK: Duration = Duration::from_millis(20);

/// Counters of a worker's rounds since its start.
#[derive(Clone, Copy, Debug, Default)]
pub struct RoundStats {
    pub rounds: u64,
    /// Requests that ran in rounds.
    pub requests: u64,
    /// Repeated requests that got their remembered answer.
    pub replayed: u64,
    /// Requests that were paused for a lock, the disk, or room.
    pub paused: u64,
    /// Pages of removed collections whose deletion was proposed.
    pub swept: u64,
}

/// A round that is in the log.
struct Proposed<W> {
    group: GroupId,
    requests: Vec<(Waiting<W>, RedisAnswer)>,
    /// The keys for which blocked commands may have to be woken.
    keys: Vec<Bytes>,
}

pub(super) struct Rounds<W> {
    queues: BTreeMap<GroupId, Queue<W>>,
    /// A turn begins with this group, which an earlier turn did not reach.
    first: GroupId,
    proposed: BTreeMap<u64, Proposed<W>>,
    waits: Waits<W>,
    /// The groups that may have pages to sweep. Each tick gives them a round, even without requests.
    pub(super) unswept: BTreeSet<GroupId>,
    leader: Leader,
    exemptions: Exemptions,
    /// The work since the last turn began.
    work: Duration,
    /// Whether a turn has work to do.
    pub(super) due: bool,
    /// The number and the size of the requests that are not answered.
    len: usize,
    bytes: usize,
}

impl<W> Rounds<W> {
    pub(super) fn new(seed: u64, page_bytes: usize) -> Self {
        let mut leader = Leader::new(seed);
        leader.page_bytes = page_bytes;
        Self {
            queues: BTreeMap::new(),
            first: GroupId::CATALOG,
            proposed: BTreeMap::new(),
            waits: Waits::default(),
            unswept: BTreeSet::new(),
            leader,
            exemptions: Exemptions::default(),
            work: Duration::ZERO,
            due: false,
            len: 0,
            bytes: 0,
        }
    }

    /// The number of requests that are not answered.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The engine has read something for a group.
    pub(super) fn handle_fetched(&mut self, group: GroupId) {
        if let Some(queue) = self.queues.get_mut(&group) {
            queue.resume(|pause| pause == Pause::Fetch);
        }
        if self.unswept.contains(&group) {
            self.queues.entry(group).or_default().sweeps = true;
        }
    }
}

/// Serves a request for a shard that this node leads.
pub(super) fn serve<W>(
    worker: &mut Worker<W>,
    now: Monotonic,
    context: &Context,
    (shard, request): (ShardId, Arc<RedisRequest>),
    waiter: impl FnOnce() -> Waiter<W>,
) -> Option<RequestResult> {
    let (group, rounds, config) = (GroupId::of_shard(shard), &worker.redis, &worker.config);
    let mut waiting = Waiting::new(request, now, context.deadline);
    if rounds.len >= config.requests_max || rounds.bytes > config.unapplied_bytes_max {
        return Some(Err(worker.overloaded(waiting.request.is_write())));
    }
    let may_run = rounds.work < TURN_WORK
        && rounds
            .queues
            .get(&group)
            .is_none_or(|queue| queue.rests_until <= now && !queue.owes_round);
    let is_current = !config.guards.has(NodeGuard::RedisReadsAreConfirmed)
        || worker.replicas.get(group).is_ok_and(|open| open.replica.can_read_now(now));
    let mut pause = None;
    if may_run && is_current && !waiting.request.is_write() {
        let ran = read(worker, now, group, &mut waiting);
        if worker.redis.work >= TURN_WORK {
            let rounds = &mut worker.redis;
            let queue = rounds.queues.entry(group).or_default();
            queue.rest(now, rounds.work);
            queue.owes_round = true;
            rounds.due = true;
        }
        match ran {
            Ran::Answered(answer) | Ran::Replayed(answer) => return Some(Ok(answer.into())),
            Ran::Refused(refusal) => return Some(Err(refusal)),
            Ran::Paused(why) => pause = Some(why),
        }
    }
    waiting.waiter = waiter();
    let rounds = &mut worker.redis;
    (rounds.len, rounds.bytes, rounds.due) = (rounds.len + 1, rounds.bytes + waiting.bytes, true);
    rounds.queues.entry(group).or_default().push(waiting, pause);
    None
}

/// Lets a blocked command wait at a shard that this node leads.
pub(super) fn wait<W>(
    worker: &mut Worker<W>,
    now: Monotonic,
    (group, wait, until): (GroupId, RedisWait, Monotonic),
    waiter: impl FnOnce() -> Waiter<W>,
) -> Option<RequestResult> {
    let waits = &mut worker.redis.waits;
    if waits.is_full() {
        return Some(Err(Refusal::new(Code::Overloaded, "too many commands wait on this worker")));
    }
    let keys = waits.insert(now, (group, wait, until), waiter());
    // An element may have arrived since the command found none.
    if worker.config.guards.has(NodeGuard::WaitsLookAtTheirKeys) {
        waits.handle_changed(keys);
    }
    worker.redis.due = true;
    None
}

/// Runs the requests that can run. Returns whether a replica has to be polled again.
pub(super) fn poll<W>(worker: &mut Worker<W>, now: Monotonic) -> bool {
    (worker.redis.due, worker.redis.work) = (false, Duration::ZERO);
    let mut needs_poll = false;
    let (queues, first) = (&worker.redis.queues, worker.redis.first);
    let groups = queues.range(first..).chain(queues.range(..first)).map(|(group, _)| *group);
    for group in Vec::from_iter(groups) {
        if worker.redis.work >= LONG_WORK {
            (worker.redis.due, worker.redis.first) = (true, group);
            break;
        }
        if poll_group(worker, now, group) {
            worker.replicas.mark_dirty(group);
            needs_poll = true;
        }
    }
    needs_poll
}

/// Ends the waits for which an element has arrived.
pub(super) fn wake<W>(worker: &mut Worker<W>, now: Monotonic) {
    let woken = worker.redis.waits.poll(now, &mut worker.replicas);
    worker.answer_all(woken);
}

pub(super) fn tick<W>(worker: &mut Worker<W>, now: Monotonic) {
    let rounds = &mut worker.redis;
    let late = Vec::from_iter(rounds.queues.values_mut().flat_map(|queue| queue.handle_tick(now)));
    rounds.unswept.retain(|group| {
        let Ok(open) = worker.replicas.get(*group) else { return false };
        if open.replica.may_sweep() {
            rounds.queues.entry(*group).or_default().sweeps = true;
        }
        open.replica.has_to_sweep()
    });
    rounds.due |= !rounds.queues.is_empty();
    for waiting in late {
        let detail = "the request's time passed while it waited for a lock, the disk, or its turn";
        finish(worker, waiting, Err(Refusal::not_applied(Code::Timeout, detail)), None);
    }
    let ended = worker.redis.waits.handle_tick(now, &worker.replicas);
    worker.answer_all(ended);
    wake(worker, now);
}

/// Answers the requests of a round whose entry has been applied, or has failed.
pub(super) fn handle_result<W>(
    worker: &mut Worker<W>,
    round: u64,
    result: RequestResult,
    stages: Stages,
) {
    let Some(Proposed { group, requests, keys }) = worker.redis.proposed.remove(&round) else {
        return;
    };
    // The state machine refuses a round only if another term has begun.
    let refusal = result.err().map(|refusal| match refusal.code {
        Code::Conflict => Refusal { outcome: refusal.outcome, ..Refusal::of(Cause::NoLeader) },
        _ => refusal,
    });
    for (waiting, answer) in requests {
        let result = refusal.clone().map_or_else(|| Ok(answer.into()), Err);
        finish(worker, waiting, result, Some(stages));
    }
    worker.redis.waits.handle_changed(keys);
    worker.redis.due |= worker.redis.queues.contains_key(&group);
}

/// Returns whether the replica has to be polled.
fn poll_group<W>(worker: &mut Worker<W>, now: Monotonic, group: GroupId) -> bool {
    let Some(mut queue) = worker.redis.queues.remove(&group) else { return false };
    let mut needs_poll = false;
    match worker.replicas.get(group).map(|open| &open.replica) {
        Ok(replica) if replica.serves() => {
            queue.handle_locks_ended(replica.locks_ended());
            if queue.rests_until <= now {
                let before = worker.redis.work;
                // After long reads, the round goes first.
                if queue.owes_round {
                    worker.redis.due |= !queue.reads.is_empty();
                } else {
                    needs_poll |= run_reads(worker, now, group, &mut queue);
                }
                queue.owes_round = worker.redis.work - before >= LONG_WORK;
                if !queue.owes_round {
                    needs_poll |= run_round(worker, now, group, &mut queue);
                }
                queue.rest(now, worker.redis.work - before);
            }
        }
        other => {
            let refusal = other.err().unwrap_or_else(|| Refusal::of(Cause::NoLeader));
            queue.sweeps = false;
            for waiting in queue.take_all() {
                let refusal = refusal.clone().with_outcome(Outcome::NotApplied);
                finish(worker, waiting, Err(refusal), None);
            }
        }
    }
    if let Ok(open) = worker.replicas.get_mut(group) {
        if open.replica.not_primary().is_some() && queue.has_paused() {
            needs_poll |= open.replica.confirm_leadership(now);
        }
        let mut wait = queue.wait(now, open.replica.is_settled());
        if !worker.config.guards.has(NodeGuard::RoundsGetTheirTurn) {
            wait = ringfort_replica::RoundWait::default();
        }
        // Other writes take their turn right after a round.
        wait.for_writes &= !std::mem::take(&mut queue.has_just_run);
        needs_poll |= open.replica.set_round_wait(wait);
    }
    if !queue.is_idle(now) {
        worker.redis.queues.insert(group, queue);
    }
    needs_poll
}

/// Answers the reads that arrived before the leadership was last confirmed. Returns whether a probe was sent for the others.
fn run_reads<W>(
    worker: &mut Worker<W>,
    now: Monotonic,
    group: GroupId,
    queue: &mut Queue<W>,
) -> bool {
    let (before, needs_lease) =
        (worker.redis.work, worker.config.guards.has(NodeGuard::RedisReadsAreConfirmed));
    while let Some(since) = queue.reads.front().map(|waiting| waiting.since) {
        let Ok(open) = worker.replicas.get_mut(group) else { break };
        if needs_lease && !open.replica.is_current(now, since) {
            return open.replica.confirm_leadership(now);
        }
        if worker.redis.work - before >= TURN_WORK {
            worker.redis.due = true;
            break;
        }
        let Some(mut waiting) = queue.reads.pop_front() else { break };
        match read(worker, now, group, &mut waiting) {
            Ran::Answered(answer) | Ran::Replayed(answer) => {
                finish(worker, waiting, Ok(answer.into()), None);
            }
            Ran::Refused(refusal) => finish(worker, waiting, Err(refusal), None),
            Ran::Paused(pause) => queue.push(waiting, Some(pause)),
        }
    }
    false
}

/// Runs a request that only reads on the applied state, which is current.
fn read<W>(
    worker: &mut Worker<W>,
    now: Monotonic,
    group: GroupId,
    waiting: &mut Waiting<W>,
) -> Ran {
    let ran =
        with_runner(worker, now, group, false, |runner, _| runner.run(waiting, &mut Room::none()));
    let Some((ran, _)) = ran else { return Ran::Refused(Refusal::of(Cause::NoLeader)) };
    ran
}

/// Runs the waiting writes as one round, if the replica is settled. Returns whether the round was queued.
fn run_round<W>(
    worker: &mut Worker<W>,
    now: Monotonic,
    group: GroupId,
    queue: &mut Queue<W>,
) -> bool {
    let Ok(open) = worker.replicas.get(group) else { return false };
    let is_settled = open.replica.is_settled()
        || !worker.config.guards.has(NodeGuard::RoundsWaitForWrites)
            && worker.redis.proposed.is_empty();
    if !queue.needs_round() || !is_settled {
        return false;
    }
    queue.sweeps = false;
    if worker.disk.is_exhausted() {
        for waiting in std::mem::take(&mut queue.writes) {
            let refusal = worker.exhausted(Kind::Write);
            finish(worker, waiting, Err(refusal), None);
        }
        return false;
    }
    let (mut requests, mut others) = (Vec::new(), Vec::new());
    let ran = with_runner(worker, now, group, true, |runner, room| {
        while !runner.is_full()
            && let Some(mut waiting) = queue.writes.pop_front()
        {
            match runner.run(&mut waiting, room) {
                Ran::Answered(answer) => requests.push((waiting, answer)),
                other => others.push((waiting, other)),
            }
        }
    });
    for (mut waiting, ran) in others {
        match ran {
            Ran::Answered(answer) | Ran::Replayed(answer) => {
                worker.stats.rounds.replayed += 1;
                finish(worker, waiting, Ok(answer.into()), None);
            }
            Ran::Refused(refusal) => finish(worker, waiting, Err(refusal), None),
            Ran::Paused(pause) => {
                worker.stats.rounds.paused += 1;
                let pause = room::after_pause(worker, now, group, &mut waiting, pause);
                queue.push(waiting, pause);
            }
        }
    }
    let Some(((), round)) = ran else {
        for (waiting, _) in requests {
            let refusal = Refusal::of(Cause::NoLeader).with_outcome(Outcome::NotApplied);
            finish(worker, waiting, Err(refusal), None);
        }
        return false;
    };
    queue.has_just_run =
        !requests.is_empty() || !round.answers.is_empty() || !round.effects.is_empty();
    worker.redis.due |= !queue.has_just_run && !queue.writes.is_empty();
    // A round that only sweeps is followed by the next one at once.
    queue.sweeps = requests.is_empty() && !round.effects.is_empty();
    if queue.has_just_run {
        propose(worker, now, group, &round, requests);
    }
    queue.has_just_run
}

/// Lets programs run on a replica. Returns their effects, or `None` if the replica has had to stop.
fn with_runner<W, T>(
    worker: &mut Worker<W>,
    now: Monotonic,
    group: GroupId,
    is_round: bool,
    work: impl FnOnce(&mut Runner<'_>, &mut Room<'_>) -> T,
) -> Option<(T, Round)> {
    let (open, engine) = worker.replicas.with_engine(group).ok()?;
    let sweeps =
        is_round && open.replica.may_sweep() && worker.config.guards.has(NodeGuard::PagesAreSwept);
    let mut orphans = sweeps.then(|| std::mem::take(open.replica.orphans()));
    let (replica, rounds) = (&open.replica, &mut worker.redis);
    let time = replica.shard_time(now);
    let moment = Moment { time, unix_ms: worker.stale.unix_ms(now).unwrap_or(time.0) };
    let mut room = match is_round {
        true => Room::new(
            &worker.config,
            &worker.disk,
            (group, replica, engine),
            &mut rounds.exemptions,
        ),
        false => Room::none(),
    };
    let mut runner =
        Runner::new((replica, engine), &mut rounds.leader, &worker.config, (now, moment), is_round);
    if let Some(orphans) = &mut orphans {
        worker.stats.rounds.swept += runner.sweep(orphans) as u64;
        room.exclude(runner.size());
    }
    let result = work(&mut runner, &mut room);
    let (work, growth) = (runner.work(), room.growth_of(runner.size()));
    rounds.work += work;
    let finished = runner.finish();
    if let Some(orphans) = orphans {
        *open.replica.orphans() = orphans;
    }
    match finished {
        Ok(round) => {
            worker.disk.admit(growth);
            Some((result, round))
        }
        Err(error) => {
            worker.close(group, &error);
            None
        }
    }
}

fn propose<W>(
    worker: &mut Worker<W>,
    now: Monotonic,
    group: GroupId,
    round: &Round,
    requests: Vec<(Waiting<W>, RedisAnswer)>,
) {
    let stats = &mut worker.stats.rounds;
    (stats.rounds, stats.requests) = (stats.rounds + 1, stats.requests + requests.len() as u64);
    let id = stats.rounds;
    let mut keys = Vec::from_iter(round.effects.iter().filter_map(|effect| match effect {
        Effect::Put { key, value, .. } => CollectionHead::decode(value).map(|_| key.clone()),
        _ => None,
    }));
    for (waiting, _) in &requests {
        keys.extend(worker.redis.waits.handle_returned(&waiting.request));
    }
    let deadline = requests.iter().map(|(waiting, _)| waiting.deadline).min();
    let deadline = deadline.unwrap_or(now + queue::WAIT_MAX);
    let ticket = worker.requests.pending.insert(now, deadline, Kind::Write, Waiter::Round(id));
    worker.redis.proposed.insert(id, Proposed { group, requests, keys });
    let queued =
        worker.replicas.update(group, |open, _| open.replica.enqueue_round(now, ticket, round));
    if let Err(refusal) = queued {
        worker.respond(ticket, Err(refusal));
    }
}

/// Answers a request. `stages` are those of its round.
fn finish<W>(
    worker: &mut Worker<W>,
    waiting: Waiting<W>,
    result: RequestResult,
    stages: Option<Stages>,
) {
    worker.redis.len -= 1;
    worker.redis.bytes -= waiting.bytes;
    let is_write = waiting.request.is_write();
    let result = result.map_err(|it| Refusal { outcome: it.outcome.filter(|_| is_write), ..it });
    let queued = waiting.ran.unwrap_or(worker.now).since(waiting.since);
    let stages = stages.unwrap_or_default().with(Stage::Queue, queued);
    worker.answer_after(stages, waiting.waiter, result);
}
