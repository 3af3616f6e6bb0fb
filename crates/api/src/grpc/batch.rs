//! `Batch`: many operations in one message.

use bytes::Bytes;
use ringfort_request::{
    Batch, BatchResults, Code, Condition, Done, Limits, Operation, OperationResult, Refusal,
};
use tonic_types::pb::Status;

use super::call::Call;
use super::inbox::decode;
use super::v1::operation::Op;
use super::v1::operation_result::Response;
use super::{fields, status, v1};
use crate::Keys;
use crate::rules::batch;
use crate::rules::operation::{condition_of_existence, condition_of_value};

pub(super) async fn serve<B: Keys>(call: &mut Call<'_, B>) -> Result<(), Refusal> {
    let limits = call.backend.limits();
    let request = parse(call.request_bytes().await?, limits)?;
    let context = call.hand_over().await?;
    let mut results = batch::execute(call.backend, call.access, &context, request).await?;
    call.inbox.release();
    limit_values(&mut results, limits.request_bytes_max);
    // The encoded message takes the place of the values at once.
    let _reservation = batch::admit_values(call.backend, &mut results);
    let results = results.into_iter().map(result_of).collect();
    call.answer(&v1::BatchResponse { results })
}

/// A batch whose operations are only counted. Decoded, an empty one takes 60 times its two bytes.
#[derive(prost::Message)]
struct Outline {
    #[prost(message, repeated, tag = "1")]
    ops: Vec<()>,
}

fn parse(message: Bytes, limits: Limits) -> Result<Batch, Refusal> {
    batch::check_count(decode::<Outline>(message.clone())?.ops.len())?;
    let v1::BatchRequest { ops, atomic, idempotency_key, session, sequence, lowest_open } =
        decode(message)?;
    let operations = ops.into_iter().enumerate().map(|(position, operation)| {
        operation_of(operation, limits).map_err(|refusal| batch::at(position, refusal))
    });
    let operations = operations.collect::<Result<Vec<_>, _>>()?;
    if atomic {
        batch::one_hash_tag(&operations)?;
    }
    let identity = fields::identity(&idempotency_key, [session, sequence, lowest_open])?;
    Ok(Batch { operations, atomic, identity })
}

pub(super) fn operation_of(operation: v1::Operation, limits: Limits) -> Result<Operation, Refusal> {
    match operation.op {
        Some(Op::Get(get)) => Ok(Operation::Get { key: fields::key(get.key)? }),
        Some(Op::Put(put)) => fields::put(put, limits),
        Some(Op::Delete(delete)) => fields::delete(delete.key, delete.if_version),
        Some(Op::PutKeepingTtl(put)) => fields::put_keeping_ttl(put, limits),
        Some(Op::Increment(increment)) => fields::increment(increment),
        Some(Op::Expire(expire)) => fields::expire(expire),
        Some(Op::Publish(put)) => fields::message(put, false, limits),
        Some(Op::Append(put)) => fields::message(put, true, limits),
        Some(Op::DelayedAppend(append)) => fields::delayed_append(append, limits),
        Some(Op::Conditional(conditional)) => conditional_of(conditional, limits),
        None => {
            Err(fields::invalid("the operation has none of get, put and delete, and no other op"))
        }
    }
}

fn conditional_of(given: v1::operation::Conditional, limits: Limits) -> Result<Operation, Refusal> {
    use v1::operation::conditional::{Condition as If, Op as Write};
    let op = given.op.map(|write| match write {
        Write::Put(put) => Op::Put(put),
        Write::Delete(delete) => Op::Delete(delete),
        Write::PutKeepingTtl(put) => Op::PutKeepingTtl(put),
        Write::Increment(increment) => Op::Increment(increment),
        Write::Expire(expire) => Op::Expire(expire),
    });
    let mut operation = operation_of(v1::Operation { op }, limits)?;
    let Some(condition @ Condition::Always) = operation.condition_mut() else {
        return Err(fields::invalid("if_version, if_exists and if_value exclude each other"));
    };
    *condition = match given.condition {
        Some(If::IfExists(exists)) => condition_of_existence(exists),
        Some(If::IfValue(value)) => condition_of_value(&value, limits.value_bytes_max)?,
        None => return Err(fields::invalid("conditional has neither if_exists nor if_value")),
    };
    Ok(operation)
}

/// Refuses the gets that do not fit into the answer, which is one message in memory. The writes are done, and keep their results.
fn limit_values(results: &mut BatchResults, bytes_max: usize) {
    let mut room = bytes_max;
    for result in results {
        if let Some(rest) = room.checked_sub(batch::value_bytes(result)) {
            room = rest;
        } else {
            let detail = format!(
                "the values of this answer exceed {bytes_max} bytes (limits.max_request_bytes): read this key with another call"
            );
            *result = Err(Refusal::new(Code::TooLarge, detail));
        }
    }
}

pub(super) fn result_of(result: Result<OperationResult, Refusal>) -> v1::OperationResult {
    let status = result.as_ref().err().map_or_else(Status::default, status::of);
    let response = result.ok().and_then(|OperationResult { done, replayed }| {
        Some(match done {
            Done::Appended(id) => Response::Append(v1::AppendResponse { id, replayed }),
            Done::Consumed(_) => return None,
            Done::Read(found) => Response::Get(fields::got(found)),
            Done::Put(version) => Response::Put(v1::PutResponse { version: version.0, replayed }),
            Done::Deleted(version) => Response::Delete(fields::deleted(version, replayed)),
            Done::Incremented { value, version } => {
                Response::Increment(v1::IncrementResponse { value, version: version.0, replayed })
            }
        })
    });
    v1::OperationResult { status: Some(status), response }
}
