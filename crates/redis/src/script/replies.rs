//! Conversions between replies and the values of Lua, by the rules of Redis.

use core::fmt::NumBuffer;

use bytes::Bytes;

use super::failure::Result;
use super::hooks::stack::{Stack, Table, Value};
use super::meter;
use super::values::{
    VALUE_WORK, push_error, push_list, push_map, push_string, push_tagged, text_of,
};
use crate::long::Large;
use crate::number::format_float;
use crate::reply::{Protocol, Reply};

const REPLY_DEPTH_MAX: usize = 200;

/// Pushes the value that a script gets for the reply of a command.
pub(super) fn push(stack: &mut Stack<'_>, reply: &Reply, protocol: Protocol) -> Result<()> {
    meter::spend(VALUE_WORK / 2)?;
    let is_resp3 = protocol == Protocol::Resp3;
    let convert = |stack: &mut Stack<'_>, reply: &Reply| push(stack, reply, protocol);
    match reply {
        Reply::Status(text) => push_tagged(stack, "ok", |stack| stack.push_string(text.as_bytes())),
        Reply::Error(text) => push_error(stack, text),
        Reply::Integer(integer) => stack.push_number(*integer as f64),
        Reply::Null | Reply::NullArray if is_resp3 => stack.push_nil(),
        Reply::Null | Reply::NullArray => stack.push_boolean(false),
        Reply::Double(number) if is_resp3 => {
            push_tagged(stack, "double", |stack| stack.push_number(*number))
        }
        Reply::Double(number) => {
            push_string(stack, format_float(*number, &mut NumBuffer::new()).as_bytes())
        }
        Reply::Boolean(value) if is_resp3 => stack.push_boolean(*value),
        Reply::Boolean(value) => stack.push_number(u8::from(*value).into()),
        Reply::Bulk(bytes)
        | Reply::Verbatim(bytes)
        | Reply::BigNumber(bytes)
        | Reply::Encoded(bytes) => push_string(stack, bytes),
        Reply::Map(all) if is_resp3 => push_tagged(stack, "map", |stack| {
            push_map(stack, all, |stack, (key, value)| {
                convert(stack, key)?;
                convert(stack, value)
            })
        }),
        Reply::Set(all) if is_resp3 => push_tagged(stack, "set", |stack| {
            push_map(stack, all, |stack, member| {
                convert(stack, member)?;
                stack.push_boolean(true)
            })
        }),
        Reply::Pairs(all) if is_resp3 => {
            push_list(stack, all, |stack, pair| push_list(stack, [&pair.0, &pair.1], convert))
        }
        Reply::Map(all) | Reply::Pairs(all) => {
            push_list(stack, all.iter().flat_map(|(first, second)| [first, second]), convert)
        }
        Reply::Array(all) | Reply::Set(all) | Reply::Push(all) | Reply::Several(all) => {
            push_list(stack, all, convert)
        }
    }
}

/// The reply for the result of a script.
pub(super) fn of(stack: &mut Stack<'_>, result: Value<'_>, protocol: Protocol) -> Result<Reply> {
    Replier { protocol, bytes: 0 }.convert(stack, result, 0)
}

struct Replier {
    protocol: Protocol,
    /// The size of the reply so far. A small table can contain the same string or table many times.
    bytes: usize,
}

impl Replier {
    fn convert(&mut self, stack: &mut Stack<'_>, value: Value<'_>, depth: usize) -> Result<Reply> {
        self.grow(size_of::<Reply>())?;
        Ok(match value {
            Value::Boolean(value) if self.protocol == Protocol::Resp3 => Reply::Boolean(value),
            Value::Boolean(true) => Reply::Integer(1),
            Value::Integer(integer) => Reply::Integer(integer),
            #[expect(clippy::cast_possible_truncation, reason = "Redis drops the fraction")]
            Value::Number(number) => Reply::Integer(number as i64),
            Value::String(text) => Reply::Bulk(self.copy(text)?),
            Value::Table(_) if depth == REPLY_DEPTH_MAX => {
                let limit = format!("limit of {REPLY_DEPTH_MAX} nested tables in its reply");
                return Err(meter::exceeded(&limit));
            }
            Value::Table(table) => self.table(stack, table, depth + 1)?,
            _ => Reply::Null,
        })
    }

    fn table(&mut self, stack: &mut Stack<'_>, table: Table<'_>, depth: usize) -> Result<Reply> {
        meter::spend(5 * VALUE_WORK)?;
        if let Value::String(text) = stack.field(table, c"err")? {
            return Ok(Reply::error(text_of(text)?));
        }
        if let Value::String(text) = stack.field(table, c"ok")? {
            return Ok(Reply::Status(text_of(text)?.into()));
        }
        if let Some(number) = stack.field(table, c"double")?.as_number() {
            return Ok(Reply::Double(number));
        }
        if let Value::String(digits) = stack.field(table, c"big_number")? {
            return Ok(Reply::BigNumber(text_of(digits)?.replace(['\r', '\n'], " ").into()));
        }
        if let Value::Table(verbatim) = stack.field(table, c"verbatim_string")?
            && let Value::String(text) = stack.field(verbatim, c"string")?
        {
            return self.copy(text).map(Reply::Verbatim);
        }
        if let Value::Table(map) = stack.field(table, c"map")? {
            let mut pairs = Large(Vec::new());
            stack.for_each(map, |stack, key, value| {
                let key = self.convert(stack, key, depth)?;
                self.convert(stack, value, depth).map(|value| pairs.push((key, value)))
            })?;
            return Ok(Reply::Map(pairs.into_inner()));
        }
        let mut all = Large(Vec::new());
        if let Value::Table(set) = stack.field(table, c"set")? {
            stack.for_each(set, |stack, member, _| {
                self.convert(stack, member, depth).map(|member| all.push(member))
            })?;
            return Ok(Reply::Set(all.into_inner()));
        }
        let mut convert = |stack: &mut Stack<'_>, element: Value<'_>| match element {
            Value::Nil => Ok(None),
            _ => self.convert(stack, element, depth).map(Some),
        };
        while let Some(element) = stack.with_element(table, all.len() + 1, &mut convert)? {
            all.push(element);
        }
        Ok(Reply::Array(all.into_inner()))
    }

    fn copy(&mut self, bytes: &[u8]) -> Result<Bytes> {
        self.grow(bytes.len()).map(|()| Bytes::copy_from_slice(bytes))
    }

    fn grow(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        meter::check_buffer(self.bytes)?;
        meter::spend(VALUE_WORK + bytes)
    }
}
