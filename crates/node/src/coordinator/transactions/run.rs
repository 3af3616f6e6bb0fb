//! One transaction, from its arrival to its answer.
//!
//! ```text
//!   no writes ─▶ read ─▶ read again ─▶ answer
//!                  └── contended twice ─┐
//!   writes ─────────────────────────────┴▶ prepare all shards at once ─▶ decide ─▶ answer
//!                                             └── one is locked ─▶ prepare them one by one, and wait ─┘
//! ```
//!
//! An attempt waits only in a higher shard than those in which it has locks. So there is no deadlock.
//!
//! Shards that are asked at once may each read only a share of the answer. If one needs more, they are asked one by one.

use std::time::Duration;

use bytes::Bytes;
use ringfort_replica::{Reply, Ticket, encode_reply};
use ringfort_request::{
    Cause, Code, Condition, Context, Decision, Done, Identity, Operation, OperationResult, Prepare,
    Prepared, Refusal, RequestResult, Response, RetryOf, ShardRequest, SnapshotRead,
    SnapshotResults, Stage, Stages, TxnId, TxnRequest, TxnStep,
};

use ringfort_types::{Monotonic, Outcome, ShardId, Version};

use super::plan::Plan;
use super::sent::Sent;
use super::turn::{TOO_MANY, Turn};
use super::votes::{Vote, Votes};
use crate::guard::NodeGuard;
use crate::pending::failure_of;

/// The steps end this long before the request, so that its answer can say what happened.
const ANSWER_TIME: Duration = Duration::from_millis(50);
/// How long a prepare that does not wait may take at first. A silent shard blocks the keys of the others no longer.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(1);
/// Attempts are repeated this often after a shard was unavailable.
const FAILURES_MAX: u32 = 2;
/// After this many lock-free reads were disturbed by concurrent writes, a transaction takes locks instead.
const MISSES_MAX: u32 = 2;

#[derive(Debug)]
enum Phase {
    Read,
    /// The second pass of a read-only transaction, with the results of the first pass.
    ReadAgain(Vec<SnapshotResults>),
    Prepare(TxnId),
    /// The home shard is deciding the attempt. Holds the locks to commit, and the results that are not sent to the home shard.
    Decide(TxnId, Vec<(ShardId, u64)>, Vec<Done>),
}

#[derive(Debug)]
pub(super) struct Run {
    ticket: Ticket,
    pub(super) context: Context,
    pub(super) plan: Plan,
    phase: Phase,
    /// Positions in the refusals of both kinds of votes count over all parts.
    reads: Votes<SnapshotRead>,
    prepares: Votes<Prepare>,
    /// Requests without a result.
    open: usize,
    waits: bool,
    /// A shard has had more to read than its share.
    is_large: bool,
    failures: u32,
    misses: u32,
    began: Monotonic,
    decided: Option<Monotonic>,
    /// What the other shards have read for the decision.
    decided_bytes: usize,
}

impl Run {
    pub(super) fn new(now: Monotonic, ticket: Ticket, mut context: Context, plan: Plan) -> Self {
        let left = context.deadline.since(now);
        context.deadline = now + left.saturating_sub(ANSWER_TIME.min(left / 8));
        let (reads, prepares) = (Votes::new(plan.parts.len()), Votes::new(plan.parts.len()));
        Self {
            ticket,
            context,
            plan,
            phase: Phase::Read,
            reads,
            prepares,
            open: 0,
            waits: false,
            is_large: false,
            failures: 0,
            misses: 0,
            began: now,
            decided: None,
            decided_bytes: 0,
        }
    }

    /// How long the transaction ran before its decision began, and how long since then.
    pub(super) fn stages(&self, now: Monotonic) -> Stages {
        let Some(decided) = self.decided else {
            return Stages::default().with(Stage::Prepare, now.since(self.began));
        };
        Stages::default()
            .with(Stage::Prepare, decided.since(self.began))
            .with(Stage::Replicate, now.since(decided))
    }

