//! `cjson.encode`.

use mlua::{Lua, Table, Value};

use super::settings::Settings;
use crate::script::numbers::with_digits;
use crate::script::values::{self, VALUE_WORK};
use crate::script::{failure, meter};

pub(super) fn encode(lua: &Lua, value: &Value) -> mlua::Result<Vec<u8>> {
    let mut encoder = Encoder { lua, settings: super::settings(lua), out: Vec::new() };
    encoder.value(value, 0).map(|()| encoder.out)
}

struct Encoder<'a> {
    lua: &'a Lua,
    settings: Settings,
    out: Vec<u8>,
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> mlua::Result<()> {
        match (value, values::number(value)) {
            (_, Some(number)) if number.is_finite() || self.settings.encodes_invalid_numbers => {
                self.put(&with_digits(number, self.settings.digits))
            }
            (_, Some(_)) => Err(self.refuse(value, "must not be NaN or Inf")),
            (Value::Nil | Value::LightUserData(_), _) => self.put("null"),
            (Value::Boolean(value), _) => self.put(if *value { "true" } else { "false" }),
            (Value::String(text), _) => self.string(&text.as_bytes()),
            (Value::Table(table), _) => self.table(table, depth + 1),
            _ => Err(self.refuse(value, "type not supported")),
        }
    }

    fn table(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        if depth > self.settings.encode_depth_max {
            let text = format!("Cannot serialise, excessive nesting ({depth})");
            return Err(failure::message(self.lua, &text));
        }
        match values::shape(table)? {
            (0, _) => self.put("{}"),
            (count, Some(len)) if len <= (2 * count).max(10) => {
                for index in 1..=len {
                    self.put(if index == 1 { "[" } else { "," })?;
                    self.value(&table.raw_get(index)?, depth)?;
                }
                self.put("]")
            }
            // Redis makes an object of a table with a key beyond 32 bits, such as a time in milliseconds.
            (_, Some(len))
                if !self.settings.converts_sparse_arrays && i32::try_from(len).is_ok() =>
            {
                Err(self.refuse(&Value::Table(table.clone()), "excessively sparse array"))
            }
            _ => self.object(table, depth),
        }
    }

    fn object(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        let mut separator = "{";
        table.for_each(|key: Value, value: Value| {
            self.put(std::mem::replace(&mut separator, ","))?;
            match (&key, values::number(&key)) {
                (Value::String(text), _) => self.string(&text.as_bytes())?,
                (_, Some(_)) => {
                    self.out.push(b'"');
                    self.value(&key, depth)?;
                    self.out.push(b'"');
                }
                _ => return Err(self.refuse(&key, "table key must be a number or string")),
            }
            self.out.push(b':');
            self.value(&value, depth)
        })?;
        self.put("}")
    }

    fn string(&mut self, bytes: &[u8]) -> mlua::Result<()> {
        self.out.push(b'"');
        for chunk in bytes.chunks(4096) {
            meter::spend(3 * chunk.len())?;
            meter::check_buffer(self.out.len())?;
            for &byte in chunk {
                match byte {
                    b'"' | b'\\' | b'/' => self.out.extend([b'\\', byte]),
                    8..=10 | 12 | 13 => self.out.extend([b'\\', b"btnvfr"[usize::from(byte - 8)]]),
                    0..32 | 127 => self.put(&format!("\\u{byte:04x}"))?,
                    _ => self.out.push(byte),
                }
            }
        }
        self.put("\"")
    }

    fn put(&mut self, text: &str) -> mlua::Result<()> {
        self.out.extend_from_slice(text.as_bytes());
        meter::check_buffer(self.out.len())?;
        meter::spend(VALUE_WORK)
    }

    fn refuse(&self, value: &Value, reason: &str) -> mlua::Error {
        failure::message(self.lua, &format!("Cannot serialise {}: {reason}", value.type_name()))
    }
}
