//! Splits a JSON document into its entries, without holding the document in memory.

use super::super::problem::{Notes, ReadError};
use super::entry::Entry;
use super::layout::Layout;
use super::scanner::Scanner;

pub(super) struct Document {
    scanner: Scanner,
    place: Place,
    /// The innermost array or object has had no element yet.
    is_at_start: bool,
    /// The number of entries so far.
    count: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Sequence,
    Array,
    Map,
    /// Among the members of etcd's answer.
    Answer,
    /// In the array `kvs` of that answer.
    Kvs,
    End,
}

impl Document {
    pub(super) fn open(mut scanner: Scanner, layout: Layout) -> Result<Self, ReadError> {
        let (place, opening) = match layout {
            Layout::Lines | Layout::Sequence => (Place::Sequence, None),
            Layout::Array => (Place::Array, Some(b'[')),
            Layout::Map => (Place::Map, Some(b'{')),
            Layout::Etcd => (Place::Answer, Some(b'{')),
        };
        if let Some(sign) = opening {
            scanner.expect(sign)?;
        }
        Ok(Self { scanner, place, is_at_start: true, count: 0 })
    }

    pub(super) fn next(&mut self, notes: &mut Notes) -> Result<Option<Entry<'_>>, ReadError> {
        loop {
            match (self.place, self.has_next()?) {
                (Place::Sequence | Place::End, false) => return Ok(None),
                (Place::Sequence | Place::Array | Place::Kvs | Place::Map, true) => {
                    return self.entry().map(Some);
                }
                (Place::Answer, true) => self.member_of_answer(notes)?,
                (Place::Kvs, false) => self.place = Place::Answer,
                (Place::Array | Place::Map | Place::Answer, false) => self.place = Place::End,
                (Place::End, true) => {
                    let cause =
                        "text follows the end of the JSON document: import each document by itself";
                    return Err(ReadError::file(self.scanner.line(), cause));
                }
            }
        }
    }

    /// Takes the comma before the next element, or else the closing sign.
    fn has_next(&mut self) -> Result<bool, ReadError> {
        let closing = match self.place {
            Place::Sequence | Place::End => return Ok(self.scanner.peek()?.is_some()),
            Place::Array | Place::Kvs => b']',
            Place::Map | Place::Answer => b'}',
        };
        let is_at_start = std::mem::take(&mut self.is_at_start);
        if self.scanner.take(closing)? {
            return Ok(false);
        }
        if !is_at_start {
            self.scanner.expect(b',')?;
        }
        Ok(true)
    }

    fn entry(&mut self) -> Result<Entry<'_>, ReadError> {
        self.scanner.peek()?;
        let line = self.scanner.line();
        self.count += 1;
        let number = matches!(self.place, Place::Array | Place::Kvs).then_some(self.count);
        let name = (self.place == Place::Map).then(|| self.scanner.name()).transpose()?;
        Ok(Entry { line, number, name, json: self.scanner.value()? })
    }

    fn member_of_answer(&mut self, notes: &mut Notes) -> Result<(), ReadError> {
        let name = self.scanner.name()?;
        if name == "kvs" && self.scanner.take(b'[')? {
            (self.place, self.is_at_start) = (Place::Kvs, true);
            return Ok(());
        }
        let (line, value) = (self.scanner.line(), self.scanner.value()?);
        match (name.as_str(), value) {
            ("more", "true") => {
                notes.add(line, "etcd has more keys than this export: it was made with a limit");
            }
            ("header" | "count" | "more", _) | ("kvs", "null") => {}
            _ => {
                let cause = "the object looks like the output of etcdctl, but has other members: give --format map if it is a map";
                return Err(ReadError::file(line, cause));
            }
        }
        Ok(())
    }
}
