//! The HTTP representation of requests and responses: encoded keys, JSON bodies and problem documents.

use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderName, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use ringfort_request::{Cause, Condition};
use ringfort_types::request::Item;
use ringfort_types::{Code, Key, Outcome, Refusal, Version};
use serde::Deserialize;

use crate::encoding::answer::Answer;
use crate::error::{Failure, Rejection};
use ringfort_retry::RetrySafety;

pub(crate) const TIMEOUT: HeaderName = HeaderName::from_static("ringfort-timeout-ms");
pub(crate) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
pub(crate) const SESSION: HeaderName = HeaderName::from_static("ringfort-session");
pub(crate) const TRACE: HeaderName = HeaderName::from_static("traceparent");
pub(crate) const STALENESS: HeaderName = HeaderName::from_static("ringfort-staleness-ms");
pub(crate) const TTL: HeaderName = HeaderName::from_static("ringfort-ttl-ms");
pub(crate) const JSON: &str = "application/json";

/// The maximum pause that a server can request.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Characters that are not encoded in a query.
const QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

pub(crate) fn encode_query(bytes: &[u8]) -> String {
    percent_encode(bytes, QUERY).to_string()
}

/// Encodes one segment of a path.
pub(crate) fn encode_segment(bytes: &[u8]) -> String {
    encode_path(bytes).replace('/', "%2F")
}

fn encode_path(key: &[u8]) -> String {
    let mut path = String::new();
    push_path(&mut path, key);
    path
}

/// The path of a key below a route.
pub(crate) fn key_target(route: &str, key: &Key) -> String {
    let mut target = String::with_capacity(key.as_bytes().len() + 48);
    target.push_str(route);
    push_path(&mut target, key.as_bytes());
    target
}

/// Appends a key as the rest of a path. The segments `.` and `..` are encoded, so that proxies do not interpret them as directories.
pub(crate) fn push_path(path: &mut String, key: &[u8]) {
    for (index, segment) in key.split(|byte| *byte == b'/').enumerate() {
        if index > 0 {
            path.push('/');
        }
        let encoded = if matches!(segment, b"." | b"..") { NON_ALPHANUMERIC } else { QUERY };
        path.extend(percent_encode(segment, encoded));
    }
}

pub(crate) fn json<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    serde_json::from_slice(body).map_err(|error| error.to_string())
}

/// An RFC 9457 problem document with the members that Ringfort adds. All of them are optional, because a proxy may have sent the response.
#[derive(Debug, Default, Deserialize)]
struct Problem {
    code: Option<String>,
    cause: Option<String>,
    primary: Option<String>,
    title: Option<String>,
    detail: Option<String>,
    outcome: Option<String>,
    current_version: Option<u64>,
    failed_op: Option<usize>,
    failed_check: Option<usize>,
}

/// Converts an unsuccessful response to a failure. Its position counts the `checks` of a transaction first.
pub(crate) fn refused(answer: &Answer, safety: RetrySafety, checks: usize) -> Failure {
    let problem: Problem = serde_json::from_slice(&answer.body).unwrap_or_default();
    let status = answer.status;
    let text = problem.code.as_deref().or_else(|| answer.header("ringfort-code"));
    let code = text.and_then(Code::parse).unwrap_or_else(|| code_of_status(status));
    let detail = problem.detail.or(problem.title).unwrap_or_else(|| {
        let reason = status.canonical_reason().unwrap_or("no reason given");
        format!("HTTP status {} ({reason})", status.as_u16())
    });
    let refusal = Refusal {
        outcome: safety.is_write().then(|| outcome(problem.outcome.as_deref(), status)),
        current_version: problem.current_version.map(Version),
        failed_op: problem.failed_check.or(problem.failed_op.map(|at| at.saturating_add(checks))),
        replayed: is_replayed(answer),
        cause: Cause::received(problem.cause.as_deref(), problem.primary.as_deref()).map(Box::new),
        ..Refusal::new(code, detail)
    };
    Failure::Refused(Box::new(Rejection {
        status: status.as_u16(),
        refusal,
        request_id: answer.header("ringfort-request-id").map(str::to_owned),
        retry_after: answer.header("retry-after").and_then(|value| {
            // A date refers to the server's clock, which may differ from the client's.
            retry_after(value, date(answer).unwrap_or_else(SystemTime::now))
        }),
    }))
}

/// The server's time when it responded.
pub(crate) fn date(answer: &Answer) -> Option<SystemTime> {
    httpdate::parse_http_date(answer.header("date")?).ok()
}

