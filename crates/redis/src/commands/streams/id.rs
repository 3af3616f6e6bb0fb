//! The ids of a stream's entries.

use bytes::Bytes;

use crate::commands::positions::End;
use crate::error::{Error, Result};

const INVALID: Error = Error::of("ERR Invalid stream ID specified as stream command argument");

/// A time in milliseconds in the upper half, and a sequence number in the lower half.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id(pub(super) u128);

impl Id {
    pub(super) const MIN: Self = Self(0);
    pub(super) const MAX: Self = Self(u128::MAX);

    /// Parses `MS-SEQUENCE`, or `MS` with the sequence number 0.
    pub(super) fn parse(text: &[u8]) -> Result<Self> {
        Self::parse_or(text, 0)
    }

    /// Parses a bound of `XRANGE`, and returns the outermost id that the range includes.
    pub(super) fn parse_bound(text: &[u8], end: End) -> Result<Self> {
        let (sequence, inward, error) = match end {
            End::Front => (0, 1, "ERR invalid start ID for the interval"),
            End::Back => (u64::MAX, -1, "ERR invalid end ID for the interval"),
        };
        match text {
            b"-" => Ok(Self::MIN),
            b"+" => Ok(Self::MAX),
            [b'(', excluded @ ..] => {
                let id = Self::parse_or(excluded, sequence)?.0.checked_add_signed(inward);
                id.map(Self).ok_or(Error::of(error))
            }
            _ => Self::parse_or(text, sequence),
        }
    }

    /// Parses the id of `XADD`, and returns the lowest and the highest id that the new entry may get.
    pub(super) fn parse_new(text: &[u8], unix_ms: u64) -> Result<(Self, Self)> {
        match text {
            b"*" => Ok((Self::new(unix_ms, 0), Self::MAX)),
            [ms @ .., b'-', b'*'] => part(ms).map(|ms| (Self::new(ms, 0), Self::new(ms, u64::MAX))),
            _ => Self::parse(text).map(|id| (id, id)),
        }
    }

    pub(super) fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }

    pub(super) fn key(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }

    pub(super) fn of_key(key: &[u8]) -> Result<Self> {
        key.try_into().map(|key| Self(u128::from_be_bytes(key))).map_err(|_| Error::DAMAGED)
    }

    fn new(ms: u64, sequence: u64) -> Self {
        Self(u128::from(ms) << 64 | u128::from(sequence))
    }

    fn parse_or(text: &[u8], sequence: u64) -> Result<Self> {
        match memchr::memchr(b'-', text) {
            Some(dash) => Ok(Self::new(part(&text[..dash])?, part(&text[dash + 1..])?)),
            None => Ok(Self::new(part(text)?, sequence)),
        }
    }
}

/// The id as clients see it.
impl From<Id> for Bytes {
    fn from(id: Id) -> Self {
        format!("{}-{}", id.0 >> 64, id.0 & u128::from(u64::MAX)).into()
    }
}

fn part(text: &[u8]) -> Result<u64> {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or(INVALID)
}
