//! The task of a pipe: opens its HTTP/2 connection, sends the queue, and receives the answers.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use http::header::{AUTHORIZATION, CONTENT_TYPE, TE};
use http::{HeaderValue, Request, StatusCode};
use prost::Message;
use prost::encoding::message;
use ringfort_request::pipe::{MESSAGE_REQUESTS_MAX, PATH};
use tokio::time::{Instant, timeout};

use super::status::{is_unprocessed, is_unsupported};
use super::table::{Driver, End, OPEN_WAIT_MAX};
use crate::endpoint::Endpoint;
use crate::generated::v1::PipeResponses;
use crate::options::timeout_ms;
use crate::tls::Tls;
use crate::transport::stream::Stream;

/// The limit for opening.
const OPEN_TIME_MAX: Duration = Duration::from_secs(5);
/// The time that the server gets to end a pipe that is no longer needed, and then its connection.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(1);
/// The pause after a pipe was refused, or has failed.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);
/// The pause after a server has shown that it has no pipes.
const UNSUPPORTED_PAUSE: Duration = Duration::from_secs(30);
/// The longest wait for further calls while many are at the server.
const GATHER_TIME_MAX: Duration = Duration::from_millis(3);
/// After such a wait in vain, there is none for this time.
const GATHER_PAUSE: Duration = Duration::from_millis(50);
/// A message of this size takes no further request.
const MESSAGE_BYTES: usize = 64 << 10;
/// The bytes of answers that may arrive before they are read. No message of a server is as large.
const WINDOW_BYTES: u32 = 1 << 20;
/// The flag and the length before each message.
const PREFIX_BYTES: usize = 5;
/// The field `requests` of `PipeRequests`.
const REQUESTS_TAG: u32 = 1;

type Cause = Box<dyn std::error::Error + Send + Sync>;
type Connection = h2::client::Connection<Stream, Bytes>;

/// Runs a pipe to its end. If it cannot be opened, its calls go another way, and report their own failures.
pub(super) async fn run(
    driver: Driver,
    endpoint: Endpoint,
    tls: Option<Tls>,
    authorization: Option<HeaderValue>,
) {
    let mut opening = pin!(timeout(OPEN_TIME_MAX, open(&endpoint, tls.as_ref(), authorization)));
    let opened = match timeout(OPEN_WAIT_MAX, &mut opening).await {
        Ok(opened) => opened,
        Err(_) => {
            driver.set_late(true);
            opening.await
        }
    };
    let (mut connection, mut upload, mut answers) = match opened.unwrap_or(Err(UNSUPPORTED_PAUSE)) {
        Ok(opened) => opened,
        Err(pause) => return driver.finish(&End::Unprocessed, pause),
    };
    driver.set_late(false);
    let exchange = async {
        tokio::select! {
            biased;
            ended = receive(&driver, &mut answers) => {
                let (end, pause) = match ended {
                    Ok(end) => (end, FAILURE_PAUSE),
                    Err(cause) => {
                        // A node never resets a pipe. A proxy that limits the size of requests would do it again.
                        let is_reset = cause.downcast_ref().is_some_and(h2::Error::is_reset);
                        let pause = if is_reset { UNSUPPORTED_PAUSE } else { FAILURE_PAUSE };
                        (End::Lost(format!("the pipe has failed: {cause}").into()), pause)
                    }
                };
                driver.finish(&end, pause);
            }
            () = send(&driver, &mut upload) => {}
        }
        if upload.send_data(Bytes::new(), true).is_ok() {
            let rest = async { while let Ok(Some(_)) = answers.next().await {} };
            timeout(CLOSE_TIME_MAX, rest).await.unwrap_or_default();
        }
    };
    beside(&mut connection, exchange).await;
    drop((upload, answers));
    if let Some(connection) = connection {
        // No call depends on how it ends.
        drop(timeout(CLOSE_TIME_MAX, connection).await);
    }
}

/// Drives a connection until `work` ends. Its streams receive any error of the connection.
async fn beside<T>(connection: &mut Option<Connection>, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    poll_fn(|context| {
        connection.take_if(|connection| Pin::new(connection).poll(context).is_ready());
        work.as_mut().poll(context)
    })
    .await
}

/// Opens a pipe, and tries it in both directions. The error is the pause before the next one.
async fn open(
    endpoint: &Endpoint,
    tls: Option<&Tls>,
    authorization: Option<HeaderValue>,
) -> Result<(Option<Connection>, SendStream<Bytes>, Answers), Duration> {
    let stream = Stream::connect_offering_http2(endpoint, tls).await.map_err(|_| FAILURE_PAUSE)?;
    if !stream.may_speak_http2() {
        return Err(UNSUPPORTED_PAUSE);
    }
    let handshake = h2::client::Builder::new()
        .enable_push(false)
        .initial_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_frame_size(WINDOW_BYTES)
        // By default, 2,000 unread small messages end the connection. The window limits them already.
        .data_frame_budget(usize::MAX / 2)
        .max_header_list_size(64 << 10)
        .handshake(stream);
    let (sender, connection) = handshake.await.map_err(|_| FAILURE_PAUSE)?;
    let mut connection = Some(connection);
    let (upload, answers) = beside(&mut connection, begin(sender, endpoint, authorization)).await?;
    Ok((connection, upload, answers))
}

