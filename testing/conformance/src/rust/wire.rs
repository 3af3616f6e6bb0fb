//! The driver's JSON.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ringfort_client::prelude::Outcome;
use ringfort_client::{Effect, Error, LockError};
use serde_json::{Value, json};

pub(super) type Answer = Result<Value, Failed>;

/// An error as the suite reads it.
pub(super) struct Failed(pub(super) Value);

impl From<&Error> for Failed {
    fn from(error: &Error) -> Self {
        let refusal = error.refusal();
        Self(json!({
            "code": error.code_name(),
            "cause_name": error.cause_name(),
            "message": error.to_string(),
            "outcome": error.outcome().map(Outcome::as_str),
            "current_version": refusal.and_then(|it| Some(it.current_version?.0)),
            "failed_op": refusal.and_then(|it| it.failed_op),
        }))
    }
}

impl From<Error> for Failed {
    fn from(error: Error) -> Self {
        Self::from(&error)
    }
}

impl From<LockError> for Failed {
    fn from(error: LockError) -> Self {
        let code = match &error {
            LockError::Call(error) => return Self::from(&**error),
            LockError::Held => "lock_held",
            LockError::Evicts(_) | LockError::EvictionUnknown(_) => "lock_refused",
            _ => "lock_lost",
        };
        Self(json!({"code": code, "message": error.to_string()}))
    }
}

impl From<anyhow::Error> for Failed {
    fn from(error: anyhow::Error) -> Self {
        Self(json!({"code": "driver", "message": format!("{error:#}")}))
    }
}

/// `None`: the member is absent.
pub(super) fn optional_bytes(member: &Value) -> Option<Vec<u8>> {
    STANDARD.decode(member.as_str()?).ok()
}

pub(super) fn bytes(member: &Value) -> Vec<u8> {
    optional_bytes(member).unwrap_or_default()
}

pub(super) fn base64(bytes: impl AsRef<[u8]>) -> Value {
    STANDARD.encode(bytes).into()
}

pub(super) fn number(member: &Value) -> Option<i64> {
    member.as_str()?.parse().ok()
}

pub(super) fn duration(member: &Value) -> Option<Duration> {
    member.as_u64().map(Duration::from_millis)
}

pub(super) fn effect(effect: &Effect) -> Value {
    match effect {
        Effect::Got(Some(it)) => {
            json!({"value": base64(&it.value), "version": it.version.0, "ttl_ms": it.ttl_ms})
        }
        Effect::Written(version) => json!({"version": version.0}),
        Effect::Deleted(version) => json!({"deleted": version.is_some()}),
        Effect::Incremented(number, _) => json!({"number": number.to_string()}),
        Effect::Appended(id) => json!({"id": id}),
        _ => Value::Null,
    }
}

pub(super) fn list(member: &Value) -> std::slice::Iter<'_, Value> {
    member.as_array().map_or(&[][..], Vec::as_slice).iter()
}

pub(super) fn emit(id: &Value, event: &Value) {
    println!("{}", json!({"handle": id, "event": event}));
}
