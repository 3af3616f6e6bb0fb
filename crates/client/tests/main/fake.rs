//! A fake server that responds to requests according to a script.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use ringfort_client::{Client, Endpoint, Options};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

/// How the server responds to a request after it has read it completely.
#[derive(Clone, Debug)]
pub(crate) enum Act {
    /// Responds with a status, additional headers, and a body.
    Answer(u16, &'static str, &'static str),
    /// Responds with a status and a body after a delay.
    AnswerLate(std::time::Duration, u16, &'static str),
    /// Closes the connection without a response.
    Close,
    /// Never responds.
    Hang,
    /// Responds after the head of the request, and then discards the body.
    AnswerEarly(u16, &'static str),
}

/// Chooses the act by the head of a request.
type Acts = Arc<dyn Fn(&Seen) -> Option<Act> + Send + Sync>;

/// A received request.
#[derive(Clone, Debug)]
pub(crate) struct Seen {
    /// The number of the connection, from 0.
    pub(crate) connection: usize,
    /// The request line and headers.
    pub(crate) head: String,
    pub(crate) body: Vec<u8>,
}

impl Seen {
    pub(crate) fn line(&self) -> &str {
        self.head.lines().next().unwrap_or_default()
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let mut pairs = self.head.lines().filter_map(|line| line.split_once(": "));
        pairs.find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }
}

/// A running server.
#[derive(Clone)]
pub(crate) struct Fake {
    pub(crate) endpoint: Endpoint,
    seen: Arc<Mutex<Vec<Seen>>>,
}

impl Fake {
    /// Starts a server. Each request, on any connection, takes the next act. After the last one, the server closes all connections.
    pub(crate) async fn start(acts: Vec<Act>) -> Self {
        Self::start_with(acts, None).await
    }

    /// The same, optionally with TLS.
    pub(crate) async fn start_with(acts: Vec<Act>, tls: Option<TlsAcceptor>) -> Self {
        let acts = Mutex::new(VecDeque::from(acts));
        Self::responding(Arc::new(move |_| acts.lock().unwrap().pop_front()), tls).await
    }

    pub(crate) async fn responding(acts: Acts, tls: Option<TlsAcceptor>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = Endpoint::from(listener.local_addr().unwrap()).with_tls(tls.is_some());
        let fake = Self { endpoint, seen: Arc::default() };
        let seen = Arc::clone(&fake.seen);
        tokio::spawn(async move {
            for connection in 0..=usize::MAX {
                let (stream, _) = listener.accept().await.unwrap();
                let (acts, seen, tls) = (Arc::clone(&acts), Arc::clone(&seen), tls.clone());
                tokio::spawn(async move {
                    let Some(tls) = tls else { return serve(connection, stream, acts, seen).await };
                    // Tests look at a failed handshake from the client's side.
                    if let Ok(stream) = tls.accept(stream).await {
                        serve(connection, stream, acts, seen).await;
                    }
                });
            }
        });
        fake
    }

    pub(crate) fn seen(&self) -> Vec<Seen> {
        self.seen.lock().unwrap().clone()
    }

    pub(crate) fn client(&self) -> Client {
        client(std::slice::from_ref(&self.endpoint))
    }
}

/// A client with a short timeout.
pub(crate) fn client(endpoints: &[Endpoint]) -> Client {
    let options = Options { timeout: std::time::Duration::from_millis(1500), ..Options::default() };
    Client::new(endpoints, options).unwrap()
}

/// An endpoint without a server. The port stays bound, so that the server of another test cannot get it.
pub(crate) async fn unreachable_endpoint() -> Endpoint {
    let socket = Box::leak(Box::new(tokio::net::TcpSocket::new_v4().unwrap()));
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    socket.local_addr().unwrap().into()
}

async fn serve(
    connection: usize,
    stream: impl AsyncRead + AsyncWrite + Unpin,
    acts: Acts,
    seen: Arc<Mutex<Vec<Seen>>>,
) {
    let mut stream = tokio::io::BufReader::new(stream);
    while let Some(head) = read_head(&mut stream).await {
        let mut request = Seen { connection, head, body: Vec::new() };
        let length = request.header("content-length").map_or(0, |text| text.parse().unwrap());
        let act = acts(&request);
        if let Some(Act::AnswerEarly(status, body)) = act {
            seen.lock().unwrap().push(request);
            stream
                .write_all(render(status, "connection: close\r\n", body).as_bytes())
                .await
                .unwrap();
            stream.shutdown().await.unwrap();
            let mut sink = vec![0; 1 << 16];
            while stream.read(&mut sink).await.is_ok_and(|read| read > 0) {}
            return;
        }
        request.body = vec![0; length];
        stream.read_exact(&mut request.body).await.unwrap();
        seen.lock().unwrap().push(request);
        match act {
            Some(Act::Answer(status, headers, body)) => {
                stream.write_all(render(status, headers, body).as_bytes()).await.unwrap();
            }
            Some(Act::AnswerLate(delay, status, body)) => {
                tokio::time::sleep(delay).await;
                stream.write_all(render(status, "", body).as_bytes()).await.unwrap();
            }
            Some(Act::Hang) => std::future::pending().await,
            Some(Act::AnswerEarly(..) | Act::Close) | None => return,
        }
    }
}

fn render(status: u16, headers: &str, body: &str) -> String {
    format!("HTTP/1.1 {status} X\r\n{headers}content-length: {}\r\n\r\n{body}", body.len())
}

async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> Option<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.ok()?);
    }
    Some(String::from_utf8(head).unwrap())
}
