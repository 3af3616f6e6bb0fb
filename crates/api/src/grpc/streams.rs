//! The service `Streams`. A router passes each call other than an append to a node, as `POST /v1/streams?method=NAME`.

use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderValue};
use prost::Message;
use ringfort_request::{
    Ack, Claim, Code, ConsumeStep, Context, Done, Extend, GroupSettings, GroupUpdate, JobState,
    MESSAGES_MAX, MessageState, Receipt, Refusal, Release, StreamInfo, Trim,
};
use ringfort_types::Key;

use super::call::Call;
use super::fields::{self, duration, invalid};
use super::inbox::decode;
use super::{kv, v1};
use crate::access::Access;
use crate::consumers::{Consumer, list_streams};
use crate::http::connection::link::{Link, closing};
use crate::http::protobuf;
use crate::rules::operation::{check_ttl, stream_name};
use crate::rules::outcome::mixed_up;
use crate::rules::streams::{self, Expected, LIMIT_DEFAULT, PAGE_STREAMS_MAX, WAIT_MAX};
use crate::upstream::{Upstream, refusal_of};
use crate::{Keys, OperationKind, Watchers};

pub(super) async fn append<B: Keys>(call: &mut Call<'_, B>) -> Result<(), Refusal> {
    let request: v1::AppendRequest = call.request().await?;
    let v1::AppendRequest { stream: key, value, ttl, delay, .. } = request;
    let operation = fields::delayed_append(
        v1::operation::DelayedAppend { key, value, ttl, delay },
        call.backend.limits(),
    )?;
    let position = [request.session, request.sequence, request.lowest_open];
    let result = kv::write(call, operation, &request.idempotency_key, position).await?;
    let Done::Appended(id) = result.done else { return Err(mixed_up()) };
    call.answer(&v1::AppendResponse { id, replayed: result.replayed })
}

/// Answers a call of the method with this name.
pub(super) async fn serve<B: Keys>(
    call: &mut Call<'_, B>,
    method: &str,
    watchers: &Watchers,
) -> Result<(), Refusal> {
    let request = call.request_bytes().await?;
    let wait = match method {
        "Read" => decode::<v1::ReadRequest>(request.clone())?.wait,
        "Claim" => decode::<v1::ClaimRequest>(request.clone())?.wait,
        _ => None,
    };
    let mut wait = wait.map(|wait| fields::whole_ms(wait, "wait")).transpose()?.unwrap_or_default();
    if wait > WAIT_MAX {
        return Err(invalid("wait is at most 60s"));
    }
    let _places =
        if wait.is_zero() { None } else { Some((watchers.enter()?, call.link.open_stream()?)) };
    let mut context = call.hand_over().await?;
    if !wait.is_zero() {
        call.progress.kind.set(OperationKind::Wait);
        // The deadline of a call includes its wait, and that of a context does not.
        if let Some(end) = call.timing.end {
            let time = end.since(context.arrived);
            wait = wait.min(time - (time / 4).min(call.timing.step));
            context.deadline = context.deadline.min(context.arrived + (time - wait));
        }
    }
    let Some(upstream) = call.backend.upstream() else {
        let caller = StreamsCaller {
            backend: call.backend,
            access: call.access,
            link: call.link,
            context,
            wait,
        };
        return call.answer_encoded(&caller.execute(method, request).await?);
    };
    if method == "Claim" {
        // Only the node knows the size of the answer. While the budget is full, no message is taken that might have to be dropped.
        drop(call.backend.budget().reserve(0)?);
    }
    context.deadline = context.deadline + wait;
    let relay =
        async |context: &Context| relay(upstream, context, method, request.clone(), wait).await;
    tokio::select! {
        answer = call.access.forward(call.backend, &context, relay) => call.answer_encoded(&answer?),
        () = call.link.until_closing(), if !wait.is_zero() => Err(closing()),
    }
}

