//! The end of a connection, after hyper is done with it.
//!
//! Input that is not HTTP gets an answer that says so. The client may still be sending: the rest of a refused body, a request
//! after the last answer, over HTTP/2 the windows for it. Closing the connection at once would make the client's system drop
//! the answer unread, when it learns that its bytes met a closed connection. So the sending half is
//! closed first, and what the client still sends is read and dropped, within bounds.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::ready;
use std::time::Duration;

use http::HeaderValue;
use ringfort_request::{Code, Refusal};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::timeout;

use super::protocols::HEAD_BYTES_MAX;
use crate::http::response::problem;

/// How long the last bytes may take to leave, and how long a client whose input is dropped may be silent.
pub(crate) const ENDING_TIME_MAX: Duration = Duration::from_secs(2);
/// How long the rest of a refused body is dropped while it keeps arriving. There is no limit in bytes: dropping them takes no memory,
/// and a client that is cut off cannot tell a refusal from a dead node.
pub(crate) const UPLOAD_TIME_MAX: Duration = Duration::from_secs(30);

/// The answer to what hyper could not parse, in place of the bare one that it gave.
pub(crate) fn answer_to_no_http(
    bare: &[u8],
    error: &hyper::Error,
    request_id: &HeaderValue,
) -> Vec<u8> {
    let bare = String::from_utf8_lossy(bare);
    let refusal = match bare.get("HTTP/1.1 ".len()..).map(|rest| rest.get(..3)) {
        Some(Some("414")) => {
            let detail = "the path and query are longer than 65534 bytes; a key is 1 to 4096";
            Refusal::not_applied(Code::TooLarge, detail)
        }
        Some(Some("431")) => {
            let detail = format!(
                "the head of the request is longer than {HEAD_BYTES_MAX} bytes or has more than 100 headers"
            );
            Refusal::not_applied(Code::InvalidArgument, detail)
        }
        _ => {
            let detail = format!("the request is not valid HTTP/1.1: {error}");
            Refusal::not_applied(Code::InvalidArgument, detail)
        }
    };
    let date = bare.lines().find(|line| line.starts_with("date: ")).unwrap_or("date: ");
    let status = http::StatusCode::from_u16(refusal.code.status()).unwrap_or_default();
    let document = problem::render(&refusal, b"");
    let mut answer = format!(
        "HTTP/1.1 {status}\r\ncontent-type: application/problem+json\r\nringfort-code: {}\r\n\
         ringfort-request-id: {}\r\ncontent-length: {}\r\nconnection: close\r\n{date}\r\n\r\n",
        refusal.code,
        String::from_utf8_lossy(request_id.as_bytes()),
        document.len(),
    )
    .into_bytes();
    answer.extend_from_slice(&document);
    answer
}

/// Sends what is left to send, and closes. With `until`, then drops what the client still sends, until the client closes or is silent,
/// or the future completes.
pub(crate) async fn end<I: AsyncRead + AsyncWrite + Unpin>(
    stream: &RefCell<I>,
    last_bytes: &[u8],
    until: Option<impl Future<Output = ()>>,
) -> io::Result<()> {
    let closing = async {
        write_all(stream, last_bytes).await?;
        poll_fn(|cx| Pin::new(&mut *stream.borrow_mut()).poll_shutdown(cx)).await
    };
    // Too late is an end like any other.
    let Ok(closed) = timeout(ENDING_TIME_MAX, closing).await else { return Ok(()) };
    closed?;
    let Some(until) = until else { return Ok(()) };
    tokio::select! {
        biased;
        () = until => Ok(()),
        dropped = drop_input(stream) => dropped,
    }
}

async fn write_all<I: AsyncWrite + Unpin>(stream: &RefCell<I>, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        let write = poll_fn(|cx| Pin::new(&mut *stream.borrow_mut()).poll_write(cx, bytes));
        match write.await? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => bytes = &bytes[written..],
        }
    }
    Ok(())
}

async fn drop_input<I: AsyncRead + Unpin>(stream: &RefCell<I>) -> io::Result<()> {
    let mut waste = vec![0; 8 << 10];
    loop {
        let read = poll_fn(|cx| {
            let mut buffer = ReadBuf::new(&mut waste);
            ready!(Pin::new(&mut *stream.borrow_mut()).poll_read(cx, &mut buffer))?;
            std::task::Poll::Ready(io::Result::Ok(buffer.filled().len()))
        });
        if timeout(ENDING_TIME_MAX, read).await.unwrap_or(Ok(0))? == 0 {
            return Ok(());
        }
    }
}
