//! Tests of HTTP/2, with a server that writes its frames itself.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use ringfort_client::request::{Condition, Operation};
use ringfort_client::{Builder, Client, Endpoint, Error, Protocol};
use ringfort_types::{Key, Outcome};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::fake::{Act, Fake};
use crate::nodes::{Node, TIMEOUT, WRITTEN, ok, put, soon, until};

/// The types of frames, flags and error codes of RFC 9113.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const END_STREAM_OR_ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const INITIAL_WINDOW_SIZE: [u8; 2] = [0, 4];
const NO_ERROR: u32 = 0;
const INTERNAL_ERROR: u32 = 2;
const REFUSED_STREAM: u32 = 7;

/// The version in the server's answers over HTTP/2. Over HTTP/1.1 it is 17.
const OVER_HTTP2: u64 = 2;

/// What the server does with a complete request.
#[derive(Clone, Copy, Debug)]
enum Reply {
    Answer,
    Reset(u32),
    /// Sends a GOAWAY with an error code, and closes. The flag says whether its last id includes the request.
    GoAway(u32, bool),
    /// Resets the stream in the middle of the answer.
    CutOff,
    /// Never sends anything again on this connection.
    Die,
}

#[derive(Default)]
struct Script {
    replies: VecDeque<Reply>,
    /// The connection of each request over HTTP/2.
    seen: Vec<usize>,
    /// The first answer ends its connection, as on a node with too many of them.
    is_full: bool,
    /// The window of a stream that the client has announced last.
    window: Option<u32>,
    /// Breaks the open connections of HTTP/1.1 at their next request.
    break_http1: Arc<tokio::sync::Notify>,
    /// The connections that have ended.
    ended: Vec<usize>,
}

/// Speaks HTTP/2 itself, and passes HTTP/1.1 on to a fake node.
struct Server {
    endpoint: Endpoint,
    http1: Node,
    script: Arc<Mutex<Script>>,
}

impl Server {
    async fn start() -> Self {
        let (http1, script) = (Node::start(&[]).await, Arc::<Mutex<Script>>::default());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (endpoint, port) = (listener.local_addr().unwrap().into(), http1.endpoint.port());
        let shared = Arc::clone(&script);
        tokio::spawn(async move {
            for number in 0..=usize::MAX {
                let (stream, _) = listener.accept().await.unwrap();
                let script = Arc::clone(&shared);
                tokio::spawn(async move {
                    // A client may end a connection in any way.
                    drop(serve(stream, number, port, Arc::clone(&script)).await);
                    script.lock().unwrap().ended.push(number);
                });
            }
        });
        Self { endpoint, http1, script }
    }

    fn script(&self) -> std::sync::MutexGuard<'_, Script> {
        self.script.lock().unwrap()
    }

    /// A client that repeats no write which may have been applied.
    fn client(&self, protocol: Protocol) -> Client {
        self.builder(protocol).build().unwrap()
    }

    fn builder(&self, protocol: Protocol) -> Builder {
        let builder = Client::builder(std::slice::from_ref(&self.endpoint)).protocol(protocol);
        let builder = builder.health_interval(10 * TIMEOUT).connection_age(10 * TIMEOUT);
        builder.route(false).sessions(false).timeout(TIMEOUT)
    }
}

