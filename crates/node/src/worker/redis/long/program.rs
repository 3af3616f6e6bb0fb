//! One long program at its leader, from the wish for the lock to the last piece.
//!
//! ```text
//!   Locking ─▶ Running ─▶ Staging ─▶ Ending
//!      ▲          │ memory   │ room     ▲ also after an error, a read, or `SCRIPT KILL`
//!      └────── Waiting ◀─────┘
//! ```
//!
//! The program proposes steps, and learns their results from the applied state. It belongs to one term, in which its steps are applied in
//! their order.

use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use ringfort_engine::StorageEngine;
use ringfort_redis::long::{self, Outcome, Pause, Run};
use ringfort_redis::{Error, Leader, Moment};
use ringfort_replica::command::{
    Piece, ProgramAction, ProgramOwner, ProgramStep, RememberedAnswer, Round,
};
use ringfort_replica::{BlockingReads, ProgramPhase, ProgramRecord, Reading, Replica};
use ringfort_request::redis::{Effect, Obstacle, Patch, RedisAnswer, RedisRequest, Store, keys};
use ringfort_types::{GroupId, Monotonic, SessionId, ShardTime, Term};

use super::replies::{Replies, no_room};
use crate::guard::NodeGuard;
use crate::worker::admission::{Demand, DiskAdmission, Limit, growth};
use crate::worker::quotas::Ledger;
use crate::worker::redis::bounds::{ABANDONED_AFTER, SMALL_ANSWER_BYTES};
use crate::worker::redis::event::Event;
use crate::worker::redis::progress::FETCHES_MAX;
use crate::worker::redis::room::{Exemptions, Room, Shortage, Staging, explain};
use crate::worker::redis::write_back::allows_journals;
use crate::worker::{RoundStats, WorkerConfig};

/// The most steps of one program that are in the log and not applied. Other writes of the shard wait behind these steps.
pub(super) const STEPS_MAX: usize = 4;
/// The longest wait for transactions to leave the database, or for room.
pub(super) const STALL_MAX: Duration = Duration::from_secs(25);
/// The longest wait for evictions from a full cache, which the lock would prevent.
const CACHE_WAIT_MAX: Duration = Duration::from_secs(2);
/// How often a program unlocks its database for eviction.
const RERUNS_MAX: u32 = 3;
/// Before a further such run, the memory of the last run has this time to show as free.
const RERUN_PAUSE: Duration = Duration::from_secs(1);
/// The reply to a read comes in one answer if it has at most this many pieces.
const INLINE_PIECES_MAX: usize = 64;
/// Such a reply also has at most this fraction of the memory for replies, because its connection holds all of it.
const INLINE_SHARE: usize = 8;
/// A shorter reply always comes in the answer, where the connection can see that it is an error.
const INLINE_BYTES_MIN: usize = 256;
/// A program that has fitted into a round runs as if this much memory were free. Its second run needs no more memory than its first, and a
/// refusal would keep a consumer from ever popping a large element on a full node.
const ROUND_FREE_BYTES: u64 = 96 << 20;

/// The parts of the worker that a program uses.
pub(super) struct Parts<'a> {
    pub(super) now: Monotonic,
    pub(super) unix_ms: Option<u64>,
    pub(super) config: &'a WorkerConfig,
    pub(super) replica: &'a Replica,
    pub(super) engine: &'a mut dyn StorageEngine,
    pub(super) leader: &'a mut Leader,
    pub(super) disk: &'a mut DiskAdmission,
    pub(super) ledger: &'a mut Ledger,
    pub(super) exemptions: &'a mut Exemptions,
    pub(super) replies: &'a mut Replies,
    pub(super) stats: &'a mut RoundStats,
    pub(super) events: &'a mut Vec<Event>,
    /// The memory that the worker could use without any long program.
    pub(super) free_bytes: u64,
    /// The memory for the replies that clients have not read yet.
    pub(super) reply_bytes_max: usize,
}