    /// Sends the first requests. Like the other inputs, it returns the answer if the transaction has ended.
    pub(super) fn begin(
        &mut self,
        turn: &mut Turn<'_>,
        is_remembered: bool,
    ) -> Option<RequestResult> {
        if !self.plan.is_write {
            return self.read(turn);
        }
        if !is_remembered {
            return self.prepare(turn);
        }
        let Some(id) = turn.homes.begin_attempt(self.plan.parts[0].shard) else {
            return self.lost_home();
        };
        self.decide(turn, id, None, Bytes::new(), Vec::new())
    }

    pub(super) fn handle_result(
        &mut self,
        turn: &mut Turn<'_>,
        part: usize,
        result: RequestResult,
    ) -> Option<RequestResult> {
        self.open -= 1;
        if let Phase::Decide(id, locks, others) = &mut self.phase {
            let (id, locks, others) = (*id, std::mem::take(locks), std::mem::take(others));
            return self.handle_decided(turn, id, &locks, others, result);
        }
        let (offset, held) = (self.plan.parts[part].offset, self.read_bytes());
        let result = result.map_err(|refusal| Refusal {
            failed_op: refusal.failed_op.map(|at| offset + at),
            ..refusal
        });
        let agrees = match self.phase {
            Phase::Prepare(_) => {
                self.prepares.handle_result(part, result, |vote| admit(turn, held, vote))
            }
            _ => self.reads.handle_result(part, result, |vote| admit(turn, held, vote)),
        };
        match self.phase {
            _ if !agrees || part + 1 == self.plan.parts.len() => {}
            Phase::Prepare(id) if self.waits => self.send_prepare(turn, id, part + 1),
            Phase::Read if self.is_large => self.send_read(turn, part + 1, None),
            _ => {}
        }
        if self.open > 0 {
            return None;
        }
        match std::mem::replace(&mut self.phase, Phase::Read) {
            Phase::Prepare(id) => self.handle_prepared(turn, id),
            Phase::ReadAgain(first) => self.handle_read(turn, Some(first)),
            Phase::Read | Phase::Decide(..) => self.handle_read(turn, None),
        }
    }

    fn send(&mut self, turn: &mut Turn<'_>, part: usize, request: TxnRequest) {
        let mut context = self.context.clone();
        if matches!(request.step, TxnStep::Prepare { waits: false, .. })
            && self.failures < FAILURES_MAX
        {
            context.deadline =
                context.deadline.min(turn.now + PREPARE_TIMEOUT * (1 + self.failures));
        }
        turn.requests.push((Sent::Part(self.ticket, part), context, request));
        self.open += 1;
    }

    /// What each shard may read if all shards are asked at once.
    fn share_bytes(&self, turn: &Turn<'_>, is_at_once: bool) -> Option<u32> {
        let parts = self.plan.parts.len();
        u32::try_from(turn.answer_bytes_max / parts).ok().filter(|_| is_at_once && parts > 2)
    }

    /// The size of the values that the transaction has read and still holds, in bytes.
    pub(super) fn read_bytes(&self) -> usize {
        match &self.phase {
            Phase::Read => self.reads.read_bytes(),
            Phase::ReadAgain(first) => read_bytes(first),
            Phase::Prepare(_) => self.prepares.read_bytes(),
            Phase::Decide(..) => self.decided_bytes,
        }
    }

    /// Ends the transaction without a decision.
    fn refuse(&self, refusal: Refusal) -> RequestResult {
        let mut refusal = self.plan.refusal(refusal);
        // A step may still take effect, but the transaction will not.
        if refusal.outcome.replace(Outcome::NotApplied) == Some(Outcome::Unknown) {
            let detail =
                "a shard of the transaction has not answered in time, or has lost its leader";
            refusal = Refusal { cause: None, ..refusal.with_detail(detail) };
        }
        Err(refusal)
    }

