//! The methods for one key, and `OpenSession`.

use ringfort_request::{Done, Get, Limits, Operation, OperationResult, Refusal, Write};
use ringfort_types::limits::RETRY_MEMORY_MS;

use super::call::Call;
use super::{fields, v1};
use crate::Keys;
use crate::rules::outcome::mixed_up;

pub(super) async fn get<B: Keys>(call: &mut Call<'_, B>) -> Result<(), Refusal> {
    let v1::GetRequest { key, consistency, max_staleness } = call.request().await?;
    let (consistency, max_staleness) = fields::consistency(consistency, max_staleness)?;
    let get = Get { key: fields::key(key)?, consistency, max_staleness };
    let context = call.hand_over().await?;
    let got = call.access.get(call.backend, &context, get).await?;
    let staleness = call.staleness(got.staleness_ms, max_staleness)?;
    call.answer_get(v1::GetResponse { staleness, ..fields::got(got.found) })
}

/// `Put` or `PutKeepingTtl`, by the function that makes the operation.
pub(super) async fn put<B: Keys>(
    call: &mut Call<'_, B>,
    operation_of: fn(v1::operation::Put, Limits) -> Result<Operation, Refusal>,
) -> Result<(), Refusal> {
    let v1::PutRequest {
        key,
        value,
        ttl,
        if_version,
        idempotency_key,
        session,
        sequence,
        lowest_open,
    } = call.request().await?;
    let put = v1::operation::Put { key, value, ttl, if_version };
    let operation = operation_of(put, call.backend.limits())?;
    let result = write(call, operation, &idempotency_key, [session, sequence, lowest_open]).await?;
    answer_version(call, &result)
}

pub(super) async fn increment<B: Keys>(call: &mut Call<'_, B>) -> Result<(), Refusal> {
    let request: v1::IncrementRequest = call.request().await?;
    let v1::IncrementRequest { key, by, min, max, ttl, if_version, .. } = request;
    let operation =
        fields::increment(v1::operation::Increment { key, by, min, max, ttl, if_version })?;
    let position = [request.session, request.sequence, request.lowest_open];
    let OperationResult { done, replayed } =
        write(call, operation, &request.idempotency_key, position).await?;
    let Done::Incremented { value, version } = done else { return Err(mixed_up()) };
    call.answer(&v1::IncrementResponse { value, version: version.0, replayed })
}

pub(super) async fn expire<B: Keys>(call: &mut Call<'_, B>) -> Result<(), Refusal> {
    let v1::ExpireRequest { key, ttl, if_version, idempotency_key, session, sequence, lowest_open } =
        call.request().await?;
    let operation = fields::expire(v1::operation::Expire { key, ttl, if_version })?;
    let result = write(call, operation, &idempotency_key, [session, sequence, lowest_open]).await?;
    answer_version(call, &result)
}

pub(super) async fn write<B: Keys>(
    call: &mut Call<'_, B>,
    operation: Operation,
    idempotency_key: &str,
    position: [u64; 3],
) -> Result<OperationResult, Refusal> {
    let identity = fields::identity(idempotency_key, position)?;
    let context = call.hand_over().await?;
    call.access.write(call.backend, &context, Write { operation, identity }).await
}

fn answer_version<B: Keys>(
    call: &mut Call<'_, B>,
    result: &OperationResult,
) -> Result<(), Refusal> {
    let Done::Put(version) = result.done else { return Err(mixed_up()) };
    call.answer(&v1::PutResponse { version: version.0, replayed: result.replayed })
}

pub(super) async fn delete<B: Keys>(call: &mut Call<'_, B>) -> Result<(), Refusal> {
    let v1::DeleteRequest { key, if_version, idempotency_key, session, sequence, lowest_open } =
        call.request().await?;
    let operation = fields::delete(key, if_version)?;
    let result = write(call, operation, &idempotency_key, [session, sequence, lowest_open]).await?;
    let Done::Deleted(version) = result.done else { return Err(mixed_up()) };
    call.answer(&fields::deleted(version, result.replayed))
}

pub(super) async fn open_session<B: Keys>(call: &mut Call<'_, B>) -> Result<(), Refusal> {
    let v1::OpenSessionRequest {} = call.request().await?;
    let session = call.backend.open_session(&call.hand_over().await?).await?;
    let expires_in = Some(fields::duration(RETRY_MEMORY_MS));
    call.answer(&v1::OpenSessionResponse { session: session.0, expires_in })
}
