//! Conversions between replies and the values of Lua, by the rules of Redis.

use core::fmt::NumBuffer;

use bytes::Bytes;
use mlua::{IntoLua, Lua, LuaString, Table, Value};

use super::meter;
use crate::long::Large;
use crate::number::format_float;
use crate::reply::{Protocol, Reply};

/// The estimated time to convert one value, in nanoseconds.
pub(super) const VALUE_WORK: usize = 150;
const REPLY_DEPTH_MAX: usize = 200;

pub(super) fn string(lua: &Lua, bytes: &[u8]) -> mlua::Result<Value> {
    // Luau allocates nothing if it still has an equal string.
    meter::add_object(bytes.len());
    meter::spend(VALUE_WORK)?;
    meter::follow_memory(lua)?;
    lua.create_string(bytes).map(Value::String)
}

/// A table with one field.
pub(super) fn tagged(lua: &Lua, field: &str, value: impl IntoLua) -> mlua::Result<Value> {
    meter::follow_memory(lua)?;
    lua.create_table_from([(field, value)]).map(Value::Table)
}

/// The text of a status or an error.
pub(super) fn text_of(string: &LuaString) -> mlua::Result<String> {
    meter::spend(20 * string.as_bytes().len()).map(|()| string.to_string_lossy())
}

pub(super) fn list(
    lua: &Lua,
    elements: impl Iterator<Item = mlua::Result<Value>>,
) -> mlua::Result<Value> {
    meter::follow_memory(lua)?;
    let table = lua.create_table_with_capacity(elements.size_hint().0, 0)?;
    for (index, element) in elements.enumerate() {
        table.raw_seti(index + 1, element?)?;
    }
    Ok(Value::Table(table))
}

pub(super) fn map(
    lua: &Lua,
    mut pairs: impl Iterator<Item = mlua::Result<(Value, Value)>>,
) -> mlua::Result<Value> {
    meter::follow_memory(lua)?;
    let table = lua.create_table()?;
    pairs.try_for_each(|pair| pair.and_then(|(key, value)| table.raw_set(key, value)))?;
    Ok(Value::Table(table))
}

/// Lua has only floating-point numbers, but mlua presents the whole ones as integers.
pub(super) fn number(value: &Value) -> Option<f64> {
    value.as_number().or_else(|| value.as_integer().map(|integer| integer as f64))
}

/// The number of a table's keys, and the highest key if all keys are positive integers.
pub(super) fn shape(table: &Table) -> mlua::Result<(usize, Option<usize>)> {
    let (mut count, mut highest) = (0, Some(0));
    table.for_each(|key: Value, _: bool| {
        let index = key.as_usize().filter(|index| *index > 0);
        (count, highest) = (count + 1, highest.zip(index).map(|(old, new)| new.max(old)));
        meter::spend(VALUE_WORK / 2)
    })?;
    Ok((count, highest))
}

/// The value that a script gets for the reply of a command.
pub(super) fn from_reply(lua: &Lua, reply: &Reply, protocol: Protocol) -> mlua::Result<Value> {
    meter::spend(VALUE_WORK / 2)?;
    let is_resp3 = protocol == Protocol::Resp3;
    let convert = |reply: &Reply| from_reply(lua, reply, protocol);
    match reply {
        Reply::Status(text) => tagged(lua, "ok", &**text),
        Reply::Error(text) => tagged(lua, "err", &**text),
        Reply::Integer(integer) => Ok(Value::Number(*integer as f64)),
        Reply::Null | Reply::NullArray if is_resp3 => Ok(Value::Nil),
        Reply::Null | Reply::NullArray => Ok(Value::Boolean(false)),
        Reply::Double(number) if is_resp3 => tagged(lua, "double", *number),
        Reply::Double(number) => {
            string(lua, format_float(*number, &mut NumBuffer::new()).as_bytes())
        }
        Reply::Boolean(value) if is_resp3 => Ok(Value::Boolean(*value)),
        Reply::Boolean(value) => Ok(Value::Integer((*value).into())),
        Reply::Bulk(bytes) | Reply::Verbatim(bytes) | Reply::BigNumber(bytes) => string(lua, bytes),
        Reply::Map(all) if is_resp3 => {
            let pairs = all.iter().map(|(key, value)| Ok((convert(key)?, convert(value)?)));
            tagged(lua, "map", map(lua, pairs)?)
        }
        Reply::Set(all) if is_resp3 => {
            let pairs = all.iter().map(|member| Ok((convert(member)?, Value::Boolean(true))));
            tagged(lua, "set", map(lua, pairs)?)
        }
        Reply::Pairs(all) if is_resp3 => {
            list(lua, all.iter().map(|pair| list(lua, [&pair.0, &pair.1].into_iter().map(convert))))
        }
        Reply::Map(all) | Reply::Pairs(all) => {
            list(lua, all.iter().flat_map(|(first, second)| [first, second]).map(convert))
        }
        Reply::Array(all) | Reply::Set(all) | Reply::Push(all) | Reply::Several(all) => {
            list(lua, all.iter().map(convert))
        }
    }
}