    fn lost_home(&self) -> Option<RequestResult> {
        Some(self.refuse(Refusal::of(Cause::NoLeader)))
    }

    // --- without writes ---

    fn read(&mut self, turn: &mut Turn<'_>) -> Option<RequestResult> {
        self.phase = Phase::Read;
        for part in 0..if self.is_large { 1 } else { self.plan.parts.len() } {
            self.send_read(turn, part, None);
        }
        None
    }

    /// Reads the operations of a part, or in the second pass the checks that replace them.
    fn send_read(&mut self, turn: &mut Turn<'_>, part: usize, checks: Option<Vec<Operation>>) {
        let operations = checks.unwrap_or_else(|| self.plan.parts[part].operations.clone());
        let read = SnapshotRead { operations, share_bytes: self.share_bytes(turn, !self.is_large) };
        let (request, expected) = read.to_shard(self.plan.parts[part].shard);
        self.reads.handle_asked(part, expected);
        self.send(turn, part, request);
    }

    /// Handles a pass. Keys that two passes show unchanged had those values together, between the passes.
    fn handle_read(
        &mut self,
        turn: &mut Turn<'_>,
        first: Option<Vec<SnapshotResults>>,
    ) -> Option<RequestResult> {
        let is_enough =
            self.plan.parts.len() == 1 || !turn.guards.has(NodeGuard::SnapshotsReadTwice);
        let unchanged = match (self.reads.take(|refusal| rank(&self.plan, refusal)), first) {
            (Ok(votes), None) if is_enough => Some(votes),
            (Ok(votes), None) => {
                for (part, vote) in votes.iter().enumerate() {
                    let check = |(operation, done): (&Operation, _)| Operation::Check {
                        key: operation.key().clone(),
                        condition: Condition::version(version_of(done)),
                    };
                    let checks =
                        self.plan.parts[part].operations.iter().zip(&vote.results).map(check);
                    self.send_read(turn, part, Some(checks.collect()));
                }
                self.phase = Phase::ReadAgain(votes);
                return None;
            }
            (Ok(second), Some(first)) => {
                // An absent key may have come and gone, unless its shard has removed nothing since the first pass.
                let holds = |(first, second): (&SnapshotResults, &SnapshotResults)| {
                    second.last_removal <= first.revision
                        || !turn.guards.has(NodeGuard::SnapshotsSeeRemovals)
                        || first.results.iter().all(|done| version_of(done) != Version::ABSENT)
                };
                first.iter().zip(&second).all(holds).then_some(first)
            }
            (Err(refusal), Some(_)) if refusal.code == Code::PreconditionFailed => None,
            (Err(refusal), _) if refusal.code == Code::Conflict => None,
            (Err(refusal), None) if refusal.code == Code::TooLarge && !self.is_large => {
                self.is_large = true;
                return self.read(turn);
            }
            (Err(refusal), _) => return Some(self.refuse(refusal)),
        };
        if let Some(votes) = unchanged {
            return Some(
                self.plan
                    .answer(votes.into_iter().flat_map(|vote| vote.results).map(fresh).collect()),
            );
        }
        self.misses += 1;
        if self.misses < MISSES_MAX {
            return self.read(turn);
        }
        turn.stats.locking_reads += 1;
        self.waits = true;
        self.prepare(turn)
    }

    // --- with locks ---

    fn prepare(&mut self, turn: &mut Turn<'_>) -> Option<RequestResult> {
        let Some(id) = turn.homes.begin_attempt(self.plan.parts[0].shard) else {
            return self.lost_home();
        };
        let parts = self.plan.parts.len();
        self.phase = Phase::Prepare(id);
        for part in (1..parts).take(if self.waits { 1 } else { parts }) {
            self.send_prepare(turn, id, part);
        }
        if self.open == 0 { self.handle_prepared(turn, id) } else { None }
    }

