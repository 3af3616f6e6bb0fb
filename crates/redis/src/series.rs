//! Runs consecutive commands that add to one collection on the same decoded pages, and stores each page once. The commands belong to one
//! pipeline, or to several requests of a round.
//!
//! Such a *series* is only a shortcut. If any of its commands fails or has to wait, the series is undone, and the commands run one by one.

use bytes::Bytes;
use ringfort_request::redis::{Call, Program, ProgramIter, RedisRequest};

use crate::collection::Series;
use crate::command::Command;
use crate::commands;
use crate::db::{Db, Running};

/// A series has at most this many commands, each with arguments of at most this many bytes.
const COMMANDS_MAX: usize = 64;
const COMMAND_BYTES_MAX: usize = 2048;
/// A series ends after this much work, in nanoseconds. This also limits the memory of its pages.
const WORK_MAX: u64 = 1_000_000;
/// A series also ends with a large trim, whose work is counted only when the pages are stored.
const FREED_PAGES_MAX: usize = 64;

/// The number of programs at the beginning that can form a series. 0 means that there is no series.
#[inline]
pub(crate) fn length(first: Program<'_>, later: &ProgramIter<'_>) -> usize {
    let Some(name) = key_of(first) else { return 0 };
    if later.clone().next().and_then(key_of) != Some(name) {
        return 0;
    }
    let programs = std::iter::once(first).chain(later.clone()).take(COMMANDS_MAX);
    let count = programs.take_while(|it| adds_to(*it, Some(name))).count();
    if count > 1 { count } else { 0 }
}

/// The number of requests at the beginning whose programs can all form one series. 0 means that there are no two such requests.
pub fn requests_in_series<'a>(requests: impl Iterator<Item = &'a RedisRequest> + Clone) -> usize {
    let name_of = |request: &'a RedisRequest| key_of(request.programs.first()?);
    let mut pair = requests.clone();
    let Some((first, second)) = pair.next().zip(pair.next()) else { return 0 };
    let (name, mut commands) = (name_of(first), 0);
    if name.is_none() || name != name_of(second) {
        return 0;
    }
    // All commands run with the permissions, the limits and the protocol of the first request.
    let terms = |it: &'a RedisRequest| {
        (it.database, it.is_resp3, &it.grants, it.value_bytes_max, it.program_bytes_max)
    };
    let fits = |request: &&'a RedisRequest| {
        commands += request.programs.len();
        commands <= COMMANDS_MAX
            && request.is_write()
            && terms(request) == terms(first)
            && !request.programs.is_empty()
            && request.programs.iter().all(|program| adds_to(program, name))
    };
    let count = requests.take_while(fits).count();
    if count > 1 { count } else { 0 }
}

/// Runs the first programs of a series, appends their replies, and returns the length of each reply. After `None`, the caller has to undo
/// the programs.
pub(crate) fn run<'a>(
    db: &mut Db<'_>,
    programs: impl Iterator<Item = Program<'a>>,
    out: &mut Vec<u8>,
) -> Option<Vec<u32>> {
    db.running = Running::default();
    // Only the final pages are checked against this limit, so no element of a series may exceed it.
    if db.value_bytes_max() < 4 * COMMAND_BYTES_MAX {
        return None;
    }
    db.running.series = Some(Series::default());
    let mut lengths = Vec::with_capacity(COMMANDS_MAX);
    for program in programs {
        let (reply, start) =
            (db.call(command_of(program)?, call_of(program)?.arguments).ok()?, out.len());
        let freed_pages = db.running.series.as_ref()?.collection.as_ref()?.freed_pages();
        reply.encode(db.protocol(), out);
        lengths.push(u32::try_from(out.len() - start).ok()?);
        if db.work() >= WORK_MAX || freed_pages > FREED_PAGES_MAX {
            break;
        }
    }
    let Series { collection, is_changed } = db.running.series.take()?;
    if is_changed {
        collection?.store(db).ok()?;
        (db.running.removes_first, db.running.has_added) = (Some(false), true);
    }
    db.buffer.keep_command();
    db.unless_guessed(Ok(lengths)).ok()
}

fn adds_to(program: Program<'_>, name: Option<&Bytes>) -> bool {
    key_of(program) == name && command_of(program).is_some()
}

/// The call of a program that is a plain command. Returns `None` for a command that is known to join no series,
/// which saves comparing its key.
#[inline]
fn call_of(program: Program<'_>) -> Option<Call<'_>> {
    let call = program.single_call()?;
    let may_join = commands::known(call).is_none_or(|it| it.has(Command::JOINS_SERIES))
        && !program.is_block
        && program.watched.is_empty()
        && program.resume_after.is_none()
        && call.reply.is_none();
    may_join.then_some(call)
}

#[inline]
fn key_of(program: Program<'_>) -> Option<&Bytes> {
    call_of(program)?.arguments.get(1)
}

fn command_of(program: Program<'_>) -> Option<&'static Command> {
    let call = call_of(program)?;
    let command = commands::of_call(call).ok().filter(|it| it.has(Command::JOINS_SERIES))?;
    let bytes = call.arguments.iter().map(|word| 1 + word.len()).sum::<usize>();
    (bytes <= COMMAND_BYTES_MAX).then_some(command)
}
