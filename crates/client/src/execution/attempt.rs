//! One attempt of a call: one request on one connection, under one timer.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use http::HeaderValue;
use http::header::{AUTHORIZATION, HOST};
use http_body_util::{Full, Limited};
use hyper::body::{Body, Incoming};
use ringfort_request::{Done, pipe};
use ringfort_types::Code;
use tokio::time::Instant;

use crate::encoding::answer::{Answer, Piped};
use crate::encoding::call::{Call, Single};
use crate::encoding::single_wire::http_form;
use crate::encoding::wire;
use crate::error::{ConnectError, Failure};
use crate::handshake::Mismatch;
use crate::options::{Bounds, timeout_ms};
use crate::transport::arrivals;
use crate::transport::events::{self, Events};
use crate::transport::http2::{Lease, Sent};
use crate::transport::pipe::{End, Place};
use crate::transport::pool::{Connection, Pool};

/// The server's deadline is earlier than the client's by this time, or by a tenth of the remaining time if that is less. Its response
/// with the outcome can thus arrive in time.
const GRACE: Duration = Duration::from_millis(100);
/// A waiting attempt asks at this interval whether its node hangs.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// How many pipes an attempt tries. The second is for one that is replaced while the request waits in it.
const PIPES_MAX: usize = 2;

/// An attempt with its time limits.
pub(crate) struct Attempt<'a> {
    pub(crate) pool: &'a Pool,
    pub(crate) call: &'a Call,
    pub(crate) bounds: Bounds,
    /// The response must begin by this time. It must end by the deadline in `bounds`.
    pub(crate) until: Instant,
    /// The time that the server may take, including [`GRACE`].
    pub(crate) server_time: Duration,
}

/// How far an attempt got. The fields are atomic only so that its future is `Send`.
#[derive(Default)]
struct Progress {
    is_sent: AtomicBool,
    has_head: AtomicBool,
}

impl<'a> Attempt<'a> {
    /// An attempt that has all the time of its call.
    pub(crate) fn new(pool: &'a Pool, call: &'a Call, bounds: Bounds) -> Self {
        let server_time = bounds.deadline.saturating_duration_since(Instant::now());
        Self { pool, call, bounds, until: bounds.deadline, server_time }
    }

    /// Makes the attempt. It ends early if `should_leave`, which is told whether the request was sent.
    pub(crate) async fn run(&self, should_leave: impl Fn(bool) -> bool) -> Result<Answer, Failure> {
        self.pool.check_scheme()?;
        let Some(single) = &self.call.single else {
            return Box::pin(self.run_over_http(should_leave)).await;
        };
        let (pipes, begun) = (&self.pool.pipes, Instant::now());
        let (mut now, due) = (begun, begun + server_share(self.server_time));
        for _ in 0..PIPES_MAX {
            let encode = |of_pipe: Option<&HeaderValue>| {
                single.request(self.call, || self.pool.credentials(), of_pipe)
            };
            let Some(place) = pipes.enqueue(single.is_get(), now, due, encode) else { break };
            match self.await_end(place, now, &should_leave).await? {
                End::Unprocessed => now = Instant::now(),
                End::Lost(cause) => return Err(Failure::Lost(cause.to_string().into())),
                End::Answered(response) => match single.result(response) {
                    Err(Failure::Refused(why))
                        if single.is_get() && why.refusal.code == Code::TooLarge =>
                    {
                        break;
                    }
                    result => return self.answer_of_pipe(result),
                },
            }
        }
        Box::pin(self.run_outside(single, begun, should_leave)).await
    }

    /// Waits for the end of a request in a pipe.
    async fn await_end(
        &self,
        mut place: Place,
        mut now: Instant,
        should_leave: impl Fn(bool) -> bool,
    ) -> Result<End, Failure> {
        loop {
            let wake = self.until.min(now + CHECK_INTERVAL);
            if let Ok(end) =
                tokio::time::timeout_at(wake, poll_fn(|context| place.poll(context))).await
            {
                return Ok(end);
            }
            if wake >= self.until {
                return Err(self.timed_out(place.leave()));
            }
            if should_leave(place.is_sent()) {
                return Err(hanging(place.leave()));
            }
            now = Instant::now();
        }
    }

