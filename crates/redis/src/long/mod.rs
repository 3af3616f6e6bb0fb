//! Runs a program that exceeds the limits of a round, in slices (`docs/rfd/0046-long-redis-programs.md`).
//!
//! The caller has locked the database, so every slice sees the same keys. The program runs the same code as in a round, but in a
//! coroutine, which pauses when a slice has had its work or a read needs the disk. Time and memory are checked between slices.

mod fiber;
mod listing;
mod outcome;
mod pacing;
mod store;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_request::redis::{Activity, Program, RedisAnswer, RedisRequest, Store, keys};

use crate::buffer::Buffer;
use crate::command::{self, Command};
use crate::db::Db;
use crate::error::{Error, Result};
use crate::program_limits::{Mode, WORK_MAX, nanos};
pub use crate::program_limits::{out_of_memory, shared_bytes};
use crate::round::{growth_of, names_in, run_program, slow_us};
use crate::{Leader, Moment, ProgramLimits, Protocol, Reply};
use fiber::Fiber;
pub use fiber::Pause;
pub(crate) use fiber::{dispose, is_running, note_bytes, pace, pause_if_due};
#[cfg(feature = "lua")]
pub(crate) use fiber::{note_output_bytes, note_script_bytes};
pub use listing::Listing;
pub use outcome::Outcome;
pub(crate) use pacing::{Large, paced};
use store::PausingStore;

/// The first program of a request, while it runs as a long program.
pub struct Run {
    fiber: Fiber<Result<Outcome>>,
    limits: ProgramLimits,
    bytes_max: usize,
    /// Whether the program runs a script or lists keys, for a user who may write nothing in the database.
    is_of_reader: bool,
    cpu_time: Duration,
    /// Why the program has to stop.
    stop: Option<Error>,
}

impl Run {
    /// `free_bytes` is the memory that the worker could use without any long program.
    ///
    /// # Errors
    /// The process has no memory for a stack.
    pub fn new(
        leader: &mut Leader,
        request: Arc<RedisRequest>,
        moment: Moment,
        free_bytes: u64,
    ) -> Result<Self> {
        let mut leader = leader.fork(moment);
        leader.free_bytes = free_bytes;
        let (limits, bytes_max) = (leader.limits, leader.long_bytes_max());
        let is_of_reader = is_limited_for_reader(&request);
        let fiber = Fiber::new(leader.script_host, move || execute(leader, &request, moment))
            .map_err(|error| {
                format!("OOM the program got no stack, and changed nothing: {error}")
            })?;
        Ok(Self { fiber, limits, bytes_max, is_of_reader, cpu_time: Duration::ZERO, stop: None })
    }

    /// Runs one slice. A program that ends with an error has changed nothing.
    ///
    /// # Errors
    /// The program needs another slice.
    ///
    /// # Panics
    /// An earlier slice has ended the program.
    pub fn resume(&mut self, store: &mut dyn Store) -> std::result::Result<Result<Outcome>, Pause> {
        let host = self.fiber.host;
        let cpu_time = || host.map_or(Duration::ZERO, |host| (host.cpu_time)());
        let began = cpu_time();
        let result = self.fiber.resume(self.stop.is_none().then_some(store), self.limits.slice);
        self.cpu_time += cpu_time().saturating_sub(began);
        let time = self.time();
        let result = result.inspect_err(|_| self.check_limits(time))?;
        Ok(self.stop.take().map_or(result, Err).map(|mut outcome| {
            outcome.answer.activity.get_or_insert_default().slow_us = slow_us(time);
            outcome
        }))
    }

    /// The processor time of the slices so far, or their estimated work if that is more.
    #[must_use]
    pub fn time(&self) -> Duration {
        self.cpu_time.max(Duration::from_nanos(self.fiber.usage.work))
    }

    /// Gives a program whose result is not needed one slice to free its memory. Returns whether the program has ended.
    pub fn wind_down(&mut self) -> bool {
        self.fiber.resume(None, self.limits.slice).is_ok()
    }

