//! Calls for single keys as requests of a pipe, and the meaning of their answers.

use std::time::Duration;

use bytes::Bytes;
use http::HeaderValue;
use http::header::AUTHORIZATION;
use ringfort_request::{Condition, Done, Found, Operation, Step};
use ringfort_retry::RetrySafety;
use ringfort_types::limits::{IDEMPOTENCY_KEY_BYTES_MAX, VERSION_MAX};
use ringfort_types::request::{Consistency, Identity};
use ringfort_types::{Cause, Code, Outcome, Refusal, Version};

use crate::encoding::answer::Piped;
use crate::encoding::call::{Call, Single};
use crate::encoding::wire::version_asked;
use crate::error::{Failure, Rejection};
use crate::generated::rpc::Status;
use crate::generated::v1::operation::{self, Op};
use crate::generated::v1::operation_result::Response;
use crate::generated::v1::{self, PipeRequest, PipeResponse};
use crate::security::Credentials;
use crate::transport::pipe::metadata_of;

/// Larger values gain little from a pipe, and would fill its window.
const VALUE_BYTES_MAX: usize = 16 << 10;
/// Longer headers would not fit into a message.
const HEADER_BYTES_MAX: usize = 16 << 10;

impl Single {
    /// False if it is large or unusual, or if HTTP would refuse it or read it differently.
    pub(crate) fn suits_pipe(&self, safety: RetrySafety) -> bool {
        let Self { operation, identity, .. } = self;
        let has_plain_condition = match operation.condition() {
            Condition::Always | Condition::Absent => true,
            Condition::VersionIn(versions) => matches!(**versions, [Version(1..=VERSION_MAX)]),
            _ => false,
        };
        let has_plain_identity = match identity {
            Identity::IdempotencyKey(key) => {
                (1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len())
                    && key.iter().all(u8::is_ascii_graphic)
            }
            Identity::Session { session, .. } => session.0 != 0,
            Identity::None => true,
        };
        let is_plain_ttl = |ttl: Duration| {
            ttl.subsec_nanos().is_multiple_of(1_000_000) && i64::try_from(ttl.as_secs()).is_ok()
        };
        operation.is_write() == safety.is_write()
            && has_plain_condition
            && has_plain_identity
            && operation.delay().is_none()
            && operation.ttl().is_none_or(is_plain_ttl)
            && operation.value().is_none_or(|value| value.len() <= VALUE_BYTES_MAX)
    }

    /// The request, without id and timeout, for a pipe that was opened with `of_pipe`. `None`: the pipe cannot carry it.
    pub(crate) fn request(
        &self,
        call: &Call,
        credentials: impl FnOnce() -> Option<Credentials>,
        of_pipe: Option<&HeaderValue>,
    ) -> Option<PipeRequest> {
        let mut request = PipeRequest {
            op: Some(v1::Operation { op: Some(self.op()?) }),
            ..PipeRequest::default()
        };
        if self.consistency == Consistency::Stale {
            request.set_consistency(v1::Consistency::Stale);
            request.max_staleness = call.max_staleness.map(TryInto::try_into).transpose().ok()?;
        }
        match &self.identity {
            Identity::None => {}
            Identity::IdempotencyKey(key) => {
                request.idempotency_key = str::from_utf8(key).ok()?.into();
            }
            &Identity::Session { session, sequence, lowest_open } => {
                (request.session, request.sequence, request.lowest_open) =
                    (session.0, sequence, lowest_open);
            }
        }
        let own = (!call.has_header(&AUTHORIZATION)).then(credentials).flatten();
        let own = own.map(|credentials| (AUTHORIZATION, credentials.into_header()));
        let mut is_authorized = false;
        for (name, value) in call.headers.iter().chain(&own) {
            if name == AUTHORIZATION && std::mem::replace(&mut is_authorized, true) {
                return None;
            }
            let field = match name.as_str() {
                "authorization" if Some(value) == of_pipe => continue,
                "authorization" => &mut request.authorization,
                "traceparent" => &mut request.traceparent,
                "tracestate" => &mut request.tracestate,
                _ => return None,
            };
            if !field.is_empty() || !(1..=HEADER_BYTES_MAX).contains(&value.len()) {
                return None;
            }
            *field = Bytes::copy_from_slice(value.as_bytes());
        }
        (is_authorized || of_pipe.is_none()).then_some(request)
    }

