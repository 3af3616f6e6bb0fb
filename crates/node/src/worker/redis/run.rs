//! Runs Redis requests on one replica at one moment, as one round or as a read.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ringfort_engine::StorageEngine;
use ringfort_redis::{Leader, Moment};
use ringfort_replica::command::{RememberedAnswer, Round};
use ringfort_replica::{MachineError, Orphans, Reading, Recalled, RedisReader, Replica};
use ringfort_request::redis::{Obstacle, RedisAnswer, RedisRequest};
use ringfort_request::{Cause, Code, Refusal};
use ringfort_types::{Monotonic, Outcome, SessionId};

use super::queue::{Pause, Waiting};
use super::room::Room;
use crate::guard::NodeGuard;
use crate::worker::WorkerConfig;

/// After this many fetches that took a request no further, its reads wait for the disk, because the cache may be too small.
const FETCHES_MAX: u32 = 8;
/// The most reads of one request that wait for the disk. They take about as long as a program may.
const BLOCKING_READS_MAX: u32 = 1000;
/// The most reads of the sweeper that wait for the disk in one round.
const SWEEP_READS_MAX: u32 = 64;
const BLOCKING_READ_TIME: Duration = Duration::from_micros(200);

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
    config: &'a WorkerConfig,
    now: Monotonic,
    is_round: bool,
    programs: ringfort_redis::Round,
    round: Round,
    /// The sessions of the round. A second attempt of a request must not run in the same round as the first.
    sessions: BTreeSet<u64>,
    failure: Option<MachineError>,
}

