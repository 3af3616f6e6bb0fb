//! One request of a pipe, from its fields to its answer, and what the requests of a pipe share.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method};
use ringfort_request::pipe::{PATH, VALUE_BYTES_MAX};
use ringfort_request::{
    Code, Consistency, Context, Get, GetResult, Identity, Limits, Operation, Refusal, Write,
    aged_within,
};
use ringfort_types::Monotonic;

use super::answers::{Answers, Share};
use crate::access::{Access, Permission};
use crate::grpc::batch::{operation_of, result_of};
use crate::grpc::fields::{self, invalid};
use crate::grpc::v1;
use crate::grpc::v1::operation::{Op, conditional};
use crate::grpc::v1::operation_result::Response;
use crate::http::caught;
use crate::http::connection::link::Link;
use crate::http::request::request_id::header_of;
use crate::notes::Notes;
use crate::recording::{Ending, Recording};
use crate::rules::deadline::{TIMEOUT_DEFAULT, TIMEOUT_MAX};
use crate::rules::outcome::Progress;
use crate::{Backend, HttpApi, Observation, OperationKind};

/// Credentials and traces up to this size need no admission.
const UNCOUNTED_BYTES: usize = 2 << 10;

/// What the requests of a pipe share.
pub(super) struct Pipe<B: Backend> {
    pub(super) api: Rc<HttpApi<B>>,
    pub(super) link: Rc<Link>,
    /// For requests without credentials of their own.
    pub(super) authorization: Option<Bytes>,
    pub(super) answers: Answers,
}

/// A pipe counts until its last request has ended, also if it was cancelled.
impl<B: Backend> Drop for Pipe<B> {
    fn drop(&mut self) {
        self.link.pipes.update(|pipes| pipes - 1);
    }
}

/// Answers a request. Without a `reservation`, the pipe has too many, and the request is refused at once.
pub(super) async fn serve<B: Backend>(
    pipe: Rc<Pipe<B>>,
    mut request: v1::PipeRequest,
    arrived: Monotonic,
    reservation: Option<crate::Reservation>,
) {
    let (api, id, kind) = (&*pipe.api, request.id, kind_of(&request));
    let (backend, number) = (&*api.backend, api.request_ids.next_number());
    let (own, trace) = (request.authorization.clone(), trace_of(&request));
    let authorization = if own.is_empty() { pipe.authorization.as_deref() } else { Some(&own[..]) };
    let notes = Notes::new(&api.recorder, number, &trace);
    let access = Access::new(&pipe.link.client, authorization, &notes);
    let progress = Progress::new(kind != OperationKind::Get);
    progress.kind.set(kind);
    let recording = Recording {
        backend,
        notes: &notes,
        access: &access,
        progress: &progress,
        arrived,
        method: &Method::POST,
        rpc: Some(PATH),
        responded: None,
        is_finished: false,
    };
    let result = match reservation.is_none() {
        true => Ok(Err(Refusal::new(
            Code::Overloaded,
            "the pipe has too many open requests: wait for their answers",
        ))),
        false => caught(pin!(execute(&pipe, &access, &progress, &mut request, arrived))).await,
    };
    let result = result.unwrap_or_else(|panicked| Err(panicked.report(&header_of(number))));
    let (at, mut request_id) = (backend.now(), String::new());
    let mut ending = Ending { at, status: 200, code: None, outcome: None };
    let (result, share) = result.unwrap_or_else(|mut refusal| {
        refusal.outcome = refusal.outcome.filter(|_| progress.may_write);
        progress.complete(&mut refusal);
        notes.note_refusal(&refusal);
        access.log_refusal(backend, &header_of(number), &refusal, || format!("POST {PATH}"));
        // A certificate belongs to its connection. The client may have a newer one.
        let is_certified = pipe.link.client.peer.certificate.is_some() && !access.is_router();
        if refusal.code == Code::Unauthenticated && is_certified {
            pipe.link.ends.set(true);
        }
        let (code, outcome) = (refusal.code, refusal.outcome);
        ending = Ending { at, status: code.status(), code: Some(code), outcome };
        request_id = format!("{number:016x}");
        (result_of(Err(refusal)), None)
    });
    pipe.answers.add(&v1::PipeResponse { id, result: Some(result), request_id }, share);
    recording.finish(ending);
    // The read of a large value counts when its client repeats it outside of the pipe.
    if !(kind == OperationKind::Get
        && ending.code == Some(Code::TooLarge)
        && progress.handed_over.get())
    {
        let Ending { status, outcome, .. } = ending;
        backend.observe(Observation { kind, status, outcome, elapsed: at.since(arrived) });
    }
}

async fn execute<B: Backend>(
    pipe: &Pipe<B>,
    access: &Access<'_>,
    progress: &Progress,
    request: &mut v1::PipeRequest,
    arrived: Monotonic,
) -> Result<(v1::OperationResult, Share), Refusal> {
    let backend = &*pipe.api.backend;
    let deadline = arrived + timeout_of(request.timeout_ms)?;
    // The value is here already, and stays while the caller is looked for.
    let asked = parse(request, backend.limits());
    let others = request.authorization.len()
        + request.traceparent.len()
        + request.tracestate.len()
        + request.idempotency_key.len();
    let bytes =
        asked.as_ref().map_or(0, Asked::value_bytes) + others.saturating_sub(UNCOUNTED_BYTES);
    let _reservation = (bytes > 0).then(|| backend.admit(bytes)).transpose()?;
    access.admit(backend, Permission::Keys, arrived, || deadline).await?;
    let asked = asked?;
    let principal = access.confirm(backend, deadline).await?;
    let trace = access.onward_trace(backend, !request.traceparent.is_empty(), progress.kind.get());
    let context = Context { arrived, deadline, principal, trace };
    progress.handed_over.set(true);
    match asked {
        Asked::Write(write) => {
            Ok((result_of(Ok(access.write(backend, &context, write).await?)), None))
        }
        Asked::Get(get) => read(pipe, access, context, get).await,
    }
}

