//! The requests for keys and sessions, as [`Client`] and [`Gateway`](crate::Gateway) share them.

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderValue, Method, StatusCode};
use ringfort_request::{BatchResults, Done, Operation, OperationResult};
use ringfort_retry::RetrySafety;
use ringfort_types::request::{Consistency, Found, GetResult, Identity};
use ringfort_types::{Key, SessionId};
use tokio::time::Instant;

use crate::calls::envelope::Envelope;
use crate::client::{Client, is_success};
use crate::encoding::answer::{Answer, Piped};
use crate::encoding::call::{Call, Single, with_limit};
use crate::encoding::list_wire::{Form, list_target, page_of};
use crate::encoding::listing::{ListPage, ListQuery};
use crate::encoding::protobuf;
use crate::encoding::single_wire::http_form;
use crate::encoding::trace::TraceContext;
use crate::encoding::{batch_wire, wire, write_wire};
use crate::error::Error;
use crate::hook::CallReport;
use crate::options::Bounds;
use crate::security::Credentials;
use crate::transport::protocol::Protocol;

/// Sends the requests of one call, under one deadline.
#[derive(Clone)]
pub(crate) struct Requester<'a> {
    pub(crate) client: &'a Client,
    pub(crate) envelope: Envelope<'a>,
    pub(crate) bounds: Bounds,
    /// A session belongs to a user, so a client with sessions keeps the credentials throughout a call.
    pub(crate) credentials: Option<Credentials>,
}

impl Client {
    pub(crate) fn requester(&self) -> Requester<'_> {
        self.requester_for(Envelope::new(self.options.timeout))
    }

    pub(crate) fn requester_for<'a>(&'a self, envelope: Envelope<'a>) -> Requester<'a> {
        let bounds = Bounds::new(self.options, envelope.timeout);
        let keeps_credentials = self.sessions.is_some() && self.tokens.is_none();
        let credentials = keeps_credentials.then(|| self.shared.credentials()).flatten();
        Requester { client: self, envelope, bounds, credentials }
    }
}

