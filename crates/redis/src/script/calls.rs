//! The native functions of the table `redis`. `prelude.luau` adds the others.

use core::fmt::NumBuffer;

use bytes::Bytes;

use super::context::Context;
use super::failure::{self, Failure};
use super::hooks::native::Native;
use super::hooks::stack::{Stack, Value};
use super::values::{self, VALUE_WORK};
use super::{meter, numbers, replies, source};
use crate::command::{self, Command};
use crate::db::Db;
use crate::error::{Error, Result};
use crate::long::paced;
use crate::number::format_float;
use crate::reply::{Protocol, Reply, dispose_reply};

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("call", call::<true>),
    ("pcall", call::<false>),
    ("setresp", set_protocol),
    ("log", log),
    ("sha1hex", sha1hex),
];

/// Libraries pass no more keys in one call, because Redis cannot unpack more values.
const PREFETCHED_KEYS_MAX: usize = 8000;

/// Checks the arguments of `redis.register_function`, and returns whether they are those of the wanted function.
pub(super) fn register(
    stack: &mut Stack<'_>,
    context: &mut Context<'_, '_>,
) -> failure::Result<()> {
    let misplaced = || Failure::reply("ERR only the top level of a library can register functions");
    let is_wanted = context.registry.as_mut().ok_or_else(misplaced)?.add(stack)?;
    stack.push_boolean(is_wanted)
}

/// Ends the top level of a library, and returns whether the wanted function is to run.
pub(super) fn begin_function(
    stack: &mut Stack<'_>,
    context: &mut Context<'_, '_>,
) -> failure::Result<()> {
    let chosen = context.registry.take().and_then(|registry| {
        registry.is_complete = true;
        registry.chosen
    });
    let permitted = chosen.and_then(|flags| flags.permit(context.may_write).ok());
    context.may_write = permitted == Some(true);
    context.db.running.script_protocol = Some(Protocol::Resp2);
    stack.push_boolean(permitted.is_some())
}

/// Runs a command. Its failure is raised or returned as an error reply, but a limit or an obstacle stops the script.
fn call<const RAISES: bool>(
    stack: &mut Stack<'_>,
    Context { db, may_write, registry, .. }: &mut Context<'_, '_>,
) -> failure::Result<()> {
    if registry.is_some() {
        return Err(Failure::reply("ERR the top level of a library cannot call commands"));
    }
    meter::spend(2 * VALUE_WORK + VALUE_WORK * stack.argument_count())?;
    let reply = match meter::with_db(db, |db| run_command(db, stack, *may_write)) {
        Err(error @ (Error::Limit(_) | Error::Obstacle(_))) => return Err(meter::stop(error)),
        result => result.unwrap_or_else(Reply::from),
    };
    match reply {
        Reply::Error(text) if RAISES => Err(Failure::Reply(text)),
        reply => {
            let pushed = replies::push(stack, &reply, db.protocol());
            dispose_reply(reply);
            db.release_all();
            pushed
        }
    }
}

fn run_command(db: &mut Db<'_>, stack: &Stack<'_>, may_write: bool) -> Result<Reply> {
    let found =
        if let Value::String(name) = stack.argument(0) { command::find(name) } else { None };
    let words = words(db, stack, found)?;
    let command = check(found, words.len(), may_write)?;
    // The request does not name the keys that a script computes, and a long program would wait for each key separately.
    if db.is_long() && command.keys_in(&words).nth(1).is_some() {
        paced(command.keys_in(&words).take(PREFETCHED_KEYS_MAX))
            .for_each(|name| _ = db.prefetch(name));
    }
    if let Some(reads) = &mut db.script_reads
        && !command.has(Command::WRITES)
    {
        command.keys_in(&words).for_each(|name| reads.add(name));
    }
    db.call(command, &words)
}

