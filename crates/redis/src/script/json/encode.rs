//! `cjson.encode`.

use crate::script::context::{Context, JsonSettings};
use crate::script::failure::{Failure, Result};
use crate::script::hooks::stack::{Stack, Table, Value};
use crate::script::meter;
use crate::script::numbers::with_digits;
use crate::script::values::{self, VALUE_WORK};

/// Most texts fit into this buffer, which then never grows.
const FIRST_BYTES: usize = 256;

pub(super) fn encode(stack: &mut Stack<'_>, context: &mut Context<'_, '_>) -> Result<()> {
    let mut encoder = Encoder { settings: context.json, out: Vec::with_capacity(FIRST_BYTES) };
    encoder.value(stack, stack.argument(0), 0)?;
    values::push_string(stack, &encoder.out)
}

struct Encoder {
    settings: JsonSettings,
    out: Vec<u8>,
}

impl Encoder {
    fn value(&mut self, stack: &mut Stack<'_>, value: Value<'_>, depth: usize) -> Result<()> {
        match (value, value.as_number()) {
            (_, Some(number)) if number.is_finite() || self.settings.encodes_invalid_numbers => {
                self.put(&with_digits(number, self.settings.digits))
            }
            (_, Some(_)) => Err(refuse(value, "must not be NaN or Inf")),
            (Value::Nil | Value::Null, _) => self.put("null"),
            (Value::Boolean(value), _) => self.put(if value { "true" } else { "false" }),
            (Value::String(text), _) => self.string(text),
            (Value::Table(table), _) => self.table(stack, table, depth + 1),
            _ => Err(refuse(value, "type not supported")),
        }
    }

    fn table(&mut self, stack: &mut Stack<'_>, table: Table<'_>, depth: usize) -> Result<()> {
        if depth > self.settings.encode_depth_max {
            return Err(Failure::message(format!("Cannot serialise, excessive nesting ({depth})")));
        }
        match values::shape(stack, table)? {
            (0, _) => self.put("{}"),
            (count, Some(len)) if len <= (2 * count).max(10) => {
                for index in 1..=len {
                    self.put(if index == 1 { "[" } else { "," })?;
                    stack.with_element(table, index, |stack, it| self.value(stack, it, depth))?;
                }
                self.put("]")
            }
            // Redis makes an object of a table with a key beyond 32 bits, such as a time in milliseconds.
            (_, Some(len))
                if !self.settings.converts_sparse_arrays && i32::try_from(len).is_ok() =>
            {
                Err(refuse(Value::Table(table), "excessively sparse array"))
            }
            _ => self.object(stack, table, depth),
        }
    }

    fn object(&mut self, stack: &mut Stack<'_>, table: Table<'_>, depth: usize) -> Result<()> {
        let mut separator = "{";
        stack.for_each(table, |stack, key, value| {
            self.put(std::mem::replace(&mut separator, ","))?;
            match key {
                Value::String(text) => self.string(text)?,
                Value::Integer(_) | Value::Number(_) => {
                    self.out.push(b'"');
                    self.value(stack, key, depth)?;
                    self.out.push(b'"');
                }
                _ => return Err(refuse(key, "table key must be a number or string")),
            }
            self.out.push(b':');
            self.value(stack, value, depth)
        })?;
        self.put("}")
    }

    fn string(&mut self, bytes: &[u8]) -> Result<()> {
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

    fn put(&mut self, text: &str) -> Result<()> {
        self.out.extend_from_slice(text.as_bytes());
        meter::check_buffer(self.out.len())?;
        meter::spend(VALUE_WORK)
    }
}

fn refuse(value: Value<'_>, reason: &str) -> Failure {
    Failure::message(format!("Cannot serialise {}: {reason}", value.type_name()))
}