    fn answer_of_pipe(&self, result: Result<Piped, Failure>) -> Result<Answer, Failure> {
        self.pool.pipes.answered.fetch_add(1, Relaxed);
        let piped = result?;
        if let Done::Read(Some(found)) = &piped.done
            && found.value.len() > self.bounds.answer_bytes_max
        {
            return Err(Failure::Lost("length limit exceeded".into()));
        }
        let head = http::Response::new(()).into_parts().0;
        Ok(Answer { piped: Some(piped), ..self.answer(head, Bytes::new()) })
    }

    /// Makes the attempt of a call that no pipe has carried.
    async fn run_outside(
        &self,
        single: &Single,
        begun: Instant,
        should_leave: impl Fn(bool) -> bool,
    ) -> Result<Answer, Failure> {
        let (pipes, call) = (
            &self.pool.pipes,
            http_form(self.call.clone(), single).map_err(|error| error.failure)?,
        );
        let (_outside, server_time) =
            (pipes.outside(), self.server_time.saturating_sub(begun.elapsed()));
        let answer =
            Attempt { call: &call, server_time, ..*self }.run_over_http(should_leave).await?;
        if single.is_get() {
            pipes.has_large_values.store(answer.body.len() > pipe::VALUE_BYTES_MAX, Relaxed);
        }
        Ok(answer)
    }

    async fn run_over_http(&self, should_leave: impl Fn(bool) -> bool) -> Result<Answer, Failure> {
        let progress = Progress::default();
        let mut exchange = pin!(self.exchange(&progress));
        let mut limit = self.until;
        loop {
            let wake = limit.min(Instant::now() + CHECK_INTERVAL);
            if let Ok(result) = tokio::time::timeout_at(wake, &mut exchange).await {
                return result;
            }
            if progress.has_head.load(Relaxed) {
                limit = self.bounds.deadline;
            }
            let sent = progress.is_sent.load(Relaxed);
            if wake >= limit {
                return Err(self.timed_out(sent));
            }
            if should_leave(sent) {
                return Err(hanging(sent));
            }
        }
    }

    /// A server answers before the attempt's time ends. If it has not, a NAT or a firewall may have dropped the unused connections too,
    /// so the next attempt must not take those.
    fn timed_out(&self, sent: bool) -> Failure {
        if sent {
            self.pool.close_unused();
        }
        Failure::TimedOut { after: self.bounds.timeout, sent }
    }

    async fn exchange(&self, progress: &Progress) -> Result<Answer, Failure> {
        let mut server_time = self.server_time;
        if self.call.prefers_http2(self.pool.protocol())
            && let Some(lease) = self.pool.http2.lease()
        {
            let begun = Instant::now();
            if let Some(answer) = Box::pin(self.exchange_over_http2(lease, progress)).await? {
                return Ok(answer);
            }
            progress.is_sent.store(false, Relaxed);
            server_time = server_time.saturating_sub(begun.elapsed());
        }
        let (connection, response) = loop {
            let idle = self.pool.take_idle().await;
            let is_new = idle.is_none();
            let mut connection = match idle {
                Some(connection) => connection,
                // The box keeps the future of every call small.
                None => Box::pin(self.connect(&mut server_time)).await?,
            };
            let sending =
                connection.sender.try_send_request(self.request(server_time)?.map(Full::new));
            progress.is_sent.store(true, Relaxed);
            let mut error = match sending.await {
                Ok(response) => break (connection, response),
                Err(error) => error,
            };
            let is_unsent = error.take_message().is_some();
            let error = error.into_error();
            if let Some(mismatch) = Mismatch::find(&error) {
                let error =
                    ConnectError::new(self.pool.endpoint().clone(), mismatch.clone().into());
                return Err(Failure::NotSent(error.into()));
            }
            match (is_unsent, is_new) {
                (false, _) => return Err(Failure::Lost(error.into())),
                (true, true) => return Err(Failure::NotSent(error.into())),
                // The idle connection was closed and took nothing of the request. Try the next one.
                (true, false) => progress.is_sent.store(false, Relaxed),
            }
        };
        if self.call.takes_stream && events::has_lines(response.headers()) {
            let (head, body) = response.into_parts();
            return Ok(Answer {
                rest: Some(Box::new(Events::new(body, connection))),
                ..self.answer(head, Bytes::new())
            });
        }
        if self.call.takes_stream && events::is_stream(response.headers()) {
            return Box::pin(self.begin_stream(response, connection, progress)).await;
        }
        let answer = self.receive(response, progress).await?;
        self.pool.give_back(connection);
        Ok(answer)
    }

