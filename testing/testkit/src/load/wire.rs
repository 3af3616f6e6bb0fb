//! Converts between names and values, operations and requests, answers and outcomes.

use anyhow::{Context, Result, bail};
use ringfort_check::{Condition, Operation, Outcome};
use serde_json::{Value, json};

use crate::http::{HttpClient, HttpError, Request, Response};

/// The name of a value: `<load>.<client>.<sequence>.<length in bytes>`.
pub(super) fn value_name(load: u64, client: u32, sequence: u64, len: u64) -> String {
    format!("{load}.{client}.{sequence}.{len}")
}

/// The bytes of a value: its name, a bar, and filler that follows from the name. The name contains the length.
pub fn value_bytes(name: &str) -> Vec<u8> {
    let len = name.rsplit('.').next().and_then(|len| len.parse().ok());
    let mut bytes = format!("{name}|").into_bytes();
    let salt = name
        .bytes()
        .fold(7_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3));
    let mut random = crate::Random::new(salt);
    let letters = b"abcdefghijklmnopqrstuvwxyz0123456789";
    while bytes.len() < len.unwrap_or(0) {
        let word = random.next().to_le_bytes();
        bytes.extend(word.map(|byte| letters[usize::from(byte) % letters.len()]));
    }
    bytes.truncate(len.unwrap_or(0).max(name.len() + 1));
    bytes
}

/// The name of a value. If any byte is wrong, the result is a name that no client uses.
pub fn name_of(bytes: &[u8]) -> String {
    let bar = bytes.iter().position(|byte| *byte == b'|');
    let name = String::from_utf8_lossy(&bytes[..bar.unwrap_or(0)]).into_owned();
    if value_bytes(&name) == bytes {
        return name;
    }
    let shown = &bytes[..bytes.len().min(60)];
    format!("damaged, {} bytes: {}…", bytes.len(), shown.escape_ascii())
}

/// Percent-encodes a key for a path.
pub(super) fn encode(key: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.~:".contains(&byte);
    key.bytes()
        .map(|byte| match plain(byte) {
            true => char::from(byte).to_string(),
            false => format!("%{byte:02X}"),
        })
        .collect()
}

/// Sends an operation.
pub(super) fn send(
    http: &mut HttpClient,
    key: &str,
    operation: &Operation,
    idempotency_key: Option<&str>,
) -> Result<Response, HttpError> {
    let (method, body, condition) = match operation {
        Operation::Put { value, condition, .. } => ("PUT", value_bytes(value), *condition),
        Operation::Delete { condition } => ("DELETE", Vec::new(), *condition),
        Operation::Get => ("GET", Vec::new(), Condition::Always),
        other => unreachable!("the load does not make {other:?}"),
    };
    let ttl = match operation {
        Operation::Put { ttl_ms: Some(ttl_ms), .. } => format!("?ttl={ttl_ms}ms"),
        _ => String::new(),
    };
    let tag = match condition {
        Condition::Always => None,
        Condition::Absent => Some(("If-None-Match", "*".to_owned())),
        Condition::Exists => Some(("If-Match", "*".to_owned())),
        Condition::Version(version) => Some(("If-Match", format!("\"{version}\""))),
    };
    let mut headers = Vec::new();
    if let Some((name, value)) = &tag {
        headers.push((*name, value.as_str()));
    }
    if let Some(idempotency_key) = idempotency_key {
        headers.push(("Idempotency-Key", idempotency_key));
    }
    http.send(&Request {
        method,
        target: &format!("/v1/kv/{}{ttl}", encode(key)),
        headers: &headers,
        body: &body,
    })
}

/// Sends a stale read.
pub(super) fn send_stale(http: &mut HttpClient, key: &str) -> Result<Response, HttpError> {
    http.get(&format!("/v1/kv/{}?consistency=stale", encode(key)))
}

/// The greatest possible age of an answer to a stale read, in microseconds.
///
/// # Errors
/// The answer has a result but no age.
pub fn staleness_us(response: &Response) -> Result<u64> {
    let header = response.header("ringfort-staleness-ms");
    let milliseconds = header.and_then(|text| text.parse::<u64>().ok());
    let milliseconds = milliseconds
        .with_context(|| format!("a stale read without a bound: {:?}", response.headers))?;
    Ok(milliseconds.saturating_mul(1000))
}