/// The reply for the result of a script. Metatables are ignored, so no Lua code runs.
pub(super) fn to_reply(value: &Value, protocol: Protocol) -> mlua::Result<Reply> {
    Replier { protocol, bytes: 0 }.convert(value, 0)
}

struct Replier {
    protocol: Protocol,
    /// The size of the reply so far. A small table can contain the same string or table many times.
    bytes: usize,
}

impl Replier {
    fn convert(&mut self, value: &Value, depth: usize) -> mlua::Result<Reply> {
        self.grow(size_of::<Reply>())?;
        Ok(match value {
            Value::Boolean(value) if self.protocol == Protocol::Resp3 => Reply::Boolean(*value),
            Value::Boolean(true) => Reply::Integer(1),
            Value::Integer(integer) => Reply::Integer(*integer),
            #[expect(clippy::cast_possible_truncation, reason = "Redis drops the fraction")]
            Value::Number(number) => Reply::Integer(*number as i64),
            Value::String(text) => Reply::Bulk(self.copy(&text.as_bytes())?),
            Value::Table(_) if depth == REPLY_DEPTH_MAX => {
                let limit = format!("limit of {REPLY_DEPTH_MAX} nested tables in its reply");
                return Err(meter::exceeded(&limit));
            }
            Value::Table(table) => self.convert_table(table, depth + 1)?,
            _ => Reply::Null,
        })
    }

    fn convert_table(&mut self, table: &Table, depth: usize) -> mlua::Result<Reply> {
        meter::spend(5 * VALUE_WORK)?;
        let field = |name: &str| table.raw_get::<Value>(name);
        if let Value::String(text) = field("err")? {
            return Ok(Reply::error(text_of(&text)?));
        }
        if let Value::String(text) = field("ok")? {
            return Ok(Reply::Status(text_of(&text)?.into()));
        }
        if let Some(number) = number(&field("double")?) {
            return Ok(Reply::Double(number));
        }
        if let Value::String(digits) = field("big_number")? {
            return Ok(Reply::BigNumber(text_of(&digits)?.replace(['\r', '\n'], " ").into()));
        }
        if let Value::Table(verbatim) = field("verbatim_string")?
            && let Value::String(text) = verbatim.raw_get("string")?
        {
            return self.copy(&text.as_bytes()).map(Reply::Verbatim);
        }
        let mut convert = |value: Value| self.convert(&value, depth);
        if let Value::Table(map) = field("map")? {
            let pairs =
                map.pairs().map(|pair| pair.and_then(|it| Ok((convert(it.0)?, convert(it.1)?))));
            return pairs.collect::<mlua::Result<_>>().map(Large::into_inner).map(Reply::Map);
        }
        if let Value::Table(set) = field("set")? {
            let members = set.pairs::<Value, bool>().map(|pair| convert(pair?.0));
            return members.collect::<mlua::Result<_>>().map(Large::into_inner).map(Reply::Set);
        }
        let elements = table.sequence_values().map(|element| convert(element?));
        elements.collect::<mlua::Result<_>>().map(Large::into_inner).map(Reply::Array)
    }

    fn copy(&mut self, bytes: &[u8]) -> mlua::Result<Bytes> {
        self.grow(bytes.len()).map(|()| Bytes::copy_from_slice(bytes))
    }

    fn grow(&mut self, bytes: usize) -> mlua::Result<()> {
        self.bytes += bytes;
        meter::check_buffer(self.bytes)?;
        meter::spend(VALUE_WORK + bytes)
    }
}