/// Reads a key. A large value that would have to wait for the client is dropped, and read again when there is room for it.
async fn read<B: Backend>(
    pipe: &Pipe<B>,
    access: &Access<'_>,
    mut context: Context,
    get: Get,
) -> Result<(v1::OperationResult, Share), Refusal> {
    let (backend, mut share) = (&*pipe.api.backend, None);
    loop {
        let GetResult { found, staleness_ms } = access.get(backend, &context, get.clone()).await?;
        let bytes = check_size(found.as_ref().map_or(0, |found| found.value.len()))?;
        if let Some(taken) = pipe.answers.take_share(bytes, share.take())? {
            let time = staleness_ms.map(|_| backend.now().since(context.arrived));
            let staleness = aged_within(staleness_ms, time.unwrap_or_default(), get.max_staleness)?;
            let response = v1::GetResponse {
                staleness: staleness.map(fields::duration),
                ..fields::got(found)
            };
            let (status, response) = (Some(Default::default()), Some(Response::Get(response)));
            return Ok((v1::OperationResult { status, response }, taken));
        }
        drop(found);
        let waiting = tokio::time::timeout(
            context.deadline.since(backend.now()),
            pipe.answers.wait_for_share(bytes),
        );
        let late = |_| {
            Refusal::new(
                Code::Timeout,
                "the request's time passed while earlier answers of the pipe were not read",
            )
        };
        share = Box::pin(waiting).await.map_err(late)?;
        context.principal = access.confirm(backend, context.deadline).await?;
    }
}

/// What a request asks of the backend.
enum Asked {
    Get(Get),
    Write(Write),
}

impl Asked {
    fn value_bytes(&self) -> usize {
        let Self::Write(Write { operation, .. }) = self else { return 0 };
        operation.value().map_or(0, Bytes::len)
            + operation.condition().value().map_or(0, <[u8]>::len)
    }
}

fn parse(request: &mut v1::PipeRequest, limits: Limits) -> Result<Asked, Refusal> {
    let operation = operation_of(request.op.take().unwrap_or_default(), limits)?;
    let position = [request.session, request.sequence, request.lowest_open];
    let identity = fields::identity(&request.idempotency_key, position)?;
    match (operation, identity, fields::consistency(request.consistency, request.max_staleness)?) {
        (Operation::Get { key }, Identity::None, (consistency, max_staleness)) => {
            Ok(Asked::Get(Get { key, consistency, max_staleness }))
        }
        (Operation::Get { .. }, ..) => {
            Err(invalid("idempotency_key and session belong to a write"))
        }
        (_, _, (Consistency::Stale, _)) => {
            Err(invalid("consistency and max_staleness belong to a get"))
        }
        (operation, identity, _) => {
            check_size(operation.value().map_or(0, Bytes::len))?;
            Ok(Asked::Write(Write { operation, identity }))
        }
    }
}

/// The size of a value, if a pipe carries it.
fn check_size(bytes: usize) -> Result<u32, Refusal> {
    if let (Ok(size), true) = (u32::try_from(bytes), bytes <= VALUE_BYTES_MAX) {
        return Ok(size);
    }
    let detail = format!(
        "the value has {bytes} bytes; a pipe carries {VALUE_BYTES_MAX}: use Get or Put for it"
    );
    Err(Refusal::new(Code::TooLarge, detail))
}

fn timeout_of(timeout_ms: u32) -> Result<Duration, Refusal> {
    match Duration::from_millis(timeout_ms.into()) {
        Duration::ZERO => Ok(TIMEOUT_DEFAULT),
        timeout if timeout <= TIMEOUT_MAX => Ok(timeout),
        _ => Err(invalid("timeout_ms is at most 60000")),
    }
}

/// The trace context as headers. A malformed one is no error of the request.
fn trace_of(request: &v1::PipeRequest) -> HeaderMap {
    let mut headers = HeaderMap::new();
    if request.traceparent.is_empty() {
        return headers;
    }
    for (name, given) in
        [("traceparent", &request.traceparent), ("tracestate", &request.tracestate)]
    {
        if let Ok(value) = HeaderValue::from_maybe_shared(given.clone()) {
            headers.insert(name, value);
        }
    }
    headers
}

/// What a request counts as in metrics.
fn kind_of(request: &v1::PipeRequest) -> OperationKind {
    match request.op.as_ref().and_then(|operation| operation.op.as_ref()) {
        Some(Op::Get(_)) => OperationKind::Get,
        Some(Op::Put(_) | Op::PutKeepingTtl(_)) => OperationKind::Put,
        Some(Op::Delete(_)) => OperationKind::Delete,
        Some(Op::Increment(_)) => OperationKind::Increment,
        Some(Op::Expire(_)) => OperationKind::Expire,
        Some(Op::Publish(_)) => OperationKind::Publish,
        Some(Op::Append(_) | Op::DelayedAppend(_)) => OperationKind::Append,
        Some(Op::Conditional(conditional)) => match conditional.op {
            Some(conditional::Op::Delete(_)) => OperationKind::Delete,
            Some(conditional::Op::Increment(_)) => OperationKind::Increment,
            Some(conditional::Op::Expire(_)) => OperationKind::Expire,
            _ => OperationKind::Put,
        },
        None => OperationKind::Other,
    }
}
