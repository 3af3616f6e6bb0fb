//! Checks the whole input before anything is written.

use std::io::Read;

use ringfort_request::redis::keys::write_fault;
use ringfort_status::text::human_size;
use ringfort_types::limits::VALUE_BYTES_MAX_DEFAULT;

use super::duplicates::{Duplicates, Repetition};
use super::file::{Hints, Problem, ReadError, Rows, shown};
use super::input::{Input, no_room};
use crate::error::Error;
use crate::time::now_ms;

/// The check ends after this many problems.
const PROBLEMS_MAX: usize = 10;

/// An input without problems.
pub struct Checked {
    pub keys: u64,
    /// How many of the keys have expired since their export.
    pub expired: u64,
    /// Whether the time to live of some key counts from its export.
    pub(super) needs_clock: bool,
    pub notes: Vec<Problem>,
}

/// The first problems of an input, by line.
pub struct Malformed {
    pub problems: Vec<Problem>,
    /// There may be more problems than these.
    pub has_more: bool,
}

/// Checks all rows, which it reads through the reader that `watched` returns. Fails if the input cannot be read, or changes.
pub fn check<R: Read + Send + 'static>(
    input: &Input,
    hints: &Hints,
    watched: impl FnOnce(Box<dyn Read + Send>) -> R,
) -> Result<Result<Checked, Malformed>, Error> {
    let verdict = match Rows::open(Box::new(watched(input.reader())), hints) {
        Ok(rows) => examine(input, hints, rows)?,
        Err(ReadError::Io(error)) => return Err(input.unreadable(&error)),
        Err(ReadError::Row(problem) | ReadError::File(problem)) => {
            Err(Malformed { problems: vec![problem], has_more: false })
        }
    };
    input.ensure_unchanged().map(|()| verdict)
}

fn examine(
    input: &Input,
    hints: &Hints,
    mut rows: Rows<'_>,
) -> Result<Result<Checked, Malformed>, Error> {
    let (mut keys, mut expired, mut problems) = (0, 0, Vec::new());
    let (now_ms, mut needs_clock) = (now_ms(), false);
    let mut duplicates = Duplicates::default();
    while problems.len() <= PROBLEMS_MAX {
        match rows.next() {
            Ok(Some(row)) => {
                keys += 1;
                expired += u64::from(row.has_expired(now_ms));
                needs_clock |= row.ttl.and(row.exported_ms).is_some();
                duplicates.add(row.key.as_bytes(), row.line).map_err(|error| no_room(&error))?;
                let fault = write_fault(row.key.as_bytes(), Some(&row.value[..]));
                problems.extend(fault.map(|cause| Problem { line: row.line, cause: cause.into() }));
                if row.value.len() > VALUE_BYTES_MAX_DEFAULT {
                    let most = human_size(VALUE_BYTES_MAX_DEFAULT as u64);
                    let note =
                        format!("a value above {most} needs a higher limits.max_value_bytes");
                    rows.notes.add(row.line, &note);
                }
            }
            Ok(None) => break,
            Err(ReadError::Row(problem)) => problems.push(problem),
            Err(ReadError::File(problem)) => {
                problems.push(problem);
                break;
            }
            Err(ReadError::Io(error)) => return Err(input.unreadable(&error)),
        }
    }
    let (repetitions, count) = duplicates.finish(PROBLEMS_MAX).map_err(|error| no_room(&error))?;
    let has_more = problems.len() as u64 + count > PROBLEMS_MAX as u64;
    let keys_in_one_line = keys_in_one_line(input, hints, &repetitions);
    problems.extend(repetitions.iter().zip(keys_in_one_line).map(|(repetition, key)| Problem {
        line: repetition.line,
        cause: match key {
            Some(key) => format!("the key {key} occurs twice: remove one of them"),
            None => format!("line {} has the same key: remove one of them", repetition.first_line),
        },
    }));
    problems.sort_by_key(|problem| problem.line);
    problems.truncate(PROBLEMS_MAX);
    Ok(match problems.is_empty() {
        true => Ok(Checked { keys, expired, needs_clock, notes: rows.notes.into_sorted() }),
        false => Err(Malformed { problems, has_more }),
    })
}

/// The key of each repetition that lies within one line. A whole JSON document can be one line, so the line alone would not help.
fn keys_in_one_line(
    input: &Input,
    hints: &Hints,
    repetitions: &[Repetition],
) -> Vec<Option<String>> {
    let mut keys = vec![None; repetitions.len()];
    let is_wanted = |repetition: &Repetition, key: &Option<String>| {
        repetition.line == repetition.first_line && key.is_none()
    };
    // If the input cannot be read again, the problems still have their lines.
    let Ok(mut rows) = Rows::open(input.reader(), hints) else { return keys };
    while repetitions.iter().zip(&keys).any(|(repetition, key)| is_wanted(repetition, key)) {
        let row = match rows.next() {
            Ok(Some(row)) => row,
            Err(ReadError::Row(_)) => continue,
            Ok(None) | Err(_) => break,
        };
        for (repetition, key) in repetitions.iter().zip(&mut keys) {
            if is_wanted(repetition, key) && repetition.has_key(row.key.as_bytes()) {
                *key = Some(shown(&String::from_utf8_lossy(row.key.as_bytes())));
            }
        }
    }
    keys
}
