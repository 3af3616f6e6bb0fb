//! Errors inside a script: how functions raise them, what `pcall` sees, and what the client gets.

use mlua::{Lua, Value};

use super::{meter, values};

/// The name of every script in errors.
pub(super) const CHUNK_NAME: &str = "@user_script";

/// An error reply that is raised. Scripts see a table with the field `err`.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Raised(String);

/// Raises an error reply, whose text begins with its code.
pub(super) fn reply(text: impl Into<String>) -> mlua::Error {
    mlua::Error::external(Raised(text.into()))
}

/// Raises a message that begins with the current line, as Lua's own functions do.
pub(super) fn message(lua: &Lua, text: &str) -> mlua::Error {
    mlua::Error::RuntimeError(format!("user_script:{}: {text}", line(lua)))
}

/// Converts a caught error into the value that the script sees, or stops the script if the error is a limit.
pub(super) fn caught(lua: &Lua, error: Value) -> mlua::Result<Value> {
    const THROW_WORK: usize = 5_000;
    meter::spend(THROW_WORK)?;
    match &error {
        // `pcall` reveals nothing but these texts about Luau's own limits.
        Value::String(text) => match &*text.as_bytes() {
            b"not enough memory" => Err(meter::allocation_failed()),
            text if text.ends_with(b"stack overflow") => {
                Err(meter::exceeded("limit of nested calls"))
            }
            _ => Ok(error.clone()),
        },
        Value::Error(error) => match error.downcast_ref::<Raised>() {
            Some(Raised(text)) => values::tagged(lua, "err", text.as_str()),
            None => values::string(lua, describe(error).as_bytes()),
        },
        _ => Ok(error),
    }
}

/// Converts an error that ends the script into a table with the error reply. It runs before the stack is unwound.
pub(super) fn uncaught(lua: &Lua, error: Value) -> mlua::Result<Value> {
    let text = match caught(lua, error)? {
        Value::Table(table) => match table.raw_get::<Value>("err")?.as_string() {
            Some(text) => values::text_of(text)?,
            None => "ERR unknown error".into(),
        },
        Value::String(text) => format!("ERR {}", values::text_of(&text)?),
        other => format!("ERR {}", other.to_string()?),
    };
    values::tagged(lua, "err", format!("{text} script: on {CHUNK_NAME}:{}.", line(lua)))
}

/// The text of an error, without a traceback. A lack of memory also stops the script.
pub(super) fn describe(error: &mlua::Error) -> String {
    match error {
        mlua::Error::CallbackError { cause, .. } => describe(cause),
        mlua::Error::BadArgument { pos, cause, .. } => {
            format!("bad argument #{pos} ({})", describe(cause))
        }
        mlua::Error::MemoryError(_) | mlua::Error::StackError => {
            meter::allocation_failed().to_string()
        }
        mlua::Error::RuntimeError(text) => text.clone(),
        mlua::Error::SyntaxError { message, .. } => {
            format!("Error compiling script (new function): user_script:{message}")
        }
        other => other.to_string(),
    }
}

/// The line of the script that is running. Only a few frames of the libraries can lie above its frame.
fn line(lua: &Lua) -> usize {
    let line_at = |level: usize| {
        lua.inspect_stack(level, |frame| {
            frame.current_line().filter(|_| frame.source().source.as_deref() == Some(CHUNK_NAME))
        })?
    };
    (1..8).find_map(line_at).unwrap_or_default()
}
