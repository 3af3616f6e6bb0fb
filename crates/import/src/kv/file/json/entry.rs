//! One entry of a JSON file.

use ringfort_types::limits::REQUEST_BYTES_MAX;

use super::super::problem::{ReadError, shown};

/// The largest value with an escape of six bytes for each of its own, and room for the key.
pub(super) const ENTRY_BYTES_MAX: usize = 6 * REQUEST_BYTES_MAX + (1 << 20);

/// The part of a file that becomes one row.
pub(super) struct Entry<'a> {
    pub(super) line: u64,
    /// The position in an array, from 1.
    pub(super) number: Option<u64>,
    /// The name in a map.
    pub(super) name: Option<String>,
    /// Valid JSON, without white space around it.
    pub(super) json: &'a str,
}

impl Entry<'_> {
    /// Names the entry as well as its line, because a whole document can be one line.
    pub(super) fn problem(&self, cause: String) -> ReadError {
        let cause = match (&self.name, self.number) {
            (Some(name), _) => format!("{}: {cause}", shown(name)),
            (None, Some(number)) => format!("entry {number}: {cause}"),
            (None, None) => cause,
        };
        ReadError::row(self.line, cause)
    }
}