async fn relay(
    upstream: &dyn Upstream,
    context: &Context,
    method: &str,
    body: Bytes,
    wait: Duration,
) -> Result<Bytes, Refusal> {
    let request = http::Request::post(format!("/v1/streams?method={method}"))
        .header(CONTENT_TYPE, HeaderValue::from_static(protobuf::MEDIA_TYPE))
        .body(body)
        .map_err(|error| Refusal::not_applied(Code::Internal, error.to_string()))?;
    let response = upstream.relay(context, None, request, wait).await?;
    if response.status().is_success() {
        Ok(response.into_body())
    } else {
        Err(refusal_of(&response))
    }
}

/// A caller of the service on a node.
pub(crate) struct StreamsCaller<'a, B> {
    pub(crate) backend: &'a B,
    pub(crate) access: &'a Access<'a>,
    pub(crate) link: &'a Link,
    /// Its deadline is that without the wait.
    pub(crate) context: Context,
    /// It replaces the wait in the request.
    pub(crate) wait: Duration,
}

impl<B: Keys> StreamsCaller<'_, B> {
    /// Executes an encoded request of a method, and returns the encoded response.
    pub(crate) async fn execute(&self, method: &str, request: Bytes) -> Result<Vec<u8>, Refusal> {
        Ok(match method {
            "Read" => self.read(decode(request)?).await?.encode_to_vec(),
            "Claim" => self.claim(decode(request)?).await?.encode_to_vec(),
            "GetInfo" => {
                let consumer = self.of(decode::<v1::StreamRequest>(request)?.stream)?;
                info(&consumer.name, &consumer.info().await?).encode_to_vec()
            }
            "ListStreams" => self.list_streams(decode(request)?).await?.encode_to_vec(),
            "SetRetention" => {
                let v1::SetRetentionRequest { stream, retain } = decode(request)?;
                let retain = v1::Retention::try_from(retain)
                    .map_err(|_| invalid("retain has an unknown value"))?;
                self.of(stream)?.set_retention(retain == v1::Retention::Unacknowledged).await?;
                v1::SetRetentionResponse {}.encode_to_vec()
            }
            "Trim" => self.trim(decode(request)?).await?.encode_to_vec(),
            "DeleteStream" => {
                let consumer = self.of(decode::<v1::StreamRequest>(request)?.stream)?;
                v1::DeletedResponse { deleted: consumer.delete(Bytes::new(), None).await? }
                    .encode_to_vec()
            }
            "DeleteGroup" => {
                let v1::GroupRequest { stream, group } = decode(request)?;
                v1::DeletedResponse {
                    deleted: self.of(stream)?.delete(streams::group(group.into())?, None).await?,
                }
                .encode_to_vec()
            }
            "ConfigureGroup" => self.configure(decode(request)?).await?.encode_to_vec(),
            "UpdateGroup" => self.update(decode(request)?).await?.encode_to_vec(),
            "ListBacklog" => self.list(decode(request)?, JobState::Backlog).await?.encode_to_vec(),
            "ListDelayed" => self.list(decode(request)?, JobState::Delayed).await?.encode_to_vec(),
            "ListPending" => self.list(decode(request)?, JobState::Pending).await?.encode_to_vec(),
            "ListWaiting" => self.list(decode(request)?, JobState::Waiting).await?.encode_to_vec(),
            "ListDead" => self.list(decode(request)?, JobState::Dead).await?.encode_to_vec(),
            "RetryAll" | "DiscardAll" => {
                let v1::AllDeadRequest { stream, group, idempotency_key } = decode(request)?;
                let request = v1::ConditionalRequest {
                    stream,
                    group,
                    idempotency_key,
                    all: true,
                    ..Default::default()
                };
                let count = self.settle(request, method == "RetryAll").await?.count;
                v1::AllDeadResponse { count }.encode_to_vec()
            }
            "RetryIf" => self.settle(decode(request)?, true).await?.encode_to_vec(),
            "DiscardIf" => self.settle(decode(request)?, false).await?.encode_to_vec(),
            "FindMessage" => self.find(decode(request)?).await?.encode_to_vec(),
            _ => {
                let (stream, group, step, key) = step_of(method, request)?;
                let group = streams::group(group.into())?;
                let (answer, _) =
                    self.of(stream)?.change(group, step, fields::identity(&key, [0; 3])?).await?;
                v1::FoundResponse { found: answer.found }.encode_to_vec()
            }
        })
    }

    fn of(&self, stream: Bytes) -> Result<Consumer<'_, B>, Refusal> {
        let Self { backend, access, link, wait, .. } = *self;
        let name = stream_name(fields::key(stream)?)?;
        Ok(Consumer { backend, access, link, context: self.context.clone(), name, wait })
    }

    async fn read(&self, request: v1::ReadRequest) -> Result<v1::ReadResponse, Refusal> {
        let limit = limit(request.limit, LIMIT_DEFAULT)?;
        let read = self.of(request.stream)?.read(request.after, limit, request.generation).await?;
        let messages =
            read.items.into_iter().map(|item| v1::StreamMessage { id: item.id, value: item.value });
        Ok(v1::ReadResponse {
            messages: messages.collect(),
            first_id: read.stream.first_id.max(1),
            last_id: read.stream.last_id,
            generation: read.stream.generation,
        })
    }

    async fn claim(&self, request: v1::ClaimRequest) -> Result<v1::ClaimResponse, Refusal> {
        let claim = Claim { limit: limit(request.limit, 1)?, lease_ms: lease_ms(request.lease)? };
        let name = streams::group(request.group.into())?;
        let claimed = self.of(request.stream)?.claim(name, claim, !request.no_create).await?;
        let (group, full) = (claimed.group.as_ref(), claimed.is_group_full());
        let backoff =
            group.filter(|_| !claimed.items.is_empty()).map(|group| duration(group.backoff_ms));
        let deliveries = claimed.items.into_iter().map(|item| v1::Delivery {
            id: item.id,
            receipt: Receipt { id: item.id, claim: item.claim }.to_string(),
            value: item.value,
            deliveries: item.deliveries,
        });
        Ok(v1::ClaimResponse {
            deliveries: deliveries.collect(),
            expired: claimed.expired,
            missed: group.map_or(0, |group| group.missed),
            backoff,
            generation: claimed.stream.generation,
            keeps_errors: claimed.keeps_errors,
            full,
            group_exists: claimed.group_exists,
        })
    }

    async fn list_streams(
        &self,
        request: v1::ListStreamsRequest,
    ) -> Result<v1::ListStreamsResponse, Refusal> {
        let limit = match request.limit as usize {
            0 => PAGE_STREAMS_MAX,
            limit @ ..=PAGE_STREAMS_MAX => limit,
            _ => return Err(invalid(format!("limit is at most {PAGE_STREAMS_MAX}"))),
        };
        let key = |name: Bytes| (!name.is_empty()).then(|| fields::key(name)).transpose();
        key(request.prefix.clone())?;
        let mut list = streams::names(request.prefix, limit);
        list.after = key(request.after)?;
        let (page, last) =
            list_streams(self.backend, self.access, self.link, &self.context, list).await?;
        let streams = page.iter().map(|(name, state)| info(name, state)).collect();
        Ok(v1::ListStreamsResponse {
            streams,
            next_after: last.map_or_default(|last| last.to_bytes()),
        })
    }

    async fn trim(&self, request: v1::TrimRequest) -> Result<v1::TrimResponse, Refusal> {
        let trim =
            match request.bound.ok_or_else(|| invalid("a trim needs either before or keep"))? {
                v1::trim_request::Bound::Before(before) => Trim { before, keep: 0 },
                v1::trim_request::Bound::Keep(keep) => Trim { before: u64::MAX, keep },
            };
        let trimmed = self
            .of(request.stream)?
            .trim(trim, fields::identity(&request.idempotency_key, [0; 3])?)
            .await?;
        Ok(v1::TrimResponse { trimmed: trimmed.count, first_id: trimmed.stream.first_id })
    }

    async fn configure(
        &self,
        request: v1::ConfigureGroupRequest,
    ) -> Result<v1::ConfigureGroupResponse, Refusal> {
        use v1::configure_group_request::Start;
        let start = match request.start {
            None | Some(Start::AtEnd(false)) => 0,
            Some(Start::AtEnd(true)) => GroupSettings::END,
            Some(Start::AtId(id)) => streams::start(id)?,
        };
        let backoff_ms = pause_ms(request.backoff, "backoff")?.unwrap_or(0);
        let settings = GroupSettings {
            start,
            max_deliveries: request.max_deliveries,
            backoff_ms,
            has_jitter: request.jitter,
        };
        let created = self
            .of(request.stream)?
            .configure(streams::group(request.group.into())?, settings)
            .await?;
        Ok(v1::ConfigureGroupResponse { created })
    }

    async fn update(
        &self,
        request: v1::UpdateGroupRequest,
    ) -> Result<v1::UpdateGroupResponse, Refusal> {
        use v1::update_group_request::Start;
        let update = GroupUpdate {
            start: match request.start {
                None | Some(Start::AtEnd(false)) => 0,
                Some(Start::AtEnd(true)) => GroupSettings::END,
                Some(Start::AtId(id)) => streams::start(id)?,
            },
            max_deliveries: request.max_deliveries,
            backoff_ms: pause_ms(request.backoff, "backoff")?,
            has_jitter: request.jitter,
        };
        let group = streams::group(request.group.into())?;
        let (created, settings) = self.of(request.stream)?.update(group, update).await?;
        Ok(v1::UpdateGroupResponse {
            created,
            max_deliveries: settings.max_deliveries,
            backoff: Some(duration(settings.backoff_ms)),
            jitter: settings.has_jitter,
        })
    }

    async fn list(
        &self,
        request: v1::ListDeliveriesRequest,
        state: JobState,
    ) -> Result<v1::ListDeliveriesResponse, Refusal> {
        let cursor = match (request.after, state) {
            (0, _) => request.cursor,
            (after, JobState::Pending | JobState::Dead) if request.cursor.is_empty() => {
                after.to_string()
            }
            _ => return Err(invalid("after has no meaning for this request: use cursor")),
        };
        let page = streams::page(state, streams::group(request.group.into())?, &cursor)?;
        let listed =
            self.of(request.stream)?.list(page, limit(request.limit, LIMIT_DEFAULT)?).await?;
        let items = listed.items.iter().map(|message| item(message, state.into())).collect();
        let (next_after, next_cursor) =
            listed.next.map_or_default(|next| (next.id, next.to_string()));
        let generation = listed.stream.generation;
        Ok(v1::ListDeliveriesResponse { items, next_after, next_cursor, generation })
    }

    async fn find(
        &self,
        request: v1::FindMessageRequest,
    ) -> Result<v1::FindMessageResponse, Refusal> {
        let located = self.of(request.stream)?.locate(request.id).await?;
        let groups =
            located.groups.iter().map(|(name, message)| v1::find_message_response::Group {
                name: String::from_utf8_lossy(name).into_owned(),
                // The public schema gives the states the same numbers.
                state: message.state,
                item: Some(item(message, message.state())),
            });
        Ok(v1::FindMessageResponse {
            generation: located.stream.generation,
            stored: located.is_stored,
            groups: groups.collect(),
        })
    }

    async fn settle(
        &self,
        request: v1::ConditionalRequest,
        is_retry: bool,
    ) -> Result<v1::ConditionalResponse, Refusal> {
        let state = request.if_state.map(|state| MessageState::try_from(state).unwrap_or_default());
        let expected = Expected { state, generation: request.if_generation };
        let (consumer, group) = (self.of(request.stream)?, streams::group(request.group.into())?);
        let identity = fields::identity(&request.idempotency_key, [0; 3])?;
        if request.all {
            if !request.ids.is_empty() {
                return Err(invalid("the request takes either ids or all"));
            }
            let count = consumer.settle_dead(group, expected.all_dead(is_retry)?, identity).await?;
            return Ok(v1::ConditionalResponse { count, refused: Vec::new() });
        }
        let step = expected.step(is_retry, request.ids.clone())?;
        let (answer, _) = consumer.change(group, step, identity).await?;
        let mut response = v1::ConditionalResponse::default();
        for (id, refused) in request.ids.into_iter().zip(answer.refusals()) {
            match refused.map(i32::from) {
                None => response.count += 1,
                Some(state) => {
                    response.refused.push(v1::conditional_response::Refused { id, state });
                }
            }
        }
        Ok(response)
    }
}

