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
//! effect, unless it has become a [long] program.
//!
//! A round is never forwarded or proposed again: the connections repeat their requests, and the shard remembers their answers.

mod answers;
mod bounds;
pub(super) mod counting;
mod event;
mod long;
mod progress;
mod queue;
mod reply_pace;
mod room;
mod rounds;
mod run;
mod sight;
mod sweep;
mod turn;
mod waits;

use std::sync::Arc;
use std::time::Duration;

use ringfort_redis::ScriptHost;
use ringfort_redis::connection::error_of;
use ringfort_redis::long::is_kill;
use ringfort_request::redis::{Ending, RedisAnswer, RedisRequest, RedisWait};
use ringfort_request::{Cause, Code, Context, Refusal, RequestResult};
use ringfort_types::{ClusterId, GroupId, Monotonic, Outcome, ShardId};

use super::Worker;
use super::admission::{Queued, unqueued};
use super::requests::waiter::Waiter;
use crate::guard::NodeGuard;
use crate::pending::Kind;
use bounds::{LONG_WORK, TURN_WORK};
use event::Event;
pub use long::LongProgram;
use queue::{Pause, Waiting};
use room::Shortage;
pub(super) use rounds::Rounds;
use rounds::abandoned_answers;
use run::Ran;
use turn::Turn;

/// The requests that wait for one locked database, or for the cache of one database, may take this fraction of the worker's limits.
const LOCKED_SHARE: usize = 16;

impl Worker {
    /// Gives Redis scripts a clock and a log.
    pub fn set_script_host(&mut self, host: ScriptHost) {
        self.redis.leader.script_host = Some(host);
    }

    pub(crate) fn set_cluster(&mut self, cluster: ClusterId) {
        self.redis.clock_id = u64::try_from(cluster.0 % u128::from(u64::MAX)).unwrap_or(0);
    }

    pub(crate) fn long_programs(&self, now: Monotonic) -> Vec<LongProgram> {
        self.redis.long.describe(now, &self.replicas)
    }

    /// How long the slow rounds and slices since the last call may have taken. On a busy machine, that is a multiple of their work.
    pub(crate) fn take_redis_pause(&mut self) -> Duration {
        3 * std::mem::take(&mut self.redis.long_work)
    }
}

