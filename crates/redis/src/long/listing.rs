//! Builds the reply to a large `KEYS` or `DBSIZE` from keys that arrive in any order. Such a *listing* needs no lock, because its keys
//! come from a snapshot.

use std::time::Duration;

use bytes::Bytes;
use ringfort_request::redis::{Activity, Expiring, RedisAnswer, RedisRequest, keys};

use super::Outcome;
use crate::buffer::Buffer;
use crate::commands::size_reply;
use crate::error::{Error, Result};
use crate::program_limits::nanos;
use crate::reply::{Protocol, put_length};
use crate::round::slow_us;
use crate::{Growth, ProgramLimits, glob};

/// The work of comparing one name with the pattern, in nanoseconds, beyond which the listing fails. A comparison cannot pause.
const MATCH_WORK_MAX: u64 = 5_000_000;
/// So much work of each comparison does not count towards the time limit, so that an ordinary pattern never reaches that limit.
const FREE_MATCH_WORK: u64 = 2_000;

#[derive(Debug)]
pub struct Listing {
    /// `None`: the command is `DBSIZE`.
    pattern: Option<Bytes>,
    /// The Ringfort key of the empty name.
    database: Bytes,
    /// The prefixes that the caller may read.
    readable: Vec<Bytes>,
    is_block: bool,
    counts_deadlines: bool,
    /// The longest reply, if the caller takes no pieces.
    reply_bytes_max: Option<u64>,
    limits: ProgramLimits,
    match_work: u64,
    count: u64,
    expiring: Expiring,
    /// The encoded names: the complete pieces, their size, and the rest.
    pieces: Vec<Bytes>,
    piece_bytes: usize,
    rest: Vec<u8>,
}

impl Listing {
    /// `None`: the first program of the request is not a single `KEYS` or `DBSIZE`.
    #[must_use]
    pub fn of(request: &RedisRequest, limits: ProgramLimits) -> Option<Self> {
        let program = request.programs.first()?;
        if program.resume_after.is_some() || !program.watched.is_empty() {
            return None;
        }
        let pattern = match program.single_call()?.arguments {
            [name, pattern] if name.eq_ignore_ascii_case(b"keys") => Some(pattern.clone()),
            [name] if name.eq_ignore_ascii_case(b"dbsize") => None,
            _ => return None,
        };
        Some(Self {
            pattern,
            database: keys::key(request.database, b""),
            readable: request.grants.as_ref().map_or(vec![Bytes::new()], |it| it.read.clone()),
            is_block: program.is_block,
            counts_deadlines: program.counts_deadlines,
            reply_bytes_max: (!request.takes_pieces).then_some(request.program_bytes_max),
            limits,
            match_work: 0,
            count: 0,
            expiring: Expiring::default(),
            pieces: Vec::new(),
            piece_bytes: 0,
            rest: Vec::new(),
        })
    }

    /// The prefix of the Ringfort keys that the listing needs.
    #[must_use]
    pub fn prefix(&self) -> Bytes {
        let pattern = self.pattern.as_deref().unwrap_or_default();
        // The rest of a huge pattern lies beyond the length of any name.
        let mut name =
            glob::literal_prefix(&pattern[..pattern.len().min(4 * keys::NAME_BYTES_MAX)]);
        name.truncate(keys::NAME_BYTES_MAX);
        [&self.database[..], &name].concat().into()
    }

    /// Takes a Ringfort key with the [prefix](Self::prefix), and the time until its deadline. Returns the work in nanoseconds.
    ///
    /// # Errors
    /// The pattern is too costly, or the reply is too long for the caller.
    pub fn add(&mut self, key: &[u8], remaining_ms: Option<u64>) -> Result<u64> {
        let (name, mut work) = (key.get(self.database.len()..).unwrap_or_default(), 0);
        if !self.readable.iter().any(|prefix| key.starts_with(prefix)) {
            return Ok(0);
        }
        let Some(pattern) = &self.pattern else {
            self.count += 1;
            self.expiring.keys += u64::from(remaining_ms.is_some());
            self.expiring.remaining_ms += u128::from(remaining_ms.unwrap_or(0));
            return Ok(0);
        };
        let left = nanos(self.limits.time).saturating_sub(self.match_work);
        let work_max = MATCH_WORK_MAX.min(left.saturating_add(FREE_MATCH_WORK));
        let is_match = glob::matches(pattern, name, |more| {
            work += more;
            if work <= work_max { Ok(()) } else { Err(too_costly()) }
        })?;
        self.match_work += work.saturating_sub(FREE_MATCH_WORK);
        if is_match {
            self.push(name)?;
        }
        Ok(work + name.len() as u64)
    }

    /// The approximate memory of the listing.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.piece_bytes + self.rest.capacity()
    }

    /// The reply, after all keys have been added in this estimated time.
    #[must_use]
    pub fn finish(mut self, time: Duration) -> Outcome {
        let mut first = Vec::new();
        if self.is_block {
            put_length(&mut first, b'*', 1);
        }
        if self.pattern.is_some() {
            put_length(&mut first, b'*', usize::try_from(self.count).unwrap_or(usize::MAX));
        } else {
            let expiring = self.counts_deadlines.then_some(self.expiring);
            size_reply(self.count, expiring).encode(Protocol::Resp2, &mut first);
        }
        self.pieces.push(self.rest.into());
        self.pieces[0] = [&first[..], &self.pieces[0]].concat().into();
        self.pieces.pop_if(|last| last.is_empty());
        let activity =
            slow_us(time).map(|us| Activity { slow_us: Some(us), ..Activity::default() });
        let answer = RedisAnswer { activity, ..RedisAnswer::default() };
        Outcome::new(answer, self.pieces, Buffer::single(), Growth::default(), None)
    }

    fn push(&mut self, name: &[u8]) -> Result<()> {
        self.count += 1;
        put_length(&mut self.rest, b'$', name.len());
        self.rest.extend_from_slice(name);
        self.rest.extend_from_slice(b"\r\n");
        if self.rest.len() >= self.limits.piece_bytes {
            self.piece_bytes += self.rest.len();
            self.pieces.push(Bytes::copy_from_slice(&self.rest));
            self.rest.clear();
        }
        let bytes = (self.piece_bytes + self.rest.len()) as u64;
        let exceeded = self.reply_bytes_max.filter(|limit| bytes > *limit);
        exceeded.map_or(Ok(()), |limit| Err(Error::reply_too_long(limit)))
    }
}

fn too_costly() -> Error {
    Error::Limit("ERR the pattern of KEYS exceeded the time limit: use a simpler pattern".into())
}