async fn serve(
    mut stream: TcpStream,
    number: usize,
    port: u16,
    script: Arc<Mutex<Script>>,
) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let mut preface = [0; 24];
    stream.read_exact(&mut preface).await?;
    if !preface.starts_with(b"PRI ") {
        let mut node = TcpStream::connect(("127.0.0.1", port)).await?;
        node.set_nodelay(true)?;
        node.write_all(&preface).await?;
        let broken = Arc::clone(&script.lock().unwrap().break_http1);
        return tokio::select! {
            copied = tokio::io::copy_bidirectional(&mut stream, &mut node) => copied.map(drop),
            () = broken.notified() => stream.read_u8().await.map(drop),
        };
    }
    stream.write_all(&frame(SETTINGS, 0, 0, &[])).await?;
    loop {
        let head = stream.read_u32().await?;
        let (kind, flags, id) =
            (head.to_be_bytes()[3], stream.read_u8().await?, stream.read_u32().await?);
        let mut payload = vec![0; head as usize >> 8];
        stream.read_exact(&mut payload).await?;
        let out = match (kind, flags & END_STREAM_OR_ACK != 0) {
            (SETTINGS, false) => {
                let window = payload.chunks(6).find_map(|of| of.strip_prefix(&INITIAL_WINDOW_SIZE));
                script.lock().unwrap().window =
                    window.map(|of| u32::from_be_bytes(of.try_into().unwrap()));
                frame(SETTINGS, END_STREAM_OR_ACK, 0, &[])
            }
            (PING, false) => frame(PING, END_STREAM_OR_ACK, 0, &payload),
            // A request without a body is a trial or a health check.
            (HEADERS, true) if script.lock().unwrap().is_full => {
                let payload = [i32::MAX.to_be_bytes(), NO_ERROR.to_be_bytes()].concat();
                [answer(id, END_STREAM_OR_ACK), frame(GOAWAY, 0, 0, &payload)].concat()
            }
            (HEADERS, true) => answer(id, END_STREAM_OR_ACK),
            (DATA, true) => {
                let reply = {
                    let mut script = script.lock().unwrap();
                    script.seen.push(number);
                    script.replies.pop_front().unwrap_or(Reply::Answer)
                };
                let reset = |code: u32| frame(RST_STREAM, 0, id, &code.to_be_bytes());
                match reply {
                    Reply::Answer => answer(id, END_STREAM_OR_ACK),
                    Reply::Reset(code) => reset(code),
                    Reply::CutOff => [answer(id, 0), reset(REFUSED_STREAM)].concat(),
                    Reply::Die => std::future::pending().await,
                    Reply::GoAway(code, includes) => {
                        let last = if includes { id } else { id.saturating_sub(2) };
                        let payload = [last.to_be_bytes(), code.to_be_bytes()].concat();
                        stream.write_all(&frame(GOAWAY, 0, 0, &payload)).await?;
                        stream.shutdown().await?;
                        return stream.read_to_end(&mut Vec::new()).await.map(drop);
                    }
                }
            }
            _ => continue,
        };
        stream.write_all(&out).await?;
    }
}

fn answer(id: u32, flags: u8) -> Vec<u8> {
    /// `:status: 200` in the static table of HPACK.
    const OK: u8 = 0x88;
    let body = format!(r#"{{"version":{OVER_HTTP2},"results":[{{"status":404}}]}}"#);
    [frame(HEADERS, END_HEADERS, id, &[OK]), frame(DATA, flags, id, body.as_bytes())].concat()
}

fn frame(kind: u8, flags: u8, id: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &id.to_be_bytes(), payload].concat()
}

async fn version(client: &Client) -> Result<u64, Error> {
    Ok(put(client).await?.version.0)
}

/// Writes until an HTTP/2 connection is ready.
async fn reach_http2(client: &Client) {
    soon(async { while version(client).await.unwrap() != OVER_HTTP2 {} }).await;
}

async fn read_batch(client: &Client) {
    let get = Operation::Get { key: Key::new("k").unwrap() };
    client.batch(&[get], false, None).await.unwrap();
}

#[tokio::test]
async fn a_write_is_sent_again_only_if_the_server_has_not_processed_it() {
    for (reply, is_unprocessed) in [
        (Reply::Reset(REFUSED_STREAM), true),
        (Reply::GoAway(NO_ERROR, false), true),
        (Reply::GoAway(INTERNAL_ERROR, false), true),
        (Reply::Reset(INTERNAL_ERROR), false),
        (Reply::Reset(NO_ERROR), false),
        (Reply::GoAway(NO_ERROR, true), false),
        (Reply::GoAway(INTERNAL_ERROR, true), false),
        (Reply::GoAway(REFUSED_STREAM, true), false),
        (Reply::CutOff, false),
    ] {
        let server = Server::start().await;
        let client = server.client(Protocol::PreferHttp2);
        reach_http2(&client).await;
        server.script().replies.push_back(reply);
        // A health check may occupy the connection for a moment.
        let (result, sent_again) = loop {
            let before = server.http1.puts();
            let result = soon(version(&client)).await.map_err(|error| error.outcome);
            if server.script().replies.is_empty() {
                break (result, server.http1.puts() - before);
            }
        };
        let expected = if is_unprocessed { (Ok(17), 1) } else { (Err(Some(Outcome::Unknown)), 0) };
        assert_eq!((result, sent_again), expected, "{reply:?}");
        let failed = server.script().seen.pop();
        reach_http2(&client).await;
        assert_ne!(server.script().seen.pop(), failed, "{reply:?}");
    }
}

