//! The driver for Ringfort over HTTP/1.1. It uses `PUT`, `GET` and `DELETE` of `/v1/kv/{key}` with keep-alive.

use std::io::Write as _;

use bytes::BytesMut;
use ringfort_client::{Credentials, Security, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::Endpoint;
use super::client::{Expected, Failure};
use super::wire::{Codec, Decoded};
use crate::workload::{Kind, Operation, Values};

/// The maximum number of headers in a response.
const HEADERS_MAX: usize = 32;
/// The maximum size of the head of a response.
const HEAD_BYTES_MAX: usize = 64 * 1024;
/// The maximum size of a document for [`fetch`].
const DOCUMENT_BYTES_MAX: usize = 32 << 20;

/// Encodes requests, and decodes responses.
pub(crate) struct HttpCodec {
    /// The part of a request's head between the key and the length.
    after_key: Vec<u8>,
}

impl HttpCodec {
    pub(crate) fn new(endpoint: &Endpoint, credentials: Option<&Credentials>) -> Self {
        Self { after_key: [&b" HTTP/1.1\r\n"[..], &common_headers(endpoint, credentials)].concat() }
    }
}

/// The lines that the head of every request contains.
fn common_headers(endpoint: &Endpoint, credentials: Option<&Credentials>) -> Vec<u8> {
    let mut lines = format!("Host: {}\r\n", endpoint.authority()).into_bytes();
    if let Some(credentials) = credentials {
        lines.extend([b"Authorization: ", credentials.authorization(), b"\r\n"].concat());
    }
    lines
}

impl Codec for HttpCodec {
    fn encode(&mut self, operation: &Operation, values: &Values, out: &mut Vec<u8>) {
        let method: &[u8] = match operation.kind {
            Kind::Put => b"PUT /v1/kv/",
            Kind::Get => b"GET /v1/kv/",
            Kind::Scan => b"GET /v1/kv?limit=100&start=",
            Kind::Delete => b"DELETE /v1/kv/",
            Kind::Increment => b"POST /v1/increment/",
            Kind::Transfer => b"POST /v1/txn",
        };
        out.extend_from_slice(method);
        if operation.kind != Kind::Transfer {
            out.extend_from_slice(&operation.key);
        }
        if let Some(end) = operation.end() {
            out.extend_from_slice(b"&end=");
            out.extend_from_slice(end);
        }
        out.extend_from_slice(&self.after_key);
        match operation.kind {
            Kind::Get | Kind::Scan | Kind::Delete | Kind::Increment => {
                out.extend_from_slice(b"\r\n");
            }
            Kind::Transfer => {
                let body: [&[u8]; 5] = [
                    br#"{"ops":[{"op":"increment","by":-1,"key":""#,
                    &operation.key,
                    br#""},{"op":"increment","key":""#,
                    &operation.to,
                    br#""}]}"#,
                ];
                let (body, kind) = (body.concat(), "Content-Type: application/json");
                out.extend(format!("{kind}\r\nContent-Length: {}\r\n\r\n", body.len()).bytes());
                out.extend(body);
            }
            Kind::Put => {
                // Writing to a vector cannot fail.
                let _ = write!(out, "Content-Length: {}\r\n\r\n", values.value_bytes());
                values.write(operation, out);
            }
        }
    }

    fn decode(
        &mut self,
        expected: &Expected<'_>,
        input: &[u8],
    ) -> Result<Option<Decoded>, Failure> {
        let Some(head) = parse_head(input)? else {
            return Ok(None);
        };
        let consumed = head.head_bytes + head.body_bytes;
        let Some(body) = input.get(head.head_bytes..consumed) else {
            return Ok(None);
        };
        let verdict = match (expected.kind, head.status) {
            (Kind::Put, 200) => judge_put(body),
            (Kind::Delete | Kind::Increment | Kind::Transfer, 200) => Ok(()),
            (Kind::Scan, 200) => judge_page(expected, body),
            (Kind::Get, 200) => expected.check_value(Some(body)),
            (Kind::Get, 404) if head.code == "key_not_found" => expected.check_value(None),
            (_, status) => Err(refusal(status, &head.code, body)),
        };
        Ok(Some(Decoded { consumed, closes: head.closes, verdict }))
    }
}

/// Checks the response to a put: `{"version":N}` with N above 0, optionally with a line break.
fn judge_put(body: &[u8]) -> Result<(), Failure> {
    let digits = body
        .trim_ascii_end()
        .strip_prefix(b"{\"version\":")
        .and_then(|rest| rest.strip_suffix(b"}"))
        .unwrap_or_default();
    let good = !digits.is_empty() && digits.iter().all(u8::is_ascii_digit) && digits[0] != b'0';
    if good {
        Ok(())
    } else {
        let detail = format!("unexpected response to a put: {}", excerpt(body));
        Err(Failure::new("bad_answer", detail))
    }
}

/// Checks that a page begins with the key from which the scan starts.
fn judge_page(expected: &Expected<'_>, body: &[u8]) -> Result<(), Failure> {
    let first = body
        .strip_prefix(b"{\"items\":[{\"key\":\"")
        .and_then(|rest| rest.strip_prefix(expected.key))
        .is_some_and(|rest| rest.starts_with(b"\""));
    if first || expected.allow_absent {
        Ok(())
    } else {
        let detail = format!("the page does not begin with the key: {}", excerpt(body));
        Err(Failure::new("bad_answer", detail))
    }
}

fn refusal(status: u16, code: &str, body: &[u8]) -> Failure {
    let code = if code.is_empty() { format!("http_{status}") } else { code.to_owned() };
    Failure::new(code, format!("status {status}: {}", excerpt(body)))
}

fn excerpt(bytes: &[u8]) -> String {
    bytes[..bytes.len().min(300)].escape_ascii().to_string()
}

#[derive(Debug)]
struct Head {
    status: u16,
    head_bytes: usize,
    body_bytes: usize,
    code: String,
    closes: bool,
}

fn parse_head(input: &[u8]) -> Result<Option<Head>, Failure> {
    let protocol = |detail: String| Failure::new("protocol", detail);
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut response = httparse::Response::new(&mut headers);
    let head_bytes = match response.parse(input) {
        Ok(httparse::Status::Complete(head_bytes)) => head_bytes,
        Ok(httparse::Status::Partial) if input.len() <= HEAD_BYTES_MAX => return Ok(None),
        Ok(httparse::Status::Partial) => {
            return Err(protocol("the head is too long".to_owned()));
        }
        Err(error) => return Err(protocol(error.to_string())),
    };
    let mut head = Head {
        status: response.code.unwrap_or(0),
        head_bytes,
        body_bytes: usize::MAX,
        code: String::new(),
        closes: response.version == Some(0),
    };
    for header in response.headers.iter() {
        if header.name.eq_ignore_ascii_case("content-length") {
            head.body_bytes = std::str::from_utf8(header.value)
                .ok()
                .and_then(|text| text.parse().ok())
                .filter(|bytes| *bytes <= DOCUMENT_BYTES_MAX)
                .ok_or_else(|| protocol("the response has an invalid content-length".to_owned()))?;
        } else if header.name.eq_ignore_ascii_case("ringfort-code") {
            head.code = String::from_utf8_lossy(header.value).into_owned();
        } else if header.name.eq_ignore_ascii_case("connection") {
            head.closes |= header.value.eq_ignore_ascii_case(b"close");
        }
    }
    if head.body_bytes == usize::MAX {
        return Err(protocol("the response has no content-length".to_owned()));
    }
    Ok(Some(head))
}

/// Fetches a document, such as metrics, over a separate connection.
pub(crate) async fn fetch(
    endpoint: &Endpoint,
    security: &Security,
    path: &str,
) -> Result<Vec<u8>, Failure> {
    let failed = |error: std::io::Error| Failure::new("connection", error.to_string());
    let mut stream = Stream::connect(endpoint, security.tls.as_ref()).await.map_err(failed)?;
    let line = format!("GET {path} HTTP/1.0\r\n");
    let headers = common_headers(endpoint, security.credentials.as_ref());
    let request = [line.as_bytes(), &headers, b"Connection: close\r\n\r\n"].concat();
    stream.write_all(&request).await.map_err(failed)?;
    stream.flush().await.map_err(failed)?;
    let mut input = BytesMut::new();
    while stream.read_buf(&mut input).await.map_err(failed)? > 0 {
        if input.len() > DOCUMENT_BYTES_MAX {
            return Err(Failure::new("protocol", "the document is too long"));
        }
    }
    // With HTTP/1.0, the response ends when the connection is closed, even if it has a length.
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut response = httparse::Response::new(&mut headers);
    let Ok(httparse::Status::Complete(head_bytes)) = response.parse(&input) else {
        return Err(Failure::new("protocol", "the head of the response is malformed"));
    };
    match response.code {
        Some(200) => Ok(input[head_bytes..].to_vec()),
        code => Err(Failure::new(
            format!("http_{}", code.unwrap_or(0)),
            format!("GET {path}: {}", excerpt(&input[head_bytes..])),
        )),
    }
}

#[cfg(test)]
#[path = "http_tests.rs"]
mod tests;
