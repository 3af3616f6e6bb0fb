//! Runs Redis requests on one replica at one moment, as one round or as a read.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ringfort_engine::StorageEngine;
use ringfort_redis::{
    Admission, Growth, Leader, Moment, Reply, RoundEffects, flush, long, requests_in_series,
    warm_requests,
};
use ringfort_replica::command::{RememberedAnswer, Round};
use ringfort_replica::{BlockingReads, MachineError, Orphans, Reading, Recalled, Replica};
use ringfort_request::redis::{
    Ending, Obstacle, PieceRequest, RedisAnswer, RedisRequest, Store, keys,
};
use ringfort_request::{Cause, Code, Refusal};
use ringfort_types::{GroupId, Monotonic, Outcome, SessionId};

use super::bounds::SMALL_ANSWER_BYTES;
use super::long::{LongPrograms, owner_of};
use super::progress::FETCHES_MAX;
use super::queue::{Pause, Waiting};
use super::reap::Reaping;
use super::room::{Room, Size};
use super::sweep::{OWED_PAGES_MAX, sweep};
use super::write_back::WriteBack;
use crate::guard::NodeGuard;
use crate::worker::WorkerConfig;
use crate::worker::admission::Limit;
use crate::worker::quotas::Ledger;

/// The reads of the sweeper that wait for the disk in one round, if the engine's cache is too small for a step.
const SWEEP_READS: BlockingReads = BlockingReads { count: 32, time: None, then: Obstacle::Fetch };
/// The estimated time of a read that waits for the disk, and of all such reads of one run.
const BLOCKING_READ_TIME: Duration = Duration::from_micros(100);
const BLOCKING_TIME_MAX: Duration = Duration::from_millis(200);
/// A run with this much work is repeated only when all its reads have ended.
const COSTLY_WORK: Duration = Duration::from_micros(100);
/// The keys of so many requests of a round are loaded together.
const WARMED_REQUESTS: usize = 64;

type Chores<'a, 'b> = (&'a mut WriteBack, &'a mut Reaping<'b>);

/// The result of running a request.
pub(super) enum Ran {
    /// In a round, the answer counts only when the round has been applied.
    Answered(RedisAnswer),
    /// An earlier round has run the request.
    Replayed(RedisAnswer),
    Refused(Refusal),
    /// The request has had no effect, and runs again later.
    Paused(Pause),
}

pub(super) struct Runner<'a> {
    replica: &'a Replica,
    engine: &'a mut dyn StorageEngine,
    leader: &'a mut Leader,
    long: &'a mut LongPrograms,
    ledger: &'a mut Ledger,
    /// Whether the log has space for the steps of a long program.
    pub(super) has_log: bool,
    config: &'a WorkerConfig,
    now: Monotonic,
    is_round: bool,
    pub(super) programs: ringfort_redis::Round,
    round: Round,
    /// The sessions of the round. A second attempt of a request must not run in the same round as the first.
    sessions: BTreeSet<u64>,
    /// The sweeper is behind, and waits for the disk. Programs that add pages have to wait too.
    is_sweeper_behind: bool,
    /// The number of requests at the end of the queue whose keys have not been loaded.
    unwarmed: usize,
    failure: Option<MachineError>,
}

