//! Finds the header of a table, and with it the separator and the meaning of each column.

use super::fields::Field;
use super::hints::Hints;
use super::problem::{Notes, ReadError, ZERO_BYTES, listed, shown};
use super::{columns, drawn};

/// The format and the header are looked for in this much text.
pub(super) const HEAD_BYTES: usize = 256 << 10;
const SEPARATORS: [u8; 4] = *b",;\t|";
/// The header must be among this many lines.
const LINES_MAX: u64 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Column {
    Field(Field),
    Ignored,
    /// It has no name, and no named column follows. Text in it probably belongs to the cell before.
    Spare,
}

#[derive(Debug)]
pub(super) struct Header {
    pub(super) line: u64,
    /// The position of the header's line end in the text.
    pub(super) end: usize,
    pub(super) separator: u8,
    pub(super) columns: Vec<Column>,
    /// A space follows each separator, so spaces at the start of a cell are layout.
    pub(super) pads_start: bool,
    /// A space precedes each separator.
    pub(super) pads_end: bool,
}

impl Header {
    /// The first line that names a key and a value. `is_all`: `head` is the whole text, so its last line is complete.
    pub(super) fn find(
        head: &[u8],
        is_all: bool,
        hints: &Hints,
        notes: &mut Notes,
    ) -> Result<Self, ReadError> {
        let mut first = None;
        let mut is_drawn = false;
        let mut start = 0;
        // The lines since the last empty one.
        let mut above = Vec::<String>::new();
        for line in 1..=LINES_MAX {
            let rest = &head[start..];
            let length = rest.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            let Some(length) = length.or((is_all && !rest.is_empty()).then_some(rest.len())) else {
                if !is_all && first.is_none() && !head[..start].contains(&0) {
                    let cause = format!(
                        "the line is too long: the header of a table has to end within the first {} KiB",
                        HEAD_BYTES >> 10
                    );
                    return Err(ReadError::file(line, cause));
                }
                break;
            };
            let (text, end) = (String::from_utf8_lossy(&rest[..length]), start + length);
            if let Some(header) = Self::of(&text, line, end, hints, notes)? {
                let below = head[end..]
                    .trim_ascii_start()
                    .split(|byte| matches!(byte, b'\n' | b'\r'))
                    .next();
                if drawn::has_border(&text)
                    || drawn::is_rule(&String::from_utf8_lossy(below.unwrap_or_default()))
                {
                    return Err(ReadError::file(line, drawn::CAUSE));
                }
                if let Some(row) = above.iter().rposition(|text| header.could_be_row(text)) {
                    let cause = format!(
                        "this could be a row, but the header is in line {line}: move it below the header, \
                         or put an empty line above the header if it is a title"
                    );
                    return Err(ReadError::file(line - (above.len() - row) as u64, cause));
                }
                if let Some((title, _)) = first {
                    notes.add(title, &format!("all above the header in line {line} is skipped"));
                }
                return Ok(header);
            }
            is_drawn |= drawn::is_rule(&text) || drawn::has_border(&text);
            if text.chars().any(char::is_alphanumeric) {
                first.get_or_insert_with(|| (line, text.to_string()));
                above.push(text.into_owned());
            } else {
                above.clear();
            }
            start = head.len().min(end + if head[end..].starts_with(b"\r\n") { 2 } else { 1 });
        }
        let (line, text) = first.unwrap_or_else(|| (1, String::new()));
        let cause = if head[..start].contains(&0) {
            ZERO_BYTES.to_owned()
        } else if is_drawn || drawn::is_aligned(&text) {
            drawn::CAUSE.to_owned()
        } else {
            missing(&text, hints)
        };
        Err(ReadError::file(line, cause))
    }