pub(super) enum Phase {
    /// The program has given up its lock and its results, and runs again later.
    Waiting(Need),
    Locking,
    /// The next slice waits until the engine has finished `reads` reads since its start.
    Running {
        run: Box<Run>,
        reads: u64,
        misses: u32,
    },
    Staging {
        outcome: Box<Outcome>,
        pieces: u32,
        is_exempt: bool,
    },
    /// The program has changed nothing, and its client gets this error.
    Failing(Error),
    /// The program's last step has been decided.
    Ending,
}

/// What a program waits for without its lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    /// Other programs have to leave this many bytes of the shared memory.
    Memory(usize),
    /// Clients have to read their replies, until there is room for a reply of this size.
    Readers(usize),
    /// Eviction has to make room for this growth.
    Room(u64),
    Nothing,
}

pub(super) struct Program {
    pub(super) request: Arc<RedisRequest>,
    pub(super) group: GroupId,
    pub(super) id: u64,
    pub(super) term: Term,
    pub(super) since: Monotonic,
    /// The [time](Run::time) of the latest run.
    pub(super) run_time: Duration,
    pub(super) phase: Phase,
    /// The step that has to enter the log before the program goes on.
    pub(super) step: Option<ProgramStep>,
    /// When the program last entered a phase or staged a piece.
    progressed: Monotonic,
    /// The room that eviction has been asked for before a further run, and the number of such runs.
    reserved: Option<u64>,
    reruns: u32,
    /// The program has already run within the limits of a round, and is long only because of the size of its reply.
    pub(super) has_fitted_round: bool,
    /// Whether the program fails because a quota has refused it.
    exceeds_quota: bool,
}

impl Program {
    pub(super) fn new(
        now: Monotonic,
        group: GroupId,
        request: Arc<RedisRequest>,
        (id, term): (u64, Term),
    ) -> Self {
        Self {
            request,
            group,
            id,
            term,
            since: now,
            run_time: Duration::ZERO,
            phase: Phase::Locking,
            step: None,
            progressed: now,
            reserved: None,
            reruns: 0,
            has_fitted_round: false,
            exceeds_quota: false,
        }
    }

    /// The approximate memory of the program.
    pub(super) fn bytes(&self) -> usize {
        match &self.phase {
            Phase::Running { run, .. } => run.bytes(),
            Phase::Staging { outcome, .. } => outcome.bytes(),
            _ => 0,
        }
    }

    /// Whether the program has ended, or can no longer succeed because of an election, a new role or a restore.
    pub(super) fn is_over(&self, replica: &Replica) -> bool {
        let record = replica.state().programs().get(&self.id);
        !replica.leads()
            || replica.raft().leader().term != self.term
            || match self.phase {
                Phase::Running { .. } | Phase::Staging { .. } => {
                    record.is_none_or(|it| it.phase() != ProgramPhase::Running)
                }
                Phase::Ending => {
                    self.step.is_none()
                        && replica.steps_under_way(self.id) == 0
                        && !record.is_some_and(ProgramRecord::holds_lock)
                }
                _ => {
                    replica.state().not_primary().is_some()
                        || replica.state().is_database_restoring(self.request.database)
                }
            }
    }

