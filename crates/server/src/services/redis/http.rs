//! Runs the commands of `POST /v1/redis` as one `MULTI` block. The route works without `listen.redis`.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::try_join_all;
use ringfort_auth::Caller;
use ringfort_listener::{clock, random};
use ringfort_node::KeyRequest;
use ringfort_redis::command::{self, Command, Runner};
use ringfort_redis::connection::Sessions;
use ringfort_redis::parser::{Parser, ProtocolError};
use ringfort_redis::pubsub::published_channel;
use ringfort_redis::{Error, functions};
use ringfort_request::redis::{
    Call, CallNotes, Calls, Ending, ProgramOptions, Programs, RedisAnswer, RedisRequest, keys,
};
use ringfort_request::{Cause, Code, Context, Refusal, ShardRequest, Stages};
use ringfort_types::{FeatureLevel, Outcome};

use super::login::grants_of;
use super::{activity, events};
use crate::services::handles::{Catalog, HasRedis, Shards};

/// The time for the request that makes a shard forget a large answer.
const RELEASE_TIME: Duration = Duration::from_secs(5);
/// A shorter attempt could end before the leader has said that the request has had no effect.
const ATTEMPT_TIME_MIN: Duration = Duration::from_millis(400);
const ATTEMPT_PAUSE: Duration = Duration::from_millis(20);

/// What the requests of one worker share.
#[derive(Default)]
pub(crate) struct HttpBlocks {
    /// They are created by the first request.
    sessions: RefCell<Option<Sessions>>,
}

impl HttpBlocks {
    /// Returns the reply to the block, in RESP2. `stages` gets the stages of the last attempt.
    pub(crate) async fn run(
        &self,
        shell: &Rc<impl HasRedis + Shards + Catalog>,
        stages: &Cell<Stages>,
        (context, caller): (&Context, &Caller),
        database: u32,
        commands: &[u8],
    ) -> Result<Bytes, Refusal> {
        if let Some(arguments) = config_arguments(commands) {
            return events::answer(&**shell, (context, caller), &arguments).await;
        }
        let limits = shell.info().limits;
        let mut work = 0;
        let (programs, writes) = parse(commands, limits.request_bytes_max, |words| {
            published_channel(database, words)
                .map_or(0, |key| shell.redis().broker.subscribers().receivers(&key, &mut work))
        })?;
        let database = database_of(&programs, shell.map().settings().feature_level, database)?;
        let mut request = RedisRequest {
            database,
            programs,
            grants: grants_of(caller),
            value_bytes_max: limits.value_bytes_max as u64,
            program_bytes_max: limits.request_bytes_max as u64,
            has_script: database == keys::LIBRARIES,
            may_be_long: database != keys::LIBRARIES,
            ..RedisRequest::default()
        };
        // Short words need much more memory than they have taken in the body.
        let _parsed = shell.budget().admit(request.bytes().saturating_sub(commands.len()))?;
        // Only `FUNCTION` has to be sent again, so other requests are not copied.
        while request.database == keys::LIBRARIES {
            let answer = self.send(shell, stages, context, (request.clone(), writes)).await?;
            let Some(Ending::NeedsRevocation(revocation)) = answer.ending else {
                return checked(answer);
            };
            let revoke = async |database| {
                let request = functions::revoking(database, 0);
                self.send(shell, stages, context, (request, false)).await
            };
            let revoked = try_join_all(revocation.databases.into_iter().map(revoke)).await;
            revoked.map_err(|refusal| refusal.with_outcome(Outcome::NotApplied))?;
            request.library_note = Some(functions::after_revocation(revocation.token));
        }
        checked(self.send(shell, stages, context, (request, writes)).await?)
    }