/// Parses `Retry-After` (RFC 9110, section 10.2.3): whole seconds or a date. A date in the past means no pause.
fn retry_after(value: &str, now: SystemTime) -> Option<Duration> {
    let is_number = !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_digit());
    let after = match is_number {
        // Parsing fails only if the number is too large.
        true => Duration::from_secs(value.parse().unwrap_or(u64::MAX)),
        false => httpdate::parse_http_date(value).ok()?.duration_since(now).unwrap_or_default(),
    };
    Some(after.min(RETRY_AFTER_MAX))
}

pub(crate) fn is_of_slow_node(answer: &Answer) -> bool {
    answer.header("ringfort-slow-node") == Some("true")
}

pub(crate) fn is_replayed(answer: &Answer) -> bool {
    answer.header("ringfort-replayed") == Some("true")
}

/// The outcome of a write. If the response contains none, a client error (4xx) means that nothing was applied. But a proxy may answer 408
/// after it has passed the request on.
pub(crate) fn outcome(text: Option<&str>, status: StatusCode) -> Outcome {
    match text {
        Some("not_applied") => Outcome::NotApplied,
        None if status.is_client_error() && status != StatusCode::REQUEST_TIMEOUT => {
            Outcome::NotApplied
        }
        _ => Outcome::Unknown,
    }
}

/// The code of a response without a known one. Such responses come from another program, or from a later version.
pub(crate) fn code_of_status(status: StatusCode) -> Code {
    // `key_not_found` is a statement about a key, which only Ringfort can make.
    if status == StatusCode::NOT_FOUND {
        return Code::RouteNotFound;
    }
    if status == StatusCode::REQUEST_TIMEOUT {
        return Code::Timeout;
    }
    // The other codes with this status would make the client leave its session or its cluster.
    if status == StatusCode::CONFLICT {
        return Code::Conflict;
    }
    let known = Code::ALL.into_iter().find(|code| code.status() == status.as_u16());
    known.unwrap_or(if status.is_client_error() { Code::InvalidArgument } else { Code::Internal })
}

/// The version in `ETag: "17"`, or in `W/"17"`, as compressing proxies write it.
pub(crate) fn version_of_tag(answer: &Answer) -> Result<Version, String> {
    let tag = answer.header("etag").ok_or("the ETag is missing")?;
    let strong = tag.strip_prefix("W/").unwrap_or(tag);
    let number = strong.strip_prefix('"').and_then(|tag| tag.strip_suffix('"'));
    let number = number.and_then(|number| number.parse().ok());
    number.map(Version).ok_or_else(|| format!("the ETag {tag:?} is not a version"))
}

/// The number in the result of an increment.
pub(crate) fn counter(value: Option<&[u8]>) -> Result<i64, String> {
    let number = value.and_then(|value| std::str::from_utf8(value).ok()?.parse().ok());
    number.ok_or_else(|| "the result of the increment has no number".into())
}

#[derive(Deserialize)]
pub(crate) struct PageAnswer {
    pub(crate) items: Vec<ItemAnswer>,
    #[serde(default)]
    pub(crate) prefixes: Vec<String>,
    #[serde(default)]
    pub(crate) prefixes_b64: Vec<String>,
    pub(crate) next_cursor: Option<String>,
}

/// Decodes a key or value, which is text or base64.
pub(crate) fn bytes_of(
    text: Option<String>,
    base64: Option<&str>,
) -> Result<Option<Bytes>, String> {
    match (text, base64) {
        (Some(_), Some(_)) => Err("both text and base64 are given".into()),
        (Some(text), None) => Ok(Some(text.into())),
        (None, Some(base64)) => match STANDARD.decode(base64) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) => Err(format!("base64: {error}")),
        },
        (None, None) => Ok(None),
    }
}

#[derive(Deserialize)]
pub(crate) struct ItemAnswer {
    key: Option<String>,
    key_b64: Option<String>,
    value: Option<String>,
    value_b64: Option<String>,
    version: u64,
    ttl_ms: Option<u64>,
}

impl ItemAnswer {
    pub(crate) fn into_item(self) -> Result<Item, String> {
        let key = bytes_of(self.key, self.key_b64.as_deref())?.ok_or("an item has no key")?;
        Ok(Item {
            key: Key::new(key).map_err(|error| error.to_string())?,
            version: Version(self.version),
            value: bytes_of(self.value, self.value_b64.as_deref())?.unwrap_or_default(),
            ttl_ms: self.ttl_ms,
        })
    }
}

