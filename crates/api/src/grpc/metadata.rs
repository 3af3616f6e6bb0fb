//! The headers that only gRPC has. [`Head`] reads those that it shares with HTTP.

use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderMap, Method, Uri, Version};
use ringfort_request::{Code, Refusal};

use super::fields::invalid;
use crate::http::request::head::Head;

pub(super) const MEDIA_TYPE: &str = "application/grpc";

/// A longer timeout is shortened to this one, so that clocks do not overflow.
const FOREVER: Duration = Duration::from_secs(365 * 86_400);

/// Whether a request is a gRPC call. Over HTTP/1 this costs one comparison.
#[inline]
pub(crate) fn is_call(request: &Parts) -> bool {
    request.version == Version::HTTP_2
        && request.method == Method::POST
        && !request.uri.path().starts_with("/v1/")
        && matches!(subtype(&request.headers), Some([] | [b'+', ..]))
}

/// Refuses messages in another format than protobuf.
pub(super) fn require_protobuf(headers: &HeaderMap) -> Result<(), Refusal> {
    if matches!(subtype(headers), Some(b"" | b"+proto")) {
        return Ok(());
    }
    let detail =
        "messages are protobuf: the content-type is application/grpc or application/grpc+proto";
    Err(Refusal::new(Code::UnsupportedMediaType, detail))
}

/// Refuses what the HTTP API takes in headers and in the query. Otherwise a write would silently lose its condition or identity.
pub(super) fn refuse_fields(head: &Head<'_>, uri: &Uri) -> Result<(), Refusal> {
    if head.refuse_identity().is_err() || head.refuse_conditions().is_err() || uri.query().is_some()
    {
        return Err(invalid(
            "conditions, idempotency keys, sessions and parameters are fields of the message, not metadata or a query",
        ));
    }
    head.refuse_coding()
}

/// What follows `application/grpc` in the content type, without parameters.
fn subtype(headers: &HeaderMap) -> Option<&[u8]> {
    let essence = headers.get(CONTENT_TYPE)?.as_bytes().split(|byte| *byte == b';').next()?;
    essence.trim_ascii().strip_prefix(MEDIA_TYPE.as_bytes())
}

/// The timeout of the whole call, if it has one.
pub(super) fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, Refusal> {
    let mut lines = headers.get_all("grpc-timeout").iter();
    let Some(line) = lines.next() else { return Ok(None) };
    if lines.next().is_some() {
        return Err(invalid("the grpc-timeout header is repeated"));
    }
    let malformed = "the grpc-timeout header is 1 to 8 digits and one of H, M, S, m, u and n";
    parse_timeout(line.as_bytes()).map(Some).ok_or_else(|| invalid(malformed))
}

fn parse_timeout(text: &[u8]) -> Option<Duration> {
    let (unit, digits) = text.split_last()?;
    if !(1..=8).contains(&digits.len()) || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let number: u64 = str::from_utf8(digits).ok()?.parse().ok()?;
    let timeout = match unit {
        b'H' => Duration::from_secs(number * 3600),
        b'M' => Duration::from_secs(number * 60),
        b'S' => Duration::from_secs(number),
        b'm' => Duration::from_millis(number),
        b'u' => Duration::from_micros(number),
        b'n' => Duration::from_nanos(number),
        _ => return None,
    };
    Some(timeout.min(FOREVER))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_have_up_to_eight_digits_and_a_unit() {
        for text in ["1H", "60M", "3600S", "03600000m"] {
            assert_eq!(parse_timeout(text.as_bytes()), Some(Duration::from_secs(3600)), "{text}");
        }
        for text in ["2000u", "2000000n"] {
            assert_eq!(parse_timeout(text.as_bytes()), Some(Duration::from_millis(2)), "{text}");
        }
        assert_eq!(parse_timeout(b"99999999H"), Some(FOREVER));
        for text in ["", "S", "12", "1s", "+1S", "-1S", "1.5S", "1 S", "123456789n"] {
            assert_eq!(parse_timeout(text.as_bytes()), None, "{text}");
        }
    }
}