impl<'a> Runner<'a> {
    pub(super) fn new(
        (replica, engine): (&'a Replica, &'a mut dyn StorageEngine),
        leader: &'a mut Leader,
        config: &'a WorkerConfig,
        (now, moment): (Monotonic, Moment),
        is_round: bool,
    ) -> Self {
        let round = Round { term: replica.leader().term, time: moment.time, ..Round::default() };
        let (programs, sessions) = (ringfort_redis::Round::new(moment), BTreeSet::new());
        Self {
            replica,
            engine,
            leader,
            config,
            now,
            is_round,
            programs,
            round,
            sessions,
            failure: None,
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.programs.is_full() || self.failure.is_some()
    }

    pub(super) fn work(&self) -> Duration {
        self.programs.work()
    }

    /// The size of the effects and the remembered answers, and the number of the effects.
    pub(super) fn size(&self) -> (usize, usize) {
        let (bytes, effects) = self.programs.size();
        let answers = self.round.answers.iter().map(|remembered| remembered.answer.len());
        (bytes + answers.sum::<usize>(), effects)
    }

    /// Lets the sweeper work, before any request runs. Returns the number of pages that it deletes.
    pub(super) fn sweep(&mut self, orphans: &mut Orphans) -> usize {
        // A key counts as expired only if the log says so. Otherwise a mirror could have the key without its pages.
        let blocking_reads = (orphans.fruitless_fetches >= FETCHES_MAX).then_some(SWEEP_READS_MAX);
        let reading =
            Reading { is_round: false, blocking_reads, sees_locks: true, sees_removals: true };
        let (begun, before) = (self.engine.reads_begun(), (orphans.count(), orphans.walk.clone()));
        let mut store = RedisReader::new((self.replica, self.engine), self.now, reading);
        let pages = super::sweep::sweep(&mut self.programs, (&mut store, self.leader), orphans);
        self.failure = store.failure;
        if pages > 0
            || blocking_reads.is_some()
            || before != (orphans.count(), orphans.walk.clone())
        {
            orphans.fruitless_fetches = 0;
        } else if self.engine.reads_begun() > begun {
            orphans.fruitless_fetches += 1;
        }
        pages
    }

    pub(super) fn run<W>(&mut self, waiting: &mut Waiting<W>, room: &mut Room<'_>) -> Ran {
        waiting.ran = Some(self.now);
        let (request, may_block) = (&*waiting.request, waiting.progress.1 >= FETCHES_MAX);
        let (work, begun) = (self.work(), self.engine.reads_begun());
        let ran = self.recall(request, may_block).or_else(|| self.check(request, waiting.since));
        let ran = ran.unwrap_or_else(|| {
            self.execute(request, may_block, room, waiting.lacks_room.as_deref())
        });
        if matches!(ran, Ran::Paused(Pause::Fetch)) && self.engine.reads_begun() > begun {
            let (work, (most, fruitless)) = (self.work() - work, waiting.progress);
            waiting.progress = if work > most { (work, 0) } else { (most, fruitless + 1) };
        }
        ran
    }

    /// The effects and the answers to remember.
    ///
    /// # Errors
    /// The engine has failed, and the replica must stop.
    pub(super) fn finish(self) -> Result<Round, MachineError> {
        match self.failure {
            Some(error) => Err(error),
            None => Ok(Round { effects: self.programs.into_effects(), ..self.round }),
        }
    }

    /// Looks for an earlier attempt of the request. `None`: the request has not run before.
    fn recall(&mut self, request: &RedisRequest, may_block: bool) -> Option<Ran> {
        if !request.is_write() || !self.config.guards.has(NodeGuard::RoundsRememberAnswers) {
            return None;
        }
        if self.sessions.contains(&request.session) {
            return Some(Ran::Paused(Pause::Round));
        }
        let identity = (SessionId(request.session), request.sequence);
        let answer = match self.replica.recall(self.engine, identity, may_block) {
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

    /// Why the shard does not run the request now, if there is a reason.
    fn check(&mut self, request: &RedisRequest, since: Monotonic) -> Option<Ran> {
        let refusal = match self.replica.not_primary() {
            // A mirror's collections are inconsistent while it applies a cut, so it refuses reads too.
            Some(shard) if !self.is_round || self.replica.is_current(self.now, since) => {
                shard.refusal()
            }
            // A former leader cannot know that the cluster is still no primary, so the leadership is confirmed first.
            Some(_) => return Some(Ran::Paused(Pause::Tick)),
            None if self.replica.is_database_restoring(request.database) => {
                Refusal::of(Cause::Restoring)
            }
            // A request without programs frees memory for answers.
            None if request.is_write()
                && !request.programs.is_empty()
                && !self.replica.can_remember_round(self.config.retry_bytes_max) =>
            {
                self.release(request);
                return Some(Ran::Paused(Pause::Tick));
            }
            None => return None,
        };
        Some(Ran::Refused(refusal.with_outcome(Outcome::NotApplied)))
    }

    /// Frees the previous answer of a session whose next request waits for memory. That answer has arrived, and no request uses the
    /// number between two requests.
    fn release(&mut self, request: &RedisRequest) {
        let session = SessionId(request.session);
        if self.replica.remembers_large_answer(self.engine, session) {
            self.sessions.insert(request.session);
            let (sequence, answer) = (request.sequence - 1, Bytes::new());
            self.round.answers.push(RememberedAnswer { session, sequence, answer });
        }
    }

    fn execute(
        &mut self,
        request: &RedisRequest,
        may_block: bool,
        room: &mut Room<'_>,
        lacks_room: Option<&str>,
    ) -> Ran {
        let guards = self.config.guards;
        let reading = Reading {
            is_round: self.is_round || !guards.has(NodeGuard::RedisExpiryIsLogged),
            blocking_reads: may_block.then_some(BLOCKING_READS_MAX),
            sees_locks: guards.has(NodeGuard::RoundsWaitForLocks),
            sees_removals: guards.has(NodeGuard::WatchSeesRemovals),
        };
        let mut store = RedisReader::new((self.replica, self.engine), self.now, reading);
        let admit = &mut |growth| room.admit(growth, lacks_room);
        let result = self.programs.run((&mut store, self.leader), request, admit);
        let blocked = store.reading.blocking_reads.map_or(0, |left| BLOCKING_READS_MAX - left);
        self.programs.add_work(BLOCKING_READ_TIME * blocked);
        self.failure = store.failure;
        let answer = match result {
            Ok(answer) => answer,
            Err(Obstacle::Fetch) => return Ran::Paused(Pause::Fetch),
            Err(Obstacle::Lock) => return Ran::Paused(Pause::Lock),
            Err(Obstacle::Expiry) => return Ran::Paused(Pause::Round),
            Err(Obstacle::Room) => return Ran::Paused(Pause::Room(room.wanted)),
            Err(Obstacle::Disk | Obstacle::Failure) => return Ran::Paused(Pause::Tick),
        };
        // Errors and empty results are remembered too. Otherwise a late attempt of `SET … NX` could write after the client was told that the key exists.
        if request.is_write() {
            self.sessions.insert(request.session);
            self.round.answers.push(RememberedAnswer {
                session: SessionId(request.session),
                sequence: request.sequence,
                answer: answer.encode_to_vec().into(),
            });
        }
        Ran::Answered(answer)
    }
}
