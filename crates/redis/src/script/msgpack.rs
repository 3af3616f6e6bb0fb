//! The library `cmsgpack`.

use std::borrow::Cow;

use bytes::Buf;
use rmp::Marker;
use rmp::encode::{self, ByteBuf};

use super::context::Context;
use super::failure::{Failure, Result};
use super::hooks::native::Native;
use super::hooks::stack::{Stack, Value};
use super::meter;
use super::numbers::Integer;
use super::values::{self, VALUE_WORK};

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("pack", pack_all),
    ("unpack", |stack, _| {
        Unpacker { rest: &values::string_argument(stack, 0)? }.several(stack, usize::MAX)
    }),
    ("unpack_one", |stack, _| unpack_part(stack, None, 1)),
    ("unpack_limit", |stack, _| unpack_part(stack, Some(1), 2)),
];

/// As in Redis, deeper tables are packed as nil, so a table may contain itself.
const PACK_DEPTH_MAX: usize = 16;
const UNPACK_DEPTH_MAX: usize = 1000;
/// Luau's stacks end at a million values, and that end would be reported as a lack of memory.
const RESULTS_MAX: usize = 600_000;
const TRUNCATED: Failure = Failure::Message(Cow::Borrowed("Missing bytes in input."));

fn pack_all(stack: &mut Stack<'_>, _: &mut Context<'_, '_>) -> Result<()> {
    /// Most outputs fit into this buffer, which then never grows.
    const FIRST_BYTES: usize = 256;
    if stack.argument_count() == 0 {
        return Err(Failure::message("MessagePack pack needs input."));
    }
    let mut out = ByteBuf::with_capacity(FIRST_BYTES);
    for index in 0..stack.argument_count() {
        pack(stack, stack.argument(index), 0, &mut out)?;
    }
    values::push_string(stack, out.as_slice())
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "the memory limit bounds lengths, and floats are compared"
)]
fn pack(stack: &mut Stack<'_>, value: Value<'_>, depth: usize, out: &mut ByteBuf) -> Result<()> {
    meter::check_buffer(out.as_slice().len())?;
    meter::spend(VALUE_WORK)?;
    // Writing to a `ByteBuf` cannot fail, so these patterns are irrefutable.
    match value {
        Value::Boolean(value) => {
            let Ok(()) = encode::write_bool(out, value);
        }
        Value::Integer(integer) => {
            let Ok(_) = encode::write_sint(out, integer);
        }
        Value::Number(number) if f64::from(number as f32) == number => {
            let Ok(()) = encode::write_f32(out, number as f32);
        }
        Value::Number(number) => {
            let Ok(()) = encode::write_f64(out, number);
        }
        Value::String(bytes) => {
            meter::check_buffer(out.as_slice().len() + bytes.len())?;
            meter::spend(bytes.len())?;
            let Ok(_) = encode::write_str_len(out, bytes.len() as u32);
            out.as_mut_vec().extend_from_slice(bytes);
        }
        Value::Table(table) if depth < PACK_DEPTH_MAX => {
            let (count, highest) = values::shape(stack, table)?;
            if highest == Some(count) {
                let Ok(_) = encode::write_array_len(out, count as u32);
                return (1..=count).try_for_each(|index| {
                    stack.with_element(table, index, |stack, it| pack(stack, it, depth + 1, out))
                });
            }
            let Ok(_) = encode::write_map_len(out, count as u32);
            stack.for_each(table, |stack, key, value| {
                pack(stack, key, depth + 1, out)?;
                pack(stack, value, depth + 1, out)
            })?;
        }
        _ => {
            let Ok(()) = encode::write_nil(out);
        }
    }
    Ok(())
}

/// Returns the offset of the next value, or -1 at the end, and then as many values as the limit allows. The parameters say which arguments
/// have the limit, which is otherwise 1, and the offset. As in Redis, a call whose limit and offset are 0 returns only the values, all of them.
fn unpack_part(
    stack: &mut Stack<'_>,
    limit_index: Option<usize>,
    offset_index: usize,
) -> Result<()> {
    let data = values::string_argument(stack, 0)?;
    let limit =
        limit_index.map_or(Ok(1.0), |index| values::number_argument(stack, index, "f64"))?;
    let offset = match stack.argument(offset_index) {
        Value::Nil => 0.0,
        _ => values::number_argument(stack, offset_index, "f64")?,
    };
    let [Ok(limit), Ok(offset)] =
        [limit, offset].map(|it| usize::try_from(Integer::Position.of(it)))
    else {
        return Err(Failure::message("Invalid request to unpack with a negative offset or limit."));
    };
    let rest =
        data.get(offset..).ok_or(Failure::message("Start offset greater than input length."))?;
    let mut unpacker = Unpacker { rest };
    if (limit, offset) == (0, 0) {
        return unpacker.several(stack, usize::MAX);
    }
    unpacker.several(stack, limit)?;
    let left = unpacker.rest.len();
    stack.push_number(if left == 0 { -1.0 } else { (data.len() - left) as f64 })?;
    stack.move_to_front();
    Ok(())
}

/// Pushes the values that it reads.
struct Unpacker<'a> {
    rest: &'a [u8],
}

impl<'a> Unpacker<'a> {
    fn several(&mut self, stack: &mut Stack<'_>, limit: usize) -> Result<()> {
        let mut count = 0;
        while count < limit && !self.rest.is_empty() {
            if count == RESULTS_MAX {
                return Err(meter::exceeded(&format!(
                    "limit of {RESULTS_MAX} results of one cmsgpack.unpack (cmsgpack.unpack_limit reads them in parts)"
                )));
            }
            self.value(stack, 0)?;
            count += 1;
        }
        Ok(())
    }

    fn value(&mut self, stack: &mut Stack<'_>, depth: usize) -> Result<()> {
        meter::spend(VALUE_WORK)?;
        if depth > UNPACK_DEPTH_MAX {
            return Err(Failure::message("Too many nested data structures in input."));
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
            _ => return self.scalar(stack, marker),
        };
        if len > self.rest.len() {
            return Err(TRUNCATED);
        }
        match marker {
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
                values::push_list(stack, 0..len, |stack, _| self.value(stack, depth + 1))
            }
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
                values::push_map(stack, 0..len, |stack, _| {
                    self.value(stack, depth + 1)?;
                    self.value(stack, depth + 1)
                })
            }
            _ => values::push_string(stack, self.take(len)?),
        }
    }

    fn scalar(&mut self, stack: &mut Stack<'_>, marker: Marker) -> Result<()> {
        // The lowest two bits of an integer's marker give its size.
        let size = 1 << (marker.to_u8() & 3);
        let number = match marker {
            Marker::Null => return stack.push_nil(),
            Marker::True | Marker::False => return stack.push_boolean(marker == Marker::True),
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
            _ => return Err(Failure::message("Bad data format in input.")),
        };
        stack.push_number(number)
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8]> {
        self.rest.split_off(..len).ok_or(TRUNCATED)
    }
}
