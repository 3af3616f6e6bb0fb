//! `cjson.decode`.

use crate::script::context::Context;
use crate::script::failure::{Failure, Result};
use crate::script::hooks::stack::Stack;
use crate::script::meter;
use crate::script::values::{self, VALUE_WORK};

pub(super) fn decode(stack: &mut Stack<'_>, context: &mut Context<'_, '_>) -> Result<()> {
    let text = values::string_argument(stack, 0)?;
    meter::spend(4 * text.len())?;
    let depth_max = context.json.decode_depth_max;
    let mut decoder = Decoder { rest: &text, len: text.len(), depth_max };
    decoder.value(stack, 0)?;
    if decoder.rest.trim_ascii().is_empty() { Ok(()) } else { Err(decoder.expected("the end")) }
}

/// Pushes the values that it reads.
struct Decoder<'a> {
    rest: &'a [u8],
    len: usize,
    depth_max: usize,
}

impl Decoder<'_> {
    fn value(&mut self, stack: &mut Stack<'_>, depth: usize) -> Result<()> {
        meter::spend(VALUE_WORK)?;
        if self.take(b'"') {
            return self.string(stack);
        }
        for [open, close] in [*b"[]", *b"{}"] {
            if self.take(open) {
                return self.table(stack, close, depth + 1);
            }
        }
        let is_part =
            |byte: &&u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.');
        let (word, rest) = self.rest.split_at(self.rest.iter().take_while(is_part).count());
        match word {
            b"null" => stack.push_null()?,
            b"true" | b"false" => stack.push_boolean(word == b"true")?,
            _ => {
                let number = str::from_utf8(word).ok().and_then(|word| word.parse().ok());
                stack.push_number(number.ok_or_else(|| self.expected("value"))?)?;
            }
        }
        self.rest = rest;
        Ok(())
    }

    fn table(&mut self, stack: &mut Stack<'_>, close: u8, depth: usize) -> Result<()> {
        if depth > self.depth_max {
            let at = self.len - self.rest.len();
            let text = format!("Found too many nested data structures ({depth}) at character {at}");
            return Err(Failure::message(text));
        }
        stack.push_table(0, 0)?;
        let mut count = 0;
        while !self.take(close) {
            if count > 0 {
                self.expect(
                    b',',
                    if close == b']' { "comma or array end" } else { "comma or object end" },
                )?;
            }
            count += 1;
            if close == b'}' {
                self.expect(b'"', "object key string")?;
                self.string(stack)?;
                self.expect(b':', "colon")?;
            }
            self.value(stack, depth)?;
            if close == b'}' { stack.set_entry() } else { stack.set_element(count) }?;
        }
        Ok(())
    }

    /// Reads what follows an opening quote.
    fn string(&mut self, stack: &mut Stack<'_>) -> Result<()> {
        let mut text = Vec::new();
        loop {
            let end = memchr::memchr2(b'"', b'\\', self.rest);
            let end = end.ok_or_else(|| self.expected("the end of the string"))?;
            let (part, is_complete) = (&self.rest[..end], self.rest[end] == b'"');
            self.rest = &self.rest[end + 1..];
            if is_complete && text.is_empty() {
                return values::push_string(stack, part);
            }
            text.extend_from_slice(part);
            if is_complete {
                return values::push_string(stack, &text);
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

    fn expect(&mut self, byte: u8, name: &str) -> Result<()> {
        if self.take(byte) { Ok(()) } else { Err(self.expected(name)) }
    }

    fn expected(&self, name: &str) -> Failure {
        let found = if self.rest.is_empty() { "T_END" } else { "invalid token" };
        let at = self.len - self.rest.len() + 1;
        Failure::message(format!("Expected {name} but found {found} at character {at}"))
    }
}
