//! HTTP and gRPC: connections to the API over a backend in memory.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use memchr::memmem;
use ringfort_api::{HttpApi, HttpOptions, METHODS};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::task::spawn_local;
use tokio::time::timeout;

use crate::block_on;
use crate::fake::Fake;

/// Of virtual time. A watch need not end.
const TIMEOUT: Duration = Duration::from_secs(20);
const PIPE_BYTES: usize = 1 << 20;

/// Lets a client use a connection. Afterwards, the connection has to end and to give back its memory.
fn connected(client: impl AsyncFnOnce(DuplexStream) -> Option<bool>) -> bool {
    let (fake, is_served) = block_on(async {
        let fake = Rc::new(Fake::new());
        for key in ["a", "b", "c/d"] {
            fake.insert(key.as_bytes(), "1");
        }
        let api = Rc::new(HttpApi::new(Rc::clone(&fake), HttpOptions::default()));
        let (near, far) = tokio::io::duplex(PIPE_BYTES);
        let serving = spawn_local(async move {
            api.serve_connection(far, ringfort_auth::Peer::default(), std::future::pending()).await
        });
        let is_served = timeout(TIMEOUT, client(near)).await == Ok(Some(true));
        let ended =
            timeout(100 * TIMEOUT, serving).await.expect("the connection ends with its client");
        assert!(ended.is_ok(), "{ended:?}");
        (fake, is_served)
    });
    assert_eq!(fake.admitted.get(), 0);
    is_served
}

/// The input is what a client sends. `#` as the value of a header becomes the length of all that follows the head.
pub(crate) fn http(input: &[u8]) -> bool {
    // Hashing one takes as long as thousands of inputs.
    if memmem::find(input, b"password").is_some() {
        return false;
    }
    let mut sent = input.to_vec();
    if let Some((at, end)) = memmem::find(input, b": #\r\n").zip(memmem::find(input, b"\r\n\r\n")) {
        sent.splice(at + 2..at + 3, (input.len() - end - 4).to_string().into_bytes());
    }
    connected(async |mut stream| {
        let (first, second) = sent.split_at(sent.len() / 2);
        stream.write_all(first).await.ok()?;
        tokio::task::yield_now().await;
        stream.write_all(second).await.ok()?;
        let mut answers = Vec::new();
        while let Ok(Ok(1..)) = timeout(TIMEOUT / 5, stream.read_buf(&mut answers)).await {}
        assert!(!answers.starts_with(b"HTTP/1.1 500"), "{}", answers.escape_ascii());
        Some(answers.starts_with(b"HTTP/1.1 2"))
    })
}

/// The input is the number of a method, the length of a frame, and the body. With the length 0, the body is one message, and gets its prefix.
pub(crate) fn grpc(input: &[u8]) -> bool {
    let [method, frame, body @ ..] = input else { return false };
    let path = METHODS[usize::from(*method) % METHODS.len()].path;
    let prefix = (body.len() as u64).to_be_bytes();
    let frames = match frame {
        0 => vec![&prefix[3..], body],
        _ => body.chunks(usize::from(*frame)).collect(),
    };
    connected(async |stream| {
        let (mut client, connection) = h2::client::handshake(stream).await.expect("HTTP/2");
        let request = http::Request::post(format!("http://localhost{path}"));
        let request = request.header("content-type", "application/grpc").body(()).expect("a head");
        let call = async {
            let (answer, mut sending) = client.send_request(request, false).ok()?;
            for frame in frames {
                sending.send_data(Bytes::copy_from_slice(frame), false).ok()?;
            }
            sending.send_data(Bytes::new(), true).ok()?;
            let (head, mut body) = answer.await.ok()?.into_parts();
            assert_eq!(head.status, 200);
            while let Some(data) = body.data().await {
                body.flow_control().release_capacity(data.ok()?.len()).ok()?;
            }
            Some(body.trailers().await.ok()?.unwrap_or(head.headers)["grpc-status"] == "0")
        };
        tokio::select! {
            is_served = call => is_served,
            _ = connection => None,
        }
    })
}
