//! The HTTP representation of a single write, and of its result.

use std::fmt::Write as _;

use http::header::{IF_MATCH, IF_NONE_MATCH};
use http::{HeaderValue, Method};
use ringfort_request::{Condition, Done, Operation, Step};
use ringfort_types::request::Identity;
use ringfort_types::{Version, format_duration};
use serde::Deserialize;

use crate::encoding::answer::Answer;
use crate::encoding::call::Call;
use crate::encoding::wire;
use crate::error::Error;

/// The method and the target.
pub(crate) fn request_line(operation: &Operation) -> Result<(Method, String), Error> {
    let (key, ttl) = (operation.key(), operation.ttl().map(format_duration));
    let target = |route| wire::key_target(route, key);
    let parameter = |name| ttl.as_ref().map_or_default(|ttl| format!("{name}={ttl}"));
    Ok(match *operation {
        Operation::Put { .. } => (Method::PUT, target("/v1/kv/") + &parameter("?ttl")),
        Operation::PutKeepingTtl { .. } => (Method::PUT, target("/v1/kv/") + "?ttl=keep"),
        Operation::Delete { .. } => (Method::DELETE, target("/v1/kv/")),
        Operation::Increment { step: Step { by, min, max }, .. } => {
            let query = format!("?by={by}&min={min}&max={max}{}", parameter("&ttl"));
            (Method::POST, target("/v1/increment/") + &query)
        }
        Operation::Expire { .. } => {
            (Method::POST, target("/v1/expire/") + "?ttl=" + ttl.as_deref().unwrap_or("none"))
        }
        Operation::Publish { .. } => (Method::POST, target("/v1/channels/")),
        Operation::Append { delay, .. } => {
            let mut query = parameter("?ttl");
            if let Some(delay) = delay {
                let separator = if query.is_empty() { '?' } else { '&' };
                query = format!("{query}{separator}delay={}", format_duration(delay));
            }
            (Method::POST, format!("/v1/streams/{}{query}", wire::encode_segment(key.as_bytes())))
        }
        Operation::Get { .. }
        | Operation::Check { .. }
        | Operation::OnShard { .. }
        | Operation::Consume { .. } => {
            return Err(Error::invalid("it is not a write of one key", true));
        }
    })
}

#[derive(Deserialize)]
struct WriteAnswer {
    deleted: Option<bool>,
    #[serde(alias = "id")]
    version: Option<u64>,
    value: Option<String>,
}

pub(crate) fn done(operation: &Operation, answer: &Answer) -> Result<Done, String> {
    let WriteAnswer { deleted, version, value } = wire::json(&answer.body)?;
    let version = version.map(Version).ok_or("the result has no version");
    Ok(match operation {
        Operation::Delete { .. } => match deleted.ok_or("the result of the delete is missing")? {
            true => Done::Deleted(Some(version?)),
            false => Done::Deleted(None),
        },
        Operation::Increment { .. } => {
            let value = wire::counter(value.as_deref().map(str::as_bytes))?;
            Done::Incremented { value, version: version? }
        }
        Operation::Append { .. } => Done::Appended(version?.0),
        _ => Done::Put(version?),
    })
}

pub(crate) fn add_identity(call: &mut Call, identity: &Identity) -> Result<(), Error> {
    let (name, value) = match identity {
        Identity::None => return Ok(()),
        Identity::IdempotencyKey(key) => (wire::IDEMPOTENCY_KEY, key.clone()),
        Identity::Session { session, sequence, lowest_open } => {
            let mut text = String::with_capacity(64);
            write!(text, "{}, {sequence}, {lowest_open}", session.0)
                .expect("a string takes any text");
            (wire::SESSION, text.into())
        }
    };
    let value = HeaderValue::from_maybe_shared(value).map_err(|_| {
        Error::invalid("the idempotency key has characters other than visible ASCII", true)
    })?;
    call.headers.push((name, value));
    Ok(())
}

pub(crate) fn add_condition(call: &mut Call, condition: &Condition) -> Result<(), Error> {
    const ANY: HeaderValue = HeaderValue::from_static("*");
    let tags = |versions: &[Version]| {
        // A header needs a tag, and "0" matches nothing.
        let versions = if versions.is_empty() { &[Version::ABSENT] } else { versions };
        let tags: Vec<_> = versions.iter().map(|version| format!("\"{version}\"")).collect();
        HeaderValue::try_from(tags.join(", "))
            .map_err(|error| Error::invalid(error.to_string(), true))
    };
    match condition {
        Condition::Always => {}
        Condition::ValueIs(_) => {
            return Err(Error::invalid("only a batch can have a condition on the value", true));
        }
        Condition::Exists => call.headers.push((IF_MATCH, ANY)),
        Condition::Absent => call.headers.push((IF_NONE_MATCH, ANY)),
        Condition::VersionIn(versions) => call.headers.push((IF_MATCH, tags(versions)?)),
        Condition::VersionNotIn(versions) => {
            call.headers.push((IF_NONE_MATCH, tags(versions)?));
            if versions.contains(&Version::ABSENT) {
                // No ETag represents an absent key.
                call.headers.push((IF_MATCH, ANY));
            }
        }
    }
    Ok(())
}