#[tokio::test]
async fn by_default_only_batches_and_listings_use_http2() {
    let server = Server::start().await;
    server.http1.script().always = Some(ok(r#"{"version":17,"results":[{"status":404}]}"#));
    let client = server.client(Protocol::Auto);
    soon(async {
        while server.script().seen.is_empty() {
            read_batch(&client).await;
        }
    })
    .await;
    assert_eq!(version(&client).await.unwrap(), 17);
    let large = Operation::Delete {
        key: Key::new(vec![b'k'; 4096]).unwrap(),
        condition: Condition::Always,
    };
    let before = server.http1.requests("POST").len();
    client.batch(&vec![large; 16], false, None).await.unwrap_err();
    assert_eq!((server.http1.requests("POST").len() - before, server.script().seen.len()), (1, 1));
}

#[tokio::test]
async fn a_server_without_http2_is_asked_once_and_gets_each_write_once() {
    for to_preface in [Act::Answer(400, "", "<html>"), Act::Close, Act::Hang] {
        let respond = move |seen: &crate::fake::Seen| {
            Some(if seen.line().starts_with("PRI ") { to_preface.clone() } else { WRITTEN })
        };
        let server = Fake::responding(Arc::new(respond), None).await;
        let count =
            |line| server.seen().iter().filter(|seen| seen.line().starts_with(line)).count();
        let builder = Client::builder(std::slice::from_ref(&server.endpoint)).timeout(TIMEOUT);
        let client = builder.protocol(Protocol::PreferHttp2).sessions(false).build().unwrap();
        version(&client).await.unwrap();
        until(|| count("PRI ") > 0).await;
        for _ in 0..20 {
            soon(version(&client)).await.unwrap();
        }
        assert_eq!((count("PRI "), count("PUT ")), (1, 21));
    }
}

#[tokio::test]
async fn a_connection_that_the_server_does_not_keep_gets_no_call() {
    let server = Server::start().await;
    server.script().is_full = true;
    let client = server.client(Protocol::PreferHttp2);
    for _ in 0..50 {
        assert_eq!(version(&client).await.unwrap(), 17);
    }
}

#[tokio::test]
async fn a_dead_connection_holds_up_only_its_own_call() {
    let server = Server::start().await;
    let client = Arc::new(server.client(Protocol::PreferHttp2));
    reach_http2(&client).await;
    server.script().replies.push_back(Reply::Die);
    let waiting = Arc::clone(&client);
    let stuck = tokio::spawn(async move { while version(&waiting).await.is_ok() {} });
    until(|| server.script().replies.is_empty()).await;
    for _ in 0..20 {
        reach_http2(&client).await;
    }
    assert!(!stuck.is_finished());
}

#[tokio::test]
async fn many_calls_are_spread_over_a_limited_number_of_connections() {
    let server = Server::start().await;
    let client = Arc::new(server.client(Protocol::PreferHttp2));
    let mut most_at_once = 0;
    tokio::time::timeout(TIMEOUT, async {
        while most_at_once < 100 {
            let mut calls = JoinSet::new();
            for _ in 0..100 {
                let client = Arc::clone(&client);
                calls.spawn(async move { version(&client).await.unwrap() });
            }
            server.script().seen.clear();
            most_at_once =
                calls.join_all().await.iter().filter(|version| **version == OVER_HTTP2).count();
        }
    })
    .await
    .unwrap();
    let mut script = server.script();
    script.seen.sort_unstable();
    script.seen.dedup();
    assert!((16..=32).contains(&script.seen.len()), "{:?}", script.seen);
}

#[tokio::test]
async fn a_gateway_with_a_budget_has_a_limited_number_of_streams() {
    let server = Server::start().await;
    let gateway = Arc::new(
        server.builder(Protocol::PreferHttp2).build_gateway_within(1, |_| Some(())).unwrap(),
    );
    let (begun, mut at_once) = (tokio::time::Instant::now(), 0);
    while at_once < 32 && begun.elapsed() < TIMEOUT {
        let mut calls = JoinSet::new();
        for _ in 0..50 {
            let gateway = Arc::clone(&gateway);
            calls.spawn(async move { version(gateway.client()).await.unwrap() });
        }
        at_once = calls.join_all().await.iter().filter(|version| **version == OVER_HTTP2).count();
    }
    assert_eq!(at_once, 32);
    assert_eq!(server.script().window, Some(1 << 20));
}

#[tokio::test]
async fn without_a_budget_the_window_is_wider_than_that_of_tcp() {
    let server = Server::start().await;
    reach_http2(&server.client(Protocol::PreferHttp2)).await;
    assert_eq!(server.script().window, Some(16 << 20));
}

#[tokio::test]
async fn a_health_check_that_loses_its_connection_gives_up_those_of_http2() {
    let server = Server::start().await;
    let builder =
        server.builder(Protocol::Auto).health_interval(std::time::Duration::from_millis(100));
    let client = builder.build().unwrap();
    soon(async {
        while server.script().seen.is_empty() {
            // The node behind HTTP/1.1 knows no batches.
            drop(
                client.batch(&[Operation::Get { key: Key::new("k").unwrap() }], false, None).await,
            );
        }
    })
    .await;
    let used = server.script().seen[0];
    until(|| {
        let script = server.script();
        script.break_http1.notify_waiters();
        script.ended.contains(&used)
    })
    .await;
}
