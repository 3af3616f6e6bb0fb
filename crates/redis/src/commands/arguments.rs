//! Arguments that the commands of several types have in common. The errors have the texts of Redis.

use std::ops::{Deref, Range};

use bytes::Bytes;

use crate::db::Db;
use crate::error::{Error, Result};
use crate::number::{integer, parse_float, parse_integer};

/// No option has this many bytes.
const OPTION_BYTES_MAX: usize = 24;

/// A first and a last index. A negative index counts from the end.
#[derive(Clone, Copy, Debug)]
pub(super) struct Indexes {
    pub(super) first: i64,
    pub(super) last: i64,
}

impl Indexes {
    pub(super) fn parse(first: &[u8], last: &[u8]) -> Result<Self> {
        Ok(Self { first: integer(first)?, last: integer(last)? })
    }

    /// The positions in a collection of this length.
    pub(super) fn positions(self, len: u64) -> Range<u64> {
        let end = position(self.last, len).map_or(0, |last| (last + 1).min(len));
        position(self.first, len).unwrap_or(0).min(end)..end
    }
}

/// The position of an index, which may be after the last element. `None`: the index is before the first element.
pub(super) fn position(index: i64, len: u64) -> Option<u64> {
    u64::try_from(index).ok().or_else(|| len.checked_add_signed(index))
}

/// Parses an integer with a lower bound.
pub(super) fn at_least(minimum: u64, text: &[u8], error: &'static str) -> Result<u64> {
    let number = parse_integer(text).and_then(|number| u64::try_from(number).ok());
    number.filter(|number| *number >= minimum).ok_or(Error::of(error))
}

/// Parses an integer that must not be negative. Other text gets the usual error.
pub(super) fn unsigned(text: &[u8], if_negative: &'static str) -> Result<u64> {
    u64::try_from(integer(text)?).map_err(|_| Error::of(if_negative))
}

/// Parses an integer whose sign chooses a mode.
pub(super) fn negatable(text: &[u8]) -> Result<i64> {
    Some(integer(text)?).filter(|number| *number != i64::MIN).ok_or_else(|| {
        format!("ERR value is out of range, value must between -{0} and {0}", i64::MAX).into()
    })
}

/// Parses the words after the key of a pop.
pub(super) fn optional_count(words: &[Bytes]) -> Result<Option<u64>> {
    match words {
        [] => Ok(None),
        [count] => at_least(0, count, "ERR value is out of range, must be positive").map(Some),
        _ => Err(Error::SYNTAX),
    }
}

/// Splits words that begin with `numkeys` into the keys and the rest. `None`: there are fewer keys.
pub(super) fn counted_keys(words: &[Bytes]) -> Result<Option<(&[Bytes], &[Bytes])>> {
    let count = at_least(1, &words[0], "ERR numkeys should be greater than 0")?;
    Ok(usize::try_from(count).ok().and_then(|count| words[1..].split_at_checked(count)))
}

/// Parses a timeout in seconds, and returns milliseconds. It rounds up, because 0 means no limit.
#[expect(clippy::cast_possible_truncation, reason = "a saturated number is out of range")]
pub(super) fn timeout_of_seconds(db: &Db<'_>, text: &[u8]) -> Result<u64> {
    let seconds =
        parse_float(text).ok_or(Error::of("ERR timeout is not a float or out of range"))?;
    checked_timeout(db, (seconds * 1000.0).ceil() as i64)
}

/// Checks a timeout in milliseconds.
pub(super) fn checked_timeout(db: &Db<'_>, ms: i64) -> Result<u64> {
    ms.checked_add_unsigned(db.unix_ms()).ok_or(Error::of("ERR timeout is out of range"))?;
    u64::try_from(ms).map_err(|_| Error::of("ERR timeout is negative"))
}

/// An option in lower case. A long word is cut, and is then still longer than every option.
pub(super) fn lowered(word: &[u8]) -> impl Deref<Target = [u8]> + use<> {
    let (mut bytes, len) = ([0; OPTION_BYTES_MAX], word.len().min(OPTION_BYTES_MAX));
    bytes[..len].copy_from_slice(&word[..len]);
    bytes.make_ascii_lowercase();
    Lowered { bytes, len }
}

struct Lowered {
    bytes: [u8; OPTION_BYTES_MAX],
    len: usize,
}

impl Deref for Lowered {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}
