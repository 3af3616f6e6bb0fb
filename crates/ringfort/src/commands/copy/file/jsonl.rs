//! Reads JSON Lines.

use std::fmt;
use std::io::{BufRead, BufReader};

use ringfort_types::limits::REQUEST_BYTES_MAX;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;

use super::decode::{BUFFER_BYTES, Text};
use super::fields::{self, Field, Fields, Row};
use super::problem::{NOT_TEXT, Notes, ReadError, shown};
use crate::output::human_size;

/// The largest value with an escape of six bytes for each of its own, and room for the key.
const LINE_BYTES_MAX: usize = 6 * REQUEST_BYTES_MAX + (1 << 20);

pub(super) const ARRAY: &str =
    "this is a JSON array, not one object a line: convert it with `jq -c '.[]'`";

pub(super) struct JsonRows {
    text: BufReader<Text>,
    buffer: Vec<u8>,
    /// The number of the line in `buffer`.
    line: u64,
    is_after_return: bool,
}

impl JsonRows {
    pub(super) fn new(text: Text) -> Self {
        let text = BufReader::with_capacity(BUFFER_BYTES, text);
        Self { text, buffer: Vec::new(), line: 0, is_after_return: false }
    }

    pub(super) fn next(&mut self, notes: &mut Notes) -> Result<Option<Row>, ReadError> {
        while self.read_line()? {
            let line = self.line;
            let text = str::from_utf8(&self.buffer).map_err(|_| ReadError::file(line, NOT_TEXT))?;
            // Files that were joined have byte-order marks in the middle.
            let text = text.trim_start_matches('\u{feff}');
            match text.trim() {
                "" => continue,
                "{" => {
                    let cause = "the object spans several lines: convert the file with `jq -c .`";
                    return Err(ReadError::file(line, cause));
                }
                _ => {}
            }
            return row(text, line, notes).map(Some).map_err(|cause| ReadError::row(line, cause));
        }
        Ok(None)
    }

    /// Reads a line that ends with LF, CR or both. Returns false at the end of the text.
    fn read_line(&mut self) -> Result<bool, ReadError> {
        self.buffer.clear();
        self.line += 1;
        if std::mem::take(&mut self.is_after_return) && self.text.fill_buf()?.starts_with(b"\n") {
            self.text.consume(1);
        }
        loop {
            let text = self.text.fill_buf()?;
            if text.is_empty() {
                return Ok(!self.buffer.is_empty());
            }
            let end = text.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            let length = end.unwrap_or(text.len());
            if self.buffer.len() + length > LINE_BYTES_MAX {
                let most = human_size(LINE_BYTES_MAX as u64);
                return Err(ReadError::file(self.line, format!("the line has more than {most}")));
            }
            self.buffer.extend_from_slice(&text[..length]);
            self.is_after_return = text.get(length) == Some(&b'\r');
            self.text.consume(length + usize::from(end.is_some()));
            if end.is_some() {
                return Ok(true);
            }
        }
    }
}

fn row(text: &str, line: u64, notes: &mut Notes) -> Result<Row, String> {
    if !text.trim_start().starts_with('{') {
        return Err(format!("the line is not a JSON object: {}", shown(text)));
    }
    let Members(members) = serde_json::from_str(text).map_err(|error| {
        let message = error.to_string();
        let what = message.rsplit_once(" at line ").map_or(&*message, |(what, _)| what);
        format!("the line is not valid JSON: {what} at column {}", error.column())
    })?;
    let mut fields = Fields::default();
    for (name, value) in members {
        let Some(field) = Field::named(&name) else {
            fields::ignore("member", &name, line, notes)?;
            continue;
        };
        let is_ttl = matches!(field, Field::Ttl | Field::TtlMs | Field::TtlS);
        match value {
            Value::Null => {}
            Value::String(text) => fields.set(field, text)?,
            // Other numbers have several spellings, and the parser does not keep the one of the file.
            Value::Number(number) if is_ttl || !number.is_f64() => {
                fields.set(field, number.to_string())?;
            }
            _ => {
                let name = field.name();
                return Err(format!(
                    "{name} must be a string or a whole number: convert it with `jq -c '.{name} |= tostring'`"
                ));
            }
        }
    }
    fields.into_row(line)
}

/// The members of an object. A map would hide one that occurs twice.
struct Members(Vec<(String, Value)>);

impl<'de> Deserialize<'de> for Members {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Members {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(name) = map.next_key::<String>()? {
            // As a tree, the value of another member could take many times its size.
            let value = match Field::named(&name) {
                Some(_) => map.next_value()?,
                None => map.next_value::<serde::de::IgnoredAny>().map(|_| Value::Null)?,
            };
            self.0.push((name, value));
        }
        Ok(self)
    }
}