    fn of(
        text: &str,
        line: u64,
        end: usize,
        hints: &Hints,
        notes: &mut Notes,
    ) -> Result<Option<Self>, ReadError> {
        // Quotes after a space are still part of the name.
        let field = |name: &str| columns::field(hints, name.trim().trim_matches('"'));
        let separators = SEPARATORS.into_iter().filter(|byte| text.as_bytes().contains(byte));
        let mut splits = separators.map(|byte| (byte, names(text, byte)));
        let is_header = |(_, names): &(u8, Vec<String>)| {
            has_key_and_value(&Vec::from_iter(names.iter().filter_map(|name| field(name))))
        };
        let Some((separator, names)) = splits.find(is_header) else {
            return Ok(None);
        };
        let named = names.iter().rposition(|name| !name.trim().is_empty()).map_or(0, |at| at + 1);
        let mut columns = Vec::new();
        for name in &names[..named] {
            let column = field(name).map_or(Column::Ignored, Column::Field);
            match column {
                Column::Field(field) if columns.contains(&column) => {
                    let cause = format!("the column {} occurs twice", field.name());
                    return Err(ReadError::file(line, cause));
                }
                Column::Field(_) => {}
                _ => columns::ignore(hints, "column", name, line, notes)
                    .map_err(|cause| ReadError::file(line, cause))?,
            }
            columns.push(column);
        }
        let has = |field| columns.contains(&Column::Field(field));
        if has(Field::Key) && has(Field::KeyB64) && !has(Field::Value) {
            let cause = "the column value of this export is missing, so its texts would be empty";
            return Err(ReadError::file(line, cause));
        }
        let has_ttl =
            columns.iter().any(|column| matches!(column, Column::Field(field) if field.is_ttl()));
        if let Some(name) = hints.ttl_column.as_ref().filter(|_| !has_ttl) {
            let cause = format!(
                "the header has no column {}: its columns are {}",
                shown(name),
                listed(names)
            );
            return Err(ReadError::file(line, cause));
        }
        columns.resize(names.len(), Column::Spare);
        let pads_start = names[1..named].iter().all(|name| name.starts_with(' '));
        let pads_end = names[..named - 1].iter().all(|name| name.ends_with(' '));
        Ok(Some(Self { line, end, separator, columns, pads_start, pads_end }))
    }

    /// A file that was sorted has rows above its header. In a title, a space follows a comma.
    fn could_be_row(&self, text: &str) -> bool {
        let cells = names(text, self.separator);
        let is_filled = |(_, cell): &(&Column, &String)| {
            !cell.is_empty() && (self.pads_start || !cell.starts_with(' '))
        };
        let filled = self.columns.iter().zip(&cells).filter(is_filled);
        let fields = filled.filter_map(|(column, _)| match column {
            Column::Field(field) => Some(*field),
            Column::Ignored | Column::Spare => None,
        });
        cells.len() <= self.columns.len() && has_key_and_value(&Vec::from_iter(fields))
    }
}

fn names(line: &str, separator: u8) -> Vec<String> {
    let mut builder = csv::ReaderBuilder::new();
    let mut reader = builder.has_headers(false).delimiter(separator).from_reader(line.as_bytes());
    // One line of UTF-8 in memory gives no error.
    let record = reader.records().next().and_then(Result::ok).unwrap_or_default();
    record.iter().map(str::to_owned).collect()
}

/// Explains that there is no header, and offers the cells of the first line as columns.
fn missing(first: &str, hints: &Hints) -> String {
    let name =
        |chosen: &Option<String>, usual: &str| chosen.as_deref().map_or(usual.to_owned(), shown);
    let (key, value) = (name(&hints.key_column, "key"), name(&hints.value_column, "value"));
    let cells =
        SEPARATORS.into_iter().map(|separator| names(first, separator)).max_by_key(Vec::len);
    format!(
        "{} is neither a JSON object nor a header with the columns {key} and {value}, and no such header follows. \
         If this line is the header, choose --key-column and --value-column from {}. Otherwise begin the table with a header",
        shown(first),
        listed(cells.unwrap_or_default())
    )
}

fn has_key_and_value(fields: &[Field]) -> bool {
    fields.iter().any(|field| field.is_key()) && fields.iter().any(|field| field.is_value())
}