impl Requester<'_> {
    pub(crate) async fn get(
        &self,
        key: &Key,
        consistency: Consistency,
    ) -> Result<GetResult, Error> {
        let (operation, identity) = (Operation::Get { key: key.clone() }, Identity::None);
        let call =
            self.call_for_one(Single { operation, identity, consistency }, RetrySafety::Read)?;
        let accepts = |status: StatusCode| status.is_success() || status == StatusCode::NOT_FOUND;
        let answer = self.execute(Some(key), &call, accepts).await?;
        if let Some(Piped { done: Done::Read(found), staleness_ms, .. }) = answer.piped {
            return Ok(GetResult { found, staleness_ms });
        }
        self.client.decode(&call, &answer, |answer| {
            let staleness_ms = answer.number(&wire::STALENESS);
            if answer.status == StatusCode::NOT_FOUND {
                return match answer.header("ringfort-code") {
                    Some("key_not_found") => Ok(GetResult { found: None, staleness_ms }),
                    _ => Err("404 without key_not_found: is this a Ringfort server?".into()),
                };
            }
            let found = Found {
                version: wire::version_of_tag(answer)?,
                value: answer.body.clone(),
                ttl_ms: answer.number(&wire::TTL),
            };
            Ok(GetResult { found: Some(found), staleness_ms })
        })
    }

    /// Returns a page, and the bound of its age if it is stale.
    pub(crate) async fn list(
        &self,
        query: &ListQuery,
        reverse: bool,
    ) -> Result<(ListPage, Option<u64>), Error> {
        let Some(call) = self.list_call(query, reverse) else {
            let staleness_ms = (query.consistency == Consistency::Stale).then_some(0);
            return Ok((ListPage { items: Vec::new(), next_cursor: None }, staleness_ms));
        };
        let answer = self.execute(None, &call, is_success).await?;
        self.client.decode(&call, &answer, page_of)
    }

    /// The request for a page. `None`: its range is empty.
    pub(crate) fn list_call(&self, query: &ListQuery, reverse: bool) -> Option<Call> {
        // No key is less than the empty one. The server would interpret an empty end as no end.
        if query.end.as_ref().is_some_and(Bytes::is_empty) {
            return None;
        }
        let target =
            list_target("/v1/kv", query, self.wants_base64(), Form { reverse, ..Form::default() });
        let call = self.listing(self.call_for_many(Method::GET, target, RetrySafety::Read), query);
        Some(Call { is_slow: self.client.is_monitored(), ..call })
    }

    /// Reads a document about a range. `None`: the range is empty.
    pub(crate) async fn read_range<T: serde::de::DeserializeOwned, R>(
        &self,
        route: &str,
        query: &ListQuery,
        form: Form<'_>,
        convert: impl FnOnce(T) -> Result<R, String>,
    ) -> Result<Option<R>, Error> {
        if query.end.as_ref().is_some_and(Bytes::is_empty) {
            return Ok(None);
        }
        let call =
            self.call(Method::GET, list_target(route, query, false, form), RetrySafety::Read);
        let call = self.listing(call, query);
        let call = Call { has_many_keys: true, is_slow: self.client.is_monitored(), ..call };
        let answer = self.execute(None, &call, is_success).await?;
        self.client.decode(&call, &answer, |answer| convert(wire::json(&answer.body)?)).map(Some)
    }

    pub(crate) async fn open_session(&self) -> Result<SessionId, Error> {
        #[derive(serde::Deserialize)]
        struct Opened {
            session: String,
        }

        // A session whose id is lost expires unused, so the request can be repeated like a read.
        let call = self.call(Method::POST, "/v1/sessions".into(), RetrySafety::Read);
        let answer = self.execute(None, &call, is_success).await?;
        self.client.decode(&call, &answer, |answer| {
            let Opened { session } = wire::json(&answer.body)?;
            session.parse().map(SessionId).map_err(|error| format!("the session: {error}"))
        })
    }

    /// Sends a write with exactly this identity.
    pub(crate) async fn send_write(
        &self,
        operation: &Operation,
        identity: &Identity,
    ) -> Result<OperationResult, Error> {
        let single = Single {
            operation: operation.clone(),
            identity: identity.clone(),
            consistency: Consistency::Linearizable,
        };
        let call = self.call_for_one(single, RetrySafety::of_write(identity))?;
        let answer = self.execute(Some(operation.key()), &call, is_success).await?;
        if let Some(Piped { done, replayed, .. }) = answer.piped {
            return Ok(OperationResult { done, replayed });
        }
        let done =
            self.client.decode(&call, &answer, |answer| write_wire::done(operation, answer))?;
        Ok(OperationResult { done, replayed: wire::is_replayed(&answer) })
    }

    /// Sends a batch with exactly this identity. Also returns whether an earlier attempt may have been executed.
    pub(crate) async fn send_batch(
        &self,
        operations: &[Operation],
        atomic: bool,
        identity: &Identity,
    ) -> Result<(BatchResults, bool), Error> {
        let writes = operations.iter().any(Operation::is_write);
        let safety = if writes { RetrySafety::of_write(identity) } else { RetrySafety::Read };
        let reads = !operations.iter().all(Operation::is_write);
        let target =
            if reads && self.wants_base64() { "/v1/batch?encoding=base64" } else { "/v1/batch" };
        let mut call = self.call_for_many(Method::POST, target.into(), safety).named("batch");
        let media_type;
        (media_type, call.body) =
            match self.client.is_gateway().then(|| protobuf::batch(operations, atomic)).flatten() {
                Some(body) => (protobuf::MEDIA_TYPE, body),
                None => {
                    let body = batch_wire::encode(operations, atomic);
                    (wire::JSON, body.map_err(|why| Error::invalid(why, writes))?)
                }
            };
        call.headers.push((CONTENT_TYPE, HeaderValue::from_static(media_type)));
        // At the end of a shortened attempt, the node would answer 200 with unfinished operations.
        call.is_slow = !atomic && self.client.is_monitored();
        write_wire::add_identity(&mut call, identity)?;
        // The keys of an atomic batch are in one shard. For other batches, this leader serves at least a part.
        let key =
            operations.first().filter(|_| atomic || self.client.is_monitored()).map(Operation::key);
        let answer = self.execute(key, &call, is_success).await?;
        let results =
            self.client.decode(&call, &answer, |answer| batch_wire::decode(answer, operations))?;
        Ok((results, answer.may_be_repeated))
    }

    /// Executes a call, reports it to the hook, and tells the envelope about a server that gave no answer.
    pub(crate) async fn execute(
        &self,
        key: Option<&Key>,
        call: &Call,
        accepts: fn(StatusCode) -> bool,
    ) -> Result<Answer, Error> {
        let result = self.client.execute_for(self.bounds, key, call, accepts).await;
        if let (Some(hook), Some(operation)) = (&self.client.on_call, call.name) {
            let attempts =
                result.as_ref().map_or_else(|error| error.attempts, |answer| answer.attempts);
            let latency = (self.bounds.deadline - self.bounds.timeout).elapsed();
            hook.0(&CallReport { operation, latency, attempts, error: result.as_ref().err() });
        }
        let unanswered = match &result {
            Ok(answer) => answer.unanswered.as_deref().map(|(endpoint, at)| (endpoint, *at)),
            Err(error) => error.unanswered().map(|endpoint| (endpoint, Instant::now())),
        };
        if let (Some(note), Some((endpoint, at))) = (self.envelope.unanswered, unanswered) {
            let left = self.bounds.deadline.saturating_duration_since(at);
            note.get_or_init(|| (endpoint.clone(), self.bounds.timeout.saturating_sub(left)));
        }
        result
    }

    /// The request for one key.
    fn call_for_one(&self, single: Single, safety: RetrySafety) -> Result<Call, Error> {
        let call = self.call(Method::GET, String::new(), safety).named(single.name());
        let call = self.reading(call, single.consistency);
        if self.client.shared.protocol == Protocol::Auto && single.suits_pipe(safety) {
            return Ok(Call { single: Some(single), ..call });
        }
        http_form(call, &single)
    }

    /// Marks a call that is a stale read.
    fn reading(&self, call: Call, consistency: Consistency) -> Call {
        let is_stale = consistency == Consistency::Stale;
        Call { is_stale, max_staleness: self.envelope.max_staleness.filter(|_| is_stale), ..call }
    }

    /// The same for a call about a range, whose target has its other parameters.
    fn listing(&self, call: Call, query: &ListQuery) -> Call {
        with_limit(self.reading(call.named("scan"), query.consistency))
    }

    /// The request of a batch or a listing.
    fn call_for_many(&self, method: Method, target: String, safety: RetrySafety) -> Call {
        let call = Call { has_many_keys: true, ..self.call(method, target, safety) };
        if self.client.is_gateway() { protobuf::offer(call) } else { call }
    }

    /// Whether values in JSON are asked for in base64. As text, each byte may take six.
    pub(crate) fn wants_base64(&self) -> bool {
        self.client.shared.arrivals.is_some()
    }

    /// A request with the headers of the envelope.
    pub(crate) fn call(&self, method: Method, target: String, safety: RetrySafety) -> Call {
        let mut call = Call { bounded: true, ..Call::new(method, target, safety) };
        call.headers.extend_from_slice(self.envelope.headers);
        // A malformed trace is ignored, as W3C Trace Context requires.
        let current = || self.client.current_trace.as_ref().and_then(|current| current.0());
        let trace = self.envelope.trace.and_then(TraceContext::of).or_else(current);
        call.headers.extend(trace.into_iter().flat_map(TraceContext::headers));
        if let Some(credentials) = &self.credentials
            && !call.has_header(&AUTHORIZATION)
        {
            call.headers.push((AUTHORIZATION, credentials.clone().into_header()));
        }
        call
    }
}
