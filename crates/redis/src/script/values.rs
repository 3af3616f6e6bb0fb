//! What the libraries share to read and create values of Lua, and to count that work.

use std::borrow::Cow;

use super::failure::{Failure, Result};
use super::hooks::stack::{Stack, Table, Value};
use super::{meter, numbers};

/// The estimated time to convert one value, in nanoseconds.
pub(super) const VALUE_WORK: usize = 150;
/// The reason in the error for an argument that should be a number.
pub(super) const NO_NUMBER: &str = "expected number or string coercible to number";

impl<'a> Value<'a> {
    pub(super) fn as_number(self) -> Option<f64> {
        match self {
            Self::Integer(integer) => Some(integer as f64),
            Self::Number(number) => Some(number),
            _ => None,
        }
    }

    pub(super) fn as_usize(self) -> Option<usize> {
        if let Self::Integer(integer) = self { integer.try_into().ok() } else { None }
    }

    pub(super) fn as_boolean(self) -> Option<bool> {
        if let Self::Boolean(value) = self { Some(value) } else { None }
    }

    /// A string, or the text of a number.
    pub(super) fn to_bytes(self) -> Option<Cow<'a, [u8]>> {
        match self {
            Self::String(bytes) => Some(bytes.into()),
            _ => self.as_number().map(|number| numbers::text(number).into_bytes().into()),
        }
    }

    /// The name of the type in errors.
    pub(super) fn type_name(self) -> &'static str {
        match self {
            Self::Nil => "nil",
            Self::Null => "lightuserdata",
            Self::Boolean(_) => "boolean",
            Self::Integer(_) => "integer",
            Self::Number(_) => "number",
            Self::String(_) => "string",
            Self::Table(_) => "table",
            Self::Other(name, _) => name,
        }
    }
}

/// An argument that has to be a string or a number. Indexes are counted from 0.
pub(super) fn string_argument<'a>(stack: &Stack<'a>, index: usize) -> Result<Cow<'a, [u8]>> {
    let bytes = stack.argument(index).to_bytes();
    bytes.ok_or_else(|| bad_argument(stack, index, "string", "expected string or number"))
}

/// An argument that has to be a number or the text of a number. `wanted` is the name of its type in the error.
pub(super) fn number_argument(stack: &Stack<'_>, index: usize, wanted: &str) -> Result<f64> {
    stack.argument_as_number(index).ok_or_else(|| bad_argument(stack, index, wanted, NO_NUMBER))
}

pub(super) fn bad_argument(stack: &Stack<'_>, index: usize, wanted: &str, reason: &str) -> Failure {
    let mismatch = mismatch(stack.argument(index), wanted, reason);
    Failure::Text(format!("bad argument #{} ({mismatch})", index + 1))
}

/// Says why a value cannot be converted to the wanted type.
pub(super) fn mismatch(value: Value<'_>, wanted: &str, reason: &str) -> String {
    format!("error converting Lua {} to {wanted} ({reason})", value.type_name())
}

/// The text of a status or an error.
pub(super) fn text_of(bytes: &[u8]) -> Result<String> {
    meter::spend(20 * bytes.len()).map(|()| String::from_utf8_lossy(bytes).into())
}

/// The number of a table's keys, and the highest key if all keys are positive integers.
pub(super) fn shape(stack: &mut Stack<'_>, table: Table<'_>) -> Result<(usize, Option<usize>)> {
    let (mut count, mut highest) = (0, Some(0));
    stack.for_each(table, |_, key, _| {
        let index = key.as_usize().filter(|index| *index > 0);
        (count, highest) = (count + 1, highest.zip(index).map(|(old, new)| new.max(old)));
        meter::spend(VALUE_WORK / 2)
    })?;
    Ok((count, highest))
}

pub(super) fn push_string(stack: &mut Stack<'_>, bytes: &[u8]) -> Result<()> {
    // Luau allocates nothing if it still has an equal string.
    meter::add_object(bytes.len());
    meter::spend(VALUE_WORK)?;
    stack.push_string(bytes)
}

/// Pushes a table with one field, whose value `push` pushes.
pub(super) fn push_tagged(
    stack: &mut Stack<'_>,
    field: &str,
    push: impl FnOnce(&mut Stack<'_>) -> Result<()>,
) -> Result<()> {
    stack.push_table(0, 1)?;
    stack.push_string(field.as_bytes())?;
    push(stack)?;
    stack.set_entry()
}

/// Pushes the table that stands for an error reply.
pub(super) fn push_error(stack: &mut Stack<'_>, text: &str) -> Result<()> {
    push_tagged(stack, "err", |stack| stack.push_string(text.as_bytes()))
}

/// Pushes an array. `push` pushes one element for each item.
pub(super) fn push_list<I: IntoIterator>(
    stack: &mut Stack<'_>,
    items: I,
    mut push: impl FnMut(&mut Stack<'_>, I::Item) -> Result<()>,
) -> Result<()> {
    let items = items.into_iter();
    stack.push_table(items.size_hint().0, 0)?;
    items.enumerate().try_for_each(|(index, item)| {
        push(stack, item)?;
        stack.set_element(index + 1)
    })
}

/// Pushes a table. `push` pushes a key and a value for each item.
pub(super) fn push_map<I: IntoIterator>(
    stack: &mut Stack<'_>,
    items: I,
    mut push: impl FnMut(&mut Stack<'_>, I::Item) -> Result<()>,
) -> Result<()> {
    stack.push_table(0, 0)?;
    items.into_iter().try_for_each(|item| {
        push(stack, item)?;
        stack.set_entry()
    })
}
