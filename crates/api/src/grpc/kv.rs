//! `Get`, `Put`, `Delete` and `OpenSession`.

use ringfort_request::{Done, Get, Refusal, Write};
use ringfort_types::limits::RETRY_MEMORY_MS;

use super::call::Call;
use super::{fields, v1};
use crate::Keys;
use crate::rules::outcome::mixed_up;

pub(super) async fn get<B: Keys>(call: &mut Call<'_, B>) -> Result<(), Refusal> {
    let v1::GetRequest { key, consistency } = call.request().await?;
    let get = Get { key: fields::key(key)?, consistency: fields::consistency(consistency)? };
    let context = call.hand_over().await?;
    let got = call.access.get(call.backend, &context, get).await?;
    let staleness = call.staleness(got.staleness_ms);
    call.answer_read(&v1::GetResponse { staleness, ..fields::got(got.found) })
}

pub(super) async fn put<B: Keys>(call: &mut Call<'_, B>) -> Result<(), Refusal> {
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
    let operation = fields::put(put, call.backend.limits())?;
    let identity = fields::identity(&idempotency_key, [session, sequence, lowest_open])?;
    let context = call.hand_over().await?;
    let result = call.access.write(call.backend, &context, Write { operation, identity }).await?;
    let Done::Put(version) = result.done else { return Err(mixed_up()) };
    call.answer(&v1::PutResponse { version: version.0, replayed: result.replayed }, None)
}

pub(super) async fn delete<B: Keys>(call: &mut Call<'_, B>) -> Result<(), Refusal> {
    let v1::DeleteRequest { key, if_version, idempotency_key, session, sequence, lowest_open } =
        call.request().await?;
    let operation = fields::delete(key, if_version)?;
    let identity = fields::identity(&idempotency_key, [session, sequence, lowest_open])?;
    let context = call.hand_over().await?;
    let result = call.access.write(call.backend, &context, Write { operation, identity }).await?;
    let Done::Deleted(version) = result.done else { return Err(mixed_up()) };
    call.answer(&fields::deleted(version, result.replayed), None)
}

pub(super) async fn open_session<B: Keys>(call: &mut Call<'_, B>) -> Result<(), Refusal> {
    let v1::OpenSessionRequest {} = call.request().await?;
    let session = call.backend.open_session(&call.hand_over().await?).await?;
    let expires_in = Some(fields::duration(RETRY_MEMORY_MS));
    call.answer(&v1::OpenSessionResponse { session: session.0, expires_in }, None)
}