/// Serves a request for a shard that this node leads.
pub(super) fn serve(
    worker: &mut Worker,
    now: Monotonic,
    context: &Context,
    (shard, request): (ShardId, Arc<RedisRequest>),
    waiter: impl FnOnce() -> Waiter,
) -> Option<RequestResult> {
    let group = GroupId::of_shard(shard);
    let mut waiting = Waiting::new(request, now, context.deadline);
    if let Some(refusal) = admit(worker, now, group, &waiting.request) {
        return Some(Err(refusal));
    }
    let (rounds, config) = (&worker.redis, &worker.config);
    let may_run = rounds.work < TURN_WORK
        && rounds
            .queues
            .get(&group)
            .is_none_or(|queue| queue.rests_until <= now && !queue.owes_round);
    let is_current =
        !config.guards.has(NodeGuard::RedisReadsAreConfirmed) || worker.can_read_now(now, shard);
    let mut pause = None;
    if may_run && is_current && !waiting.request.is_write() {
        let ran = with_turn(worker, now, group, |turn| turn.read(&mut waiting));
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
    worker.replicas.handle_read_arrival(now, group);
    let rounds = &mut worker.redis;
    rounds.due = true;
    rounds.queued.add(waiting.bytes);
    rounds.by_database.entry(waiting.request.database).or_default().add(waiting.bytes);
    rounds.queues.entry(group).or_default().push(waiting, pause);
    None
}

/// Refuses a request if too many requests wait already.
fn admit(
    worker: &mut Worker,
    now: Monotonic,
    group: GroupId,
    request: &RedisRequest,
) -> Option<Refusal> {
    let (rounds, replica) = (&worker.redis, worker.replicas.replica(group)?);
    let kind = if request.is_write() { Kind::Write } else { Kind::Read };
    let exceeds_share = || {
        let own = rounds.by_database.get(&request.database);
        own.is_some_and(|own| own.exceeds_share(LOCKED_SHARE, &worker.config))
    };
    let mut queued = rounds.queued;
    if let Some(lock) = replica.locked_databases().get(&request.database) {
        if lock.owner == long::owner_of(request) || is_kill(request) {
            // These requests end the wait of all others, so they get twice the limits.
            queued = Queued { requests: queued.requests / 2, bytes: queued.bytes / 2 };
        } else if request.piece.is_none() && exceeds_share() {
            return Some(unqueued(kind, Refusal::of(Cause::DatabaseBusy)));
        }
    } else if kind == Kind::Write
        && exceeds_share()
        && worker.quotas.ledger.full_cache_in(request.database).is_some()
    {
        return Some(worker.stats.overloaded(kind));
    }
    worker.gate(now, group).admit_arrival(kind, queued).err()
}

/// Lets a blocked command wait at a shard that this node leads.
pub(super) fn wait(
    worker: &mut Worker,
    now: Monotonic,
    (group, wait, until): (GroupId, RedisWait, Monotonic),
    waiter: impl FnOnce() -> Waiter,
) -> Option<RequestResult> {
    let waits = &mut worker.redis.waits;
    if waits.is_full(wait.names.len()) {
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
pub(super) fn poll(worker: &mut Worker, now: Monotonic) -> bool {
    (worker.redis.due, worker.redis.work) = (false, Duration::ZERO);
    poll_listings(worker, now);
    let mut needs_poll = poll_long(worker, now);
    let (queues, first) = (&worker.redis.queues, worker.redis.first);
    let groups = queues.range(first..).chain(queues.range(..first)).map(|(group, _)| *group);
    for group in Vec::from_iter(groups) {
        if worker.redis.work >= LONG_WORK {
            (worker.redis.due, worker.redis.first) = (true, group);
            break;
        }
        with_turn(worker, now, group, |turn| {
            if turn.poll() {
                turn.replicas.mark_dirty(group);
                needs_poll = true;
            }
        });
    }
    worker.redis.due |= worker.redis.long.is_due;
    needs_poll
}

/// Gives a listing its slice, and resumes the requests that may have waited for a listing that has ended.
fn poll_listings(worker: &mut Worker, now: Monotonic) {
    let rounds = &mut worker.redis;
    let result = rounds.long.poll_listings(now, &mut worker.replicas, rounds.leader.limits);
    for group in rounds.long.listings.ended.drain(..) {
        rounds.queues.entry(group).or_default().resume(|pause| pause == Pause::Program);
    }
    match result {
        Ok(has_worked) => rounds.due |= has_worked,
        Err((group, error)) => drop(worker.stores().close(group, &error)),
    }
}

/// Gives the long programs their turn. Returns whether a replica has to be polled again.
fn poll_long(worker: &mut Worker, now: Monotonic) -> bool {
    let host = worker.redis.leader.script_host.filter(|_| worker.redis.long.is_due);
    let clock = || host.map_or(Duration::ZERO, |host| (host.clock)());
    let (began, mut needs_poll) = (clock(), false);
    for group in worker.redis.long.begin_turn(now) {
        if with_turn(worker, now, group, long::poll) {
            worker.replicas.mark_dirty(group);
            needs_poll = true;
        }
    }
    // A step that cannot pause delays the next tick. If the node counted as slow for that, each new leader would start the program again.
    let time = clock().saturating_sub(began);
    if time >= TURN_WORK {
        worker.redis.long_work += time;
    }
    needs_poll
}

/// Ends the waits for which an element has arrived.
pub(super) fn wake(worker: &mut Worker, now: Monotonic) {
    let woken = worker.redis.waits.poll(now, &mut worker.replicas, &mut worker.redis.leader);
    worker.answers().answer_all(woken);
}

pub(super) fn tick(worker: &mut Worker, now: Monotonic) {
    let is_flushing = worker.flushes.checkpoints.is_flushing() && worker.is_full();
    let rounds = &mut worker.redis;
    rounds.exemptions.replies.handle_tick(now, is_flushing);
    let late = Vec::from_iter(rounds.queues.values_mut().flat_map(|queue| queue.handle_tick(now)));
    rounds.exemptions.handle_tick(&worker.config, &worker.replicas, &worker.disk);
    rounds.unswept.retain(|group| {
        let Ok(open) = worker.replicas.get(*group) else { return false };
        if open.replica.may_sweep() {
            rounds.queues.entry(*group).or_default().sweeps = true;
        }
        open.replica.has_to_sweep()
    });
    rounds.short_of_answers.retain(|group, since| {
        let Ok(open) = worker.replicas.get(*group) else { return false };
        if abandoned_answers(&open.replica, now, *since).next().is_some() {
            rounds.queues.entry(*group).or_default().sweeps = true;
        }
        open.replica.lacks_memory_for_answers(worker.config.retry_bytes_max)
    });
    rounds.due |= rounds.long.handle_tick(now) || !rounds.queues.is_empty();
    rounds.due |= rounds.counting.handle_tick();
    for waiting in late {
        let result = late_result(worker, now, &waiting);
        worker.answers().answer_redis(waiting, result, None);
    }
    let ended = worker.redis.waits.handle_tick(now, &worker.replicas);
    worker.answers().answer_all(ended);
    wake(worker, now);
}

/// The result of a request whose time has passed.
fn late_result(worker: &mut Worker, now: Monotonic, waiting: &Waiting) -> RequestResult {
    let holder =
        worker.long_programs(now).into_iter().find(|it| it.database == waiting.request.database);
    // A committed flush always ends, and no client can stop it, so its database is not reported as busy.
    let awaits_flush =
        waiting.request.may_be_long && holder.as_ref().is_some_and(|it| it.is_flushing);
    if awaits_flush
        || waiting.is_running && worker.config.guards.has(NodeGuard::LongProgramsAreInDoubt)
    {
        return Ok(
            RedisAnswer { ending: Some(Ending::Running(())), ..RedisAnswer::default() }.into()
        );
    }
    if holder.is_none()
        && let Some(quota) = waiting.awaited_quota
    {
        return Err(worker.quotas.ledger.give_up(quota));
    }
    let detail = "the request's time passed while it waited for a lock, the disk, or its turn";
    let refusal = holder.map_or(Refusal::new(Code::Timeout, detail), |holder| {
        Refusal::of(Cause::DatabaseBusy).with_detail(holder.to_string())
    });
    Err(refusal.with_outcome(Outcome::NotApplied))
}

/// Runs the programs of a group on the parts of the worker that they need, and then does what concerns the other parts.
fn with_turn<T>(
    worker: &mut Worker,
    now: Monotonic,
    group: GroupId,
    work: impl FnOnce(&mut Turn<'_>) -> T,
) -> T {
    let mut turn = Turn {
        group,
        now,
        unix_ms: worker.stale.unix_ms(now),
        config: &worker.config,
        rounds: &mut worker.redis,
        replicas: &mut worker.replicas,
        disk: &mut worker.disk,
        ledger: &mut worker.quotas.ledger,
        pending: &mut worker.requests.pending,
        stats: &mut worker.stats.rounds,
        events: Vec::new(),
    };
    let result = work(&mut turn);
    for event in turn.events {
        match event {
            Event::Finished(waiting, result) => {
                worker.answers().answer_redis(waiting, result, None);
            }
            Event::Refused(waiting, limit) => {
                let refusal = worker.gate(now, group).refuse(Kind::Write, limit);
                worker.answers().answer_redis(waiting, Err(refusal), None);
            }
            Event::LacksRoom(mut waiting, growth) => {
                // If the lack stays, the request runs again at once, and fails.
                if let Shortage::Lasting(detail) =
                    room::shortage(&mut worker.gate(now, group), growth)
                {
                    waiting.lacks_room = Some(detail);
                }
                // A request that waits for the pace of replies would wait again.
                let pauses = waiting.lacks_room.is_none() || growth == 0;
                let pause = pauses.then_some(Pause::Room(growth));
                worker.redis.due |= pause.is_none();
                worker.redis.queues.entry(group).or_default().push(waiting, pause);
            }
            Event::ProgramLacksRoom(database, growth) => {
                let shortage = room::shortage(&mut worker.gate(now, group), growth);
                worker.redis.long.handle_shortage(now, database, (shortage, growth));
            }
            Event::ProgramIsRefused(database, limit) => {
                let refusal = worker.gate(now, group).refuse(Kind::Write, limit);
                worker.redis.long.fail(database, error_of(&refusal).into());
            }
            Event::RoundIsRefused(ticket, refusal) => {
                worker.answers().respond(ticket, Err(refusal));
            }
            Event::Failed(error) => drop(worker.stores().close(group, &error)),
        }
    }
    result
}
