//! Request headers that mean something to this API, found in one pass.

use std::borrow::Cow;
use std::time::Duration;

use http::header::{
    AUTHORIZATION, CONTENT_ENCODING, CONTENT_RANGE, CONTENT_TYPE, IF_MATCH, IF_NONE_MATCH, ORIGIN,
    TRANSFER_ENCODING,
};
use http::{HeaderMap, HeaderValue};
use ringfort_request::{Code, Condition, Identity, Refusal};
use ringfort_types::SessionId;

use super::tags::{Field, Tags};
use super::{query, tags};
use crate::rules::deadline::{TIMEOUT_DEFAULT, TIMEOUT_MAX};
use crate::rules::identity;

/// What the headers of a request ask for.
#[derive(Debug)]
pub(crate) struct Head<'a> {
    /// `Ringfort-Timeout-Ms`, or the default.
    pub(crate) timeout: Duration,
    /// A browser has sent it.
    pub(crate) has_origin: bool,
    /// It has a `traceparent`, which may be malformed.
    pub(crate) has_trace: bool,
    authorizations: usize,
    if_match: Option<Tags>,
    /// `If-Match` has a weak tag.
    has_weak_match: bool,
    if_none_match: Option<Tags>,
    idempotency_key: Option<&'a HeaderValue>,
    session: Option<&'a HeaderValue>,
    content_type: Option<&'a HeaderValue>,
    /// A line of `Content-Encoding` that names another coding than `identity`.
    content_coding: Option<&'a HeaderValue>,
}

impl<'a> Head<'a> {
    /// Reads the headers, each of which may be meant for another route: what is misplaced is refused later, by those
    /// that know.
    pub(crate) fn parse(headers: &'a HeaderMap) -> Result<Self, Refusal> {
        let mut head = Self {
            timeout: TIMEOUT_DEFAULT,
            has_origin: false,
            has_trace: false,
            authorizations: 0,
            if_match: None,
            has_weak_match: false,
            if_none_match: None,
            idempotency_key: None,
            session: None,
            content_type: None,
            content_coding: None,
        };
        let mut timeout_seen = false;
        for (name, value) in headers {
            if *name == IF_MATCH {
                let earlier = head.if_match.take();
                head.has_weak_match |= tags::has_weak(value);
                head.if_match = Some(Tags::add_line(earlier, Field::IfMatch, value)?);
            } else if *name == IF_NONE_MATCH {
                let earlier = head.if_none_match.take();
                head.if_none_match = Some(Tags::add_line(earlier, Field::IfNoneMatch, value)?);
            } else if *name == CONTENT_TYPE {
                once(head.content_type.replace(value).is_none(), "Content-Type")?;
            } else if *name == AUTHORIZATION {
                head.authorizations += 1;
            } else if *name == ORIGIN {
                head.has_origin = true;
            } else if *name == CONTENT_ENCODING {
                head.content_coding =
                    head.content_coding.or(Some(value).filter(|line| is_coded(line)));
            } else if *name == TRANSFER_ENCODING {
                // Anything else than the framing would be stored as if it were the value.
                if !value.as_bytes().trim_ascii().eq_ignore_ascii_case(b"chunked") {
                    let shown = query::shown(value.as_bytes());
                    let detail =
                        format!("the Transfer-Encoding header is chunked, if any; got {shown}");
                    return Err(invalid(detail));
                }
            } else if *name == CONTENT_RANGE {
                // A part must never be taken for the whole (RFC 9110, section 14.5).
                return Err(invalid(
                    "the Content-Range header has no meaning here: a value is put whole",
                ));
            } else if name == "ringfort-session" {
                once(head.session.replace(value).is_none(), "Ringfort-Session")?;
            } else if let Some(own) = name.as_str().strip_prefix("ringfort-") {
                if own != "timeout-ms" {
                    let detail = format!(
                        "unknown header {name}: a request knows Ringfort-Timeout-Ms and Ringfort-Session only"
                    );
                    return Err(invalid(detail));
                }
                once(!timeout_seen, "Ringfort-Timeout-Ms")?;
                timeout_seen = true;
                head.timeout = parse_timeout(value)?;
            } else if name == "idempotency-key" {
                once(head.idempotency_key.replace(value).is_none(), "Idempotency-Key")?;
            } else if name == "traceparent" {
                head.has_trace = true;
            }
        }
        Ok(head)
    }

    /// The timeout alone. Errors are reported once the caller is known.
    pub(crate) fn timeout_of(headers: &HeaderMap) -> Duration {
        let given = headers.get("ringfort-timeout-ms").and_then(|value| parse_timeout(value).ok());
        given.unwrap_or(TIMEOUT_DEFAULT)
    }

    /// Refuses several credentials: a proxy may have looked at other ones than this API.
    pub(crate) fn refuse_several_credentials(&self) -> Result<(), Refusal> {
        once(self.authorizations <= 1, "Authorization")
    }

    /// The condition of a write. Alone, an `If-None-Match` without a version, such as `""` from an empty variable, would always hold.
    pub(crate) fn condition(&mut self) -> Result<Condition, Refusal> {
        if self.if_match.is_none()
            && matches!(&self.if_none_match, Some(Tags::Versions(versions)) if versions.is_empty())
        {
            return Err(invalid(
                "If-None-Match names no version such as \"17\": write If-None-Match: * to require that the key is absent, or leave the header out",
            ));
        }
        Ok(tags::condition(self.if_match.take(), self.if_none_match.take()))
    }

