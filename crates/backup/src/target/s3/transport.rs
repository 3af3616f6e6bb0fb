//! Carries the library's requests over HTTP.
//!
//! The library's own transport can only limit the total time of a request, which no slow link meets, and it hides the status and the code of
//! an error. This transport limits the time without progress, and gives the library either a complete, successful answer or a [`Failure`].

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream;
use http::Method;
use http::header::CONTENT_LENGTH;
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use tokio::sync::watch;
use tokio::time::timeout;

use super::failure::{Failure, describe};
use super::xml;

/// The size of the first parts, and of each read. An upload has at most 10,000 parts, so they double after each thousand.
pub(super) const PART_BYTES: usize = 8 << 20;

/// A request makes progress whenever the connection takes a piece of this size.
const PIECE_BYTES: usize = 16 << 10;
/// The largest send buffer of a socket, by Linux's default.
const BUFFERED_BYTES_MAX: u32 = 4 << 20;
/// Bytes in buffers leave unobserved. This many of them are allowed one more stall timeout.
const BUFFERED_BYTES_PER_TIMEOUT: u32 = 1 << 20;
/// A server that ignores the range of a read must not fill the memory.
const ANSWER_BYTES_MAX: usize = 2 * PART_BYTES;

/// Its clones share one pool of connections.
#[derive(Clone, Debug)]
pub(super) struct Transport {
    pub(super) client: reqwest::Client,
    /// A request fails after this time without progress.
    pub(super) stall_timeout: Duration,
}

impl Transport {
    async fn exchange(&self, request: HttpRequest) -> Result<HttpResponse, Failure> {
        let is_listing = request.uri().query().is_some_and(|query| query.contains("list-type=2"));
        let is_post = request.method() == Method::POST;
        let mut answer = self.send(request).await?;
        let (status, mut body) = (answer.status(), self.receive(&mut answer).await?);
        // The completion of an upload and a bulk delete can fail after they have sent the status 200.
        if !status.is_success() || is_post && xml::has_error(&String::from_utf8_lossy(&body)) {
            return Err(Failure::refused(status.as_u16(), &String::from_utf8_lossy(&body)));
        }
        if is_listing {
            body = xml::without_foreign_names(&String::from_utf8_lossy(&body)).into_bytes();
        }
        let mut response = HttpResponse::new(body.into());
        *response.status_mut() = status;
        *response.headers_mut() = std::mem::take(answer.headers_mut());
        Ok(response)
    }

    /// Sends a request, and waits for the head of its answer.
    async fn send(&self, request: HttpRequest) -> Result<reqwest::Response, Failure> {
        let (mut head, body) = request.into_parts();
        let body = body.collect().await.map_err(|error| Failure::Unusable(describe(&error)))?;
        let (content, (progress, mut sent)) = (body.to_bytes(), watch::channel(0));
        let mut request = self.client.request(head.method, head.uri.to_string());
        if !content.is_empty() {
            head.headers.insert(CONTENT_LENGTH, content.len().into());
            request = request.body(in_pieces(content, progress));
        }
        let mut answer = pin!(request.headers(head.headers).send());
        loop {
            let patience = self.patience(*sent.borrow_and_update());
            tokio::select! {
                biased;
                Ok(()) = sent.changed() => {}
                answer = timeout(patience, &mut answer) => {
                    return answer.map_err(|_| stalled(patience))?.map_err(broken);
                }
            }
        }
    }

    async fn receive(&self, answer: &mut reqwest::Response) -> Result<Vec<u8>, Failure> {
        let announced = answer.content_length().and_then(|bytes| usize::try_from(bytes).ok());
        let mut body = Vec::with_capacity(announced.unwrap_or(0).min(ANSWER_BYTES_MAX));
        loop {
            let piece = timeout(self.stall_timeout, answer.chunk()).await;
            let Some(piece) = piece.map_err(|_| stalled(self.stall_timeout))?.map_err(broken)?
            else {
                return Ok(body);
            };
            if body.len() + piece.len() > ANSWER_BYTES_MAX {
                return Err(Failure::Unusable("the server sends more than was asked for".into()));
            }
            body.extend_from_slice(&piece);
        }
    }

    /// How long a request may show no progress after the connection has taken so many of its bytes.
    fn patience(&self, sent_bytes: usize) -> Duration {
        let buffered = u32::try_from(sent_bytes).unwrap_or(u32::MAX).min(BUFFERED_BYTES_MAX);
        self.stall_timeout + self.stall_timeout * buffered / BUFFERED_BYTES_PER_TIMEOUT
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let answer = self.exchange(request).await;
        answer.map_err(|failure| HttpError::new(HttpErrorKind::Unknown, failure))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

/// A body that reports how many of its bytes the connection has taken.
fn in_pieces(content: Bytes, progress: watch::Sender<usize>) -> reqwest::Body {
    let pieces = (0..content.len()).step_by(PIECE_BYTES).map(move |start| {
        let end = content.len().min(start + PIECE_BYTES);
        progress.send_replace(end);
        Ok::<_, Infallible>(content.slice(start..end))
    });
    reqwest::Body::wrap_stream(stream::iter(pieces))
}

fn stalled(patience: Duration) -> Failure {
    Failure::Unanswered(format!("the request made no progress for {patience:.0?}"))
}

fn broken(error: reqwest::Error) -> Failure {
    let server = error.url().map(|url| url.origin().ascii_serialization());
    let server = server.unwrap_or_else(|| "the server".into());
    Failure::Unanswered(format!("no answer from {server}: {}", describe(&error.without_url())))
}
