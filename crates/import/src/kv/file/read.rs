//! Finds the format of a file, and reads its rows.

use std::io::{Cursor, Read};
use std::os::unix::ffi::OsStrExt;

use ringfort_types::Key;

use super::csv_header::{HEAD_BYTES, Header};
use super::csv_rows::CsvRows;
use super::decode::{self, Text};
use super::fields::Row;
use super::hints::{Hints, ImportFormat};
use super::json::JsonRows;
use super::problem::{Notes, ReadError, ZERO_BYTES};

/// The rows of a file, with one of them in memory.
pub(crate) struct Rows<'a> {
    reader: Reader,
    hints: &'a Hints,
    pub(crate) notes: Notes,
}

enum Reader {
    Json(Box<JsonRows>),
    Csv(Box<CsvRows>),
}

impl<'a> Rows<'a> {
    pub(crate) fn open(bytes: Text, hints: &'a Hints) -> Result<Self, ReadError> {
        let mut text = decode::text(bytes, hints.encoding)?;
        let mut head = Vec::new();
        text.by_ref().take(HEAD_BYTES as u64).read_to_end(&mut head)?;
        let is_all = head.len() < HEAD_BYTES;
        let mut signs = head.iter().filter(|byte| !byte.is_ascii_whitespace());
        // Further on, a zero can be part of a key or a value.
        if signs.clone().take(2).any(|byte| *byte == 0) {
            return Err(ReadError::file(1, ZERO_BYTES));
        }
        let is_json = match (hints.format, signs.next(), signs.next()) {
            // An empty file needs no header.
            (_, None, _) if is_all => true,
            (Some(format), ..) => format != ImportFormat::Csv,
            (None, Some(b'{'), _) | (None, Some(b'['), Some(b'{' | b']')) => true,
            (None, first, _) => {
                (first == Some(&b'[') || has_objects(&head))
                    && Header::find(&head, is_all, hints, &mut Notes::default()).is_err()
            }
        };
        let mut notes = Notes::default();
        let reader = if is_json {
            Reader::Json(Box::new(JsonRows::open(head, text, hints)?))
        } else {
            let header = Header::find(&head, is_all, hints, &mut notes)?;
            let text = Cursor::new(head.split_off(header.end)).chain(text);
            Reader::Csv(Box::new(CsvRows::new(header, Box::new(text))))
        };
        Ok(Self { reader, hints, notes })
    }

    /// The next row, or `None` at the end.
    pub(crate) fn next(&mut self) -> Result<Option<Row>, ReadError> {
        let row = match &mut self.reader {
            Reader::Json(rows) => rows.next(self.hints, &mut self.notes)?,
            Reader::Csv(rows) => rows.next(self.hints, &mut self.notes)?,
        };
        match (row, &self.hints.prefix) {
            (Some(row), Some(prefix)) => {
                match Key::new([prefix.as_bytes(), row.key.as_bytes()].concat()) {
                    Ok(key) => Ok(Some(Row { key, ..row })),
                    Err(error) => {
                        Err(ReadError::row(row.line, format_args!("with --prefix, {error}")))
                    }
                }
            }
            (row, _) => Ok(row),
        }
    }
}

/// JSON Lines below a comment is refused for that comment, not for a missing header.
fn has_objects(head: &[u8]) -> bool {
    head.split(|byte| matches!(byte, b'\n' | b'\r')).any(|line| line.starts_with(b"{\""))
}
