//! Finds the format of a file, and reads its rows.

use std::io::{Cursor, Read};

use encoding_rs::Encoding;

use super::csv_header::Header;
use super::csv_rows::CsvRows;
use super::decode::{self, Text};
use super::fields::Row;
use super::jsonl::{self, JsonRows};
use super::problem::{Notes, ReadError};
use crate::arguments::FileFormat;

/// The format and the header are looked for in this much text.
const HEAD_BYTES: usize = 256 << 10;

/// What the user has said about a file.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Hints {
    pub(crate) format: Option<FileFormat>,
    pub(crate) encoding: Option<&'static Encoding>,
}

/// The rows of a file, with one of them in memory.
pub(crate) struct Rows {
    reader: Reader,
    pub(crate) notes: Notes,
}

enum Reader {
    Json(JsonRows),
    Csv(Box<CsvRows>),
}

impl Rows {
    pub(crate) fn open(bytes: Text, hints: Hints) -> Result<Self, ReadError> {
        let mut text = decode::text(bytes, hints.encoding)?;
        let mut head = Vec::new();
        text.by_ref().take(HEAD_BYTES as u64).read_to_end(&mut head)?;
        let is_all = head.len() < HEAD_BYTES;
        let mut signs = head.iter().filter(|byte| !byte.is_ascii_whitespace());
        let format = match (hints.format, signs.next(), signs.next()) {
            (None | Some(FileFormat::Jsonl), Some(b'['), Some(b'{' | b']')) => {
                return Err(ReadError::file(1, jsonl::ARRAY));
            }
            // An empty file needs no header.
            (_, None, _) if is_all => FileFormat::Jsonl,
            (Some(format), ..) => format,
            (None, Some(b'{'), _) => FileFormat::Jsonl,
            (None, ..) if has_objects_below_text(&head, is_all) => FileFormat::Jsonl,
            (None, ..) => FileFormat::Csv,
        };
        let mut notes = Notes::default();
        let reader = match format {
            FileFormat::Jsonl => {
                Reader::Json(JsonRows::new(Box::new(Cursor::new(head).chain(text))))
            }
            FileFormat::Csv => {
                let header = Header::find(&head, is_all, &mut notes)?;
                let text = Cursor::new(head.split_off(header.end)).chain(text);
                Reader::Csv(Box::new(CsvRows::new(header, Box::new(text))))
            }
        };
        Ok(Self { reader, notes })
    }

    /// The next row, or `None` at the end.
    pub(crate) fn next(&mut self) -> Result<Option<Row>, ReadError> {
        match &mut self.reader {
            Reader::Json(rows) => rows.next(&mut self.notes),
            Reader::Csv(rows) => rows.next(&mut self.notes),
        }
    }
}

/// JSON Lines below a comment is refused for that comment, not for a missing header.
fn has_objects_below_text(head: &[u8], is_all: bool) -> bool {
    let mut lines = head.split(|byte| matches!(byte, b'\n' | b'\r'));
    lines.any(|line| line.starts_with(b"{\""))
        && Header::find(head, is_all, &mut Notes::default()).is_err()
}
