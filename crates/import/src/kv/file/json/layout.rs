//! Finds out from the beginning of a JSON file where its rows are.

use std::io::Cursor;

use super::super::columns;
use super::super::fields::Field;
use super::super::hints::{Hints, ImportFormat};
use super::super::problem::{ReadError, shown};
use super::entry::ENTRY_BYTES_MAX;
use super::scanner::Scanner;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    /// Each line is an object.
    Lines,
    /// Objects that span several lines follow each other, as `jq` prints them.
    Sequence,
    /// `[{"key": "a", "value": "1"}]`
    Array,
    /// `{"a": "1"}`
    Map,
    /// `{"header": {…}, "kvs": [{"key": "YQ==", "value": "MQ=="}]}`
    Etcd,
}

/// What the head of a file shows about its first object.
#[derive(Default)]
struct First {
    has_members: bool,
    has_key_or_value: bool,
    /// It has members that a row would not have.
    has_others: bool,
    is_etcd: bool,
    /// More text follows the object.
    is_followed: bool,
}

impl Layout {
    pub(super) fn find(head: &[u8], hints: &Hints) -> Self {
        let text = head.trim_ascii_start();
        match (text.first(), hints.format) {
            (Some(_), Some(ImportFormat::Map)) => return Self::Map,
            (Some(b'['), _) => return Self::Array,
            (Some(b'{'), _) => {}
            _ => return Self::Lines,
        }
        let mut scanner = Scanner::new(Box::new(Cursor::new(head.to_vec())), ENTRY_BYTES_MAX);
        let mut first = First::default();
        // The head can end within the object. The reader of the rows reports the errors that are real.
        let is_whole = first.read(&mut scanner, hints).is_ok();
        let first_line = text
            .iter()
            .position(|byte| matches!(byte, b'\n' | b'\r'))
            .map(|end| text[..end].trim_ascii_end());
        let spans_lines =
            first_line.is_some_and(|line| matches!(line.last(), Some(b'{' | b'[' | b',')));
        let may_be_map = matches!(hints.format, None | Some(ImportFormat::Json))
            && hints.key_column.is_none()
            && !first.is_followed;
        if first.is_etcd
            && !first.has_key_or_value
            && matches!(hints.format, None | Some(ImportFormat::Etcd))
        {
            return Self::Etcd;
        }
        // A map that has a key named `key` or `value` is refused by `check_name`.
        let is_row = first.has_key_or_value
            && !(spans_lines && first.has_others && hints.value_column.is_none());
        if may_be_map && !is_row && (is_whole || first.has_members) {
            return Self::Map;
        }
        if spans_lines { Self::Sequence } else { Self::Lines }
    }
}

/// Refuses a name that makes a map look like a single row, unless the user has said that the file is a map.
pub(super) fn check_name(name: &str, line: u64, hints: &Hints) -> Result<(), ReadError> {
    if hints.format == Some(ImportFormat::Map)
        || !columns::field(hints, name).is_some_and(is_key_or_value)
    {
        return Ok(());
    }
    let cause = format!(
        "the member {} leaves open whether this object is a map or one row: give --format map or --format jsonl",
        shown(name)
    );
    Err(ReadError::file(line, cause))
}

fn is_key_or_value(field: Field) -> bool {
    field.is_key() || field.is_value()
}

impl First {
    fn read(&mut self, scanner: &mut Scanner, hints: &Hints) -> Result<(), ReadError> {
        scanner.expect(b'{')?;
        while !scanner.take(b'}')? {
            if self.has_members {
                scanner.expect(b',')?;
            }
            let name = scanner.name()?;
            let field = columns::field(hints, &name);
            self.has_members = true;
            self.has_key_or_value |= field.is_some_and(is_key_or_value);
            self.has_others |= field.is_none() && name != "version";
            self.is_etcd |= name == "kvs" && scanner.peek()? == Some(b'[');
            let value = scanner.value()?;
            // An empty result has only its header.
            self.is_etcd |=
                name == "header" && value.starts_with('{') && value.contains("\"cluster_id\"");
        }
        self.is_followed = scanner.peek()?.is_some();
        Ok(())
    }
}