    /// Gives a request its session, and sends the request.
    async fn send(
        &self,
        shell: &Rc<impl HasRedis + Shards>,
        stages: &Cell<Stages>,
        context: &Context,
        (request, writes): (RedisRequest, bool),
    ) -> Result<RedisAnswer, Refusal> {
        let database = request.database;
        let session = writes.then(|| self.with_sessions(|it| it.borrow(database))).transpose()?;
        let request = Arc::new(RedisRequest {
            session: session
                .map_or_else(|| self.with_sessions(Sessions::name_read), |it| Ok(it.id))?,
            sequence: session.map_or(0, |session| session.sequence),
            ..request
        });
        let shard = keys::shard_of(database, shell.info().shards);
        let attempt = async || {
            let (sent, expected) = Arc::clone(&request).to_shard(shard);
            let (result, of_attempt) = shell.send(context, sent.into()).await;
            stages.set(of_attempt);
            expected.answer(result)
        };
        let result = until_finished(attempt, context, writes).await.inspect(|answer| {
            activity::record(&**shell, &request, answer, || {
                (events::actor(context), ["0.0.0.0:0".into(), "http".into()])
            });
        });
        if let Some(session) = session {
            let bytes = result.as_ref().map_or(0, |answer| answer.replies.len());
            self.with_sessions(|it| it.give_back(clock::now(), (database, session), bytes))?;
            // No timer looks after these sessions, so a large answer is released at once.
            let context = Context { deadline: clock::now() + RELEASE_TIME, ..context.clone() };
            if let Some(release) = self.with_sessions(|it| it.poll_release(context.deadline))? {
                let (shell, request) =
                    (Rc::clone(shell), KeyRequest::Redis(shard, Arc::new(release)));
                tokio::task::spawn_local(async move {
                    if let (Err(refusal), _) = shell.send(&context, request).await {
                        tracing::debug!(%refusal, "a shard keeps a Redis answer until the answer expires");
                    }
                });
            }
        }
        let tracking = &shell.redis().tracking;
        if let (true, Ok(answer)) = (tracking.concerns(&request), &result) {
            tracking.pass(tracking.with(|tracker| tracker.barrier(&request, answer))).await;
        }
        result.map_err(|refusal| shell.explained(Some(shard), refusal))
    }

    fn with_sessions<T>(&self, work: impl FnOnce(&mut Sessions) -> T) -> Result<T, Refusal> {
        let failed =
            |error| Refusal::not_applied(Code::Internal, format!("no random number: {error}"));
        Ok(work(match &mut *self.sessions.borrow_mut() {
            Some(sessions) => sessions,
            none => none.insert(Sessions::new(random::u64().map_err(failed)?)),
        }))
    }
}

/// The arguments of `CONFIG`, if a short body has only that command.
fn config_arguments(body: &[u8]) -> Option<Vec<Bytes>> {
    const BODY_BYTES_MAX: usize = 256;
    let body = Some(body).filter(|body| body.len() <= BODY_BYTES_MAX)?;
    let (mut parser, mut input) = (Parser::default(), BytesMut::from(body));
    input.extend_from_slice(b"\n");
    let words = parser.next(&mut input, 4 * BODY_BYTES_MAX).ok()??;
    let (_, arguments) = words.split_first().filter(|it| it.0.eq_ignore_ascii_case(b"config"))?;
    let arguments = arguments.to_vec();
    input.trim_ascii().is_empty().then_some(arguments)
}

/// Returns the commands of a body as one block, and whether any of them writes. `receivers` counts the subscribers that a command reaches.
fn parse(
    body: &[u8],
    bytes_max: usize,
    mut receivers: impl FnMut(&[Bytes]) -> usize,
) -> Result<(Programs, bool), Refusal> {
    let (mut parser, mut input) = (Parser::default(), BytesMut::with_capacity(body.len() + 1));
    input.extend_from_slice(body);
    // The last inline command needs no line break.
    input.extend_from_slice(b"\n");
    let (mut calls, mut writes, mut room) = (Calls::default(), false, bytes_max);
    let malformed = |error| match error {
        ProtocolError::TooLarge(_) => too_large(bytes_max),
        error => invalid(format!("the body breaks the Redis protocol: {error}")),
    };
    while let Some(words) = parser.next(&mut input, room).map_err(malformed)? {
        writes |= resolve(words)?.has(Command::WRITES) && !functions::only_lists(words);
        let bytes = Call::bytes_with(words);
        room = room.checked_sub(bytes).ok_or_else(|| too_large(bytes_max))?;
        let receivers = receivers(words).try_into().unwrap_or(u32::MAX);
        calls.push(words, CallNotes { command: None, receivers });
    }
    if calls.is_empty() || !input.is_empty() || parser.announced_bytes() > 0 {
        return Err(invalid("the body has no command, or ends within a command".into()));
    }
    let mut programs = Programs::default();
    programs.push(calls, ProgramOptions { is_block: true, ..ProgramOptions::default() });
    Ok((programs, writes))
}

