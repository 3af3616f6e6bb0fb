//! Splits JSON Lines into its objects. After a wrong line, the next one can still be read.

use std::io::{BufRead, BufReader};

use ringfort_status::text::human_size;
use serde::de::IgnoredAny;

use super::super::decode::{BUFFER_BYTES, Text};
use super::super::problem::{NOT_TEXT, ReadError, shown};
use super::entry::{ENTRY_BYTES_MAX, Entry};
use super::text::cause_of;

pub(super) struct JsonLines {
    text: BufReader<Text>,
    buffer: Vec<u8>,
    /// The number of the line in `buffer`.
    line: u64,
    is_after_return: bool,
}

impl JsonLines {
    pub(super) fn new(text: Text) -> Self {
        let text = BufReader::with_capacity(BUFFER_BYTES, text);
        Self { text, buffer: Vec::new(), line: 0, is_after_return: false }
    }

    pub(super) fn next(&mut self) -> Result<Option<Entry<'_>>, ReadError> {
        loop {
            if !self.read_line()? {
                return Ok(None);
            }
            if !self.text()?.trim().is_empty() {
                break;
            }
        }
        let (line, text) = (self.line, self.text()?);
        if !text.trim_start().starts_with('{') {
            let cause = format!("the line is not a JSON object: {}", shown(text));
            return Err(ReadError::row(line, cause));
        }
        if let Err(error) = serde_json::from_str::<IgnoredAny>(text) {
            let (cause, column) = (cause_of(&error), error.column());
            let cause = format!("the line is not valid JSON: {cause} at column {column}");
            return Err(ReadError::row(line, cause));
        }
        Ok(Some(Entry { line, number: None, name: None, json: text.trim() }))
    }

    fn text(&self) -> Result<&str, ReadError> {
        let text =
            str::from_utf8(&self.buffer).map_err(|_| ReadError::file(self.line, NOT_TEXT))?;
        // Files that were joined have byte-order marks in the middle.
        Ok(text.trim_start_matches('\u{feff}'))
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
            if self.buffer.len() + length > ENTRY_BYTES_MAX {
                let most = human_size(ENTRY_BYTES_MAX as u64);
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
