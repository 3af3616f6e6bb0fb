//! Reads the rows of a table by its header.

use super::csv_cells::{Cell, Record, Records};
use super::csv_header::{Column, Header};
use super::decode::Text;
use super::fields::{Field, Fields, Row};
use super::hints::Hints;
use super::problem::{Notes, ReadError, shown};
use super::{columns, formula};

pub(super) struct CsvRows {
    header: Header,
    records: Records,
    /// The line of the latest row, if that looks like a sum.
    sum_line: Option<u64>,
}

impl CsvRows {
    /// `text` begins with the header's line end.
    pub(super) fn new(header: Header, text: Text) -> Self {
        Self { records: Records::new(text, header.separator, header.line), header, sum_line: None }
    }

    pub(super) fn next(
        &mut self,
        hints: &Hints,
        notes: &mut Notes,
    ) -> Result<Option<Row>, ReadError> {
        while let Some(record) = self.records.next()? {
            let row = row(&self.header, &record, hints, notes);
            if let Some(row) = row.map_err(|cause| ReadError::row(record.line, cause))? {
                let is_plain = |cell: &Cell<'_>| !cell.is_quoted && is_sum(cell.text.trim());
                let is_sum = str::from_utf8(row.key.as_bytes()).is_ok_and(is_sum);
                self.sum_line = (is_sum && record.cells.iter().any(is_plain)).then_some(row.line);
                return Ok(Some(row));
            }
        }
        if let Some(line) = self.records.mixed_line {
            notes.add(line, "the file mixes CR and LF as line ends, and both begin a row: put a cell that contains one in quotes");
        }
        let cause =
            "the last row looks like the sum of a spreadsheet: remove it, or put its key in quotes";
        self.sum_line.take().map_or(Ok(None), |line| Err(ReadError::row(line, cause)))
    }
}

/// Whether a spreadsheet has this label for a row of sums. An export puts it in quotes.
pub(super) fn is_sum(text: &str) -> bool {
    matches!(text, "Total" | "TOTAL" | "Total:" | "Totals" | "Grand Total" | "Sum" | "SUM")
}

/// `None`: the record has no data.
fn row(
    header: &Header,
    record: &Record<'_>,
    hints: &Hints,
    notes: &mut Notes,
) -> Result<Option<Row>, String> {
    let Record { line, cells, has_line_end } = record;
    if cells.iter().all(|cell| is_blank(cell.text)) {
        return Ok(None);
    }
    if repeats(header, cells, hints) {
        // In a third field, the name is not valid data.
        if header.columns.iter().filter(|column| matches!(column, Column::Field(_))).count() < 3 {
            return Err(
                "the row repeats the header: remove it, or add a column ttl if it is a key".into(),
            );
        }
        notes.add(*line, "the header is repeated, and skipped");
        return Ok(None);
    }
    let separator = || shown(&char::from(header.separator).to_string());
    if let [only] = &cells[..] {
        let (only, separator) = (shown(only.text), separator());
        return Err(format!("the row {only} has no {separator}, which separates the header"));
    }
    if !has_line_end {
        // An export ends each row, and fills each column. Other programs may leave out the last line end.
        let is_export = header.columns.last() == Some(&Column::Field(Field::ValueB64));
        let is_short = cells.len() < header.columns.len();
        let has_value =
            header.columns.iter().zip(cells).any(|(column, cell)| {
                *column == Column::Field(Field::Value) && !cell.text.is_empty()
            });
        // With all cells and a text value, a cut can have removed only the line end.
        if is_export && (is_short || !has_value) {
            return Err("the last row has no line end, so the export may be cut off: export again, or add the line end".into());
        }
        if is_short {
            notes.add(
                *line,
                "the last row lacks cells and its line end: check that the file is not cut off",
            );
        }
    }
    let mut fields = Fields::default();
    for (position, cell) in cells.iter().enumerate() {
        let text = unpadded(header, cell, *line, notes)?;
        match header.columns.get(position).unwrap_or(&Column::Spare) {
            Column::Field(field) => {
                let is_data = matches!(field, Field::Key | Field::Value);
                if is_data && !cell.is_quoted && (text.starts_with(' ') || text.ends_with(' ')) {
                    notes.add(*line, "spaces around a key or value are imported with it");
                }
                fields.set(*field, formula::unguarded(text).into())?;
            }
            Column::Spare if !is_blank(text) => {
                return Err(format!(
                    "column {} has the text {}, but no name in the header: put cells that contain {} in quotes",
                    position + 1,
                    shown(text),
                    separator()
                ));
            }
            Column::Spare | Column::Ignored => {}
        }
    }
    fields.into_row(*line).map(Some)
}

/// Old Windows programs end a file with Ctrl-Z.
fn is_blank(text: &str) -> bool {
    text.chars().all(|c| c.is_whitespace() || c == '\u{1a}')
}

fn repeats(header: &Header, cells: &[Cell<'_>], hints: &Hints) -> bool {
    header.columns.iter().enumerate().all(|(position, column)| match column {
        Column::Field(field) => {
            cells.get(position).is_some_and(|cell| columns::field(hints, cell.text) == Some(*field))
        }
        Column::Ignored | Column::Spare => true,
    })
}

/// The text of a cell without the spaces that the header shows to be layout.
fn unpadded<'a>(
    header: &Header,
    cell: &Cell<'a>,
    line: u64,
    notes: &mut Notes,
) -> Result<&'a str, String> {
    let mut text = cell.text;
    if cell.is_quoted {
        return Ok(text);
    }
    if text.trim_start_matches(' ').starts_with('"') {
        return Err(format!(
            "the cell {} has a space before its quote, so the quote may be text: remove the space",
            shown(text)
        ));
    }
    if header.pads_start {
        text = text.trim_start_matches(' ');
    }
    if header.pads_end {
        text = text.trim_end_matches(' ');
    }
    if text.len() < cell.text.len() {
        notes.add(line, "spaces beside separators are dropped, because the header has them too");
    }
    Ok(text)
}
