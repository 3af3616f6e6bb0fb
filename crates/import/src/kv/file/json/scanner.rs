//! Takes the signs and values of a JSON text one at a time.
//!
//! `serde_json` has no interface for pulling the elements of a stream. So each value is parsed from a buffer, which grows until the
//! value fits.

use std::io::{self, Read};

use ringfort_status::text::human_size;
use serde::de::IgnoredAny;

use super::super::csv_cells::Lines;
use super::super::decode::{BUFFER_BYTES, Text};
use super::super::fields::Field;
use super::super::problem::{NOT_TEXT, ReadError};
use super::text::{self, cause_of};

const CUT_OFF: &str = "the file ends before its JSON is complete, so it may be cut off";

pub(super) struct Scanner {
    text: Text,
    buffer: Vec<u8>,
    /// Everything before this position in the buffer has been taken.
    start: usize,
    lines: Lines,
    value_bytes_max: usize,
}

impl Scanner {
    pub(super) fn new(text: Text, value_bytes_max: usize) -> Self {
        Self { text, buffer: Vec::new(), start: 0, lines: Lines::starting_at(1), value_bytes_max }
    }

    /// The line of the next byte.
    pub(super) fn line(&self) -> u64 {
        self.lines.line
    }

    /// Skips white space, and returns the byte after it. `None`: the text has ended.
    pub(super) fn peek(&mut self) -> io::Result<Option<u8>> {
        loop {
            let rest = &self.buffer[self.start..];
            let blanks = rest.len() - rest.trim_ascii_start().len();
            let next = rest.get(blanks).copied();
            self.advance(blanks);
            if next.is_some() || !self.fill()? {
                return Ok(next);
            }
        }
    }

    /// Takes this sign if it comes next.
    pub(super) fn take(&mut self, sign: u8) -> io::Result<bool> {
        let is_next = self.peek()? == Some(sign);
        self.advance(usize::from(is_next));
        Ok(is_next)
    }

    pub(super) fn expect(&mut self, sign: u8) -> Result<(), ReadError> {
        if self.take(sign)? {
            Ok(())
        } else {
            Err(self.unexpected(&format!("`{}`", char::from(sign))))
        }
    }

    /// Takes the name of a member, and its colon.
    pub(super) fn name(&mut self) -> Result<String, ReadError> {
        if self.peek()? != Some(b'"') {
            return Err(self.unexpected("a name in double quotes"));
        }
        let (line, json) = (self.line(), self.value()?);
        // Only the name of a map's entry can be long, and that name is a key.
        let length = Field::Key.check_length(text::string_length(json));
        length.map_err(|cause| ReadError::file(line, cause))?;
        let name = serde_json::from_str(json).map_err(|error| invalid(line, &cause_of(&error)))?;
        self.expect(b':')?;
        Ok(name)
    }

    /// Takes a value, and returns its JSON text.
    pub(super) fn value(&mut self) -> Result<&str, ReadError> {
        self.peek()?;
        let (line, mut failed_at) = (self.line(), None);
        let length = loop {
            let rest = &self.buffer[self.start..];
            let mut values = serde_json::Deserializer::from_slice(rest).into_iter::<IgnoredAny>();
            let result = values
                .next()
                .ok_or_else(|| ReadError::file(line, CUT_OFF))?
                .map(|_| values.byte_offset());
            // The end of the buffer can cut a number or cause an error. An error is real if more text does not move it.
            let is_certain = match &result {
                Ok(length) => *length < rest.len(),
                Err(error) => {
                    let position = Some((error.line(), error.column()));
                    std::mem::replace(&mut failed_at, position) == position
                }
            };
            if !is_certain && rest.len() > self.value_bytes_max {
                let most = human_size(self.value_bytes_max as u64);
                return Err(ReadError::file(line, format!("the entry has more than {most}")));
            }
            if is_certain || !self.fill()? {
                break result.map_err(|error| match error.is_eof() {
                    true => ReadError::file(line, CUT_OFF),
                    false => {
                        invalid(line + error.line().saturating_sub(1) as u64, &cause_of(&error))
                    }
                })?;
            }
        };
        self.advance(length);
        let json = str::from_utf8(&self.buffer[self.start - length..self.start]);
        json.map_err(|_| ReadError::file(line, NOT_TEXT))
    }

    /// The error for the byte that `peek` has just returned.
    fn unexpected(&self, expected: &str) -> ReadError {
        match self.start == self.buffer.len() {
            true => ReadError::file(self.line(), CUT_OFF),
            false => invalid(self.line(), &format!("expected {expected}")),
        }
    }

    fn advance(&mut self, length: usize) {
        self.lines.count(&self.buffer[self.start..][..length]);
        self.start += length;
    }

    /// Adds a quarter to the text that has not been taken, up to just beyond the limit. Returns false at the end of the text.
    fn fill(&mut self) -> io::Result<bool> {
        self.buffer.drain(..std::mem::take(&mut self.start));
        let held = self.buffer.len();
        let wanted = (held / 4).min(self.value_bytes_max.saturating_sub(held)).max(BUFFER_BYTES);
        self.buffer.reserve_exact(wanted);
        Ok(self.text.by_ref().take(wanted as u64).read_to_end(&mut self.buffer)? > 0)
    }
}

fn invalid(line: u64, cause: &str) -> ReadError {
    ReadError::file(line, format_args!("the file is not valid JSON: {cause}"))
}
