//! Bits and integers of any width within strings. Bit 0 is the highest bit of the first byte.

use std::ops::Range;

use bytes::Bytes;
use ringfort_request::redis::Events;
use ringfort_request::redis::keys::Kind;

use super::arguments::lowered;
use super::bitmaps::{bitcount, bitop, bitpos};
use super::strings::{EDIT_WORK, checked_len};
use crate::command::Command;
use crate::db::Db;
use crate::error::{Error, Result};
use crate::long::paced;
use crate::number::{integer, parse_integer};
use crate::reply::Reply;

pub(super) const COMMANDS: &[Command] = &[
    Command::read("bitcount", -2, bitcount),
    Command::write("bitfield", -2, |db, it| bitfield(db, it, true)),
    Command::read("bitfield_ro", -2, |db, it| bitfield(db, it, false)),
    Command::write("bitop", -4, bitop).with_keys(2, -1, 1).with(Command::LOOKS_UP),
    Command::read("bitpos", -3, bitpos),
    Command::read("getbit", 3, |db, it| access_bit(db, it, None)),
    Command::write("setbit", 4, |db, it| access_bit(db, it, Some(&it[2]))),
];

/// The estimated time for each operation of `BITFIELD`, in nanoseconds.
const OPERATION_WORK: u64 = 250;
/// A field of 64 bits may begin within a byte.
const FIELD_BYTES_MAX: usize = 9;

#[derive(Clone, Copy)]
struct Field {
    offset: usize,
    bits: usize,
    is_signed: bool,
}

#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

#[derive(Clone, Copy)]
enum Operation {
    Get,
    Set(i64, Overflow),
    Increment(i64, Overflow),
}

impl Field {
    fn parse(kind: &[u8], offset: &[u8]) -> Result<Self> {
        let bits = kind.get(1..).and_then(parse_integer).and_then(|it| usize::try_from(it).ok());
        let (is_signed, bits) = match (kind.first(), bits) {
            (Some(b'i'), Some(bits @ 1..=64)) => (true, bits),
            (Some(b'u'), Some(bits @ 1..=63)) => (false, bits),
            _ => {
                return Err(Error::of(
                    "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
                ));
            }
        };
        let (offset, unit) = offset.strip_prefix(b"#").map_or((offset, 1), |index| (index, bits));
        Ok(Self { offset: parse_offset(offset, unit)?, bits, is_signed })
    }

    /// The bytes that contain the field.
    fn bytes(self) -> Range<usize> {
        self.offset / 8..(self.offset + self.bits).div_ceil(8)
    }

    /// Returns the reply of an operation. `None`: the number does not fit.
    fn run(self, operation: Operation, value: &mut [u8]) -> Option<i128> {
        let before = self.get(value);
        match operation {
            Operation::Get => Some(before),
            Operation::Set(number, overflow) => {
                let number =
                    if self.is_signed { number.into() } else { number.cast_unsigned().into() };
                self.set(value, number, overflow).map(|_| before)
            }
            Operation::Increment(by, overflow) => {
                self.set(value, before + i128::from(by), overflow)
            }
        }
    }

    fn get(self, value: &[u8]) -> i128 {
        let bit = |at: usize| value[at / 8] >> (7 - at % 8) & 1;
        let positions = self.offset..self.offset + self.bits;
        self.wrap(positions.fold(0, |number, at| number << 1 | i128::from(bit(at))))
    }

    /// Returns the number that was stored. `None`: the number does not fit, and nothing was stored.
    fn set(self, value: &mut [u8], number: i128, overflow: Overflow) -> Option<i128> {
        let number = match overflow {
            Overflow::Wrap => self.wrap(number),
            Overflow::Saturate => number.clamp(self.lowest(), self.lowest() + (1 << self.bits) - 1),
            Overflow::Fail => Some(number).filter(|number| self.wrap(*number) == *number)?,
        };
        for (shift, at) in (self.offset..self.offset + self.bits).rev().enumerate() {
            let (byte, mask) = (&mut value[at / 8], 0x80 >> (at % 8));
            *byte = if number >> shift & 1 == 1 { *byte | mask } else { *byte & !mask };
        }
        Some(number)
    }

