//! `LCS`: the longest common subsequence of two strings, by dynamic programming with one bit for each pair of bytes.

use bytes::Bytes;

use super::arguments::lowered;
use crate::db::Db;
use crate::error::{Error, Result};
use crate::long::pause_if_due;
use crate::number::integer;
use crate::reply::Reply;

/// The greatest product of the two lengths. Redis has the same limit by default.
const PAIRS_MAX: usize = 1 << 27;
/// The estimated time for one pair of bytes, in nanoseconds.
const PAIR_WORK: u64 = 4;
/// The work is counted in steps of so many pairs.
const STEP_PAIRS: usize = 256;

/// Consecutive bytes of the subsequence.
struct Match {
    /// The offset in each string.
    starts: [usize; 2],
    len: usize,
}

pub(super) fn lcs(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let (left, right) = (read(db, &arguments[0])?, read(db, &arguments[1])?);
    let (mut wants_len, mut wants_indexes, mut with_lengths, mut len_min) =
        (false, false, false, 0);
    let mut words = &arguments[2..];
    while let Some(word) = words.split_off_first() {
        pause_if_due();
        match &lowered(word)[..] {
            b"len" => wants_len = true,
            b"idx" => wants_indexes = true,
            b"withmatchlen" => with_lengths = true,
            b"minmatchlen" => len_min = integer(words.split_off_first().ok_or(Error::SYNTAX)?)?,
            _ => return Err(Error::SYNTAX),
        }
    }
    if wants_len && wants_indexes {
        return Err(Error::of("ERR If you want both the length and indexes, please just use IDX."));
    }
    let matches = find_matches(db, &left, &right)?;
    let parts = matches.iter().rev().flat_map(|it| &left[it.starts[0]..][..it.len]);
    let common = Vec::from_iter(parts.copied());
    if !wants_indexes {
        return Ok(if wants_len { Reply::count(common.len()) } else { Reply::bulk(common) });
    }
    let describe = |Match { starts, len }| {
        let ranges = starts.map(|at| Reply::Array([at, at + len - 1].map(Reply::count).into()));
        Reply::Array(ranges.into_iter().chain(with_lengths.then(|| Reply::count(len))).collect())
    };
    let wanted = matches.into_iter().filter(|it| it.len >= usize::try_from(len_min).unwrap_or(0));
    Ok(Reply::Map(vec![
        (Reply::bulk("matches"), Reply::Array(wanted.map(describe).collect())),
        (Reply::bulk("len"), Reply::count(common.len())),
    ]))
}

fn read(db: &mut Db<'_>, name: &[u8]) -> Result<Bytes> {
    match db.get(name).and_then(|entry| entry.map(|entry| entry.string()).transpose()) {
        Err(error) if error == Error::WRONG_TYPE => {
            Err(Error::of("ERR The specified keys must contain string values"))
        }
        read => Ok(read?.unwrap_or_default()),
    }
}

/// Returns the last match first.
fn find_matches(db: &mut Db<'_>, left: &[u8], right: &[u8]) -> Result<Vec<Match>> {
    let skips_left = compare(db, left, right)?;
    let (mut ends, mut matches) = ([left.len(), right.len()], Vec::<Match>::new());
    while let [Some(row), Some(column)] = ends.map(|end| end.checked_sub(1)) {
        count_step(db, row + column)?;
        if left[row] == right[column] {
            let len = 1 + matches.pop_if(|it| it.starts == ends).map_or(0, |it| it.len);
            ends = [row, column];
            matches.push(Match { starts: ends, len });
        } else {
            let pair = row * right.len() + column;
            ends[usize::from(skips_left[pair / 8] >> (pair % 8) & 1 == 0)] -= 1;
        }
    }
    Ok(matches)
}

/// Returns a bit for each pair of prefixes. The bit is set if dropping the left prefix's last byte is better than dropping the right one's.
fn compare(db: &mut Db<'_>, left: &[u8], right: &[u8]) -> Result<Vec<u8>> {
    let pairs = left.len().saturating_mul(right.len());
    if pairs > PAIRS_MAX {
        let limit = format!("the product of the lengths may be at most {PAIRS_MAX}");
        return Err(format!("ERR String too long for LCS: {limit}").into());
    }
    db.hold(pairs / 8 + 2 * right.len())?;
    // The shorter string has fewer than 2^14 bytes.
    let (mut bits, mut lengths) = (vec![0; pairs.div_ceil(8)], vec![0_u16; right.len()]);
    let mut pair = 0;
    for byte in left.iter().take(pairs) {
        let (mut diagonal, mut previous) = (0, 0);
        for (other, above) in right.iter().zip(&mut lengths) {
            count_step(db, pair)?;
            bits[pair / 8] |= u8::from(*above > previous) << (pair % 8);
            previous = if byte == other { diagonal + 1 } else { previous.max(*above) };
            diagonal = std::mem::replace(above, previous);
            pair += 1;
        }
    }
    Ok(bits)
}

fn count_step(db: &mut Db<'_>, step: usize) -> Result<()> {
    if step.is_multiple_of(STEP_PAIRS) { db.spend(PAIR_WORK * STEP_PAIRS as u64) } else { Ok(()) }
}
