//! The commands that pass over many bits of a string: `BITCOUNT`, `BITPOS` and `BITOP`.

use std::ops::Range;

use bytes::Bytes;
use ringfort_request::redis::Events;
use ringfort_request::redis::keys::Kind;

use super::arguments::{Indexes, lowered};
use super::strings::read;
use crate::db::{Db, Entry, View};
use crate::error::{Error, Result};
use crate::number::integer;
use crate::reply::Reply;

/// A long program can pause after so many bytes.
const CHUNK_BYTES: usize = 32 << 10;
/// A search, which may end at once, reads at most so many bytes ahead.
const SEARCHED_BYTES: usize = 512;

pub(super) fn bitcount(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let (first, last) = (index(arguments.get(1), 0)?, index(arguments.get(2), -1)?);
    let unit = parse_unit(arguments.get(3..))?;
    let value = db.view_string(&arguments[0])?.unwrap_or_default();
    let Range { start, end } = positions(&value, Indexes { first, last }, unit);
    if start >= end || first < 0 && first > last {
        return Ok(Reply::Integer(0));
    }
    let mut whole = 0;
    for offset in (start / 8..end / 8).step_by(CHUNK_BYTES) {
        let chunk = value.read(offset..(offset + CHUNK_BYTES).min(end / 8));
        db.spend(chunk.len() as u64)?;
        whole += chunk.iter().map(|byte| byte.count_ones()).sum::<u32>();
    }
    let leading = |at: usize| (byte_of(&value, at) & !(0xff >> (at % 8))).count_ones();
    Ok(Reply::count(whole + leading(end) - leading(start)))
}

pub(super) fn bitpos(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    // The byte that lacks the wanted bit.
    let skipped: u8 = match integer(&arguments[1])? {
        0 | 1 if arguments.len() > 5 => return Err(Error::SYNTAX),
        0 => 0xff,
        1 => 0,
        _ => return Err(Error::of("ERR The bit argument must be 1 or 0.")),
    };
    let (first, unit) = (index(arguments.get(2), 0)?, parse_unit(arguments.get(4..))?);
    let last = index(arguments.get(3), -1)?;
    let Some(value) = db.view_string(&arguments[0])? else {
        return Ok(Reply::Integer(if skipped == 0 { -1 } else { 0 }));
    };
    let Range { start, end } = positions(&value, Indexes { first, last }, unit);
    let mut at = start;
    while at < end {
        if (byte_of(&value, at) ^ skipped) & 0x80 >> (at % 8) != 0 {
            return Ok(Reply::count(at));
        }
        at += 1;
        if at.is_multiple_of(8) {
            let chunk = value.read(at / 8..(at / 8 + SEARCHED_BYTES).min(end / 8));
            let passed = chunk.iter().take_while(|byte| **byte == skipped).count();
            db.spend(passed as u64)?;
            at += 8 * passed;
        }
    }
    // Without a last index, zeros follow the string.
    let finds_padding = skipped != 0 && arguments.len() < 4 && start < end;
    Ok(if finds_padding { Reply::count(end) } else { Reply::Integer(-1) })
}

pub(super) fn bitop(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let (destination, sources) = (&arguments[1], &arguments[2..]);
    let result = match (&lowered(&arguments[0])[..], sources) {
        (b"and", _) => combine(db, sources, 0xff, |left, right| left & right)?,
        (b"or", _) => combine(db, sources, 0, |left, right| left | right)?,
        (b"xor", _) => combine(db, sources, 0, |left, right| left ^ right)?,
        (b"not", [_]) => combine(db, sources, 0, |_, byte| !byte)?,
        (b"not", _) => {
            return Err(Error::of("ERR BITOP NOT must be called with a single source key."));
        }
        _ => return Err(Error::SYNTAX),
    };
    let len = result.len();
    if len == 0 {
        db.delete(destination)?;
    } else {
        db.put(destination, Entry::of_string(result.into(), None))?;
        db.notify(Events::of(Kind::String), "set", destination)?;
    }
    Ok(Reply::count(len))
}

/// Folds the bytes at each offset, beginning with `neutral`. Zeros follow a short string. Only one source is in memory at a time.
fn combine(
    db: &mut Db<'_>,
    names: &[Bytes],
    neutral: u8,
    operation: impl Fn(u8, u8) -> u8,
) -> Result<Vec<u8>> {
    let (mut result, mut shortest) = (Vec::new(), usize::MAX);
    for name in names {
        let source = db.transiently(|db| read(db, name))?.0.unwrap_or_default();
        shortest = shortest.min(source.len());
        result.reserve_exact(source.len().saturating_sub(result.len()));
        for (offset, chunk) in (0..).step_by(CHUNK_BYTES).zip(source.chunks(CHUNK_BYTES)) {
            let missing = (offset + chunk.len()).saturating_sub(result.len());
            db.hold(missing)?;
            db.spend(chunk.len() as u64 / 8)?;
            result.resize(result.len() + missing, neutral);
            result[offset..].iter_mut().zip(chunk).for_each(|(it, by)| *it = operation(*it, *by));
        }
    }
    result[shortest..].iter_mut().for_each(|byte| *byte = operation(*byte, 0));
    Ok(result)
}

/// The byte that contains a bit. Zeros follow the string.
fn byte_of(value: &View, bit: usize) -> u8 {
    let mut byte = [0];
    value.copy_to(bit / 8, &mut byte);
    byte[0]
}

fn index(word: Option<&Bytes>, default: i64) -> Result<i64> {
    word.map_or(Ok(default), |word| integer(word))
}

/// Parses the words after the indexes, and returns the bits that one index counts.
fn parse_unit(words: Option<&[Bytes]>) -> Result<usize> {
    match words.unwrap_or_default() {
        [] => Ok(8),
        [unit] if unit.eq_ignore_ascii_case(b"byte") => Ok(8),
        [unit] if unit.eq_ignore_ascii_case(b"bit") => Ok(1),
        _ => Err(Error::SYNTAX),
    }
}

/// The positions of the bits from a first to a last index. A negative index counts from the end.
fn positions(value: &View, Indexes { first, last }: Indexes, unit: usize) -> Range<usize> {
    let len = 8 * value.len() / unit;
    let position = |index: i64| {
        let distance = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
        if index < 0 { len.saturating_sub(distance) } else { distance.min(len) }
    };
    unit * position(first)..unit * (position(last) + 1).min(len)
}
