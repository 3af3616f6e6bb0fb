//! The functions of the table `redis` that reach the database or the host.

use bytes::Bytes;
use mlua::{Lua, Value};

use super::values::VALUE_WORK;
use super::{failure, meter};
use crate::ScriptHost;
use crate::command::{self, Command};
use crate::db::Db;
use crate::error::{Error, Result};
use crate::long::paced;
use crate::number::format_float;
use crate::reply::{Protocol, Reply};

/// Libraries pass no more keys in one call, because Redis cannot unpack more values.
const PREFETCHED_KEYS_MAX: usize = 8000;

/// Runs a command. Its failure becomes an error reply, but a limit or an obstacle stops the script.
pub(super) fn call(db: &mut Db<'_>, arguments: &[Value], may_write: bool) -> mlua::Result<Reply> {
    meter::spend(2 * VALUE_WORK + VALUE_WORK * arguments.len())?;
    let result = meter::with_db(db, |db| {
        let words = words(db, arguments)?;
        let command = resolve(&words, may_write)?;
        // The request does not name the keys that a script computes, and a long program would wait for each key separately.
        if db.is_long() && command.keys_in(&words).nth(1).is_some() {
            paced(command.keys_in(&words).take(PREFETCHED_KEYS_MAX))
                .for_each(|name| _ = db.prefetch(name));
        }
        db.call(command, &words)
    });
    match result {
        Err(error @ (Error::Limit(_) | Error::Obstacle(_))) => Err(meter::stop(error)),
        result => Ok(result.unwrap_or_else(Reply::from)),
    }
}

pub(super) fn set_protocol(db: &mut Db<'_>, version: Option<i64>) -> mlua::Result<()> {
    db.running.script_protocol = Some(match version {
        Some(2) => Protocol::Resp2,
        Some(3) => Protocol::Resp3,
        _ => return Err(failure::reply("ERR RESP version must be 2 or 3.")),
    });
    Ok(())
}

pub(super) fn log(lua: &Lua, host: Option<ScriptHost>, arguments: &[Value]) -> mlua::Result<()> {
    const LINE_BYTES_MAX: usize = 1024;
    const LINE_WORK: usize = 20_000;
    meter::spend(LINE_WORK + VALUE_WORK * arguments.len())?;
    let [level, _, ..] = arguments else {
        return Err(failure::reply("ERR server.log() requires two arguments or more."));
    };
    let level = level.as_integer().and_then(|it| u8::try_from(it).ok()).filter(|it| *it <= 3);
    let level = level.ok_or_else(|| failure::reply("ERR Invalid log level."))?;
    let mut line: Vec<u8> = Vec::new();
    for argument in &arguments[1..] {
        if let Some(text) = lua.coerce_string(argument.clone())? {
            line.extend(text.as_bytes().iter().chain(b" ").take(LINE_BYTES_MAX - line.len()));
        }
    }
    if let Some(host) = host {
        (host.log)(level, String::from_utf8_lossy(&line).trim_end());
    }
    Ok(())
}

fn words(db: &mut Db<'_>, arguments: &[Value]) -> Result<Vec<Bytes>> {
    let mut bytes = 0;
    let word = |argument: &Value| {
        let word: Bytes = match argument {
            Value::String(text) => Bytes::copy_from_slice(&text.as_bytes()),
            Value::Integer(integer) => integer.to_string().into(),
            // Adding zero turns a negative zero into zero.
            Value::Number(number) => format_float(number + 0.0).into(),
            _ => return Err(Error::of("ERR Command arguments must be strings or integers")),
        };
        bytes += word.len();
        if bytes > db.program_bytes_max() {
            db.check_size(bytes)?;
        }
        db.spend(word.len() as u64 / 2).map(|()| word)
    };
    arguments.iter().map(word).collect()
}

fn resolve(words: &[Bytes], may_write: bool) -> Result<&'static Command> {
    let name =
        words.first().ok_or(Error::of("ERR Please specify at least one argument for this call"))?;
    Err(Error::of(match command::find(name) {
        None => "ERR Unknown command called from script",
        Some(command) if !command.accepts(words.len()) => {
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
