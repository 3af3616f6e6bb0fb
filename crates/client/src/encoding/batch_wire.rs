//! The JSON bodies of batches and transactions, and the meaning of their results.
//!
//! A request has the shortest form, so that a router never passes on more than it has received.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::Bytes;
use http::StatusCode;
use ringfort_request::{BatchResults, Condition, Done, Found, Operation, OperationResult, Step};
use ringfort_types::{Cause, Code, Outcome, Refusal, Version, format_duration};
use serde::{Deserialize, Serialize};

use crate::encoding::answer::Answer;
use crate::encoding::protobuf;
use crate::encoding::wire::{bytes_of, code_of_status, counter, json, outcome, version_asked};
use crate::generated;

pub(crate) fn encode(operations: &[Operation], atomic: bool) -> Result<Bytes, String> {
    let ops = operations.iter().map(OperationRequest::of).collect::<Result<_, _>>()?;
    serde_json::to_vec(&BatchRequest { ops, atomic })
        .map(Bytes::from)
        .map_err(|error| error.to_string())
}

pub(crate) fn encode_txn(checks: &[Operation], operations: &[Operation]) -> Result<Bytes, String> {
    let list = |all: &[Operation]| all.iter().map(OperationRequest::of).collect::<Result<_, _>>();
    let request = TxnRequest { checks: list(checks)?, ops: list(operations)? };
    serde_json::to_vec(&request).map(Bytes::from).map_err(|error| error.to_string())
}

pub(crate) fn decode(answer: &Answer, operations: &[Operation]) -> Result<BatchResults, String> {
    let results = if protobuf::is_chosen(answer) {
        protobuf::results(&answer.body)?
    } else {
        let BatchAnswer { results } = json(&answer.body)?;
        results.into_iter().map(ResultAnswer::into_message).collect::<Result<_, _>>()?
    };
    if results.len() != operations.len() {
        return Err(format!("{} results for {} operations", results.len(), operations.len()));
    }
    let convert = |(result, operation): (generated::OperationResult, _)| {
        let replayed = result.replayed;
        let result = result.into_result(operation, answer.may_be_repeated)?;
        Ok(result.map(|done| OperationResult { done, replayed }))
    };
    results.into_iter().zip(operations).map(convert).collect()
}

#[derive(Serialize)]
struct BatchRequest {
    ops: Vec<OperationRequest>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    atomic: bool,
}

#[derive(Serialize)]
struct TxnRequest {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    checks: Vec<OperationRequest>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ops: Vec<OperationRequest>,
}

#[derive(Default, Serialize)]
struct OperationRequest {
    #[serde(skip_serializing_if = "str::is_empty")]
    op: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_b64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_b64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delay: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    if_version: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    if_exists: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    if_value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    if_value_b64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    by: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    min: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max: Option<i64>,
}

/// Encodes bytes as text, or as base64 if that is shorter. Escapes could make a batch six times as large, and so exceed the node's limit.
fn compact(bytes: &[u8]) -> (Option<String>, Option<String>) {
    let growth = |byte: &u8| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' | 8 | 12 => 1,
        ..0x20 => 5,
        _ => 0,
    };
    // The longer name of the member takes 4 bytes.
    let base64_growth = bytes.len().div_ceil(3) + 4;
    match std::str::from_utf8(bytes) {
        Ok(text) if bytes.iter().map(growth).sum::<usize>() <= base64_growth => {
            (Some(text.to_owned()), None)
        }
        _ => (None, Some(STANDARD_NO_PAD.encode(bytes))),
    }
}

impl OperationRequest {
    fn of(operation: &Operation) -> Result<Self, String> {
        let (key, key_b64) = compact(operation.key().as_bytes());
        let (value, value_b64) = operation.value().map_or_default(|value| compact(value));
        let ttl = operation.ttl().map(format_duration);
        let mut base = Self { key, key_b64, value, value_b64, ttl, ..Self::default() };
        match operation.condition() {
            Condition::Exists => base.if_exists = Some(true),
            Condition::ValueIs(value) => (base.if_value, base.if_value_b64) = compact(value),
            condition => base.if_version = version_asked(condition)?,
        }
        Ok(match *operation {
            Operation::Get { .. } => Self { op: "get", ..base },
            Operation::Delete { .. } => Self { op: "delete", ..base },
            Operation::Put { .. } => Self { op: "put", ..base },
            Operation::PutKeepingTtl { .. } => Self { op: "put", ttl: Some("keep".into()), ..base },
            Operation::Increment { step: Step { by, min, max }, .. } => Self {
                op: "increment",
                by: (by != 1).then_some(by),
                min: (min != i64::MIN).then_some(min),
                max: (max != i64::MAX).then_some(max),
                ..base
            },
            Operation::Expire { ttl: None, .. } => {
                Self { op: "expire", ttl: Some("none".into()), ..base }
            }
            Operation::Expire { .. } => Self { op: "expire", ..base },
            Operation::Publish { .. } => Self { op: "publish", ..base },
            Operation::Append { delay, .. } => {
                Self { op: "append", delay: delay.map(format_duration), ..base }
            }
            Operation::Check { condition: Condition::Always, .. } => {
                return Err("a check needs a condition, such as if_version or if_unchanged".into());
            }
            Operation::Check { .. } => base,
            Operation::OnShard { .. } | Operation::Consume { .. } => {
                return Err("a batch cannot have this operation".into());
            }
        })
    }
}

