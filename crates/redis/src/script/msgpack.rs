//! The library `cmsgpack`.

use bytes::Buf;
use mlua::{ExternalResult, Lua, LuaString, Table, Value, Variadic};
use rmp::{Marker, encode};

use super::numbers::Integer;
use super::values::{self, VALUE_WORK};
use super::{failure, meter};

/// As in Redis, deeper tables are packed as nil, so a table may contain itself.
const PACK_DEPTH_MAX: usize = 16;
const UNPACK_DEPTH_MAX: usize = 1000;
/// Luau's stacks end at a million values, and mlua reports that end as a lack of memory.
const RESULTS_MAX: usize = 600_000;

pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    let pack_all = |lua: &Lua, all: Variadic<Value>| {
        if all.is_empty() {
            return Err(failure::message(lua, "MessagePack pack needs input."));
        }
        let mut out = Vec::new();
        all.iter().try_for_each(|value| pack(value, 0, &mut out))?;
        values::string(lua, &out)
    };
    let unpack_all =
        |lua: &Lua, data: LuaString| Unpacker { lua, rest: &data.as_bytes() }.several(usize::MAX);
    let unpack_one = |lua: &Lua, (data, offset)| unpack_limit(lua, (data, 1.0, offset));
    lua.create_table_from([
        ("pack", lua.create_function(pack_all)?),
        ("unpack", lua.create_function(unpack_all)?),
        ("unpack_one", lua.create_function(unpack_one)?),
        ("unpack_limit", lua.create_function(unpack_limit)?),
    ])
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "the memory limit bounds lengths, and floats are compared"
)]
fn pack(value: &Value, depth: usize, out: &mut Vec<u8>) -> mlua::Result<()> {
    meter::check_buffer(out.len())?;
    meter::spend(VALUE_WORK)?;
    match value {
        Value::Boolean(value) => encode::write_bool(out, *value).into_lua_err(),
        Value::Integer(integer) => encode::write_sint(out, *integer).map(drop).into_lua_err(),
        Value::Number(number) if f64::from(*number as f32) == *number => {
            encode::write_f32(out, *number as f32).into_lua_err()
        }
        Value::Number(number) => encode::write_f64(out, *number).into_lua_err(),
        Value::String(text) => {
            let bytes = text.as_bytes();
            meter::check_buffer(out.len() + bytes.len())?;
            encode::write_str_len(out, bytes.len() as u32).into_lua_err()?;
            meter::spend(bytes.len()).map(|()| out.extend_from_slice(&bytes))
        }
        Value::Table(table) if depth < PACK_DEPTH_MAX => {
            let (count, highest) = values::shape(table)?;
            if highest == Some(count) {
                encode::write_array_len(out, count as u32).into_lua_err()?;
                return table.sequence_values().try_for_each(|each| pack(&each?, depth + 1, out));
            }
            encode::write_map_len(out, count as u32).into_lua_err()?;
            table.for_each(|key, value| {
                [key, value].iter().try_for_each(|it| pack(it, depth + 1, out))
            })
        }
        _ => encode::write_nil(out).into_lua_err(),
    }
}

/// Returns the offset of the next value, or -1 at the end, and then up to `limit` values. As in Redis, a call without a limit and an
/// offset returns only the values, all of them.
fn unpack_limit(
    lua: &Lua,
    (data, limit, offset): (LuaString, f64, Option<f64>),
) -> mlua::Result<Variadic<Value>> {
    let [Ok(limit), Ok(offset)] =
        [limit, offset.unwrap_or_default()].map(|it| usize::try_from(Integer::Position.of(it)))
    else {
        return Err(failure::message(
            lua,
            "Invalid request to unpack with a negative offset or limit.",
        ));
    };
    let data = data.as_bytes();
    let rest = data.get(offset..);
    let rest =
        rest.ok_or_else(|| failure::message(lua, "Start offset greater than input length."))?;
    let mut unpacker = Unpacker { lua, rest };
    if (limit, offset) == (0, 0) {
        return unpacker.several(usize::MAX);
    }
    let (mut all, left) = (unpacker.several(limit)?, unpacker.rest.len());
    all.insert(0, Value::Number(if left == 0 { -1.0 } else { (data.len() - left) as f64 }));
    Ok(all)
}

struct Unpacker<'a> {
    lua: &'a Lua,
    rest: &'a [u8],
}

impl<'a> Unpacker<'a> {
    fn several(&mut self, limit: usize) -> mlua::Result<Variadic<Value>> {
        let mut all = Variadic::new();
        while all.len() < limit && !self.rest.is_empty() {
            if all.len() == RESULTS_MAX {
                return Err(meter::exceeded(&format!(
                    "limit of {RESULTS_MAX} results of one cmsgpack.unpack (cmsgpack.unpack_limit reads them in parts)"
                )));
            }
            meter::check_buffer(2 * all.len() * size_of::<Value>())?;
            all.push(self.value(0)?);
        }
        Ok(all)
    }

    fn value(&mut self, depth: usize) -> mlua::Result<Value> {
        meter::spend(VALUE_WORK)?;
        if depth > UNPACK_DEPTH_MAX {
            return Err(failure::message(self.lua, "Too many nested data structures in input."));
        }
        let marker = Marker::from_u8(self.take(1)?[0]);
        let len: usize = match marker {
            Marker::FixStr(len) | Marker::FixArray(len) | Marker::FixMap(len) => len.into(),
            Marker::Str8 | Marker::Bin8 => self.take(1)?[0].into(),
            Marker::Str16 | Marker::Bin16 | Marker::Array16 | Marker::Map16 => {
                self.take(2)?.get_u16().into()
            }
            Marker::Str32 | Marker::Bin32 | Marker::Array32 | Marker::Map32 => {
                self.take(4)?.get_u32() as usize
            }
            _ => return self.scalar(marker),
        };
        if len > self.rest.len() {
            return Err(self.truncated());
        }
        match marker {
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
                values::list(self.lua, (0..len).map(|_| self.value(depth + 1)))
            }
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => values::map(
                self.lua,
                (0..len).map(|_| Ok((self.value(depth + 1)?, self.value(depth + 1)?))),
            ),
            _ => values::string(self.lua, self.take(len)?),
        }
    }

    fn scalar(&mut self, marker: Marker) -> mlua::Result<Value> {
        // The lowest two bits of an integer's marker give its size.
        let size = 1 << (marker.to_u8() & 3);
        Ok(Value::Number(match marker {
            Marker::Null => return Ok(Value::Nil),
            Marker::True | Marker::False => return Ok(Value::Boolean(marker == Marker::True)),
            Marker::FixPos(number) => number.into(),
            Marker::FixNeg(number) => number.into(),
            Marker::U8 | Marker::U16 | Marker::U32 | Marker::U64 => {
                self.take(size)?.get_uint(size) as f64
            }
            Marker::I8 | Marker::I16 | Marker::I32 | Marker::I64 => {
                self.take(size)?.get_int(size) as f64
            }
            Marker::F32 => self.take(4)?.get_f32().into(),
            Marker::F64 => self.take(8)?.get_f64(),
            _ => return Err(failure::message(self.lua, "Bad data format in input.")),
        }))
    }

    fn take(&mut self, len: usize) -> mlua::Result<&'a [u8]> {
        self.rest.split_off(..len).ok_or_else(|| self.truncated())
    }

    fn truncated(&self) -> mlua::Error {
        failure::message(self.lua, "Missing bytes in input.")
    }
}
