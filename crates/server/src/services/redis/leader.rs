//! Passes the requests of Redis connections to the leader of their database, and records them.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ringfort_api::{Observation, OperationKind, RedisDetails, RedisRecorder, Serving};
use ringfort_listener::clock;
use ringfort_redis::command;
use ringfort_request::redis::{RedisAnswer, RedisRequest, RedisWait, RedisWoken, keys};
use ringfort_request::{Context, Follow, Principal, Refusal, RequestResult, ShardRequest, Trace};
use ringfort_types::random::Random;
use ringfort_types::{Monotonic, ShardId};

use super::login::Login;
use crate::services::handles::Shards;

/// The time for a request besides its intended wait.
const REQUEST_TIME: Duration = Duration::from_secs(5);

/// When an attempt of a request begins, and when it must have ended.
#[derive(Clone, Copy)]
pub(super) struct AttemptTimes {
    pub(super) arrived: Monotonic,
    pub(super) deadline: Monotonic,
}

/// One worker's way to the leaders.
pub(super) struct Leaders<S, B> {
    shell: Rc<S>,
    backend: B,
    recorder: RedisRecorder,
    /// The shard of each database, and of the libraries.
    shards: Vec<ShardId>,
    random: RefCell<Random>,
}

impl<S: Shards, B: Serving> Leaders<S, B> {
    pub(super) fn new(shell: &Rc<S>, backend: B, seed: u64) -> Self {
        let shard_of = |database| keys::shard_of(database, shell.info().shards);
        Self {
            shell: Rc::clone(shell),
            backend,
            recorder: RedisRecorder::new(&shell.info().diagnostics, seed),
            shards: (0..=keys::LIBRARIES).map(shard_of).collect(),
            random: RefCell::new(Random::new(seed).fork(1)),
        }
    }

    /// The random number by which a leader recognises the attempts of a read that no client has sent.
    pub(super) fn name_read(&self) -> u64 {
        self.random.borrow_mut().next()
    }

    /// Makes one attempt of a request. Also returns the time at which the attempt has ended.
    pub(super) async fn send(
        &self,
        login: &Login,
        request: &Arc<RedisRequest>,
        AttemptTimes { arrived, deadline }: AttemptTimes,
    ) -> (Result<RedisAnswer, Refusal>, Monotonic) {
        let context =
            Context { arrived, deadline, principal: login.principal(), trace: Trace::default() };
        let shard = self.shards[request.database as usize];
        let (addressed, expected) = Arc::clone(request).to_shard(shard);
        let (result, stages) = self.shell.send(&context, addressed.into()).await;
        let (result, now) = (expected.answer(self.explained(shard, result)), clock::now());
        let (refusal, elapsed) = (result.as_ref().err(), now.since(arrived));
        let observation = Observation {
            kind: OperationKind::Redis,
            status: refusal.map_or(200, |refusal| refusal.code.status()),
            outcome: refusal.and_then(|refusal| refusal.outcome),
            elapsed,
        };
        let details = || details(request, login, shard);
        self.recorder.record(&self.backend, (arrived, elapsed), stages, refusal, details);
        self.backend.observe(observation);
        (result, now)
    }

    /// Lets the read of a blocking command wait at the leader. A wait is not recorded, so it never counts as a slow request.
    pub(super) async fn wait(
        &self,
        login: &Login,
        (read, wait): (RedisWait, Duration),
    ) -> Result<RedisWoken, Refusal> {
        let shard = self.shards[read.database as usize];
        let (follow, expected) = read.to_shard(shard);
        let context = context(login.principal(), wait + REQUEST_TIME);
        let (result, _) = self.shell.send(&context, Follow { wait, ..follow }.into()).await;
        expected.answer(self.explained(shard, result))
    }

    /// Makes a shard forget an answer.
    pub(super) async fn release(&self, request: RedisRequest) {
        if let Err(refusal) = self.execute_own(Arc::new(request)).await {
            tracing::debug!(%refusal, "a shard keeps a Redis answer until the answer expires");
        }
    }

    /// Makes one attempt of a request that no client has sent.
    pub(super) async fn execute_own(
        &self,
        request: Arc<RedisRequest>,
    ) -> Result<RedisAnswer, Refusal> {
        self.execute_own_within(request, REQUEST_TIME).await
    }

    /// The same, but the attempt ends after `time` at the latest.
    pub(super) async fn execute_own_within(
        &self,
        request: Arc<RedisRequest>,
        time: Duration,
    ) -> Result<RedisAnswer, Refusal> {
        let shard = self.shards[request.database as usize];
        let (addressed, expected) = request.to_shard(shard);
        let context = context(own_principal(), time.min(REQUEST_TIME));
        let (result, _) = self.shell.send(&context, addressed.into()).await;
        expected.answer(self.explained(shard, result))
    }

    fn explained(&self, shard: ShardId, result: RequestResult) -> RequestResult {
        result.map_err(|refusal| self.shell.explained(Some(shard), refusal))
    }
}

/// The sender of this node's own requests. A leader with authentication refuses anonymous requests, and no user can have this name.
pub(super) fn own_principal() -> Principal {
    Principal(Some("(redis)".into()))
}

pub(super) fn context(principal: Principal, time: Duration) -> Context {
    let arrived = clock::now();
    Context { arrived, deadline: arrived + time, principal, trace: Trace::default() }
}

/// A request is named after its first command.
fn details(request: &RedisRequest, login: &Login, shard: ShardId) -> RedisDetails {
    let calls = || request.programs.iter().calls();
    let words = calls().next().map_or_default(|call| call.arguments);
    let command = words.first().and_then(|name| command::find(name));
    let unnamed = match request.piece {
        Some(_) => "reply",
        None if request.finds_empty => "flushall",
        None => "exec",
    };
    RedisDetails {
        command: command.map_or(unnamed, |command| command.name),
        commands: calls().count(),
        key: command::first_key(request).unwrap_or_default(),
        shard,
        actor: login.actor(),
    }
}