async fn begin(
    mut sender: SendRequest<Bytes>,
    endpoint: &Endpoint,
    authorization: Option<HeaderValue>,
) -> Result<(SendStream<Bytes>, Answers), Duration> {
    let request =
        Request::post(format!("{endpoint}{PATH}")).header(CONTENT_TYPE, "application/grpc");
    let mut request = request.header(TE, "trailers").body(()).map_err(|_| UNSUPPORTED_PAUSE)?;
    request.headers_mut().extend(authorization.map(|value| (AUTHORIZATION, value)));
    let (response, mut upload) =
        sender.send_request(request, false).map_err(|_| UNSUPPORTED_PAUSE)?;
    upload
        .send_data(Bytes::from_static(&[0; PREFIX_BYTES]), false)
        .map_err(|_| UNSUPPORTED_PAUSE)?;
    let (head, body) = response.await.map_err(|_| UNSUPPORTED_PAUSE)?.into_parts();
    if head.status != StatusCode::OK || is_unsupported(&head.headers) {
        return Err(UNSUPPORTED_PAUSE);
    }
    let mut answers = Answers { body, unread: Bytes::new(), message: PipeResponses::default() };
    match answers.next().await {
        Ok(Some(first)) if first.responses.is_empty() => Ok((upload, answers)),
        _ => Err(FAILURE_PAUSE),
    }
}

/// Sends the queue as far as the server's window allows, until the pipe is no longer needed.
async fn send(driver: &Driver, upload: &mut SendStream<Bytes>) {
    let (mut buffer, mut gathers_from) = (BytesMut::new(), Instant::now());
    while let Some(is_busy) = poll_fn(|context| driver.poll_queue(context)).await {
        if is_busy {
            // The callers that are ready to run join this message.
            tokio::task::yield_now().await;
        }
        if let Some(queued) = driver.gathering().filter(|_| gathers_from <= Instant::now()) {
            let gathered = poll_fn(|context| driver.poll_gathered(context));
            if timeout(GATHER_TIME_MAX, gathered).await.is_err()
                && driver.gathering() == Some(queued)
            {
                // The requests at the server may wait for a lock or a leader. That must not slow the others down.
                gathers_from = Instant::now() + GATHER_PAUSE;
            }
        }
        upload.reserve_capacity(MESSAGE_BYTES);
        let is_open = poll_fn(|context| {
            while upload.capacity() == 0 {
                let is_over = driver.poll_over(context).is_ready();
                if is_over || !matches!(ready!(upload.poll_capacity(context)), Some(Ok(_))) {
                    return Poll::Ready(false);
                }
            }
            Poll::Ready(true)
        });
        if !is_open.await || upload.send_data(next_message(driver, &mut buffer), false).is_err() {
            // The answers end with the reason.
            return poll_fn(|context| driver.poll_over(context)).await;
        }
    }
}

fn next_message(driver: &Driver, buffer: &mut BytesMut) -> Bytes {
    let (now, mut count) = (Instant::now(), 0);
    // A buffer that grows is copied.
    buffer.reserve(MESSAGE_BYTES / 2);
    buffer.put_bytes(0, PREFIX_BYTES);
    driver.take(|queued| {
        queued.request.timeout_ms = timeout_ms(queued.due.saturating_duration_since(now));
        message::encode(REQUESTS_TAG, &queued.request, buffer);
        count += 1;
        count < MESSAGE_REQUESTS_MAX && buffer.len() < MESSAGE_BYTES
    });
    // A message is far smaller.
    let length = u32::try_from(buffer.len() - PREFIX_BYTES).unwrap_or(u32::MAX);
    buffer[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    buffer.split().freeze()
}

/// Delivers answers until the server ends the pipe. Returns what became of the other requests.
async fn receive(driver: &Driver, answers: &mut Answers) -> Result<End, Cause> {
    while let Some(message) = answers.next().await? {
        driver.answer(message.responses.drain(..))?;
    }
    match answers.body.trailers().await? {
        Some(trailers) if is_unprocessed(&trailers) => Ok(End::Unprocessed),
        _ => Err("the server has ended it".into()),
    }
}

/// The messages of the server.
struct Answers {
    body: RecvStream,
    /// The rest of the latest frame.
    unread: Bytes,
    message: PipeResponses,
}

impl Answers {
    /// Reads the next message. Its values are copies, because callers may keep them.
    async fn next(&mut self) -> Result<Option<&mut PipeResponses>, Cause> {
        if !self.has_more().await? {
            return Ok(None);
        }
        let mut prefix = self.read(PREFIX_BYTES).await?;
        let (0, length @ ..=WINDOW_BYTES) = (prefix.get_u8(), prefix.get_u32()) else {
            return Err("a message is compressed or too large".into());
        };
        let message = self.read(length as usize).await?;
        self.message.clear();
        self.message.merge(&message[..])?;
        Ok(Some(&mut self.message))
    }

    async fn read(&mut self, length: usize) -> Result<Bytes, Cause> {
        if self.unread.len() >= length {
            return Ok(self.unread.split_to(length));
        }
        let mut all = BytesMut::with_capacity(length);
        while all.len() < length {
            if !self.has_more().await? {
                return Err("the answers end in the middle of a message".into());
            }
            all.put(self.unread.split_to(self.unread.len().min(length - all.len())));
        }
        Ok(all.freeze())
    }

    async fn has_more(&mut self) -> Result<bool, h2::Error> {
        while self.unread.is_empty() {
            let Some(data) = self.body.data().await else { return Ok(false) };
            self.unread = data?;
            self.body.flow_control().release_capacity(self.unread.len())?;
        }
        Ok(true)
    }
}
