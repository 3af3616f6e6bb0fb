//! JSON bodies of requests. JSON is UTF-8 (RFC 8259, section 8.1), but editors and shells on Windows save it with a byte-order mark
//! or as UTF-16 with a mark. Both are taken: here the body becomes plain UTF-8, once, and what follows knows nothing else.

use std::borrow::Cow;

use bytes::Bytes;
use ringfort_request::{Code, Refusal};
use ringfort_types::{Monotonic, text_file};
use serde::Deserialize;

use super::head::Head;
use super::object::Object;
use super::upload::{Arriving, Upload};
use crate::Serving;
use crate::rules::admission::Limit;
use crate::rules::outcome::invalid;

/// Reads the body of a request that takes JSON. The limit holds for the body as it is sent and as UTF-8.
pub(crate) async fn read<B: Serving>(
    backend: &B,
    head: &Head<'_>,
    body: &mut Arriving,
    limit: Limit,
    deadline: Monotonic,
) -> Result<Upload, Refusal> {
    head.require_json()?;
    head.refuse_coding()?;
    let mut upload = body.read(backend, limit, deadline).await?;
    // `parse` validates every body, so a body without a mark needs no pass here.
    if text_file::has_mark(&upload.bytes) {
        upload.bytes = match decode(&upload.bytes, "the body")? {
            Cow::Borrowed(text) => upload.bytes.slice_ref(text.as_bytes()),
            Cow::Owned(text) if text.len() > limit.bytes_max => {
                let limit = Limit { part: "body, as UTF-8,", ..limit };
                return Err(limit.refuse(Some(text.len() as u64)));
            }
            Cow::Owned(text) => {
                upload.reservation.grow_to(upload.bytes.len() + text.len(), backend)?;
                // The decoder has allocated for the worst case, but only the text is counted.
                text.into_bytes().into_boxed_slice().into()
            }
        };
    }
    Ok(upload)
}

/// The text of a body or a file. `subject` begins the refusal.
pub(super) fn decode<'a>(bytes: &'a [u8], subject: &str) -> Result<Cow<'a, str>, Refusal> {
    text_file::decode(bytes).map_err(|error| invalid(format!("{subject} {}", error.cause)))
}

/// Reads the body of a POST that takes nothing, or an empty object.
pub(crate) async fn expect_empty<B: Serving>(
    backend: &B,
    head: &Head<'_>,
    body: &mut Arriving,
    deadline: Monotonic,
) -> Result<(), Refusal> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Nothing {}

    const LIMIT: Limit = Limit { part: "body", bytes_max: 1024, setting: "fixed" };

    // The type keeps web pages out, and browsers send an origin with every POST.
    if !head.has_origin
        && let Err(no_json) = head.require_json()
    {
        let found = body.expect_none(backend, deadline).await;
        return found.map_err(|other| if other.code == Code::Timeout { other } else { no_json });
    }
    let upload = read(backend, head, body, LIMIT, deadline).await?;
    if upload.bytes.is_empty() {
        return Ok(());
    }
    parse::<Object<Nothing>>(&upload.bytes, "the body is neither empty nor an empty object")
        .map(drop)
}

/// Parses a body that was read. `not` begins the refusal, such as "the body is not a batch".
pub(crate) fn parse<'a, T: Deserialize<'a>>(body: &'a Bytes, not: &str) -> Result<T, Refusal> {
    let refuse = |detail: String| match body.contains(&0) {
        true => invalid(format!("the body {}", text_file::ZERO_BYTES)),
        false => invalid(detail),
    };
    let text = std::str::from_utf8(body).map_err(|error| {
        let at = error.valid_up_to();
        refuse(format!(
            "the body is not valid UTF-8: byte {:#04x} at offset {at}; send JSON as UTF-8",
            body.get(at).copied().unwrap_or_default()
        ))
    })?;
    serde_json::from_str(text).map_err(|error| refuse(format!("{not}: {error}")))
}
