//! Fields that several messages share, to and from the request types.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use ringfort_request::{Code, Consistency, Found, Identity, Limits, Operation, Refusal};
use ringfort_types::{Key, SessionId, Version};

use super::v1;
use crate::rules::identity;
use crate::rules::operation::{check_ttl, check_value, condition_of, refuse_key, step_of};
use crate::rules::{staleness, streams};

const NANOS_PER_MS: u32 = 1_000_000;

pub(super) fn key(bytes: Bytes) -> Result<Key, Refusal> {
    Key::new(bytes).map_err(|error| refuse_key(&error))
}

/// `consistency` and `max_staleness`.
pub(super) fn consistency(
    number: i32,
    limit: Option<prost_types::Duration>,
) -> Result<(Consistency, Option<Duration>), Refusal> {
    let limit = limit.map(|given| time(given, "max_staleness")).transpose()?;
    match v1::Consistency::try_from(number) {
        // It is the same as no value.
        Ok(v1::Consistency::Linearizable) => staleness::check(None, limit),
        Ok(v1::Consistency::Stale) => staleness::check(Some(Consistency::Stale), limit),
        Err(_) => {
            Err(invalid(format!("consistency is linearizable (0) or stale (1); got {number}")))
        }
    }
}

pub(super) fn put(put: v1::operation::Put, limits: Limits) -> Result<Operation, Refusal> {
    check_value(&put.value, limits.value_bytes_max)?;
    Ok(Operation::Put {
        key: key(put.key)?,
        value: put.value,
        ttl: put.ttl.map(ttl).transpose()?,
        condition: condition_of(put.if_version)?,
    })
}

/// A message to a stream, or else to a channel.
pub(super) fn message(
    given: v1::operation::Put,
    is_stream: bool,
    limits: Limits,
) -> Result<Operation, Refusal> {
    if given.if_version.is_some() || !is_stream && given.ttl.is_some() {
        return Err(invalid("a message has no if_version, and only that of a stream has a ttl"));
    }
    check_value(&given.value, limits.value_bytes_max)?;
    let (key, value, ttl) = (key(given.key)?, given.value, given.ttl.map(ttl).transpose()?);
    Ok(if is_stream {
        streams::append(key, value, ttl, None)?
    } else {
        Operation::Publish { key, value }
    })
}

pub(super) fn delayed_append(
    given: v1::operation::DelayedAppend,
    limits: Limits,
) -> Result<Operation, Refusal> {
    check_value(&given.value, limits.value_bytes_max)?;
    let delay = given.delay.map(|delay| whole_ms(delay, "delay")).transpose()?;
    streams::append(key(given.key)?, given.value, given.ttl.map(ttl).transpose()?, delay)
}

pub(super) fn delete(bytes: Bytes, if_version: Option<u64>) -> Result<Operation, Refusal> {
    Ok(Operation::Delete { key: key(bytes)?, condition: condition_of(if_version)? })
}

pub(super) fn put_keeping_ttl(
    put: v1::operation::Put,
    limits: Limits,
) -> Result<Operation, Refusal> {
    if put.ttl.is_some() {
        return Err(invalid("a put that keeps the time to live has no ttl"));
    }
    check_value(&put.value, limits.value_bytes_max)?;
    let condition = condition_of(put.if_version)?;
    Ok(Operation::PutKeepingTtl { key: key(put.key)?, value: put.value, condition })
}

pub(super) fn increment(increment: v1::operation::Increment) -> Result<Operation, Refusal> {
    Ok(Operation::Increment {
        key: key(increment.key)?,
        step: step_of(increment.by, increment.min, increment.max)?,
        ttl: increment.ttl.map(ttl).transpose()?,
        condition: condition_of(increment.if_version)?,
    })
}

pub(super) fn expire(expire: v1::operation::Expire) -> Result<Operation, Refusal> {
    Ok(Operation::Expire {
        key: key(expire.key)?,
        ttl: expire.ttl.map(ttl).transpose()?,
        condition: condition_of(expire.if_version)?,
    })
}

fn ttl(given: prost_types::Duration) -> Result<Duration, Refusal> {
    check_ttl(whole_ms(given, "ttl")?, "ttl")
}

/// Rounds up, because neither a time to live nor a delay ends early.
pub(super) fn whole_ms(given: prost_types::Duration, name: &str) -> Result<Duration, Refusal> {
    let time = time(given, name)?;
    Ok(Duration::new(time.as_secs(), time.subsec_nanos().next_multiple_of(NANOS_PER_MS)))
}

fn time(given: prost_types::Duration, name: &str) -> Result<Duration, Refusal> {
    let (Ok(seconds), Ok(nanos @ ..1_000_000_000)) =
        (u64::try_from(given.seconds), u32::try_from(given.nanos))
    else {
        return Err(invalid(format!("{name} is negative, or has more than 999999999 nanos")));
    };
    Ok(Duration::new(seconds, nanos))
}

/// The identity of a write. `position` is its `session`, `sequence` and `lowest_open`.
pub(super) fn identity(idempotency_key: &str, position: [u64; 3]) -> Result<Identity, Refusal> {
    match (idempotency_key, position) {
        ("", [0, 0, 0]) => Ok(Identity::None),
        (key, [0, 0, 0]) => identity::of_key(key.as_bytes(), "idempotency_key"),
        ("", [0, ..]) => Err(invalid("sequence and lowest_open need a session")),
        ("", [session, sequence, lowest_open]) => {
            Ok(Identity::Session { session: SessionId(session), sequence, lowest_open })
        }
        _ => Err(invalid("idempotency_key excludes session, sequence and lowest_open")),
    }
}

pub(super) fn duration(milliseconds: u64) -> prost_types::Duration {
    let duration = Duration::from_millis(milliseconds);
    prost_types::Duration {
        seconds: duration.as_secs().cast_signed(),
        nanos: duration.subsec_nanos().cast_signed(),
    }
}

pub(super) fn got(found: Option<Found>) -> v1::GetResponse {
    let Some(Found { version, value, ttl_ms }) = found else { return v1::GetResponse::default() };
    v1::GetResponse { value, version: version.0, ttl: ttl_ms.map(duration), staleness: None }
}

pub(super) fn deleted(version: Option<Version>, replayed: bool) -> v1::DeleteResponse {
    v1::DeleteResponse {
        deleted: version.is_some(),
        version: version.unwrap_or(Version::ABSENT).0,
        replayed,
    }
}

pub(super) fn invalid(detail: impl Into<Cow<'static, str>>) -> Refusal {
    Refusal::new(Code::InvalidArgument, detail)
}