    /// Does a bounded amount of work, which may leave a [step](Self::step). Returns whether there was any.
    pub(super) fn poll(&mut self, parts: &mut Parts<'_>) -> bool {
        let record = parts.replica.state().programs().get(&self.id);
        let (under_way, database) = (parts.replica.steps_under_way(self.id), self.request.database);
        let is_stalled = parts.now.since(self.progressed) >= STALL_MAX;
        let next = match (&self.phase, record) {
            (Phase::Waiting(Need::Room(growth)), _)
                if !is_stalled && self.room(parts).lacks(*growth) =>
            {
                parts.events.push(Event::ProgramLacksRoom(database, *growth));
                None
            }
            (Phase::Waiting(Need::Readers(bytes)), _)
                if !parts.replies.has_room(database, *bytes, parts.reply_bytes_max) =>
            {
                parts.replies.expire(parts.now, ABANDONED_AFTER);
                is_stalled.then(|| Phase::Failing(no_room()))
            }
            (Phase::Waiting(Need::Room(_) | Need::Readers(_) | Need::Nothing), _) => {
                self.id = parts.leader.next_id();
                Some(Phase::Locking)
            }
            (Phase::Locking, Some(record)) => Some(self.start(parts, record)),
            (Phase::Locking, None)
                if parts.now.since(self.progressed) < CACHE_WAIT_MAX
                    && parts.ledger.full_cache_in(database).is_some() =>
            {
                None
            }
            (Phase::Locking, None)
                if under_way == 0 && parts.replica.state().can_lock(database) =>
            {
                self.propose(ProgramAction::Lock(owner_of(&self.request)));
                None
            }
            (Phase::Locking, None) if under_way == 0 && is_stalled => {
                Some(Phase::Failing(Error::of(
                    "LOADING the database is not available: a transaction keeps a key locked, so the long program has not run",
                )))
            }
            (Phase::Running { reads, .. }, Some(record))
                if *reads + parts.engine.reads_under_way() <= parts.engine.reads_begun() =>
            {
                let Some(next) = self.run_slice(parts, record) else { return true };
                Some(next)
            }
            (Phase::Staging { .. }, Some(record)) if under_way < STEPS_MAX => {
                self.stage(parts, record)
            }
            (Phase::Failing(error), _) => {
                parts.stats.long_failures += 1;
                let mut answer = long::failure_after(error.clone(), self.run_time);
                answer.exceeds_quota = self.exceeds_quota;
                Some(self.end(parts, answer, Vec::new()))
            }
            _ => None,
        };
        let has_worked = next.is_some() || self.step.is_some();
        if let Some(next) = next {
            (self.phase, self.progressed) = (next, parts.now);
        }
        has_worked
    }

    /// Decides what follows a lack of room for this growth.
    pub(super) fn handle_shortage(&mut self, now: Monotonic, shortage: Shortage, growth: u64) {
        let full =
            |detail: &str| Phase::Failing(format!("OOM command not allowed: {detail}").into());
        self.phase = match (&self.phase, shortage) {
            // Eviction may need the keys of this very database.
            (Phase::Staging { .. }, Shortage::Evicting)
                if self.reruns < RERUNS_MAX
                    && now.since(self.progressed) >= RERUN_PAUSE * self.reruns =>
            {
                // The run itself or other writers may have taken the earlier room, so each wait asks for twice as much.
                let wanted = (growth + self.bytes() as u64) << self.reruns;
                (self.progressed, self.reserved, self.reruns) =
                    (now, Some(growth), self.reruns + 1);
                Phase::Waiting(Need::Room(wanted))
            }
            (Phase::Staging { outcome, .. }, Shortage::Lasting(detail)) => {
                full(&explain(&detail, &outcome.growth))
            }
            (Phase::Staging { .. }, _) if now.since(self.progressed) >= STALL_MAX => full(
                "the nodes have not made room for the effects of the long program in time: see `ringfort doctor`",
            ),
            // Eviction may still make room for the effects and a part of the rest.
            (Phase::Waiting(_), Shortage::Lasting(_)) => Phase::Waiting(
                self.reserved
                    .filter(|it| *it < growth)
                    .map_or(Need::Nothing, |it| Need::Room(it.max(growth / 4 * 3))),
            ),
            _ => return,
        };
    }

    fn start(&self, parts: &mut Parts<'_>, record: &ProgramRecord) -> Phase {
        parts.stats.long_runs += 1;
        let time = ShardTime(record.time_ms);
        let age_ms = parts.replica.state().shard_time(parts.now).millis_since(time);
        let moment = Moment {
            time,
            unix_ms: parts.unix_ms.map_or(time.0, |now| now.saturating_sub(age_ms)),
        };
        parts.leader.events = parts.replica.proposals().keyspace_events();
        parts.leader.can_flush = parts.replica.proposals().can_flush();
        parts.leader.allows_journals = allows_journals(parts.config, parts.replica);
        parts.leader.spare_bytes = self.room(parts).spare_bytes();
        let free_bytes =
            parts.free_bytes.max(if self.has_fitted_round { ROUND_FREE_BYTES } else { 0 });
        Run::new(parts.leader, Arc::clone(&self.request), moment, free_bytes).map_or_else(
            Phase::Failing,
            |run| Phase::Running { run: Box::new(run), reads: 0, misses: 0 },
        )
    }