    /// Says in the refusal of a condition why a tag did not match that names the present version.
    pub(crate) fn explain(&self, mut refusal: Refusal) -> Refusal {
        if self.has_weak_match && refusal.code == Code::PreconditionFailed {
            refusal.detail.to_mut().push_str(
                "; If-Match never matches a weak tag, which a compressing proxy makes of a strong one: send it without the W/",
            );
        }
        refusal
    }

    /// `If-Match` of a read.
    pub(crate) fn if_match(&self) -> Option<&Tags> {
        self.if_match.as_ref()
    }

    /// `If-None-Match` of a read.
    pub(crate) fn if_none_match(&self) -> Option<&Tags> {
        self.if_none_match.as_ref()
    }

    /// What makes a retry of a write happen once: its session, or the key as it is written, quotes included (see
    /// [`ringfort_types::idempotency`]).
    pub(crate) fn identity(&self) -> Result<Identity, Refusal> {
        let value = match (self.idempotency_key, self.session) {
            (None, None) => return Ok(Identity::None),
            (None, Some(session)) => return parse_session(session),
            (Some(key), None) => key,
            (Some(_), Some(_)) => {
                return Err(invalid("a write takes Idempotency-Key or Ringfort-Session, not both"));
            }
        };
        identity::of_key(value.as_bytes(), "the Idempotency-Key header")
    }

    /// Refuses an identity where nothing is written under one.
    pub(crate) fn refuse_identity(&self) -> Result<(), Refusal> {
        match (self.idempotency_key, self.session) {
            (None, None) => Ok(()),
            (Some(_), _) => Err(invalid("the Idempotency-Key header belongs to a write of keys")),
            (_, Some(_)) => Err(invalid("the Ringfort-Session header belongs to a write of keys")),
        }
    }

    /// Refuses conditions where nothing would keep them.
    pub(crate) fn refuse_conditions(&self) -> Result<(), Refusal> {
        match (&self.if_match, &self.if_none_match) {
            (None, None) => Ok(()),
            _ => Err(invalid("this route takes neither If-Match nor If-None-Match")),
        }
    }

    /// Refuses a coded body: nothing here decodes one, and a value that is given back says nothing of a coding.
    pub(crate) fn refuse_coding(&self) -> Result<(), Refusal> {
        let Some(line) = self.content_coding else {
            return Ok(());
        };
        let shown = query::shown(line.as_bytes());
        let detail =
            format!("the Content-Encoding header is {shown}; bodies are taken without a coding");
        Err(Refusal::new(Code::UnsupportedMediaType, detail))
    }

    /// Refuses a body whose type is not JSON: a web page can send only other types to another site without asking.
    pub(crate) fn require_json(&self) -> Result<(), Refusal> {
        if self.has_type("application/json") {
            return Ok(());
        }
        let detail = "this request needs the header Content-Type: application/json";
        Err(Refusal::new(Code::UnsupportedMediaType, detail))
    }

    /// Refuses a POST of raw bytes that a web page can send to any origin without asking.
    pub(crate) fn refuse_form(&self) -> Result<(), Refusal> {
        if !self.has_origin
            || self.has_type("application/octet-stream")
            || self.has_type("application/json")
        {
            return Ok(());
        }
        let detail = "from a web page, this request needs the Content-Type application/octet-stream or application/json";
        Err(Refusal::new(Code::UnsupportedMediaType, detail))
    }

    fn has_type(&self, wanted: &str) -> bool {
        self.content_type.is_some_and(|value| {
            let essence = value.as_bytes().split(|byte| *byte == b';').next().unwrap_or_default();
            essence.trim_ascii().eq_ignore_ascii_case(wanted.as_bytes())
        })
    }
}

/// Whether a line of `Content-Encoding` names a coding that changes the body. `identity` is none, though it should not be
/// sent (RFC 9110, section 8.4.1).
fn is_coded(line: &HeaderValue) -> bool {
    let names = line.as_bytes().split(|byte| *byte == b',').map(<[u8]>::trim_ascii);
    names.filter(|name| !name.is_empty()).any(|name| !name.eq_ignore_ascii_case(b"identity"))
}

fn parse_number(digits: &[u8]) -> Option<u64> {
    let is_number = digits.iter().all(u8::is_ascii_digit);
    str::from_utf8(digits).ok().filter(|_| is_number)?.parse().ok()
}

fn parse_session(value: &HeaderValue) -> Result<Identity, Refusal> {
    let mut parts = value.as_bytes().split(|byte| *byte == b',');
    let mut number = || parse_number(parts.next()?.trim_ascii());
    match (number(), number(), number(), parts.next()) {
        (Some(session), Some(sequence), Some(lowest_open), None) => {
            Ok(Identity::Session { session: SessionId(session), sequence, lowest_open })
        }
        _ => Err(invalid(
            "the Ringfort-Session header is three decimal numbers: SESSION, SEQUENCE, LOWEST_OPEN",
        )),
    }
}

fn parse_timeout(value: &HeaderValue) -> Result<Duration, Refusal> {
    match parse_number(value.as_bytes()).map(Duration::from_millis) {
        Some(timeout) if !timeout.is_zero() && timeout <= TIMEOUT_MAX => Ok(timeout),
        _ => Err(invalid("the Ringfort-Timeout-Ms header is a whole number from 1 to 60000")),
    }
}

fn once(first: bool, name: &str) -> Result<(), Refusal> {
    if first { Ok(()) } else { Err(invalid(format!("the {name} header is repeated"))) }
}

fn invalid(detail: impl Into<Cow<'static, str>>) -> Refusal {
    Refusal::new(Code::InvalidArgument, detail)
}
