//! Relays HTTP/1.1, and decides a fault for each request. Connections of HTTP/2 are closed, so that clients fall back.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::{close, lock};

/// What happens to a request.
pub enum Fault {
    None,
    /// The server executes it. The connection is closed in place of the answer.
    LoseAnswer,
    /// It does not reach the server. The connection is closed.
    LoseRequest,
    /// It does not reach the server, and gets no answer.
    Hang,
    /// The proxy answers with this status, these lines of headers, and this body.
    Reply(u16, String, String),
}

impl Fault {
    /// A refusal as a server writes it.
    pub fn refusal(status: u16, code: &str) -> Self {
        let mut body = json!({"status": status, "code": code, "detail": "by the proxy", "outcome": "not_applied"});
        if status == 410 {
            body["token"] = "state".into();
        }
        let headers =
            format!("content-type: application/problem+json\r\nringfort-code: {code}\r\n");
        Self::Reply(status, headers, body.to_string())
    }

    /// A page of another program.
    pub fn page(status: u16) -> Self {
        Self::Reply(status, "content-type: text/html\r\n".into(), "<h1>Hello</h1>".into())
    }
}

/// A request or an answer.
pub struct Message {
    /// Empty for an answer.
    pub target: String,
    headers: Vec<(String, String)>,
    head: Vec<u8>,
    body: Vec<u8>,
}

impl Message {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    pub fn is_write(&self) -> bool {
        self.header("ringfort-session").or(self.header("idempotency-key")).is_some()
    }

    pub fn is_watch(&self) -> bool {
        self.head.starts_with(b"GET /v1/watch") || self.head.starts_with(b"GET /v1/channels")
    }

    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// `None`: the connection has ended. A body in chunks is not read.
    fn read(from: &mut impl BufRead) -> Result<Option<Self>> {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            if from.read_until(b'\n', &mut head)? == 0 {
                return Ok(None);
            }
        }
        let (first, rest) = head.split_at(head.iter().position(|it| *it == b'\n').unwrap_or(0) + 1);
        let first = String::from_utf8_lossy(first);
        ensure!(first.contains("HTTP/1.1"), "another protocol");
        let target =
            first.split(' ').nth(1).filter(|it| it.starts_with('/')).unwrap_or("").to_owned();
        let mut parsed = [httparse::EMPTY_HEADER; 64];
        let httparse::Status::Complete((_, parsed)) = httparse::parse_headers(rest, &mut parsed)?
        else {
            return Ok(None);
        };
        let text = |it: &httparse::Header<'_>| {
            (it.name.to_lowercase(), String::from_utf8_lossy(it.value).into())
        };
        let headers = parsed.iter().map(text).collect();
        let mut message = Self { target, headers, head, body: Vec::new() };
        message.body.resize(message.header("content-length").map_or(Ok(0), str::parse)?, 0);
        from.read_exact(&mut message.body)?;
        Ok(Some(message))
    }

    fn write(&self, mut to: &TcpStream) -> io::Result<()> {
        to.write_all(&[&self.head[..], &self.body].concat())
    }
}

type Policy = Box<dyn FnMut(&Message) -> Fault + Send>;

pub(super) struct Requests {
    policy: Mutex<Policy>,
    /// The clients' connections that carry a watch.
    watches: Mutex<Vec<TcpStream>>,
}

impl Requests {
    pub(super) fn new() -> Self {
        Self { policy: Mutex::new(Box::new(|_| Fault::None)), watches: Mutex::default() }
    }

    pub(super) fn set(&self, policy: Policy) {
        *lock(&self.policy) = policy;
    }

    pub(super) fn cut_watches(&self) {
        for mut watch in lock(&self.watches).drain(..) {
            // This fails only if the connection has ended already.
            drop(watch.write_all(b"e\r\n{\"type\":\"put\",\r\n"));
            close(&watch);
        }
    }

    /// Relays one connection, and adds its faults to the count.
    pub(super) fn relay(
        &self,
        mut client: &TcpStream,
        server: &TcpStream,
        faults: &AtomicU64,
    ) -> Result<()> {
        let (mut requests, mut answers) = (BufReader::new(client), BufReader::new(server));
        while let Some(request) = Message::read(&mut requests)? {
            let fault = match request.head.starts_with(b"OPTIONS") {
                true => Fault::None,
                false => lock(&self.policy)(&request),
            };
            faults.fetch_add((!matches!(fault, Fault::None)).into(), Ordering::SeqCst);
            match fault {
                Fault::LoseRequest => break,
                Fault::Hang => drop(io::copy(&mut requests, &mut io::sink())?),
                Fault::Reply(status, headers, body) => {
                    let origin = request.header("origin").unwrap_or("*");
                    let head = format!(
                        "HTTP/1.1 {status} Fault\r\n{headers}content-length: {}\r\n\
                         access-control-allow-origin: {origin}\r\naccess-control-expose-headers: *\r\n\r\n",
                        body.len()
                    );
                    client.write_all((head + &body).as_bytes())?;
                }
                Fault::None | Fault::LoseAnswer => {
                    request.write(server)?;
                    let answer = Message::read(&mut answers)?.context("the server has gone")?;
                    if matches!(fault, Fault::LoseAnswer) {
                        break;
                    }
                    answer.write(client)?;
                    if answer.header("transfer-encoding").is_some() {
                        self.copy_chunks(&mut answers, client, request.is_watch())?;
                    }
                }
            }
        }
        Ok(())
    }

    fn copy_chunks(
        &self,
        from: &mut impl BufRead,
        mut to: &TcpStream,
        is_watch: bool,
    ) -> Result<()> {
        if is_watch {
            lock(&self.watches).push(to.try_clone()?);
        }
        loop {
            let mut line = String::new();
            from.read_line(&mut line)?;
            let length = u64::from_str_radix(line.trim(), 16)?;
            let mut chunk = line.into_bytes();
            from.take(length + 2).read_to_end(&mut chunk)?;
            // A cut falls between two chunks.
            let _between = lock(&self.watches);
            to.write_all(&chunk)?;
            if length == 0 {
                return Ok(());
            }
        }
    }
}