fn item(
    message: &ringfort_request::Message,
    state: MessageState,
) -> v1::list_deliveries_response::Item {
    let failure = message.failure.as_ref();
    v1::list_deliveries_response::Item {
        id: message.id,
        deliveries: message.deliveries,
        lease: (state == MessageState::Pending).then(|| duration(message.lease_ms)),
        delay: matches!(state, MessageState::Waiting | MessageState::Delayed)
            .then(|| duration(message.delay_ms)),
        error: failure.and_then(streams::error_of).unwrap_or_default().into(),
        failed_at_unix_ms: failure.and_then(|failure| failure.unix_ms).unwrap_or(0),
    }
}

/// The stream, the group, the step and the idempotency key of a call for some receipts or ids.
fn step_of(method: &str, request: Bytes) -> Result<(Bytes, String, ConsumeStep, String), Refusal> {
    Ok(match method {
        "Ack" => {
            let v1::AckRequest { stream, group, receipts, idempotency_key } = decode(request)?;
            (
                stream,
                group,
                ConsumeStep::Ack(Ack { receipts: streams::receipts(&receipts)? }),
                idempotency_key,
            )
        }
        "Extend" => {
            let v1::ExtendRequest { stream, group, receipts, idempotency_key, lease, timed_out } =
                decode(request)?;
            let extend = Extend {
                receipts: streams::receipts(&receipts)?,
                lease_ms: lease_ms(lease)?,
                has_timed_out: timed_out,
            };
            (stream, group, ConsumeStep::Extend(extend), idempotency_key)
        }
        "Release" => {
            let v1::ReleaseRequest {
                stream,
                group,
                receipts,
                idempotency_key,
                delay,
                unstarted,
                error,
            } = decode(request)?;
            let release = Release {
                receipts: streams::receipts(&receipts)?,
                delay_ms: pause_ms(delay, "delay")?,
                is_unstarted: unstarted,
                error,
            };
            (stream, group, ConsumeStep::Release(streams::release(release)?), idempotency_key)
        }
        "Retry" | "Discard" => {
            let v1::IdsRequest { stream, group, ids, idempotency_key } = decode(request)?;
            (stream, group, Expected::default().step(method == "Retry", ids)?, idempotency_key)
        }
        _ => return Err(super::method::unknown(method)),
    })
}