    fn run_slice(&mut self, parts: &mut Parts<'_>, record: &ProgramRecord) -> Option<Phase> {
        // Eviction goes on, so that other writers do not take the room that was made for this run.
        if let Some(growth) = self.reserved.filter(|growth| self.room(parts).lacks(*growth)) {
            parts.events.push(Event::ProgramLacksRoom(self.request.database, growth));
        }
        let Phase::Running { run, reads, misses } = &mut self.phase else { return None };
        // The cache may be too small for the value.
        let blocking_reads = (*misses >= FETCHES_MAX).then_some(BlockingReads {
            count: 1,
            time: None,
            then: Obstacle::Fetch,
        });
        let reading =
            Reading { is_round: true, blocking_reads, sees_locks: false, sees_removals: true };
        let mut store = parts.replica.redis_reader(parts.engine, parts.now, reading);
        if parts.config.guards.has(NodeGuard::LongProgramsStopTime) {
            store.freeze(ShardTime(record.time_ms));
        }
        let result = run.resume(&mut store);
        self.run_time = run.time();
        if let Some(error) = store.failure {
            parts.events.push(Event::Failed(error));
            return Some(Phase::Ending);
        }
        (*reads, *misses) = match result {
            Ok(Ok(outcome)) => return Some(self.handle_outcome(parts, outcome)),
            Ok(Err(error)) => return Some(Phase::Failing(error)),
            Err(Pause::Turn) => (0, 0),
            Err(Pause::Fetch { misses }) => (parts.engine.reads_begun(), misses),
        };
        None
    }

    fn handle_outcome(&mut self, parts: &mut Parts<'_>, mut outcome: Outcome) -> Phase {
        let (piece_bytes, limit) = (parts.leader.limits.piece_bytes, parts.reply_bytes_max);
        outcome.place_reply(self.id, inline_bytes_max(&self.request, piece_bytes, limit));
        let reply_bytes = outcome.reply_bytes();
        if reply_bytes > 0 && !parts.replies.has_room(self.request.database, reply_bytes, limit) {
            return Phase::Waiting(Need::Readers(reply_bytes));
        }
        for growth in outcome.growth.quotas.iter_mut().filter(|_| outcome.flushes) {
            growth.old_bytes +=
                parts.replica.state().flushed_usage(self.request.database, &growth.prefix);
        }
        let quota = parts.ledger.judge_program(parts.now, &outcome.growth.quotas, true);
        // Each piece asks for its own room.
        if let Some(Limit::Quota(refusal)) =
            self.room(parts).judge(Demand::Growth { quota, bytes: None })
        {
            self.exceeds_quota = true;
            return Phase::Failing(format!("OOM command not allowed: {}", refusal.detail).into());
        }
        // The charge can end at once, because the lock keeps all other writes out of the database.
        parts.ledger.charge_program(&outcome.growth.quotas);
        parts.ledger.bind(None);
        let has_effects = outcome.flushes || outcome.growth.effects > 0;
        if self.request.is_write() && (has_effects || !outcome.reply.is_empty()) {
            return Phase::Staging { outcome: Box::new(outcome), pieces: 0, is_exempt: false };
        }
        self.end(
            parts,
            std::mem::take(&mut outcome.answer),
            std::mem::take(&mut outcome.reply).into(),
        )
    }