    /// The approximate memory of the program.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.fiber.usage.bytes + self.fiber.usage.script_bytes + self.fiber.usage.output_bytes
    }

    fn check_limits(&mut self, time: Duration) {
        let late = |limit: Duration, remedy: &str| {
            Error::Limit(format!(
                "ERR the command, MULTI block or script exceeded the time limit of {limit:?}, and changed nothing: {remedy}"
            ))
        };
        let error = if time > self.limits.time {
            late(
                self.limits.time,
                "raise limits.redis_program_time, or do the work in smaller steps",
            )
        } else if self.is_of_reader && nanos(time) > WORK_MAX {
            late(
                Duration::from_nanos(WORK_MAX),
                "a longer script needs a user with a write grant in the database, and so does a longer block with KEYS or DBSIZE; send those commands alone",
            )
        } else if self.bytes() > self.bytes_max {
            out_of_memory(self.bytes_max, self.limits.bytes)
        } else {
            return;
        };
        self.stop.get_or_insert(error);
    }
}

/// The answer that gives the first program of a request a status or an error.
#[must_use]
pub fn answer_with(reply: &Reply) -> RedisAnswer {
    let mut encoded = Vec::new();
    reply.encode(Protocol::Resp2, &mut encoded);
    let lengths = vec![u32::try_from(encoded.len()).unwrap_or(u32::MAX)];
    RedisAnswer { replies: encoded.into(), lengths, ..RedisAnswer::default() }
}

/// The answer to a program that has failed or was killed after it ran for `time`. The slow log lists such a program too.
#[must_use]
pub fn failure_after(error: Error, time: Duration) -> RedisAnswer {
    let activity = slow_us(time).map(|us| Activity { slow_us: Some(us), ..Activity::default() });
    RedisAnswer { activity, ..answer_with(&error.into()) }
}

/// Whether the first program of a request is `SCRIPT KILL` or `FUNCTION KILL`.
#[must_use]
pub fn is_kill(request: &RedisRequest) -> bool {
    let call = request.programs.first().filter(|it| !it.is_block).and_then(|it| it.calls().next());
    call.is_some_and(|call| {
        matches!(call.arguments, [name, action] if action.eq_ignore_ascii_case(b"kill")
            && (name.eq_ignore_ascii_case(b"script") || name.eq_ignore_ascii_case(b"function")))
    })
}

fn is_limited_for_reader(request: &RedisRequest) -> bool {
    let all = keys::key(request.database, b"");
    let overlaps = |prefix: &Bytes| prefix.starts_with(&all) || all.starts_with(prefix);
    let calls = request.programs.iter().take(1).flat_map(Program::calls);
    let mut commands = calls.filter_map(|call| command::find(call.arguments.first()?));
    request.grants.as_ref().is_some_and(|grants| !grants.write.iter().any(overlaps))
        && commands.any(|it| it.has(Command::IS_SCRIPT) || ["keys", "dbsize"].contains(&it.name))
}

/// The function of the coroutine.
fn execute(mut leader: Leader, request: &RedisRequest, moment: Moment) -> Result<Outcome> {
    let program = request.programs.first().ok_or(Error::SYNTAX)?;
    let names = names_in(std::iter::once(program)).filter(|it| it.len() <= keys::NAME_BYTES_MAX);
    let upcoming = names.map(|name| keys::key(request.database, name));
    let mut store = PausingStore { upcoming, is_flushed: false };
    let (mut buffer, mut rest) = (Buffer::single(), Vec::new());
    let mut db = Db::new(&mut store, &mut buffer, &mut leader, request, moment, Mode::Long);
    let result = run_program(&mut db, program, &mut rest)
        .and_then(|ending| Ok((ending.map(|it| *it), growth_of(&mut db)?.unwrap_or_default())))
        .inspect_err(|_| db.buffer.undo_program());
    let (mut reply, activity): (_, Activity) =
        (std::mem::take(&mut db.running.reply_pieces), db.running.activity);
    let used_keys = db.script_reads.take().map(|reads| reads.into_report());
    drop(db);
    reply.extend((!rest.is_empty()).then(|| rest.into()));
    #[cfg(feature = "lua")]
    dispose(leader.interpreter);
    let (ending, growth) = result?;
    let answer =
        RedisAnswer { ending, activity: Some(activity), used_keys, ..RedisAnswer::default() };
    let mut outcome = Outcome::new(answer, reply, buffer, growth, leader.script_host);
    outcome.flushes = store.is_flushed;
    Ok(outcome)
}
