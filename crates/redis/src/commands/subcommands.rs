//! Commands whose first argument chooses what they do.

use bytes::Bytes;

use crate::command::{Command, Function, Subcommand};
use crate::db::Db;
use crate::error::{Error, Result, shown};
use crate::reply::Reply;

/// Runs a subcommand, or `HELP`.
pub(super) fn dispatch(
    db: &mut Db<'_>,
    command: &str,
    all: &[Subcommand],
    arguments: &[Bytes],
) -> Result<Reply> {
    if let Some(run) = choose(command, all, arguments)? {
        return run(db, arguments);
    }
    let lines = all.iter().map(|(syntax, ..)| Reply::Status(format!("{command} {syntax}").into()));
    Ok(Reply::Array(lines.collect()))
}

/// The function of the subcommand that the arguments name. `None`: the subcommand is `HELP`.
pub(super) fn choose(
    command: &str,
    all: &[Subcommand],
    arguments: &[Bytes],
) -> Result<Option<Function>> {
    let name = shown(&arguments[0]);
    let is_named =
        |syntax: &str| syntax.split(' ').next().is_some_and(|it| it.eq_ignore_ascii_case(&name));
    match all.iter().find(|(syntax, ..)| is_named(syntax)) {
        Some(&(syntax, arity, run))
            if Command::read(syntax, arity, run).accepts(1 + arguments.len()) =>
        {
            Ok(Some(run))
        }
        None if !is_named("HELP") => {
            let command = command.to_uppercase();
            Err(format!("ERR unknown subcommand '{name}'. Try {command} HELP.").into())
        }
        None if arguments.len() == 1 => Ok(None),
        _ => Err(Error::arity(&format!("{command}|{name}").to_lowercase())),
    }
}

/// The error for a subcommand's wrong options.
pub(super) fn misused(command: &str, subcommand: &[u8]) -> Error {
    let name = shown(subcommand);
    format!("ERR unknown subcommand or wrong number of arguments for '{name}'. Try {command} HELP.")
        .into()
}
