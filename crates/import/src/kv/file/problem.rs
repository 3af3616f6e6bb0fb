//! What a reader has to say about a file.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::ops::Deref;

use crate::error::escape;

/// A message shows this many characters of the file.
const SHOWN_MAX: usize = 40;
/// A message lists this many columns or members.
const NAMES_MAX: usize = 12;
/// A file can have any number of unknown members.
const NOTES_MAX: usize = 10;

pub(super) const NOT_TEXT: &str = "the line is not valid text in the encoding that it was read with: \
    save the file as UTF-8, or name its encoding, as in --encoding windows-1252";
pub(super) const ZERO_BYTES: &str = "the file contains zero bytes (NUL), like UTF-16 without a byte-order mark or UTF-32: \
    save it as UTF-8, or name its encoding, as in --encoding utf-16le";

/// What is wrong at a line. Lines count from 1.
#[derive(Debug, PartialEq, Eq)]
pub struct Problem {
    pub line: u64,
    pub cause: String,
}

#[derive(Debug)]
pub(crate) enum ReadError {
    /// One row is wrong. The next one can be read.
    Row(Problem),
    /// Nothing after this line can be read.
    File(Problem),
    Io(io::Error),
}

impl ReadError {
    pub(super) fn row(line: u64, cause: impl Display) -> Self {
        Self::Row(Problem { line, cause: cause.to_string() })
    }

    pub(super) fn file(line: u64, cause: impl Display) -> Self {
        Self::File(Problem { line, cause: cause.to_string() })
    }
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// What the user should know about a file that can be imported. Each note appears once, with its first line.
#[derive(Debug, Default)]
pub(crate) struct Notes(BTreeMap<String, u64>);

impl Notes {
    pub(crate) fn add(&mut self, line: u64, note: &str) {
        if !self.0.contains_key(note) {
            self.0.insert(note.to_owned(), line);
        }
    }

    /// Adds a note that names a column or member. Their number has a limit.
    pub(crate) fn add_ignored(&mut self, line: u64, note: &str) {
        let fits = self.0.len() < NOTES_MAX || self.0.contains_key(note);
        self.add(line, if fits { note } else { "further columns or members are not imported" });
    }

    /// The notes in the order of their lines.
    pub(crate) fn into_sorted(self) -> Vec<Problem> {
        let mut notes =
            Vec::from_iter(self.0.into_iter().map(|(cause, line)| Problem { line, cause }));
        notes.sort_by_key(|note| note.line);
        notes
    }
}

/// The beginning of a text from the file, in quotes and safe for a terminal.
pub(crate) fn shown(text: &str) -> String {
    let begin: String = text.chars().take(SHOWN_MAX).collect();
    let more = if begin.len() < text.len() { "…" } else { "" };
    format!("\"{}{more}\"", escape(begin.as_bytes()))
}

/// The first of these names from the file, for a message.
pub(super) fn listed(names: impl IntoIterator<Item: Deref<Target = str>>) -> String {
    let mut names = names.into_iter().filter(|name| !name.trim().is_empty());
    let first = Vec::from_iter(names.by_ref().take(NAMES_MAX).map(|name| shown(name.trim())));
    first.join(", ") + if names.next().is_some() { ", …" } else { "" }
}
