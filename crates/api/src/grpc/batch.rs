//! `Batch`: many operations in one message.

use bytes::Bytes;
use ringfort_request::{
    Batch, BatchResults, Code, Done, Limits, Operation, OperationResult, Refusal,
};
use tonic_types::pb::Status;

use super::call::Call;
use super::inbox::decode;
use super::v1::operation::Op;
use super::v1::operation_result::Response;
use super::{fields, status, v1};
use crate::Keys;
use crate::rules::batch;

pub(super) async fn serve<B: Keys>(call: &mut Call<'_, B>) -> Result<(), Refusal> {
    let limits = call.backend.limits();
    let request = parse(call.request_bytes().await?, limits)?;
    let context = call.hand_over().await?;
    let mut results = batch::execute(call.backend, call.access, &context, request).await?;
    call.inbox.release();
    limit_values(&mut results, limits.request_bytes_max);
    let reservation = batch::admit_values(call.backend, &mut results);
    let results = results.into_iter().map(result_of).collect();
    call.answer(&v1::BatchResponse { results }, reservation)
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

fn operation_of(operation: v1::Operation, limits: Limits) -> Result<Operation, Refusal> {
    match operation.op {
        Some(Op::Get(get)) => Ok(Operation::Get { key: fields::key(get.key)? }),
        Some(Op::Put(put)) => fields::put(put, limits),
        Some(Op::Delete(delete)) => fields::delete(delete.key, delete.if_version),
        None => Err(fields::invalid("the operation has none of get, put and delete")),
    }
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

fn result_of(result: Result<OperationResult, Refusal>) -> v1::OperationResult {
    let status = result.as_ref().err().map_or_else(Status::default, status::of);
    let response = result.ok().map(|OperationResult { done, replayed }| match done {
        Done::Got(found) => Response::Get(fields::got(found)),
        Done::Put(version) => Response::Put(v1::PutResponse { version: version.0, replayed }),
        Done::Deleted(version) => Response::Delete(fields::deleted(version, replayed)),
    });
    v1::OperationResult { status: Some(status), response }
}