/// Sends a batch.
pub(super) fn send_batch(
    http: &mut HttpClient,
    operations: &[(String, Operation)],
    atomic: bool,
    idempotency_key: Option<&str>,
) -> Result<Response, HttpError> {
    let ops: Vec<_> = operations.iter().map(|(key, op)| batch_json(key, op)).collect();
    let body = json!({"ops": ops, "atomic": atomic}).to_string();
    let mut headers = vec![("Content-Type", "application/json")];
    headers.extend(idempotency_key.map(|key| ("Idempotency-Key", key)));
    http.send(&Request {
        method: "POST",
        target: "/v1/batch",
        headers: &headers,
        body: body.as_bytes(),
    })
}

/// A put, get or delete as a part of a batch or transaction.
pub fn batch_json(key: &str, operation: &Operation) -> Value {
    let (mut op, condition) = match operation {
        Operation::Put { value, condition, ttl_ms } => {
            let value = String::from_utf8_lossy(&value_bytes(value)).into_owned();
            let mut op = json!({"op": "put", "key": key, "value": value});
            if let Some(ttl_ms) = ttl_ms {
                op["ttl"] = json!(format!("{ttl_ms}ms"));
            }
            (op, *condition)
        }
        Operation::Delete { condition } => (json!({"op": "delete", "key": key}), *condition),
        Operation::Get => (json!({"op": "get", "key": key}), Condition::Always),
        other => unreachable!("the load does not make {other:?}"),
    };
    match condition {
        Condition::Always => {}
        Condition::Absent => op["if_version"] = json!(0),
        Condition::Exists => op["if_exists"] = json!(true),
        Condition::Version(version) => op["if_version"] = json!(version),
    }
    op
}

/// The outcome of a GET; [`Outcome::NotApplied`] if it was not served.
///
/// # Errors
/// The contract does not allow this answer to a read.
pub fn outcome_of_get(response: &Response) -> Result<Outcome> {
    let tag = response.header("etag").map(|tag| tag.trim_matches('"'));
    match (response.status, tag.and_then(|tag| tag.parse().ok())) {
        (200, Some(version)) => Ok(Outcome::Found { value: name_of(&response.body), version }),
        (200, None) => bail!("a value without a version: {:?}", response.headers),
        (status, _) => outcome_of_unread(status, &response.json()),
    }
}

/// The outcome of an operation.
///
/// # Errors
/// The contract does not allow this answer to this operation.
pub(super) fn outcome(operation: &Operation, response: &Response) -> Result<Outcome> {
    if *operation == Operation::Get {
        return outcome_of_get(response);
    }
    outcome_of_write(response.status, &response.json())
}

/// The outcome of one result of a batch.
///
/// # Errors
/// The contract does not allow this result for this operation.
pub fn outcome_in_batch(operation: &Operation, result: &Value) -> Result<Outcome> {
    let status = result["status"].as_u64().and_then(|status| u16::try_from(status).ok());
    let status = status.unwrap_or(0);
    if *operation != Operation::Get {
        return outcome_of_write(status, result);
    }
    match (status, result["value"].as_str(), result["version"].as_u64()) {
        (200, Some(value), Some(version)) => {
            Ok(Outcome::Found { value: name_of(value.as_bytes()), version })
        }
        _ => outcome_of_unread(status, result),
    }
}

/// Lists all keys with this prefix, with the names and versions of their values. The pages are short, so that there are
/// many.
///
/// # Errors
/// A page is not served or is invalid.
pub(super) fn list(http: &mut HttpClient, prefix: &str) -> Result<Vec<(String, (String, u64))>> {
    let mut listed = Vec::new();
    let mut cursor = String::new();
    loop {
        let target = format!("/v1/kv?prefix={}&limit=7{cursor}", encode(prefix));
        let response = http.get(&target)?;
        let page = response.json();
        let items = page["items"].as_array();
        let items = items.with_context(|| format!("{target}: {}", response.text()))?;
        for item in items {
            let parts = (item["key"].as_str(), item["value"].as_str(), item["version"].as_u64());
            let (Some(key), Some(value), Some(version)) = parts else {
                bail!("an item of a listing: {item}");
            };
            listed.push((key.to_owned(), (name_of(value.as_bytes()), version)));
        }
        match &page["next_cursor"] {
            Value::Null => return Ok(listed),
            next => {
                let next = next.as_str().context("the cursor is not a string")?;
                cursor = format!("&cursor={}", encode(next));
            }
        }
    }
}

/// The outcome of a read without a value: the key is absent, or faults prevented the read.
fn outcome_of_unread(status: u16, body: &Value) -> Result<Outcome> {
    Ok(match (status, body["code"].as_str()) {
        (404, Some("key_not_found")) => Outcome::Absent,
        (409, Some("not_primary"))
        | (429, Some("overloaded"))
        | (503, Some("unavailable"))
        | (504, Some("timeout")) => Outcome::NotApplied,
        _ => bail!("a read was answered with {status} {body}"),
    })
}

