//! The functions of the table `redis` that reach the database.

use core::fmt::NumBuffer;

use bytes::Bytes;
use mlua::Value;

use super::values::VALUE_WORK;
use super::{failure, meter};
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

fn words(db: &mut Db<'_>, arguments: &[Value]) -> Result<Vec<Bytes>> {
    let mut bytes = 0;
    let word = |argument: &Value| {
        let word: Bytes = match argument {
            Value::String(text) => Bytes::copy_from_slice(&text.as_bytes()),
            Value::Integer(integer) => integer.to_string().into(),
            // Adding zero turns a negative zero into zero.
            Value::Number(number) => {
                format_float(number + 0.0, &mut NumBuffer::new()).into_owned().into()
            }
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