    fn lowest(self) -> i128 {
        if self.is_signed { -1 << (self.bits - 1) } else { 0 }
    }

    fn wrap(self, number: i128) -> i128 {
        ((number - self.lowest()) & ((1 << self.bits) - 1)) + self.lowest()
    }
}

fn bitfield(db: &mut Db<'_>, arguments: &[Bytes], may_write: bool) -> Result<Reply> {
    let (mut words, mut overflow, mut operations) = (&arguments[1..], Overflow::Wrap, Vec::new());
    while let [name, rest @ ..] = words {
        db.spend(OPERATION_WORK)?;
        db.hold(size_of::<(Field, Operation, Reply)>())?;
        words = match (&lowered(name)[..], rest) {
            (b"get", [kind, offset, rest @ ..]) => {
                operations.push((Field::parse(kind, offset)?, Operation::Get));
                rest
            }
            (name @ (b"set" | b"incrby"), [kind, offset, number, rest @ ..]) => {
                let operation = if name == b"set" { Operation::Set } else { Operation::Increment };
                operations
                    .push((Field::parse(kind, offset)?, operation(integer(number)?, overflow)));
                if !may_write {
                    return Err(Error::of("ERR BITFIELD_RO only supports the GET subcommand"));
                }
                rest
            }
            (b"overflow", [mode, rest @ ..]) => {
                overflow = match &lowered(mode)[..] {
                    b"wrap" => Overflow::Wrap,
                    b"sat" => Overflow::Saturate,
                    b"fail" => Overflow::Fail,
                    _ => return Err(Error::of("ERR Invalid OVERFLOW type specified")),
                };
                rest
            }
            _ => return Err(Error::SYNTAX),
        };
    }
    apply(db, &arguments[0], &operations).map(Reply::Array)
}

fn access_bit(db: &mut Db<'_>, arguments: &[Bytes], new: Option<&[u8]>) -> Result<Reply> {
    let field = Field { offset: parse_offset(&arguments[1], 1)?, bits: 1, is_signed: false };
    let operation = match new.map(parse_integer) {
        None => Operation::Get,
        Some(Some(bit @ (0 | 1))) => Operation::Set(bit, Overflow::Wrap),
        Some(_) => return Err(Error::of("ERR bit is not an integer or out of range")),
    };
    Ok(apply(db, &arguments[0], &[(field, operation)])?.remove(0))
}

/// Returns one reply for each operation.
fn apply(db: &mut Db<'_>, name: &[u8], operations: &[(Field, Operation)]) -> Result<Vec<Reply>> {
    let mut view = db.view_string(name)?.unwrap_or_default();
    let writes = paced(operations).filter(|(_, operation)| !matches!(operation, Operation::Get));
    let (old_len, end) = (view.len(), writes.map(|(field, _)| field.bytes().end).max());
    if let Some(end) = end {
        view.write(checked_len(db, end.max(old_len), &[])?, &[]);
    }
    let (mut replies, mut has_changed) =
        (Vec::with_capacity(operations.len()), view.len() > old_len);
    for &(field, operation) in paced(operations) {
        let (bytes, mut old) = (field.bytes(), [0; FIELD_BYTES_MAX]);
        view.copy_to(bytes.start, &mut old);
        let mut new = old;
        let result = Field { offset: field.offset % 8, ..field }.run(operation, &mut new);
        if new != old {
            db.spend(EDIT_WORK)?;
            view.write(bytes.start, &new[..bytes.len()]);
            has_changed = true;
        }
        replies.push(result.map_or(Reply::Null, Reply::count));
    }
    if has_changed {
        db.put_view(name, view)?;
        db.notify(Events::of(Kind::String), "setbit", name)?;
    }
    Ok(replies)
}

/// An offset in bits. As in Redis, it is below 2^32.
fn parse_offset(word: &[u8], unit: usize) -> Result<usize> {
    let offset = parse_integer(word).and_then(|it| usize::try_from(it).ok()?.checked_mul(unit));
    let offset = offset.filter(|offset| u32::try_from(*offset).is_ok());
    offset.ok_or(Error::of("ERR bit offset is not an integer or out of range"))
}