    fn op(&self) -> Option<Op> {
        let operation = &self.operation;
        let (key, if_version) =
            (operation.key().to_bytes(), version_asked(operation.condition()).ok()?);
        let ttl = operation.ttl().map(TryInto::try_into).transpose().ok()?;
        let put =
            |key, value: &Bytes| operation::Put { key, value: value.clone(), ttl, if_version };
        Some(match operation {
            Operation::Get { .. } => Op::Get(operation::Get { key }),
            Operation::Put { value, .. } => Op::Put(put(key, value)),
            Operation::PutKeepingTtl { value, .. } => Op::PutKeepingTtl(put(key, value)),
            Operation::Publish { value, .. } => Op::Publish(put(key, value)),
            Operation::Append { value, .. } => Op::Append(put(key, value)),
            Operation::Delete { .. } => Op::Delete(operation::Delete { key, if_version }),
            Operation::Expire { .. } => Op::Expire(operation::Expire { key, ttl, if_version }),
            &Operation::Increment { step: Step { by, min, max }, .. } => {
                let (by, min, max) =
                    (Some(by), (min > i64::MIN).then_some(min), (max < i64::MAX).then_some(max));
                Op::Increment(operation::Increment { key, by, min, max, ttl, if_version })
            }
            _ => return None,
        })
    }

    /// The meaning of its answer.
    pub(crate) fn result(&self, response: PipeResponse) -> Result<Piped, Failure> {
        let v1::OperationResult { status, response: answer } = response.result.unwrap_or_default();
        if let Some(status) = status.filter(|status| status.code != 0) {
            return Err(refused(status, response.request_id, !self.is_get()));
        }
        let mut staleness_ms = None;
        let (done, replayed) = match (answer, &self.operation) {
            (Some(Response::Get(got)), Operation::Get { .. }) => {
                staleness_ms = got.staleness.map(millis);
                let found = Found {
                    version: Version(got.version),
                    value: got.value,
                    ttl_ms: got.ttl.map(millis),
                };
                (Done::Read((got.version > 0).then_some(found)), false)
            }
            (
                Some(Response::Put(put)),
                Operation::Put { .. }
                | Operation::PutKeepingTtl { .. }
                | Operation::Expire { .. }
                | Operation::Publish { .. },
            ) => (Done::Put(Version(put.version)), put.replayed),
            (Some(Response::Delete(delete)), Operation::Delete { .. }) => {
                (Done::Deleted(delete.deleted.then_some(Version(delete.version))), delete.replayed)
            }
            (Some(Response::Increment(sum)), Operation::Increment { .. }) => (
                Done::Incremented { value: sum.value, version: Version(sum.version) },
                sum.replayed,
            ),
            (Some(Response::Append(append)), Operation::Append { .. }) => {
                (Done::Appended(append.id), append.replayed)
            }
            _ => {
                return Err(Failure::Malformed(
                    "the answer does not belong to the operation".into(),
                ));
            }
        };
        Ok(Piped { done, replayed, staleness_ms })
    }
}

fn millis(time: prost_types::Duration) -> u64 {
    Duration::try_from(time).map_or(0, |time| time.as_millis().try_into().unwrap_or(u64::MAX))
}

/// The failure that the same refusal would be over HTTP.
fn refused(status: Status, request_id: String, is_write: bool) -> Failure {
    let metadata = metadata_of(&status);
    let field = |name| metadata.get(name).map(String::as_str);
    let code = field("code").and_then(Code::parse).unwrap_or(Code::Internal);
    let outcome = if field("outcome") == Some("not_applied") {
        Outcome::NotApplied
    } else {
        Outcome::Unknown
    };
    let refusal = Refusal {
        outcome: is_write.then_some(outcome),
        current_version: field("current_version").and_then(|text| text.parse().ok()).map(Version),
        replayed: field("replayed") == Some("true"),
        cause: Cause::received(field("cause"), field("primary")).map(Box::new),
        ..Refusal::new(code, status.message)
    };
    let retry_after =
        matches!(code, Code::Overloaded | Code::Unavailable).then_some(Duration::from_secs(1));
    Failure::Refused(Box::new(Rejection {
        status: code.status(),
        refusal,
        request_id: Some(request_id),
        retry_after,
    }))
}
