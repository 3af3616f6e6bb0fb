//! Reads rows from JSON, with one entry of the file in memory.
//!
//! ```text
//!   layout ─┬─► lines ───────────────┬─► entries ─► objects ─► rows
//!           └─► document ◄─ scanner ─┘
//! ```

mod document;
mod entry;
mod layout;
mod lines;
mod objects;
mod scanner;
mod source;
#[cfg(test)]
mod tests;
mod text;

use std::io::{Cursor, Read};

use self::document::Document;
use self::entry::{ENTRY_BYTES_MAX, Entry};
use self::layout::Layout;
use self::lines::JsonLines;
use self::objects::Objects;
use self::scanner::Scanner;
use super::decode::Text;
use super::fields::Row;
use super::hints::Hints;
use super::problem::{Notes, ReadError};

enum Entries {
    Lines(JsonLines),
    Document(Document),
}

pub(super) struct JsonRows {
    entries: Entries,
    objects: Objects,
}

impl JsonRows {
    /// `rest` is the text that follows `head`.
    pub(super) fn open(head: Vec<u8>, rest: Text, hints: &Hints) -> Result<Self, ReadError> {
        let layout = Layout::find(&head, hints);
        let text = Box::new(Cursor::new(head).chain(rest));
        let entries = match layout {
            Layout::Lines => Entries::Lines(JsonLines::new(text)),
            _ => Entries::Document(Document::open(Scanner::new(text, ENTRY_BYTES_MAX), layout)?),
        };
        Ok(Self { entries, objects: Objects::new(layout, hints) })
    }

    pub(super) fn next(
        &mut self,
        hints: &Hints,
        notes: &mut Notes,
    ) -> Result<Option<Row>, ReadError> {
        while let Some(entry) = self.entries.next(notes)? {
            if let Some(name) = &entry.name {
                layout::check_name(name, entry.line, hints)?;
            }
            if let Some(row) =
                self.objects.row(&entry, hints, notes).map_err(|cause| entry.problem(cause))?
            {
                return Ok(Some(row));
            }
        }
        self.objects.finish(hints).map(|()| None)
    }
}

impl Entries {
    fn next(&mut self, notes: &mut Notes) -> Result<Option<Entry<'_>>, ReadError> {
        match self {
            Self::Lines(lines) => lines.next(),
            Self::Document(document) => document.next(notes),
        }
    }
}