#[derive(Deserialize)]
struct BatchAnswer {
    results: Vec<ResultAnswer>,
}

#[derive(Deserialize)]
struct ResultAnswer {
    status: u16,
    /// Or the id of a message.
    #[serde(alias = "id")]
    version: Option<u64>,
    deleted: Option<bool>,
    value: Option<String>,
    value_b64: Option<String>,
    ttl_ms: Option<u64>,
    #[serde(default)]
    replayed: bool,
    code: Option<String>,
    cause: Option<String>,
    primary: Option<String>,
    detail: Option<String>,
    outcome: Option<String>,
    current_version: Option<u64>,
}

impl ResultAnswer {
    fn into_message(self) -> Result<generated::OperationResult, String> {
        let Self {
            status,
            version,
            deleted,
            ttl_ms,
            replayed,
            code,
            cause,
            primary,
            detail,
            outcome,
            current_version,
            ..
        } = self;
        let value = bytes_of(self.value, self.value_b64.as_deref())?;
        Ok(generated::OperationResult {
            status: status.into(),
            version,
            deleted,
            value,
            ttl_ms,
            replayed,
            code,
            cause,
            primary,
            detail,
            outcome,
            current_version,
        })
    }
}

impl generated::OperationResult {
    /// Converts the result of an operation. `may_be_repeated`: an earlier attempt of the batch may have been applied.
    fn into_result(
        self,
        operation: &Operation,
        may_be_repeated: bool,
    ) -> Result<Result<Done, Refusal>, String> {
        let absent = self.status == 404 && !operation.is_write();
        if absent {
            return Ok(Ok(Done::Read(None)));
        }
        if !(200..300).contains(&self.status) {
            return Ok(Err(self.into_refusal(operation.is_write(), may_be_repeated)));
        }
        let version = self.version.map(Version);
        let needed = || version.ok_or("a result has no version");
        Ok(Ok(match operation {
            Operation::Put { .. }
            | Operation::PutKeepingTtl { .. }
            | Operation::Expire { .. }
            | Operation::Publish { .. }
            | Operation::OnShard { .. }
            | Operation::Consume { .. }
            | Operation::Check { .. } => Done::Put(needed()?),
            Operation::Append { .. } => Done::Appended(needed()?.0),
            Operation::Increment { .. } => {
                Done::Incremented { value: counter(self.value.as_deref())?, version: needed()? }
            }
            Operation::Delete { .. } if self.deleted == Some(false) => Done::Deleted(None),
            Operation::Delete { .. } => Done::Deleted(Some(needed()?)),
            Operation::Get { .. } => Done::Read(Some(Found {
                version: needed()?,
                value: self.value.ok_or("a result has no value")?,
                ttl_ms: self.ttl_ms,
            })),
        }))
    }

    fn into_refusal(self, write: bool, may_be_repeated: bool) -> Refusal {
        let status = u16::try_from(self.status)
            .ok()
            .and_then(|status| StatusCode::from_u16(status).ok())
            .unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let code =
            self.code.as_deref().and_then(Code::parse).unwrap_or_else(|| code_of_status(status));
        let outcome = outcome(self.outcome.as_deref(), status);
        let detail = self.detail.unwrap_or_else(|| format!("status {}", self.status));
        let refusal = Refusal {
            current_version: self.current_version.map(Version),
            replayed: self.replayed,
            cause: Cause::received(self.cause.as_deref(), self.primary.as_deref()).map(Box::new),
            ..Refusal::new(code, detail)
        };
        let is_open = may_be_repeated && !refusal.is_remembered();
        Refusal {
            outcome: write.then_some(if is_open { Outcome::Unknown } else { outcome }),
            ..refusal
        }
    }
}
