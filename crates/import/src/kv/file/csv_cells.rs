//! Splits a table into records and cells, and refuses wrong quotes.
//!
//! The crate `csv_core` splits. It never fails: a quote that is not closed takes the rest of the file into one cell, and text after a closing
//! quote joins the cell. It also has no limit for a record, and counts only LF as a line. So only the lengths of its cells are used. The text
//! that it has read is kept, and its quotes are checked and removed in place.

use std::io::{self, BufRead, BufReader};

use csv_core::ReadRecordResult;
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
    text: BufReader<Text>,
    splitter: csv_core::Reader,
    /// The text of the latest record, and the empty lines before that record.
    raw: Vec<u8>,
    /// The splitter's output, which is not read.
    discarded: Vec<u8>,
    /// The offset at which each cell of the record ends, without quotes and separators.
    ends: Vec<usize>,
    separator: u8,
    lines: Lines,
    /// Whether the line before the first record ends with CR alone.
    uses_returns: Option<bool>,
    /// The first line whose predecessor ends otherwise: with LF instead of CR alone, or the reverse.
    pub(super) mixed_line: Option<u64>,
}

impl Records {
    /// `text` begins with the end of this line. At the start of a record, the splitter would drop a byte-order mark.
    pub(super) fn new(text: Text, separator: u8, line: u64) -> Self {
        Self {
            text: BufReader::with_capacity(BUFFER_BYTES, text),
            splitter: csv_core::ReaderBuilder::new().delimiter(separator).build(),
            raw: Vec::new(),
            discarded: vec![0; BUFFER_BYTES],
            ends: vec![0; CELLS_MAX + 1],
            separator,
            lines: Lines::starting_at(line),
            uses_returns: None,
            mixed_line: None,
        }
    }

    pub(super) fn next(&mut self) -> Result<Option<Record<'_>>, ReadError> {
        let count = self.split()?;
        let empty_bytes = self.raw.iter().take_while(|byte| matches!(byte, b'\n' | b'\r')).count();
        let (empty_lines, raw) = self.raw.split_at_mut(empty_bytes);
        self.lines.count(empty_lines);
        let Lines { line, is_after_return } = self.lines;
        self.lines.count(raw);
        let count = count.map_err(|cause| ReadError::file(line, cause))?;
        if count == 0 {
            return Ok(None);
        }
        if *self.uses_returns.get_or_insert(is_after_return) != is_after_return {
            self.mixed_line.get_or_insert(line);
        }
        let has_line_end = matches!(raw.last(), Some(b'\n' | b'\r'));
        let cells = cells(raw, &self.ends[..count], self.separator);
        let cells = cells.map_err(|cause| ReadError::file(line, cause))?;
        Ok(Some(Record { line, cells, has_line_end }))
    }

    /// Reads a record, but no further than its limits. Returns the number of its cells, which is 0 at the end of the text.
    fn split(&mut self) -> io::Result<Result<usize, String>> {
        self.raw.clear();
        let mut count = 0;
        loop {
            let input = self.text.fill_buf()?;
            let (result, read, _, ended) =
                self.splitter.read_record(input, &mut self.discarded, &mut self.ends[count..]);
            self.raw.extend_from_slice(&input[..read]);
            self.text.consume(read);
            count += ended;
            if count > CELLS_MAX {
                return Ok(Err(format!("the row has more than {CELLS_MAX} cells")));
            }
            if matches!(result, ReadRecordResult::Record | ReadRecordResult::End) {
                return Ok(Ok(count));
            }
            if self.raw.len() > RECORD_BYTES_MAX {
                let most = human_size(RECORD_BYTES_MAX as u64);
                return Ok(Err(format!("the row has more than {most}: is a quote not closed?")));
            }
        }
    }
}

/// Divides the text of a record into its cells.
fn cells<'a>(
    mut raw: &'a mut [u8],
    ends: &[usize],
    separator: u8,
) -> Result<Vec<Cell<'a>>, String> {
    let (mut cells, mut start) = (Vec::with_capacity(ends.len()), 0);
    for (&end, column) in ends.iter().zip(1..) {
        let length = end - std::mem::replace(&mut start, end);
        let is_quoted = raw.starts_with(b"\"");
        let taken = if is_quoted { unquote(raw, length) } else { Some(length) };
        let taken = taken.map(|at| at + usize::from(raw.get(at) == Some(&separator)));
        let cell = taken.and_then(|at| raw.split_off_mut(..at)).ok_or_else(|| {
            format!(
                "the quote that begins column {column} is not closed at the end of the cell: \
                 put the whole cell in quotes, and write each quote in it twice"
            )
        })?;
        let cell: &[u8] = cell;
        cells
            .push(Cell { text: str::from_utf8(&cell[..length]).map_err(|_| NOT_TEXT)?, is_quoted });
    }
    Ok(cells)
}

/// If `raw` begins with a cell of this length in correct quotes, moves the cell's text to the front, and returns where the quotes end.
fn unquote(raw: &mut [u8], length: usize) -> Option<usize> {
    let mut next = 1;
    for written in 0..length {
        let byte = *raw.get(next)?;
        next += 1 + usize::from(byte == b'"');
        raw[written] = *raw.get(next - 1).filter(|last| **last == byte)?;
    }
    (raw.get(next) == Some(&b'"')).then_some(next + 1)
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