fn outcome_of_write(status: u16, body: &Value) -> Result<Outcome> {
    let version = body["version"].as_u64();
    let current_version = body["current_version"].as_u64();
    let refused = (body["code"].as_str().unwrap_or(""), body["outcome"].as_str().unwrap_or(""));
    Ok(match (status, version, current_version, refused) {
        (200, Some(version), ..) => Outcome::Written { version },
        (200, None, ..) if body["deleted"] == json!(false) => Outcome::Absent,
        (412, _, Some(current_version), _) => Outcome::Refused { current_version },
        (412, None, None, _) if body["failed_op"].is_u64() => Outcome::NotApplied,
        (409, .., ("not_primary", "not_applied"))
        | (429, .., ("overloaded", "not_applied"))
        | (503, .., ("unavailable", "not_applied"))
        | (504, .., ("timeout", "not_applied"))
        | (507, .., ("storage_full", "not_applied")) => Outcome::NotApplied,
        (503, .., ("unavailable", "unknown")) | (504, .., ("timeout", "unknown")) => {
            Outcome::Unknown
        }
        _ => bail!("a write was answered with {status} {body}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_known_by_its_bytes_and_only_by_all_of_them() {
        for len in [0, 5, 12, 700] {
            let name = value_name(3, 1, 17, len);
            let bytes = value_bytes(&name);
            assert_eq!(name_of(&bytes), name);
            assert_eq!(bytes.len() as u64, len.max(name.len() as u64 + 1));
            for place in [0, bytes.len() - 1] {
                let mut damaged = bytes.clone();
                damaged[place] ^= 1;
                assert_ne!(name_of(&damaged), name);
            }
            assert_ne!(name_of(&bytes[..bytes.len() - 1]), name);
        }
        assert!(name_of(b"").starts_with("damaged"));
    }

    #[test]
    fn an_answer_that_is_none_is_an_error() {
        let answer =
            |status, body: &str| outcome_of_write(status, &serde_json::from_str(body).unwrap());
        assert_eq!(answer(200, r#"{"version":3}"#).unwrap(), Outcome::Written { version: 3 });
        assert_eq!(answer(200, r#"{"deleted":false}"#).unwrap(), Outcome::Absent);
        let refused = answer(412, r#"{"current_version":0}"#).unwrap();
        assert_eq!(refused, Outcome::Refused { current_version: 0 });
        let in_doubt = answer(503, r#"{"code":"unavailable","outcome":"unknown"}"#).unwrap();
        assert_eq!(in_doubt, Outcome::Unknown);
        for (status, body) in [
            (200, "{}"),
            (404, "{}"),
            (503, r#"{"code":"unavailable"}"#),
            (503, r#"{"code":"internal","outcome":"unknown"}"#),
            (500, r#"{"code":"internal","outcome":"unknown"}"#),
            (429, r#"{"code":"overloaded","outcome":"unknown"}"#),
            (400, r#"{"outcome":"not_applied"}"#),
        ] {
            assert!(answer(status, body).is_err(), "{status} {body}");
        }
    }

    #[test]
    fn a_read_may_fail_only_as_faults_make_it() {
        let answer = |status, headers: &[(&str, &str)], body: &str| {
            let headers = headers.iter().map(|(name, value)| ((*name).into(), (*value).into()));
            outcome_of_get(&Response { status, headers: headers.collect(), body: body.into() })
        };
        let value = value_name(1, 1, 1, 0);
        let found = answer(200, &[("etag", "\"3\"")], &format!("{value}|")).unwrap();
        assert_eq!(found, Outcome::Found { value, version: 3 });
        for (status, code, outcome) in [
            (404, "key_not_found", Outcome::Absent),
            (429, "overloaded", Outcome::NotApplied),
            (503, "unavailable", Outcome::NotApplied),
            (504, "timeout", Outcome::NotApplied),
        ] {
            let body = json!({ "code": code }).to_string();
            assert_eq!(answer(status, &[], &body).unwrap(), outcome);
            assert!(answer(status, &[], "{}").is_err(), "{status} without its code");
        }
        for (status, code) in
            [(200, ""), (404, "route_not_found"), (500, "internal"), (507, "storage_full")]
        {
            let body = json!({ "code": code }).to_string();
            assert!(answer(status, &[], &body).is_err(), "{status} {code}");
        }
    }
}
