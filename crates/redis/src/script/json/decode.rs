//! `cjson.decode`.

use mlua::{Lua, Value};

use crate::script::values::{self, VALUE_WORK};
use crate::script::{failure, meter};

pub(super) fn decode(lua: &Lua, text: &[u8]) -> mlua::Result<Value> {
    meter::spend(4 * text.len())?;
    let depth_max = super::settings(lua).decode_depth_max;
    let mut decoder = Decoder { lua, rest: text, len: text.len(), depth_max };
    let value = decoder.value(0)?;
    if decoder.rest.trim_ascii().is_empty() { Ok(value) } else { Err(decoder.expected("the end")) }
}

struct Decoder<'a> {
    lua: &'a Lua,
    rest: &'a [u8],
    len: usize,
    depth_max: usize,
}

impl Decoder<'_> {
    fn value(&mut self, depth: usize) -> mlua::Result<Value> {
        meter::spend(VALUE_WORK)?;
        if self.take(b'"') {
            return self.string();
        }
        for [open, close] in [*b"[]", *b"{}"] {
            if self.take(open) {
                return self.table(close, depth + 1);
            }
        }
        let is_part =
            |byte: &&u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.');
        let (word, rest) = self.rest.split_at(self.rest.iter().take_while(is_part).count());
        let value = match word {
            b"null" => Value::NULL,
            b"true" | b"false" => Value::Boolean(word == b"true"),
            _ => {
                let number = str::from_utf8(word).ok().and_then(|word| word.parse().ok());
                Value::Number(number.ok_or_else(|| self.expected("value"))?)
            }
        };
        self.rest = rest;
        Ok(value)
    }

    fn table(&mut self, close: u8, depth: usize) -> mlua::Result<Value> {
        if depth > self.depth_max {
            let at = self.len - self.rest.len();
            let text = format!("Found too many nested data structures ({depth}) at character {at}");
            return Err(failure::message(self.lua, &text));
        }
        meter::follow_memory(self.lua)?;
        let (table, mut count) = (self.lua.create_table()?, 0);
        while !self.take(close) {
            if count > 0 {
                self.expect(
                    b',',
                    if close == b']' { "comma or array end" } else { "comma or object end" },
                )?;
            }
            count += 1;
            let mut key = Value::Integer(count);
            if close == b'}' {
                self.expect(b'"', "object key string")?;
                key = self.string()?;
                self.expect(b':', "colon")?;
            }
            table.raw_set(key, self.value(depth)?)?;
        }
        Ok(Value::Table(table))
    }

    /// Reads what follows an opening quote.
    fn string(&mut self) -> mlua::Result<Value> {
        let mut text = Vec::new();
        loop {
            let end = memchr::memchr2(b'"', b'\\', self.rest);
            let end = end.ok_or_else(|| self.expected("the end of the string"))?;
            text.extend_from_slice(&self.rest[..end]);
            let is_complete = self.rest[end] == b'"';
            self.rest = &self.rest[end + 1..];
            if is_complete {
                return values::string(self.lua, &text);
            }
            meter::spend(VALUE_WORK / 8)?;
            let character = self.escape().ok_or_else(|| self.expected("escape code"))?;
            text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
    }

    /// Reads what follows a backslash.
    fn escape(&mut self) -> Option<char> {
        let letter = *self.rest.split_off_first()?;
        if letter != b'u' {
            return Some(b"\"\\/\x08\x0c\n\r\t"[memchr::memchr(letter, b"\"\\/bfnrt")?].into());
        }
        let first = self.code_unit()?;
        char::from_u32(first.into()).or_else(|| {
            self.rest = self.rest.strip_prefix(b"\\u")?;
            char::decode_utf16([first, self.code_unit()?]).next()?.ok()
        })
    }

    fn code_unit(&mut self) -> Option<u16> {
        let digits = self.rest.split_off(..4).filter(|digits| digits[0] != b'+')?;
        u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
    }

    /// Skips white space, and then this byte if it follows.
    fn take(&mut self, byte: u8) -> bool {
        self.rest = self.rest.trim_ascii_start();
        self.rest.strip_prefix(&[byte]).map(|rest| self.rest = rest).is_some()
    }

    fn expect(&mut self, byte: u8, name: &str) -> mlua::Result<()> {
        if self.take(byte) { Ok(()) } else { Err(self.expected(name)) }
    }

    fn expected(&self, name: &str) -> mlua::Error {
        let found = if self.rest.is_empty() { "T_END" } else { "invalid token" };
        let at = self.len - self.rest.len() + 1;
        failure::message(self.lua, &format!("Expected {name} but found {found} at character {at}"))
    }
}