    fn send_prepare(&mut self, turn: &mut Turn<'_>, id: TxnId, part: usize) {
        let (operations, share_bytes) =
            (self.plan.parts[part].operations.clone(), self.share_bytes(turn, !self.waits));
        let prepare = Prepare { id, waits: self.waits, operations, share_bytes };
        let (request, expected) = prepare.to_shard(self.plan.parts[part].shard);
        self.prepares.handle_asked(part, expected);
        self.send(turn, part, request);
    }

    fn handle_prepared(&mut self, turn: &mut Turn<'_>, id: TxnId) -> Option<RequestResult> {
        let may_hold = |vote: &Result<Prepared, Refusal>| {
            vote.as_ref().map_or_else(|it| it.outcome != Some(Outcome::NotApplied), |_| true)
        };
        let parts = self.plan.parts.iter().zip(self.prepares.by_part());
        let holders: Vec<_> = parts
            .filter(|(_, vote)| vote.is_some_and(may_hold))
            .map(|(part, _)| part.shard)
            .collect();
        let written: usize = self.plan.parts[0].operations.iter().map(Operation::value_bytes).sum();
        let refusal = match self.prepares.take(|refusal| rank(&self.plan, refusal)) {
            // Both may be in one entry.
            Ok(votes) if read_bytes(&votes) > turn.answer_bytes_max.saturating_sub(written) => {
                too_large()
            }
            Ok(votes) => return self.commit(turn, id, &holders, votes),
            Err(refusal) => refusal,
        };
        turn.resolver.abort(turn.now, id, holders, turn.requests);
        if refusal.code == Code::TooLarge && !self.waits {
            turn.homes.end_attempt(id);
            self.waits = true;
            return self.prepare(turn);
        }
        // A retry must get the same failure, and this one may be due to its own first attempt.
        if let Some(failure) = failure_of(&refusal).filter(|_| self.plan.identity != Identity::None)
        {
            return self.decide(turn, id, None, encode_reply(&failure), Vec::new());
        }
        turn.homes.end_attempt(id);
        match refusal.code {
            Code::Conflict if !self.waits && refusal.current_version.is_none() => {
                turn.stats.contended += 1;
                self.waits = true;
            }
            // Only the home can prove that no earlier attempt commits. Its fence follows at once.
            Code::NotPrimary => {
                return Some(
                    self.refuse(Refusal::new(
                        Code::Unavailable,
                        "the cluster is changing its role",
                    )),
                );
            }
            code if RetryOf::Transaction.is_transient(code.status())
                && self.failures < FAILURES_MAX
                && turn.now < self.context.deadline =>
            {
                self.failures += 1;
            }
            _ => return Some(self.refuse(refusal)),
        }
        self.prepare(turn)
    }

    /// Has the home decide after all other shards have locked.
    fn commit(
        &mut self,
        turn: &mut Turn<'_>,
        id: TxnId,
        holders: &[ShardId],
        votes: Vec<Prepared>,
    ) -> Option<RequestResult> {
        if !turn.guards.has(NodeGuard::SharedLocksLast) {
            let readers = self.plan.parts[1..]
                .iter()
                .filter(|part| !part.operations.iter().any(Operation::is_write));
            turn.resolver.abort(
                turn.now,
                id,
                readers.map(|part| part.shard).collect(),
                turn.requests,
            );
        }
        let locks = holders.iter().zip(&votes).map(|(shard, vote)| (*shard, vote.lock)).collect();
        self.decided_bytes = read_bytes(&votes);
        let results = votes.into_iter().flat_map(|vote| vote.results).collect();
        // Only an answer that is remembered has to go through the home's log.
        let (logged, kept) = if self.plan.identity == Identity::None {
            (Vec::new(), results)
        } else {
            (results, Vec::new())
        };
        self.decide(turn, id, Some(locks), encode_reply(&Reply::All(logged)), kept)
    }

