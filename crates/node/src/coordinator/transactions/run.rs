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
    Code, Condition, Context, Decision, Done, Identity, Operation, OperationResult, Refusal,
    RequestResult, Response, Stage, Stages, TxnId, TxnRequest, TxnStep,
};
use ringfort_retry::NO_LEADER;
use ringfort_types::{Monotonic, Outcome, ShardId, Version};

use super::plan::Plan;
use super::sent::Sent;
use super::turn::{TOO_MANY, Turn};
use crate::guard::NodeGuard;
use crate::pending::failure_of;

/// The steps end this long before the request, so that its answer can say what happened.
const ANSWER_TIME: Duration = Duration::from_millis(50);
/// How long a prepare that does not wait may take at first. A silent shard blocks the keys of the others no longer.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(1);
/// Attempts are repeated this often after a shard was unavailable.
const FAILURES_MAX: u32 = 2;
/// After so many reads that were disturbed, a transaction takes locks.
const MISSES_MAX: u32 = 2;

/// The answer of a shard: the results of its operations, and the numbers behind them.
#[derive(Clone, Debug)]
struct Vote {
    results: Vec<Done>,
    numbers: Vec<u64>,
}

#[derive(Debug)]
enum Phase {
    Read,
    /// With the answers of the first pass.
    ReadAgain(Vec<Vote>),
    Prepare(TxnId),
    /// With the locks that it commits, and the results that the home does not get.
    Decide(TxnId, Vec<(ShardId, u64)>, Vec<Done>),
}

#[derive(Debug)]
pub(super) struct Run {
    ticket: Ticket,
    context: Context,
    pub(super) plan: Plan,
    phase: Phase,
    /// By part. Positions in refusals count over all parts.
    votes: Vec<Option<Result<Vote, Refusal>>>,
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
        let (phase, votes) = (Phase::Read, Vec::new());
        Self {
            ticket,
            context,
            plan,
            phase,
            votes,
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

    /// Its time before the decision, and since.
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
        let vote = self.vote_of(part, result).and_then(|vote| self.admit(turn, vote));
        match self.phase {
            _ if vote.is_err() || part + 1 == self.votes.len() => {}
            Phase::Prepare(id) if self.waits => self.send_prepare(turn, id, part + 1),
            Phase::Read if self.is_large => self.send_read(turn, part + 1),
            _ => {}
        }
        self.votes[part] = Some(vote);
        if self.open > 0 {
            return None;
        }
        match std::mem::replace(&mut self.phase, Phase::Read) {
            Phase::Prepare(id) => self.handle_prepared(turn, id),
            Phase::ReadAgain(first) => self.handle_read(turn, Some(first)),
            Phase::Read | Phase::Decide(..) => self.handle_read(turn, None),
        }
    }

    fn vote_of(&self, part: usize, result: RequestResult) -> Result<Vote, Refusal> {
        let part = &self.plan.parts[part];
        let placed = |refusal: Refusal| Refusal {
            failed_op: refusal.failed_op.map(|at| part.offset + at),
            ..refusal
        };
        let results = result.and_then(Response::into_batch).map_err(placed)?.into_iter();
        let mut results =
            results.map(|result| Ok(result?.done)).collect::<Result<Vec<_>, Refusal>>()?;
        let numbers = results.split_off(part.operations.len().min(results.len()));
        let numbers: Vec<_> = numbers.iter().map(|done| version_of(done).0).collect();
        if numbers.len() != if matches!(self.phase, Phase::Prepare(_)) { 1 } else { 2 } {
            return Err(Refusal::new(
                Code::Internal,
                "a shard has answered with another number of results",
            ));
        }
        Ok(Vote { results, numbers })
    }

    fn send(
        &mut self,
        turn: &mut Turn<'_>,
        part: usize,
        step: TxnStep,
        operations: Vec<Operation>,
    ) {
        let mut context = self.context.clone();
        if matches!(step, TxnStep::Prepare { waits: false, .. }) && self.failures < FAILURES_MAX {
            context.deadline =
                context.deadline.min(turn.now + PREPARE_TIMEOUT * (1 + self.failures));
        }
        let identity = if matches!(step, TxnStep::Decide(_)) {
            self.plan.identity.clone()
        } else {
            Identity::None
        };
        let is_at_once = matches!(
            (&step, self.is_large),
            (TxnStep::Prepare { waits: false, .. }, _) | (TxnStep::Read, false)
        );
        let parts = self.plan.parts.len();
        let share_bytes =
            u32::try_from(turn.answer_bytes_max / parts).ok().filter(|_| is_at_once && parts > 2);
        let request = TxnRequest {
            shard: self.plan.parts[part].shard,
            step,
            identity,
            operations,
            share_bytes,
        };
        turn.requests.push((Sent::Part(self.ticket, part), context, request));
        self.open += 1;
    }

    /// The answers of all shards that were asked, or the refusal that says most.
    fn take_votes(&mut self) -> Result<Vec<Vote>, Refusal> {
        let votes = std::mem::replace(&mut self.votes, vec![None; self.plan.parts.len()]);
        let refusals = votes.iter().flatten().filter_map(|vote| vote.as_ref().err());
        let rank = |refusal: &&Refusal| {
            let position = self.plan.refusal((*refusal).clone()).failed_op;
            (refusal.current_version.is_none(), refusal.code == Code::Conflict, position)
        };
        if let Some(refusal) = refusals.min_by_key(rank) {
            return Err(refusal.clone());
        }
        Ok(votes.into_iter().flatten().flatten().collect())
    }