impl<'a> Runner<'a> {
    pub(super) fn new(
        (replica, engine): (&'a Replica, &'a mut dyn StorageEngine),
        (leader, long, ledger): (&'a mut Leader, &'a mut LongPrograms, &'a mut Ledger),
        config: &'a WorkerConfig,
        (now, moment): (Monotonic, Moment),
        is_round: bool,
    ) -> Self {
        leader.events = replica.proposals().keyspace_events();
        let round =
            Round { term: replica.raft().leader().term, time: moment.time, ..Round::default() };
        let (mut programs, sessions) =
            (ringfort_redis::Round::reusing(moment, leader), BTreeSet::new());
        programs.patched_bytes_max = engine.fetch_bytes_max() / 2;
        Self {
            replica,
            engine,
            leader,
            long,
            ledger,
            has_log: true,
            config,
            now,
            is_round,
            programs,
            round,
            sessions,
            is_sweeper_behind: false,
            unwarmed: usize::MAX,
            failure: None,
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.programs.is_full() || self.has_failed()
    }

    /// Whether the engine has failed. No further request may run then.
    pub(super) fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    pub(super) fn work(&self) -> Duration {
        self.programs.work()
    }

    /// The size of the effects and the remembered answers, and the number of the effects.
    pub(super) fn size(&self) -> Size {
        let (bytes, effects) = self.programs.size();
        let answers = self.round.answers.iter().map(|remembered| remembered.answer.len());
        Size { bytes: bytes + answers.sum::<usize>(), effects }
    }

    /// Sweeps, writes journals back and removes expired fields, before any request runs. Returns the size of the sweeper's deletions.
    pub(super) fn sweep(&mut self, orphans: &mut Orphans, (due, reaping): Chores<'_, '_>) -> Size {
        let blocking_reads = (orphans.fruitless_fetches >= FETCHES_MAX).then_some(SWEEP_READS);
        let reading = guarded(false, blocking_reads);
        let (begun, before) = (self.engine.reads_begun(), (orphans.count(), orphans.walk.clone()));
        let mut store = self.replica.redis_reader(self.engine, self.now, reading);
        // An expired key keeps its pages until the key is removed, because the key's deadline is later in a mirror and in its backups.
        store.show_expired(true);
        let pages = sweep(&mut self.programs, (&mut store, self.leader), orphans);
        self.is_sweeper_behind = store.has_missed && orphans.owed_pages() > OWED_PAGES_MAX;
        let (bytes, effects) = self.programs.size();
        due.run(&mut self.programs, (&mut store, self.leader));
        reaping.run(&mut self.programs, (&mut store, self.leader), &mut orphans.alarms);
        self.failure = store.failure;
        if pages + due.effects + reaping.size.effects > 0
            || blocking_reads.is_some()
            || before != (orphans.count(), orphans.walk.clone())
        {
            orphans.fruitless_fetches = 0;
        } else if self.engine.reads_begun() > begun {
            orphans.fruitless_fetches += 1;
        }
        Size { bytes, effects }
    }

    /// Lets the processor load the sessions and the keys of the first requests together.
    pub(super) fn warm(&mut self, queue: &VecDeque<Box<Waiting>>) {
        if !(2..=self.unwarmed).contains(&queue.len()) {
            return;
        }
        self.unwarmed = queue.len().saturating_sub(WARMED_REQUESTS);
        let requests = || queue.iter().take(WARMED_REQUESTS).map(|waiting| &*waiting.request);
        let sessions = requests().map(|request| SessionId(request.session));
        self.replica.state().warm_sessions(self.engine, sessions);
        let reading = guarded(true, None);
        warm_requests(&mut self.replica.redis_reader(self.engine, self.now, reading), requests());
    }

    /// Frees the answer to a request. A retry of that request is then refused, and never executed again.
    pub(super) fn discard_answer(&mut self, (session, sequence): (SessionId, u64)) {
        self.sessions.insert(session.0);
        self.round.answers.push(RememberedAnswer {
            session,
            sequence,
            answer: RememberedAnswer::DISCARDED,
        });
    }

    pub(super) fn run(&mut self, waiting: &mut Waiting, room: &mut Room<'_>) -> Ran {
        waiting.ran = Some(self.now);
        let blocking =
            waiting.progress.blocking_reads(self.leader.script_host.map(|host| host.clock));
        let (request, work, begun) = (&*waiting.request, self.work(), self.engine.reads_begun());
        let ran = match request.piece {
            Some(piece) => Some(self.piece(piece, blocking)),
            None => self.recall(request, blocking.is_some()),
        };
        let ran = ran
            .or_else(|| self.await_own(waiting))
            .or_else(|| self.check(&waiting.request, waiting.since));
        let ran = ran
            .or_else(|| self.end_trial(waiting))
            .or_else(|| self.await_listing(waiting))
            .or_else(|| self.await_other(&waiting.request))
            .or_else(|| self.find_empty(&waiting.request, blocking.is_some()));
        let (ran, hits) = ran.map_or_else(|| self.execute(waiting, blocking, room), |ran| (ran, 0));
        if !matches!(ran, Ran::Paused(Pause::Fetch)) {
            return ran;
        }
        let last = self.engine.reads_begun();
        if last > begun {
            waiting.progress.handle_miss(hits, self.work() - work);
        }
        let is_costly = self.work() - work >= COSTLY_WORK && self.engine.reads_under_way() > 0;
        Ran::Paused(if is_costly { Pause::Fetches(last) } else { Pause::Fetch })
    }

    /// Runs the first requests of a queue as one series if that is possible, and returns their answers.
    pub(super) fn run_together(
        &mut self,
        queue: &mut VecDeque<Box<Waiting>>,
        room: &mut Room<'_>,
    ) -> Vec<RedisAnswer> {
        // A request that has run before has met an obstacle, or has been part of a series that failed.
        let new = queue.iter().take_while(|waiting| waiting.ran.is_none());
        let count = requests_in_series(new.map(|waiting| &*waiting.request));
        let mut requests = Vec::<Arc<RedisRequest>>::with_capacity(count);
        for Waiting { request, since, .. } in queue.range(..count).map(Box::as_ref) {
            if requests.iter().any(|earlier| earlier.session == request.session)
                || self.long.owners(self.replica, request.database).next().is_some()
                || self.recall(request, false).is_some()
                || self.check(request, *since).is_some()
            {
                break;
            }
            requests.push(Arc::clone(request));
        }
        let mut answers = Vec::new();
        if requests.len() > 1
            && !self.has_failed()
            && !self.is_sweeper_behind
            && self.replica.state().can_remember_round(self.config.retry_bytes_max)
        {
            (answers, _) = self.attempt(&mut queue[0], None, room, |round, on, _, admit| {
                round.run_together(on, &requests, admit)
            });
        }
        let tried = if answers.is_empty() { count } else { answers.len() };
        queue.range_mut(..tried).for_each(|waiting| waiting.ran = Some(self.now));
        requests.iter().zip(&answers).for_each(|(request, answer)| self.record(request, answer));
        answers
    }

    /// The effects and the answers to remember.
    ///
    /// # Errors
    /// The engine has failed, and the replica must stop.
    pub(super) fn finish(self) -> Result<Round<RoundEffects>, MachineError> {
        let Round { term, time, answers, .. } = self.round;
        match self.failure {
            Some(error) => Err(error),
            None => Ok(Round { term, time, effects: self.programs.finish(), answers }),
        }
    }

    /// Looks for an earlier attempt of the request. `None`: the request has not run before.
    fn recall(&mut self, request: &RedisRequest, may_block: bool) -> Option<Ran> {
        if !request.is_write() {
            return self.long.replies.answer(self.now, request.session).map(Ran::Replayed);
        } else if !self.config.guards.has(NodeGuard::RoundsRememberAnswers) {
            return None;
        }
        if self.sessions.contains(&request.session) {
            return Some(Ran::Paused(Pause::Round));
        }
        let identity = (SessionId(request.session), request.sequence);
        let answer = match self.replica.state().recall(self.engine, identity, may_block) {
            Ok(Some(Recalled::New)) => return None,
            Ok(Some(Recalled::Answered(answer))) => RedisAnswer::decode(answer).ok(),
            Ok(Some(Recalled::Closed)) => None,
            Ok(None) => return Some(Ran::Paused(Pause::Fetch)),
            Err(error) => {
                self.failure = Some(error);
                return Some(Ran::Paused(Pause::Tick));
            }
        };
        let forgotten = || {
            let detail = "the answer to an earlier attempt of the request is no longer known";
            Ran::Refused(Refusal::unknown(Code::SessionExpired, detail))
        };
        Some(answer.map_or_else(forgotten, Ran::Replayed))
    }

    /// Returns a piece of a large reply, or frees the reply.
    fn piece(
        &mut self,
        PieceRequest { id, number }: PieceRequest,
        blocking_reads: Option<BlockingReads>,
    ) -> Ran {
        let Some(number) = number else {
            self.long.replies.release(id);
            return Ran::Answered(RedisAnswer::default());
        };
        let reading = guarded(false, blocking_reads);
        let mut store = self.replica.redis_reader(self.engine, self.now, reading);
        let held = self.long.replies.piece(self.now, id, number);
        let piece = if held.is_some() { Ok(held) } else { store.reply_piece(id, number) };
        self.failure = store.failure;
        match piece {
            Ok(Some(replies)) => Ran::Answered(RedisAnswer { replies, ..RedisAnswer::default() }),
            Ok(None) => Ran::Refused(Refusal::new(
                Code::SessionExpired,
                "the leader no longer has the rest of the reply",
            )),
            Err(_) => Ran::Paused(Pause::Fetch),
        }
    }

    /// Tells `FLUSHALL` which databases of the shard need no flush, if the request asks for that.
    fn find_empty(&mut self, request: &RedisRequest, has_waited: bool) -> Option<Ran> {
        if !request.finds_empty {
            return None;
        }
        let (replica, shards) = (self.replica, self.config.shards);
        let shard = keys::shard_of(request.database, shards);
        let databases = (request.database..keys::DATABASES).filter(|database| {
            keys::shard_of(*database, shards) == shard
                && !replica.state().locked_databases().contains_key(database)
                && !replica.state().is_database_restoring(*database)
        });
        let reading = guarded(false, None);
        let mut store = replica.redis_reader(self.engine, self.now, reading);
        let empty = flush::empty_databases(&mut store, request.database, databases);
        self.failure = store.failure;
        Some(match empty {
            Ok(empty_databases) => {
                Ran::Answered(RedisAnswer { empty_databases, ..RedisAnswer::default() })
            }
            // The engine's cache may be too small, and the database can always be flushed instead.
            Err(Obstacle::Fetch) if has_waited => Ran::Answered(RedisAnswer::default()),
            Err(_) => Ran::Paused(Pause::Fetch),
        })
    }

    /// Pauses a request for which a long program runs, or has run under an earlier leader.
    fn await_own(&self, waiting: &mut Waiting) -> Option<Ran> {
        let is_own = self
            .long
            .owners(self.replica, waiting.request.database)
            .any(|it| it == owner_of(&waiting.request));
        waiting.is_running |= is_own;
        is_own.then_some(Ran::Paused(Pause::Program))
    }

    /// Sends a trial back if the shard allows none, or if long programs are involved. Their runs and their kills need a session.
    fn end_trial(&self, Waiting { request, progress, .. }: &Waiting) -> Option<Ran> {
        let meets_long_program = || {
            self.config.guards.has(NodeGuard::TrialsAvoidLongPrograms)
                && self.long.owners(self.replica, request.database).next().is_some()
        };
        let needs_session = request.is_trial
            && (!self.leader.allows_trials
                || progress.is_slow(self.leader.limits.first_attempt)
                || meets_long_program());
        let ending = needs_session.then_some(Ending::NeedsSession(()))?;
        Some(Ran::Answered(RedisAnswer { ending: Some(ending), ..RedisAnswer::default() }))
    }

    /// Answers a request whose listing has ended, or pauses the request while its listing runs.
    fn await_listing(&mut self, waiting: &mut Waiting) -> Option<Ran> {
        let request = &*waiting.request;
        let (on, piece_bytes) = ((self.replica, self.is_round), self.leader.limits.piece_bytes);
        let taken = self.long.take_listing(self.now, request, on, piece_bytes)?;
        waiting.is_running = true;
        let answer = match taken {
            Ok(Ok(outcome)) => {
                let owner = (request, self.group_of(request), self.leader.next_id());
                self.long.answer_of_listing(self.now, owner, (outcome, piece_bytes))
            }
            Ok(Err(error)) => long::answer_with(&error.into()),
            Err(pause) => return Some(Ran::Paused(pause)),
        };
        Some(self.remember(request, answer))
    }

    /// Takes the snapshot for a listing. In a round, the snapshot precedes all programs of that round.
    fn begin_listing(&mut self, waiting: &mut Waiting, listing: long::Listing) -> Pause {
        let request = &*waiting.request;
        if self.long.may_list(request) {
            let reading = guarded(self.is_round, None);
            let store = self.replica.redis_reader(self.engine, self.now, reading);
            let snapshot = match store.snapshot(listing.prefix()) {
                Ok(snapshot) => snapshot,
                Err(Obstacle::Lock) => return Pause::Lock,
                Err(_) => return Pause::Round,
            };
            let owner = (request, self.group_of(request), self.round.term);
            self.long.listings.begin(self.now, owner, (listing, snapshot));
            self.long.is_due = true;
        }
        waiting.is_running = true;
        Pause::Program
    }

    fn group_of(&self, request: &RedisRequest) -> GroupId {
        GroupId::of_shard(keys::shard_of(request.database, self.config.shards))
    }

    /// Pauses a request whose database is locked, or lets it kill the program.
    fn await_other(&mut self, request: &RedisRequest) -> Option<Ran> {
        self.long.owners(self.replica, request.database).next()?;
        if long::is_kill(request) {
            let reply = self.long.kill(request).map_or_else(Reply::from, |(victim, answer)| {
                // The entry that confirms the kill has to keep the next leader from running the program again.
                self.remember(&victim, answer);
                Reply::OK
            });
            return Some(self.remember(request, long::answer_with(&reply)));
        }
        let is_locked = self.replica.state().locked_databases().contains_key(&request.database)
            && self.config.guards.has(NodeGuard::ProgramsWaitForLongOnes);
        (is_locked && !request.programs.is_empty()).then_some(Ran::Paused(Pause::Program))
    }

    /// Lets the first program of a request run as a long program. A read joins a round for that, so that long reads cannot starve writes.
    fn begin_long(&mut self, waiting: &mut Waiting) -> Pause {
        waiting.is_long = true;
        if let Some(listing) = long::Listing::of(&waiting.request, self.leader.limits) {
            return self.begin_listing(waiting, listing);
        }
        if !self.is_round {
            return Pause::Round;
        }
        let run = (self.leader.next_id(), self.round.term);
        waiting.is_running |= self.long.begin(self.now, self.config.shards, waiting, run);
        Pause::Program
    }

    /// Why the shard does not run the request now, if there is a reason.
    fn check(&mut self, request: &RedisRequest, since: Monotonic) -> Option<Ran> {
        let refusal = match self.replica.state().not_primary() {
            // A mirror's collections are inconsistent while it applies a cut, so it refuses reads too.
            Some(shard)
                if !self.is_round || self.replica.freshness().is_current(self.now, since) =>
            {
                shard.refusal()
            }
            // A former leader cannot know that the cluster is still no primary, so the leadership is confirmed first.
            Some(_) => return Some(Ran::Paused(Pause::Tick)),
            // A revocation of libraries names a database only to reach its shard.
            None if self.replica.state().is_database_restoring(request.database)
                && !request.library_note.as_ref().is_some_and(|note| note.revokes) =>
            {
                Refusal::of(Cause::Restoring)
            }
            None => return None,
        };
        Some(Ran::Refused(refusal.with_outcome(Outcome::NotApplied)))
    }

    /// Frees the previous answer of a session whose next request waits for memory. That answer has arrived, and no request uses the
    /// number between two requests.
    fn release(&mut self, request: &RedisRequest) {
        let session = SessionId(request.session);
        if self.replica.state().remembers_large_answer(self.engine, session) {
            self.sessions.insert(request.session);
            let (sequence, answer) = (request.sequence - 1, Bytes::new());
            self.round.answers.push(RememberedAnswer { session, sequence, answer });
        }
    }

    /// Also returns the number of reads before the first one that missed the cache.
    fn execute(
        &mut self,
        waiting: &mut Waiting,
        blocking_reads: Option<BlockingReads>,
        room: &mut Room<'_>,
    ) -> (Ran, u64) {
        self.programs.allows_long = waiting.request.may_be_long && self.has_log;
        if self.programs.allows_long
            && (waiting.is_long || waiting.progress.is_slow(self.leader.limits.first_attempt))
        {
            return (Ran::Paused(self.begin_long(waiting)), 0);
        }
        let request = &*waiting.request;
        let fits = !request.is_write()
            || self.replica.state().can_remember_round(self.config.retry_bytes_max);
        if !fits && waiting.has_large_answer {
            self.release(request);
            return (Ran::Paused(Pause::Tick), 0);
        }
        if self.is_sweeper_behind && waiting.awaits_sweeper {
            return (Ran::Paused(Pause::Tick), 0);
        }
        self.programs.answer_bytes_max = match fits {
            true if request.is_write() && request.takes_pieces && self.programs.allows_long => {
                self.long.answer_bytes_max(self.replica)
            }
            true => usize::MAX,
            false => SMALL_ANSWER_BYTES,
        };
        // A series could use up the reads that its first command needs.
        self.programs.allows_series = blocking_reads.is_none();
        let (result, hits) =
            self.attempt(waiting, blocking_reads, room, |round, on, request, admit| {
                round.run(on, request, admit)
            });
        waiting.has_large_answer |= matches!(result, Err(Obstacle::Answers));
        let pause = match result {
            Ok(answer) => {
                let answer = RedisAnswer { exceeds_quota: waiting.exceeds_quota, ..answer };
                return (self.remember(&waiting.request, answer), hits);
            }
            Err(Obstacle::Fetch) => Pause::Fetch,
            Err(Obstacle::Long) => self.begin_long(waiting),
            Err(Obstacle::Answers) if fits => self.begin_long(waiting),
            Err(Obstacle::Lock) => Pause::Lock,
            Err(Obstacle::Expiry | Obstacle::Write | Obstacle::Replay) => Pause::Round,
            Err(Obstacle::Room) if waiting.awaits_sweeper => Pause::Tick,
            Err(Obstacle::Room) => {
                waiting.awaited_quota.map_or(Pause::Room(room.wanted), Pause::Quota)
            }
            Err(Obstacle::Answers | Obstacle::Disk | Obstacle::Failure) => Pause::Tick,
        };
        (Ran::Paused(pause), hits)
    }

    /// Gives programs their store and their admission. Also returns the number of reads before the first one that missed the cache.
    fn attempt<T>(
        &mut self,
        waiting: &mut Waiting,
        blocking_reads: Option<BlockingReads>,
        room: &mut Room<'_>,
        run: impl FnOnce(
            &mut ringfort_redis::Round,
            (&mut dyn Store, &mut Leader),
            &RedisRequest,
            &mut dyn FnMut(Growth) -> Admission,
        ) -> T,
    ) -> (T, u64) {
        let (request, lacks_room) = (&*waiting.request, waiting.lacks_room.as_deref());
        self.leader.begin_attempt(&mut waiting.seed);
        let guards = self.config.guards;
        let reading = Reading {
            is_round: self.is_round || !guards.has(NodeGuard::RedisExpiryIsLogged),
            blocking_reads,
            sees_locks: guards.has(NodeGuard::RoundsWaitForLocks)
                && !self.replica.state().locked_databases().contains_key(&request.database),
            sees_removals: guards.has(NodeGuard::WatchSeesRemovals),
        };
        let mut store = self.replica.redis_reader(self.engine, self.now, reading);
        (waiting.awaited_quota, waiting.exceeds_quota) = (None, false);
        let admit = &mut |growth: Growth| {
            if growth.is_tentative && !self.ledger.has_room_for(&growth.quotas) {
                return Admission::Wait;
            }
            waiting.awaits_sweeper = self.is_sweeper_behind && growth.adds_pages;
            let quota = self.ledger.judge_program(self.now, &growth.quotas, false);
            let admission = match room.judge_program(quota, &growth) {
                Some(Limit::Quota(refusal)) => {
                    waiting.exceeds_quota = true;
                    Admission::Refuse(refusal.detail.into_owned())
                }
                Some(Limit::BusyQuota(quota)) => {
                    waiting.awaited_quota = Some(quota);
                    Admission::Wait
                }
                _ if waiting.awaits_sweeper => Admission::Wait,
                limit => room.admit(&growth, limit.as_ref(), lacks_room),
            };
            if admission == Admission::Admit {
                self.ledger.charge_program(&growth.quotas);
            }
            admission
        };
        let result = run(&mut self.programs, (&mut store, self.leader), request, admit);
        self.programs.add_work(BLOCKING_TIME_MAX.min(BLOCKING_READ_TIME * store.blocked));
        self.failure = store.failure;
        (result, store.hits)
    }

    fn remember(&mut self, request: &RedisRequest, answer: RedisAnswer) -> Ran {
        self.record(request, &answer);
        Ran::Answered(answer)
    }

    fn record(&mut self, request: &RedisRequest, answer: &RedisAnswer) {
        // Errors and empty results are remembered too. Otherwise a late attempt of `SET … NX` could write after the client was told that the key exists.
        if request.is_write() {
            self.sessions.insert(request.session);
            self.round.answers.push(RememberedAnswer {
                session: SessionId(request.session),
                sequence: request.sequence,
                answer: answer.encode_to_vec().into(),
            });
        }
    }
}

/// A reading that sees locks and removals.
fn guarded(is_round: bool, blocking_reads: Option<BlockingReads>) -> Reading {
    Reading { is_round, blocking_reads, sees_locks: true, sees_removals: true }
}