    /// Makes the next piece a step, if there is room.
    fn stage(&mut self, parts: &mut Parts<'_>, record: &ProgramRecord) -> Option<Phase> {
        let piece_bytes = parts.leader.limits.piece_bytes;
        let mut room = self.room(parts);
        if let Some(limit) = room.judge(Demand::REDIS_START) {
            parts.events.push(Event::ProgramIsRefused(self.request.database, limit));
            return None;
        }
        let Phase::Staging { outcome, pieces, is_exempt } = &mut self.phase else { return None };
        match if *is_exempt {
            Staging::Exempt
        } else {
            room.admit_piece(outcome, record.bytes, piece_bytes)
        } {
            Staging::Lacks(growth) => {
                parts.events.push(Event::ProgramLacksRoom(self.request.database, growth));
                return None;
            }
            staging => *is_exempt = staging == Staging::Exempt,
        }
        let mut piece =
            Piece { number: *pieces, is_reply: !outcome.reply.is_empty(), ..Piece::default() };
        piece.content = outcome.reply.pop_front().unwrap_or_else(|| {
            let mut effects;
            (effects, piece.is_last) = outcome.take_effects(piece_bytes);
            patch_pages(parts, record, &mut effects);
            piece.flushes = piece.is_last && outcome.flushes;
            parts.stats.count_patches(&effects);
            let answers =
                Vec::from_iter(piece.is_last.then(|| receipt(&self.request, &outcome.answer)));
            Round { effects, answers, ..Round::default() }.to_bytes()
        });
        (*pieces, self.progressed) = (*pieces + 1, parts.now);
        parts.stats.pieces += 1;
        parts.disk.admit(growth(piece.content.len() as u64));
        let next = piece.is_last.then_some(Phase::Ending);
        self.propose(ProgramAction::Stage(piece));
        next
    }

    /// Ends a program that has no effects. The answer to a write is remembered all the same, so that no late attempt runs.
    fn end(
        &mut self,
        parts: &mut Parts<'_>,
        answer: RedisAnswer,
        reply: Vec<bytes::Bytes>,
    ) -> Phase {
        let mut round = Round::default();
        match self.request.is_write() {
            true => round.answers.push(receipt(&self.request, &answer)),
            false => parts.replies.hold(
                parts.now,
                self.group,
                self.id,
                &self.request,
                answer,
                reply.into(),
            ),
        }
        self.propose(ProgramAction::Drop(round.to_bytes()));
        Phase::Ending
    }

    fn propose(&mut self, action: ProgramAction) {
        self.step = Some(ProgramStep { id: self.id, action: Some(action) });
    }

    fn room<'a>(&self, parts: &'a mut Parts<'_>) -> Room<'a> {
        Room::new(
            parts.config,
            parts.disk,
            (self.group, parts.replica, parts.engine),
            parts.exemptions,
        )
    }
}

/// Replaces the changed pages of a piece by patches. The program has not kept the stored pages, which would have doubled its memory, but its
/// lock has kept them unchanged. A page that has left the engine's cache stays whole.
fn patch_pages(parts: &mut Parts<'_>, record: &ProgramRecord, effects: &mut [Effect]) {
    let reading =
        Reading { is_round: true, blocking_reads: None, sees_locks: false, sees_removals: true };
    let mut store = parts.replica.redis_reader(parts.engine, parts.now, reading);
    store.freeze(ShardTime(record.time_ms));
    for effect in effects {
        if let Effect::Put { key, value, due } = effect
            && value.len() >= parts.leader.limits.patched_bytes_min
            && keys::page_of(key).is_some()
            && let Ok(Some(stored)) = store.get(key)
            && let Some(patch) = Patch::between(&stored, value)
        {
            *effect = Effect::Patch { key: std::mem::take(key), patch, due: *due };
        }
    }
    parts.events.extend(store.failure.map(Event::Failed));
}

/// The longest reply that comes in the answer, instead of in pieces.
pub(super) fn inline_bytes_max(
    request: &RedisRequest,
    piece_bytes: usize,
    reply_bytes_max: usize,
) -> usize {
    let bytes = match request.is_write() {
        _ if !request.takes_pieces => usize::MAX,
        true => SMALL_ANSWER_BYTES.min(piece_bytes),
        false => usize::try_from(request.program_bytes_max)
            .unwrap_or(usize::MAX)
            .min(INLINE_PIECES_MAX * piece_bytes)
            .min(reply_bytes_max / INLINE_SHARE),
    };
    bytes.max(INLINE_BYTES_MIN)
}

fn receipt(request: &RedisRequest, answer: &RedisAnswer) -> RememberedAnswer {
    let (session, sequence) = (SessionId(request.session), request.sequence);
    RememberedAnswer { session, sequence, answer: answer.encode_to_vec().into() }
}

pub(in crate::worker::redis) fn owner_of(request: &RedisRequest) -> ProgramOwner {
    ProgramOwner {
        database: request.database,
        session: request.session,
        sequence: request.sequence,
    }
}
