//! Checks the whole input before anything is written.

use ringfort_request::redis::keys::write_fault;
use ringfort_types::limits::VALUE_BYTES_MAX_DEFAULT;
use serde_json::{Value, json};

use super::duplicates::{Duplicates, Repetition};
use super::file::{Notes, Problem, ReadError, Rows, shown};
use super::input::{Input, no_room};
use crate::arguments::Hints;
use crate::commands::progress::Progress;
use crate::exit::Failure;
use crate::output::{self, Format};

/// The check ends after this many problems.
const PROBLEMS_MAX: usize = 10;

/// An input without problems.
pub(super) struct Checked {
    pub(super) keys: u64,
    /// How many of the keys have expired since their export.
    pub(super) expired: u64,
    /// Whether the time to live of some key counts from its export.
    pub(super) needs_clock: bool,
    pub(super) notes: Vec<Problem>,
}

#[derive(Default)]
struct Findings {
    keys: u64,
    expired: u64,
    needs_clock: bool,
    problems: Vec<Problem>,
    /// There may be more problems than these.
    has_more: bool,
    notes: Notes,
}

pub(super) fn check(
    input: &Input,
    hints: &Hints,
    progress: Progress,
    format: Format,
) -> Result<Checked, Failure> {
    let bar = progress.bytes("checking", Some(input.size_bytes()));
    let findings = match Rows::open(Box::new(bar.wrap_read(input.reader())), hints) {
        Ok(rows) => examine(input, hints, rows)?,
        Err(ReadError::Io(error)) => return Err(input.unreadable(&error)),
        Err(ReadError::Row(problem) | ReadError::File(problem)) => {
            Findings { problems: vec![problem], ..Findings::default() }
        }
    };
    bar.finish_and_clear();
    input.ensure_unchanged()?;
    let Findings { keys, expired, needs_clock, problems, has_more, notes } = findings;
    if problems.is_empty() {
        return Ok(Checked { keys, expired, needs_clock, notes: notes.into_sorted() });
    }
    let lines = Vec::from_iter(problems.iter().map(|problem| located(input, problem)));
    let more = if has_more { "These are only the first problems. " } else { "" };
    let message = format!("{}\n{more}Nothing was written.", lines.join("\nringfort: "));
    let message = if format == Format::Json { &lines[0] } else { &message };
    Err(Failure::usage(message).in_format(format).with_member("problems", documents(&problems)))
}

/// A problem or a note as a message.
pub(super) fn located(input: &Input, problem: &Problem) -> String {
    format!("{}, line {}: {}", input.name, problem.line, problem.cause)
}

/// Problems or notes for programs.
pub(super) fn documents(problems: &[Problem]) -> Value {
    problems.iter().map(|problem| json!({ "line": problem.line, "cause": problem.cause })).collect()
}

fn examine(input: &Input, hints: &Hints, mut rows: Rows<'_>) -> Result<Findings, Failure> {
    let (mut keys, mut expired, mut problems) = (0, 0, Vec::new());
    let (now_ms, mut needs_clock) = (ringfort_backup::now_ms(), false);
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
                    let most = output::human_size(VALUE_BYTES_MAX_DEFAULT as u64);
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
    Ok(Findings { keys, expired, needs_clock, problems, has_more, notes: rows.notes })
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
