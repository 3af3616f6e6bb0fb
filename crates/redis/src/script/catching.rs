//! Errors inside a script: what `pcall` sees, and what the client gets.

use super::context::Context;
use super::failure::{CHUNK_NAME, Result};
use super::hooks::stack::{Stack, Value};
use super::{meter, values};

/// Returns a caught error unchanged, or stops the script if the error is a limit.
pub(super) fn caught(stack: &mut Stack<'_>, _: &mut Context<'_, '_>) -> Result<()> {
    check(stack.argument(0))?;
    stack.push_argument(0)
}

/// Converts an error that ends the script into a table with the error reply. It runs before the stack is unwound.
pub(super) fn uncaught(stack: &mut Stack<'_>, _: &mut Context<'_, '_>) -> Result<()> {
    let error = stack.argument(0);
    check(error)?;
    let text = match error {
        Value::Table(table) => match stack.field(table, c"err")? {
            Value::String(text) => values::text_of(text)?,
            _ => "ERR unknown error".into(),
        },
        Value::String(text) => format!("ERR {}", values::text_of(text)?),
        Value::Nil => "ERR nil".into(),
        Value::Null => "ERR null".into(),
        Value::Boolean(value) => format!("ERR {value}"),
        Value::Integer(integer) => format!("ERR {integer}"),
        Value::Number(number) => format!("ERR {number}"),
        Value::Other(name, address) => format!("ERR {name}: {address:#x}"),
    };
    values::push_error(stack, &format!("{text} script: on {CHUNK_NAME}:{}.", stack.line()))
}

/// Counts the work of an error, and stops the script if the error is one of Luau's own limits. `pcall` reveals only their texts.
fn check(error: Value<'_>) -> Result<()> {
    const THROW_WORK: usize = 5_000;
    meter::spend(THROW_WORK)?;
    match error {
        Value::String(b"not enough memory") => Err(meter::allocation_failed()),
        Value::String(text) if text.ends_with(b"stack overflow") => {
            Err(meter::exceeded("limit of nested calls"))
        }
        _ => Ok(()),
    }
}