/// A block of `FUNCTION` commands runs in the database of the libraries.
fn database_of(programs: &Programs, level: FeatureLevel, chosen: u32) -> Result<u32, Refusal> {
    let each = || programs.iter().calls().map(|it| functions::concerns_libraries(it.arguments));
    if !each().any(|it| it) {
        Ok(chosen)
    } else if !each().all(|it| it) {
        Err(invalid("FUNCTION cannot share a request with other commands".into()))
    } else if level < FeatureLevel::REDIS_FUNCTIONS {
        Err(invalid(functions::TOO_EARLY.into()))
    } else {
        Ok(keys::LIBRARIES)
    }
}

fn resolve(words: &[Bytes]) -> Result<&'static Command, Refusal> {
    let command = command::resolve(words).map_err(|error| match error {
        Error::Failed(text) => invalid(text.into_owned()),
        _ => invalid("a command is malformed".into()),
    })?;
    let excluded = Command::IS_SCRIPT | Command::NOT_IN_SCRIPTS | Command::NOT_IN_BLOCKS;
    let is_excluded = command.has(excluded) && !functions::concerns_libraries(words);
    if !matches!(command.runner, Runner::Leader(_)) || is_excluded {
        let name = command.name.to_uppercase();
        return Err(invalid(format!("{name} needs a connection to listen.redis")));
    }
    Ok(command)
}

/// Repeats an attempt while the leader reports a long program, which may be that of the request itself.
async fn until_finished(
    attempt: impl AsyncFn() -> Result<RedisAnswer, Refusal>,
    context: &Context,
    writes: bool,
) -> Result<RedisAnswer, Refusal> {
    const RUNNING: &str =
        "the commands are still running as a long program: give such requests a longer timeout";
    let mut is_in_doubt = false;
    loop {
        let refusal = match attempt().await {
            Ok(answer) if matches!(answer.ending, None | Some(Ending::NeedsRevocation(_))) => {
                return Ok(answer);
            }
            Ok(_) if writes => Refusal::unknown(Code::Timeout, RUNNING),
            Ok(_) => Refusal::new(Code::Timeout, RUNNING),
            Err(refusal) => refusal,
        };
        if refusal.code != Code::Timeout || context.deadline.since(clock::now()) < ATTEMPT_TIME_MIN
        {
            return Err(if is_in_doubt {
                Refusal::unknown(Code::Timeout, refusal.detail)
            } else {
                refusal
            });
        }
        is_in_doubt |= writes && refusal.outcome != Some(Outcome::NotApplied);
        tokio::time::sleep(ATTEMPT_PAUSE).await;
    }
}

/// An error in place of the array of replies means that the whole block has changed nothing.
fn checked(answer: RedisAnswer) -> Result<Bytes, Refusal> {
    let Some(error) = answer.replies.strip_prefix(b"-") else { return Ok(answer.replies) };
    let error = String::from_utf8_lossy(error);
    let (code, detail) = error.trim_end().split_once(' ').unwrap_or_default();
    let code = match code {
        "NOPERM" => Code::PermissionDenied,
        "OOM" => Code::StorageFull,
        "EXECABORT" => Code::Conflict,
        "LOADING" => Code::Timeout,
        _ => Code::TooLarge,
    };
    let refusal = Refusal::not_applied(code, detail.to_owned());
    let is_quota = code == Code::StorageFull && answer.exceeds_quota;
    Err(if is_quota { refusal.with_cause(Cause::QuotaExceeded) } else { refusal })
}

fn invalid(detail: String) -> Refusal {
    Refusal::not_applied(Code::InvalidArgument, detail)
}

fn too_large(bytes_max: usize) -> Refusal {
    let detail =
        format!("the commands are larger than {bytes_max} bytes (limits.max_request_bytes)");
    Refusal::not_applied(Code::TooLarge, detail)
}