    /// The size of the values that it holds.
    pub(super) fn read_bytes(&self) -> usize {
        match &self.phase {
            Phase::ReadAgain(votes) => read_bytes(votes),
            Phase::Decide(..) => self.decided_bytes,
            _ => read_bytes(self.votes.iter().flatten().flatten()),
        }
    }

    /// Replaces a vote by a refusal if there is no room for its values.
    fn admit(&self, turn: &Turn<'_>, vote: Vote) -> Result<Vote, Refusal> {
        match read_bytes([&vote]) {
            0 => Ok(vote),
            bytes if self.read_bytes() + bytes > turn.answer_bytes_max => Err(too_large()),
            bytes if bytes > turn.room => Err(Refusal::new(Code::Overloaded, TOO_MANY)),
            _ => Ok(vote),
        }
    }

    /// Ends the transaction without a decision.
    fn refuse(&self, refusal: Refusal) -> RequestResult {
        let mut refusal = self.plan.refusal(refusal);
        // A step may still take effect, but the transaction will not.
        if refusal.outcome.replace(Outcome::NotApplied) == Some(Outcome::Unknown) {
            refusal.detail =
                "a shard of the transaction has not answered in time, or has lost its leader"
                    .into();
        }
        Err(refusal)
    }

    fn lost_home(&self) -> Option<RequestResult> {
        Some(self.refuse(Refusal::new(Code::Unavailable, NO_LEADER)))
    }

    // --- without writes ---

    fn read(&mut self, turn: &mut Turn<'_>) -> Option<RequestResult> {
        (self.phase, self.votes) = (Phase::Read, vec![None; self.plan.parts.len()]);
        for part in 0..if self.is_large { 1 } else { self.plan.parts.len() } {
            self.send_read(turn, part);
        }
        None
    }

    fn send_read(&mut self, turn: &mut Turn<'_>, part: usize) {
        self.send(turn, part, TxnStep::Read, self.plan.parts[part].operations.clone());
    }

    /// Handles a pass. Keys that two passes show unchanged had those values together, between the passes.
    fn handle_read(
        &mut self,
        turn: &mut Turn<'_>,
        first: Option<Vec<Vote>>,
    ) -> Option<RequestResult> {
        let is_enough =
            self.plan.parts.len() == 1 || !turn.guards.has(NodeGuard::SnapshotsReadTwice);
        let unchanged = match (self.take_votes(), first) {
            (Ok(votes), None) if is_enough => Some(votes),
            (Ok(votes), None) => {
                for (part, vote) in votes.iter().enumerate() {
                    let check = |(operation, done): (&Operation, _)| Operation::Check {
                        key: operation.key().clone(),
                        condition: Condition::version(version_of(done)),
                    };
                    let checks =
                        self.plan.parts[part].operations.iter().zip(&vote.results).map(check);
                    self.send(turn, part, TxnStep::Read, checks.collect());
                }
                self.phase = Phase::ReadAgain(votes);
                return None;
            }
            (Ok(second), Some(first)) => {
                // An absent key may have come and gone, unless its shard has removed nothing since the first pass.
                let holds = |(first, second): (&Vote, &Vote)| {
                    second.numbers[1] <= first.numbers[0]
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
        (self.phase, self.votes) = (Phase::Prepare(id), vec![None; parts]);
        for part in (1..parts).take(if self.waits { 1 } else { parts }) {
            self.send_prepare(turn, id, part);
        }
        if self.open == 0 { self.handle_prepared(turn, id) } else { None }
    }

    fn send_prepare(&mut self, turn: &mut Turn<'_>, id: TxnId, part: usize) {
        let step = TxnStep::Prepare { id, waits: self.waits };
        self.send(turn, part, step, self.plan.parts[part].operations.clone());
    }

    fn handle_prepared(&mut self, turn: &mut Turn<'_>, id: TxnId) -> Option<RequestResult> {
        let may_hold = |vote: &Result<Vote, Refusal>| {
            vote.as_ref().map_or_else(|it| it.outcome != Some(Outcome::NotApplied), |_| true)
        };
        let parts = self.plan.parts.iter().zip(&self.votes);
        let holders: Vec<_> = parts
            .filter(|(_, vote)| vote.as_ref().is_some_and(may_hold))
            .map(|(part, _)| part.shard)
            .collect();
        let written: usize = self.plan.parts[0].operations.iter().map(Operation::value_bytes).sum();
        let refusal = match self.take_votes() {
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
            Code::Unavailable | Code::Timeout
                if self.failures < FAILURES_MAX && turn.now < self.context.deadline =>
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
        votes: Vec<Vote>,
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
        let locks =
            holders.iter().zip(&votes).map(|(shard, vote)| (*shard, vote.numbers[0])).collect();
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
        self.send(turn, 0, TxnStep::Decide(decision), self.plan.parts[0].operations.clone());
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

fn read_bytes<'a>(votes: impl IntoIterator<Item = &'a Vote>) -> usize {
    let of = |done: &Done| if let Done::Read(Some(found)) = done { found.value.len() } else { 0 };
    votes.into_iter().flat_map(|vote| &vote.results).map(of).sum()
}

fn too_large() -> Refusal {
    Refusal::new(
        Code::TooLarge,
        "with the values that it reads, the transaction exceeds limits.max_request_bytes",
    )
}

/// The version that a get or a check has seen, or a number behind the results.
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
