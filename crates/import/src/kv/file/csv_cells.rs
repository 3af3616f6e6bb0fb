//! Splits a table into records and cells, and refuses wrong quotes.
//!
//! The crate `csv` splits. It never fails: a quote that is not closed takes the rest of the file into one cell, and text after a closing
//! quote joins the cell. It also has no limit for a record, and counts only LF as a line. So the text that it has read is kept, and each
//! record is compared with it.

use std::io::{self, Read};

use csv::ByteRecord;
use ringfort_status::text::human_size;
use ringfort_types::limits::REQUEST_BYTES_MAX;

use super::decode::{BUFFER_BYTES, Text};
use super::problem::{NOT_TEXT, ReadError};

/// The largest value if all its bytes are quotes, and room for the key.
const RECORD_BYTES_MAX: usize = 2 * REQUEST_BYTES_MAX + (1 << 20);

/// The columns of a spreadsheet.
const CELLS_MAX: usize = 16_384;

pub(super) struct Cell<'a> {
    pub(super) text: &'a str,
    pub(super) is_quoted: bool,
}

pub(super) struct Record<'a> {
    /// The line on which the record begins.
    pub(super) line: u64,
    pub(super) cells: Vec<Cell<'a>>,
    /// Only the last one may lack it.
    pub(super) has_line_end: bool,
}

pub(super) struct Records {
    reader: csv::Reader<Kept>,
    record: ByteRecord,
    separator: u8,
    lines: Lines,
    /// Whether the line before the first record ends with CR alone.
    uses_returns: Option<bool>,
    /// The first line whose predecessor ends otherwise: with LF instead of CR alone, or the reverse.
    pub(super) mixed_line: Option<u64>,
}

impl Records {
    /// `text` begins with the end of this line. At the start of a record, `csv` would drop a byte-order mark.
    pub(super) fn new(text: Text, separator: u8, line: u64) -> Self {
        let reader = csv::ReaderBuilder::new()
            .has_headers(false)
            .flexible(true)
            .delimiter(separator)
            .buffer_capacity(BUFFER_BYTES)
            .from_reader(Kept { text, bytes: Vec::new(), start: 0 });
        let lines = Lines::starting_at(line);
        Self {
            reader,
            record: ByteRecord::new(),
            separator,
            lines,
            uses_returns: None,
            mixed_line: None,
        }
    }

    pub(super) fn next(&mut self) -> Result<Option<Record<'_>>, ReadError> {
        let before = self.reader.position().byte();
        let read = self.reader.read_byte_record(&mut self.record);
        let length = usize::try_from(self.reader.position().byte() - before).unwrap_or(usize::MAX);
        let kept = self.reader.get_mut();
        let is_too_long = kept.is_full();
        let (empty_lines, raw) = split_line_ends(kept.pass(length));
        self.lines.count(empty_lines);
        let Lines { line, is_after_return } = self.lines;
        self.lines.count(raw);
        match read {
            Ok(true) => {}
            Ok(false) => return Ok(None),
            Err(_) if is_too_long => {
                let most = human_size(RECORD_BYTES_MAX as u64);
                let cause = format!("the row has more than {most}: is a quote not closed?");
                return Err(ReadError::file(line, cause));
            }
            Err(error) => return Err(io::Error::from(error).into()),
        }
        if *self.uses_returns.get_or_insert(is_after_return) != is_after_return {
            self.mixed_line.get_or_insert(line);
        }
        let cells = cells(&self.record, raw, self.separator);
        let cells = cells.map_err(|cause| ReadError::file(line, cause))?;
        Ok(Some(Record { line, cells, has_line_end: matches!(raw.last(), Some(b'\n' | b'\r')) }))
    }
}

/// Compares the cells of a record with the text that they were read from.
fn cells<'a>(record: &'a ByteRecord, raw: &[u8], separator: u8) -> Result<Vec<Cell<'a>>, String> {
    if record.len() > CELLS_MAX {
        return Err(format!("the row has more than {CELLS_MAX} cells"));
    }
    let mut cells = Vec::with_capacity(record.len());
    let mut rest = raw;
    for (cell, column) in record.iter().zip(1..) {
        let is_quoted = rest.starts_with(b"\"");
        let after = if is_quoted { after_quoted(rest, cell) } else { rest.get(cell.len()..) };
        let after = after.ok_or_else(|| {
            format!(
                "the quote that begins column {column} is not closed at the end of the cell: \
                 put the whole cell in quotes, and write each quote in it twice"
            )
        })?;
        rest = after.strip_prefix(&[separator]).unwrap_or(after);
        cells.push(Cell { text: str::from_utf8(cell).map_err(|_| NOT_TEXT)?, is_quoted });
    }
    Ok(cells)
}

/// What follows the cell, if `raw` begins with the cell in correct quotes.
fn after_quoted<'a>(raw: &'a [u8], cell: &[u8]) -> Option<&'a [u8]> {
    let mut rest = raw.strip_prefix(b"\"")?;
    for part in cell.split_inclusive(|byte| *byte == b'"') {
        rest = rest.strip_prefix(part)?;
        if part.ends_with(b"\"") {
            rest = rest.strip_prefix(b"\"")?;
        }
    }
    rest.strip_prefix(b"\"")
}

fn split_line_ends(raw: &[u8]) -> (&[u8], &[u8]) {
    raw.split_at(raw.iter().take_while(|byte| matches!(byte, b'\n' | b'\r')).count())
}

/// Counts lines that end with LF, CR or both.
pub(super) struct Lines {
    pub(super) line: u64,
    is_after_return: bool,
}

impl Lines {
    pub(super) fn starting_at(line: u64) -> Self {
        Self { line, is_after_return: false }
    }

    pub(super) fn count(&mut self, text: &[u8]) {
        for &byte in text {
            self.line += u64::from(byte == b'\r' || (byte == b'\n' && !self.is_after_return));
            self.is_after_return = byte == b'\r';
        }
    }
}

/// Keeps what is read until it is passed.
struct Kept {
    text: Text,
    bytes: Vec<u8>,
    /// All before this position is passed.
    start: usize,
}

impl Kept {
    fn pass(&mut self, length: usize) -> &[u8] {
        let start = self.start;
        self.start = self.bytes.len().min(start.saturating_add(length));
        &self.bytes[start..self.start]
    }

    fn is_full(&self) -> bool {
        self.bytes.len() - self.start > RECORD_BYTES_MAX
    }
}

impl Read for Kept {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.is_full() {
            return Err(io::ErrorKind::InvalidData.into());
        }
        self.bytes.drain(..std::mem::take(&mut self.start));
        let length = self.text.read(buffer)?;
        self.bytes.extend_from_slice(&buffer[..length]);
        Ok(length)
    }
}