/// Encodes bytes as text if they are valid UTF-8, otherwise as base64.
pub(crate) fn text_or_base64(bytes: &[u8]) -> (Option<String>, Option<String>) {
    match std::str::from_utf8(bytes) {
        Ok(text) => (Some(text.into()), None),
        Err(_) => (None, Some(STANDARD.encode(bytes))),
    }
}

/// Converts a condition to `if_version`. 0: the key is absent.
pub(crate) fn version_asked(condition: &Condition) -> Result<Option<u64>, String> {
    match condition {
        Condition::Always => Ok(None),
        Condition::Absent => Ok(Some(0)),
        Condition::VersionIn(versions) if versions.len() == 1 => Ok(Some(versions[0].0)),
        _ => Err("an operation of a batch supports only one version as its condition".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_encoded_so_that_one_decoding_gives_them_back() {
        for (key, path) in [
            ("a/b", "a/b"),
            ("a b+c", "a%20b%2Bc"),
            ("..", "%2E%2E"),
            ("a/./b", "a/%2E/b"),
            ("a..b", "a..b"),
            ("{u}:ü?", "%7Bu%7D%3A%C3%BC%3F"),
            ("%41", "%2541"),
        ] {
            assert_eq!(encode_path(key.as_bytes()), path);
        }
        assert_eq!(encode_path(&[0, 0xff]), "%00%FF");
        assert_eq!(encode_query(b"a/b&c"), "a%2Fb%26c");
        assert_eq!(encode_segment(b"a/b"), "a%2Fb");
    }

    #[test]
    fn a_server_names_seconds_or_a_date() {
        let now = httpdate::parse_http_date("Sun, 06 Nov 1994 08:49:37 GMT").unwrap();
        for (value, seconds) in [
            ("0", Some(0)),
            ("120", Some(120)),
            ("99999999999999999999999", Some(86_400)),
            ("Sun, 06 Nov 1994 08:49:40 GMT", Some(3)),
            // The two obsolete formats have to be read as well.
            ("Sunday, 06-Nov-94 08:50:37 GMT", Some(60)),
            ("Sun Nov  6 08:49:38 1994", Some(1)),
            ("Sun, 06 Nov 1994 08:49:37 GMT", Some(0)),
            ("Sat, 05 Nov 1994 08:49:37 GMT", Some(0)),
            ("Fri, 31 Dec 9999 23:59:59 GMT", Some(86_400)),
            ("-1", None),
            ("+1", None),
            ("1.5", None),
            ("soon", None),
            ("", None),
        ] {
            assert_eq!(retry_after(value, now), seconds.map(Duration::from_secs), "{value:?}");
        }
    }

    #[test]
    fn an_answer_of_another_program_is_still_a_failure_with_an_outcome() {
        let answer = |status: u16, body: &'static str| Answer {
            rest: None,
            piped: None,
            status: StatusCode::from_u16(status).unwrap(),
            headers: http::HeaderMap::new(),
            body: Bytes::from_static(body.as_bytes()),
            may_be_repeated: false,
            unanswered: None,
            attempts: 1,
            endpoint: crate::endpoint::Endpoint::default(),
        };
        let refusal =
            |status, body| match refused(&answer(status, body), RetrySafety::NotIdempotent, 0) {
                Failure::Refused(rejection) => rejection.refusal,
                other => panic!("{other}"),
            };
        let other = refusal(502, "<html>");
        assert_eq!(other.outcome, Some(Outcome::Unknown));
        assert_eq!(other.to_string(), "internal: HTTP status 502 (Bad Gateway)");
        let late = refusal(408, "<html>");
        assert_eq!((late.code, late.outcome), (Code::Timeout, Some(Outcome::Unknown)));
        assert_eq!(refusal(409, r#"{"code":"of_a_later_version"}"#).code, Code::Conflict);
        let absent = refusal(404, "<html>");
        assert_eq!((absent.code, absent.outcome), (Code::RouteNotFound, Some(Outcome::NotApplied)));
        let body = r#"{"code":"precondition_failed","detail":"no","outcome":"not_applied","current_version":3}"#;
        assert_eq!(refusal(412, body).current_version, Some(Version(3)));
    }

    #[test]
    fn bytes_are_text_or_base64_never_both() {
        assert!(bytes_of(Some("a".into()), Some("YQ==")).is_err());
        assert_eq!(bytes_of(None, Some("/w==")).unwrap().unwrap(), &[0xff_u8][..]);
        assert!(bytes_of(None, Some("!")).is_err());
    }
}