fn limit(given: u32, default: u32) -> Result<u32, Refusal> {
    match given {
        0 => Ok(default),
        1..=MESSAGES_MAX => Ok(given),
        _ => Err(invalid(format!("limit is at most {MESSAGES_MAX}"))),
    }
}

fn lease_ms(given: Option<prost_types::Duration>) -> Result<u64, Refusal> {
    let lease =
        given.map(|lease| check_ttl(fields::whole_ms(lease, "lease")?, "lease")).transpose()?;
    Ok(streams::lease_ms(lease))
}

fn pause_ms(given: Option<prost_types::Duration>, name: &str) -> Result<Option<u64>, Refusal> {
    given.map(|pause| streams::pause_ms(fields::whole_ms(pause, name)?, name)).transpose()
}

fn info(name: &Key, state: &StreamInfo) -> v1::StreamInfo {
    let groups = state.groups.iter().map(|group| v1::GroupInfo {
        name: String::from_utf8_lossy(&group.name).into_owned(),
        backlog: group.backlog,
        pending: group.pending,
        waiting: group.waiting,
        dead: group.dead,
        missed: group.missed,
        oldest_waiting: Some(duration(group.oldest_waiting_ms)),
        max_deliveries: group.max_deliveries,
        backoff: Some(duration(group.backoff_ms)),
        jitter: group.has_jitter,
        delayed: group.delayed,
    });
    let retain = if state.stream.removes_finished {
        v1::Retention::Unacknowledged
    } else {
        v1::Retention::All
    };
    v1::StreamInfo {
        name: name.to_bytes(),
        first_id: state.stream.first_id,
        last_id: state.stream.last_id,
        messages: state.stream.count,
        bytes: state.stream.bytes,
        generation: state.stream.generation,
        retain: retain.into(),
        delayed: state.stream.delayed,
        groups: groups.collect(),
    }
}