    /// Returns `None` if the server has not processed the request.
    async fn exchange_over_http2(
        &self,
        lease: Lease<'_>,
        progress: &Progress,
    ) -> Result<Option<Answer>, Failure> {
        let request = self.request(self.server_time)?;
        progress.is_sent.store(true, Relaxed);
        let answer = match lease.send(request).await {
            Sent::Answered(response) => self.receive(response, progress).await?,
            Sent::Unprocessed => return Ok(None),
            Sent::Lost(error) => return Err(Failure::Lost(error.into())),
        };
        lease.finish();
        Ok(Some(answer))
    }

    async fn receive<B>(
        &self,
        response: http::Response<B>,
        progress: &Progress,
    ) -> Result<Answer, Failure>
    where
        B: Body<Data = Bytes, Error: std::error::Error + Send + Sync + 'static> + Unpin,
    {
        progress.has_head.store(true, Relaxed);
        let (head, body) = response.into_parts();
        let body = Limited::new(body, self.bounds.answer_bytes_max);
        let body = arrivals::receive(self.pool.arrivals(), body, self.call.may_be_shed()).await?;
        Ok(self.answer(head, body))
    }

    /// Receives the first message of a stream. If more follow, they keep the connection.
    async fn begin_stream(
        &self,
        response: http::Response<Incoming>,
        connection: Connection,
        progress: &Progress,
    ) -> Result<Answer, Failure> {
        progress.has_head.store(true, Relaxed);
        let (head, body) = response.into_parts();
        let mut events = Box::new(Events::new(body, connection));
        let first = events.next(self.pool.arrivals(), self.bounds.answer_bytes_max).await;
        let answer = self.answer(head, first?);
        if events.has_ended() {
            self.pool.give_back(events.connection);
            return Ok(answer);
        }
        Ok(Answer { rest: Some(events), ..answer })
    }

    fn answer(&self, head: http::response::Parts, body: Bytes) -> Answer {
        let (status, headers, endpoint) = (head.status, head.headers, self.pool.endpoint().clone());
        Answer {
            status,
            headers,
            body,
            rest: None,
            piped: None,
            may_be_repeated: false,
            unanswered: None,
            attempts: 1,
            endpoint,
        }
    }

    /// Connects, and subtracts the time for that from the server's.
    async fn connect(&self, server_time: &mut Duration) -> Result<Connection, Failure> {
        // An invalid request fails as such, also if the server is unreachable.
        self.request(*server_time)?;
        let begun = Instant::now();
        let result = tokio::time::timeout(self.bounds.connect_timeout, self.pool.connect()).await;
        *server_time = server_time.saturating_sub(begun.elapsed());
        match result {
            Ok(connection) => connection.map_err(|error| Failure::NotSent(error.into())),
            Err(_) => Err(Failure::TimedOut { after: self.bounds.timeout, sent: false }),
        }
    }

    fn request(&self, server_time: Duration) -> Result<http::Request<Bytes>, Failure> {
        let call = self.call;
        let mut request = http::Request::new(call.body.clone());
        *request.method_mut() = call.method.clone();
        let wait = call.waits_until.map(|until| until.saturating_duration_since(Instant::now()));
        let separator = if call.target.ends_with('?') { "" } else { "&" };
        let waiting =
            wait.map(|wait| format!("{}{separator}wait={}ms", call.target, wait.as_millis()));
        let server_time = server_time.saturating_sub(wait.unwrap_or_default());
        *request.uri_mut() = waiting.as_ref().unwrap_or(&call.target).parse().map_err(|error| {
            Failure::Invalid(format!("the path of the request is malformed: {error}"))
        })?;
        let headers = request.headers_mut();
        headers.insert(HOST, self.pool.authority());
        for (name, value) in &call.headers {
            headers
                .try_append(name, value.clone())
                .map_err(|error| Failure::Invalid(format!("the headers: {error}")))?;
        }
        if let Some(credentials) = self.pool.credentials() {
            headers.entry(AUTHORIZATION).or_insert(credentials.into_header());
        }
        if call.bounded {
            headers.insert(wire::TIMEOUT, timeout_ms(server_share(server_time)).into());
        }
        Ok(request)
    }
}

/// The part of an attempt's time that the server gets.
fn server_share(time: Duration) -> Duration {
    time - GRACE.min(time / 10)
}

fn hanging(is_sent: bool) -> Failure {
    let cause = "the node does not respond to health checks".into();
    if is_sent { Failure::Lost(cause) } else { Failure::NotSent(cause) }
}