    fn decide(
        &mut self,
        turn: &mut Turn<'_>,
        id: TxnId,
        locks: Option<Vec<(ShardId, u64)>>,
        others: Bytes,
        kept: Vec<Done>,
    ) -> Option<RequestResult> {
        (self.phase, self.decided) =
            (Phase::Decide(id, locks.clone().unwrap_or_default(), kept), Some(turn.now));
        let (fingerprint, read_bytes) = (self.plan.fingerprint, self.decided_bytes);
        let decision = Decision { id, fingerprint, locks, others, read_bytes };
        let home = &self.plan.parts[0];
        let request = TxnRequest {
            shard: home.shard,
            step: TxnStep::Decide(decision),
            identity: self.plan.identity.clone(),
            operations: home.operations.clone(),
            share_bytes: None,
        };
        self.send(turn, 0, request);
        None
    }

    /// If it is not known here whether the attempt has committed, the records of the shards decide.
    fn handle_decided(
        &mut self,
        turn: &mut Turn<'_>,
        id: TxnId,
        locks: &[(ShardId, u64)],
        others: Vec<Done>,
        result: RequestResult,
    ) -> Option<RequestResult> {
        turn.homes.end_attempt(id);
        let result = result.and_then(Response::into_batch);
        let has_committed = match &result {
            // A remembered answer is that of another attempt.
            Ok(results) => results.iter().flatten().next().map(|first| !first.replayed),
            Err(_) if !turn.guards.has(NodeGuard::DoubtIsNoAbort) => Some(false),
            Err(refusal) => (refusal.outcome == Some(Outcome::NotApplied)).then_some(false),
        };
        match has_committed {
            Some(true) => turn.resolver.commit(turn.now, id, locks, turn.requests),
            Some(false) => turn.resolver.abort(
                turn.now,
                id,
                locks.iter().map(|(shard, _)| *shard).collect(),
                turn.requests,
            ),
            None => {}
        }
        match result {
            Ok(mut results) => {
                results.extend(others.into_iter().map(fresh));
                Some(self.plan.answer(results))
            }
            // The home has had another leader, or has just forgotten the answer.
            Err(Refusal { code: Code::Conflict, failed_op: None, .. }) => self.lost_home(),
            Err(refusal) => Some(Err(self.plan.refusal(refusal))),
        }
    }
}

/// Replaces a vote by a refusal if there is no room for its values beside the `held` bytes.
fn admit<V: Vote>(turn: &Turn<'_>, held: usize, vote: V) -> Result<V, Refusal> {
    match vote.read_bytes() {
        0 => Ok(vote),
        bytes if held + bytes > turn.answer_bytes_max => Err(too_large()),
        bytes if bytes > turn.room => Err(Refusal::new(Code::Overloaded, TOO_MANY)),
        _ => Ok(vote),
    }
}

/// Orders the refusals of a round, so that the one that says most comes first.
fn rank(plan: &Plan, refusal: &Refusal) -> (bool, bool, Option<usize>) {
    let position = plan.refusal(refusal.clone()).failed_op;
    (refusal.current_version.is_none(), refusal.code == Code::Conflict, position)
}

fn read_bytes(votes: &[impl Vote]) -> usize {
    votes.iter().map(Vote::read_bytes).sum()
}

fn too_large() -> Refusal {
    Refusal::new(
        Code::TooLarge,
        "with the values that it reads, the transaction exceeds limits.max_request_bytes",
    )
}

/// The version that a get or a check has seen.
fn version_of(done: &Done) -> Version {
    match done {
        Done::Read(Some(found)) => found.version,
        Done::Put(version) => *version,
        _ => Version::ABSENT,
    }
}

#[expect(clippy::unnecessary_wraps, reason = "it is an item of a batch's results")]
fn fresh(done: Done) -> Result<OperationResult, Refusal> {
    Ok(OperationResult { done, replayed: false })
}