/// Copies the arguments, because a command can keep its words longer than Luau keeps the strings.
fn words(db: &mut Db<'_>, stack: &Stack<'_>, command: Option<&Command>) -> Result<Vec<Bytes>> {
    let (mut words, mut bytes) = (Vec::with_capacity(stack.argument_count()), 0);
    let (bytes_max, digits) = (db.program_bytes_max(), &mut NumBuffer::new());
    for index in 0..stack.argument_count() {
        let word = match command.filter(|_| index == 0) {
            Some(command) => Bytes::from_static(command.name.as_bytes()),
            None => match stack.argument(index) {
                Value::String(text) => Bytes::copy_from_slice(text),
                Value::Integer(integer) => {
                    Bytes::copy_from_slice(integer.format_into(digits).as_bytes())
                }
                // Adding zero turns a negative zero into zero.
                Value::Number(number) => format_float(number + 0.0, digits).into_owned().into(),
                _ => return Err(Error::of("ERR Command arguments must be strings or integers")),
            },
        };
        bytes += word.len();
        if bytes > bytes_max {
            db.check_size(bytes)?;
        }
        db.spend(word.len() as u64 / 2)?;
        words.push(word);
    }
    Ok(words)
}

fn check(command: Option<&Command>, words: usize, may_write: bool) -> Result<&Command> {
    Err(Error::of(match command {
        None if words == 0 => "ERR Please specify at least one argument for this call",
        None => "ERR Unknown command called from script",
        Some(command) if !command.accepts(words) => {
            "ERR Wrong number of args calling command from script"
        }
        Some(command) if command.has(Command::NOT_IN_SCRIPTS) => {
            "ERR This Redis command is not allowed from script"
        }
        Some(command) if command.has(Command::WRITES) && !may_write => {
            "ERR Write commands are not allowed from read-only scripts."
        }
        Some(command) => return Ok(command),
    }))
}

fn set_protocol(stack: &mut Stack<'_>, context: &mut Context<'_, '_>) -> failure::Result<()> {
    let version = match stack.argument(0) {
        Value::Nil => 0,
        _ => numbers::whole(values::number_argument(stack, 0, "i64")? + 0.0)
            .ok_or_else(|| values::bad_argument(stack, 0, "i64", "out of range"))?,
    };
    context.db.running.script_protocol = Some(match version {
        2 => Protocol::Resp2,
        3 => Protocol::Resp3,
        _ => return Err(Failure::reply("ERR RESP version must be 2 or 3.")),
    });
    Ok(())
}

fn log(stack: &mut Stack<'_>, context: &mut Context<'_, '_>) -> failure::Result<()> {
    const LINE_BYTES_MAX: usize = 1024;
    const LINE_WORK: usize = 20_000;
    let count = stack.argument_count();
    meter::spend(LINE_WORK + VALUE_WORK * count)?;
    if count < 2 {
        return Err(Failure::reply("ERR server.log() requires two arguments or more."));
    }
    let level = stack.argument(0).as_usize().and_then(|it| u8::try_from(it).ok());
    let level = level.filter(|it| *it <= 3).ok_or(Failure::reply("ERR Invalid log level."))?;
    let mut line: Vec<u8> = Vec::new();
    for text in (1..count).filter_map(|index| stack.argument(index).to_bytes()) {
        line.extend(text.iter().chain(b" ").take(LINE_BYTES_MAX - line.len()));
    }
    // The top level of a library runs again for each call, but logs only when it is loaded.
    let is_repeated = context.registry.as_ref().is_some_and(|it| it.wanted.is_some());
    if let Some(host) = context.db.leader.script_host.filter(|_| !is_repeated) {
        (host.log)(level, String::from_utf8_lossy(&line).trim_end());
    }
    Ok(())
}

fn sha1hex(stack: &mut Stack<'_>, _: &mut Context<'_, '_>) -> failure::Result<()> {
    if matches!(stack.argument(0), Value::Nil) {
        return Err(Failure::reply("ERR wrong number of arguments"));
    }
    let bytes = values::string_argument(stack, 0)?;
    meter::spend(source::DIGEST_WORK * bytes.len())?;
    values::push_string(stack, &source::digest(&bytes))
}
