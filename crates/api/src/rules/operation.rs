//! The limits of one operation: key, value, time to live, step and condition.

use std::time::Duration;

use bytes::Bytes;
use ringfort_request::{Code, Condition, Refusal, Step};
use ringfort_types::limits::{TTL_MS_MAX, VERSION_MAX};
use ringfort_types::{Key, KeyError, Version};

/// The refusal of bytes that cannot be a key.
pub(crate) fn refuse_key(error: &KeyError) -> Refusal {
    let code = match error {
        KeyError::Empty => Code::InvalidArgument,
        KeyError::TooLong(_) => Code::TooLarge,
    };
    Refusal::new(code, error.to_string())
}

/// Refuses a value that is too large.
pub(crate) fn check_value(value: &Bytes, bytes_max: usize) -> Result<(), Refusal> {
    let bytes = value.len();
    if bytes <= bytes_max {
        return Ok(());
    }
    let detail =
        format!("the value has {bytes} bytes; the limit is {bytes_max} (limits.max_value_bytes)");
    Err(Refusal::not_applied(Code::TooLarge, detail))
}

/// Refuses a time to live that is out of range. `part` names it.
pub(crate) fn check_ttl(ttl: Duration, part: &str) -> Result<Duration, Refusal> {
    if (1..=u128::from(TTL_MS_MAX)).contains(&ttl.as_millis()) {
        return Ok(ttl);
    }
    Err(Refusal::new(Code::InvalidArgument, format!("{part} is from 1ms to 10000d")))
}

/// The condition that `if_version` states.
pub(crate) fn condition_of(if_version: Option<u64>) -> Result<Condition, Refusal> {
    match if_version {
        None => Ok(Condition::Always),
        Some(version @ 0..=VERSION_MAX) => Ok(Condition::version(Version(version))),
        Some(_) => {
            let detail = format!("if_version is from 0 to {VERSION_MAX}");
            Err(Refusal::not_applied(Code::InvalidArgument, detail))
        }
    }
}

/// The step of an increment. Without `by` it adds 1.
pub(crate) fn step_of(
    by: Option<i64>,
    min: Option<i64>,
    max: Option<i64>,
) -> Result<Step, Refusal> {
    let step =
        Step { by: by.unwrap_or(1), min: min.unwrap_or(i64::MIN), max: max.unwrap_or(i64::MAX) };
    if step.min > step.max {
        return Err(Refusal::not_applied(Code::InvalidArgument, "min is above max"));
    }
    Ok(step)
}

/// The condition that `if_exists` states.
pub(crate) fn condition_of_existence(exists: bool) -> Condition {
    if exists { Condition::Exists } else { Condition::Absent }
}

/// The condition that `if_value` states.
pub(crate) fn condition_of_value(value: &Bytes, bytes_max: usize) -> Result<Condition, Refusal> {
    check_value(value, bytes_max)?;
    Ok(Condition::ValueIs(value[..].into()))
}

/// Refuses the names of streams that the nodes keep for themselves.
pub(crate) fn stream_name(name: Key) -> Result<Key, Refusal> {
    let detail = "the name of a stream must not begin with a zero byte";
    (name.as_bytes()[0] != 0)
        .then_some(name)
        .ok_or_else(|| Refusal::not_applied(Code::InvalidArgument, detail))
}
