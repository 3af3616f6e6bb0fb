//! HTTP/2 frame by frame (RFC 9113): what no library's client would send, or leave unread.

use crate::client::{BARE_ANSWER, Client, House, run};

pub(crate) const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
pub(crate) const WINDOW_UPDATE: u8 = 8;
/// Of DATA and HEADERS.
pub(crate) const END_STREAM: u8 = 1;
/// Of SETTINGS and PING.
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const NO_ERROR: [u8; 4] = [0; 4];

pub(crate) struct Frame {
    pub(crate) kind: u8,
    pub(crate) flags: u8,
    pub(crate) stream: u32,
    pub(crate) payload: Vec<u8>,
}

/// A connection that has begun.
pub(crate) struct Frames {
    pub(crate) client: Client,
    unread: Vec<u8>,
}

impl Frames {
    /// Connects with these settings: numbers of two bytes, each with a value of four.
    pub(crate) async fn begin(house: &House, settings: &[u8]) -> Self {
        Self::begin_through(house.connect(), settings).await
    }

    async fn begin_through(mut client: Client, settings: &[u8]) -> Self {
        client.send(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await;
        let mut frames = Self { client, unread: Vec::new() };
        frames.send(SETTINGS, 0, 0, settings).await;
        frames
    }

    pub(crate) async fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        let head = [&length[1..], &[kind, flags], &stream.to_be_bytes()].concat();
        self.client.send(&[&head, payload].concat()).await;
    }

    /// Sends the head of a request, with its flags and further headers.
    pub(crate) async fn ask(
        &mut self,
        stream: u32,
        flags: u8,
        method: &str,
        path: &str,
        more: &[[&str; 2]],
    ) {
        let always = [
            [":method", method],
            [":scheme", "http"],
            [":path", path],
            [":authority", "localhost"],
        ];
        let mut block = Vec::new();
        // Literals with new names, in no table (RFC 7541, section 6.2.2).
        for [name, value] in always.iter().chain(more) {
            block.push(0);
            for text in [name, value] {
                block.push(u8::try_from(text.len()).unwrap());
                block.extend_from_slice(text.as_bytes());
            }
        }
        self.send(HEADERS, END_HEADERS | flags, stream, &block).await;
    }

    /// The next frame that is no matter of the connection's; those are answered.
    pub(crate) async fn next(&mut self) -> Frame {
        self.next_or_end().await.expect("the connection ended")
    }

    /// The same; `None` at the end of the connection.
    pub(crate) async fn next_or_end(&mut self) -> Option<Frame> {
        loop {
            let head = self.take(9).await?;
            let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
            let stream = u32::from_be_bytes(head[5..9].try_into().unwrap());
            let (kind, flags) = (head[3], head[4]);
            assert!(kind <= 9 && length <= 16_384, "no frame: {head:?}");
            let payload = self.take(length).await?;
            match kind {
                SETTINGS | PING if flags & ACK == 0 => {
                    let payload = if kind == PING { &payload[..] } else { b"" };
                    self.send(kind, ACK, 0, payload).await;
                }
                _ if stream == 0 => {}
                DATA if length > 0 => {
                    // What is read makes room for more on the connection.
                    self.send(WINDOW_UPDATE, 0, 0, &[&[0][..], &head[..3]].concat()).await;
                    return Some(Frame { kind, flags, stream, payload });
                }
                _ => return Some(Frame { kind, flags, stream, payload }),
            }
        }
    }

    async fn take(&mut self, length: usize) -> Option<Vec<u8>> {
        while self.unread.len() < length {
            let mut buffer = vec![0; 64 << 10];
            let read = tokio::io::AsyncReadExt::read(&mut self.client.stream, &mut buffer).await;
            let read = read.unwrap_or(0);
            if read == 0 {
                return None;
            }
            self.unread.extend_from_slice(&buffer[..read]);
        }
        Some(self.unread.drain(..length).collect())
    }
}

/// Waits for something that takes no time.
async fn until(what: &str, holds: impl Fn() -> bool) {
    for _ in 0..10_000 {
        if holds() {
            return;
        }
        tokio::task::yield_now().await;
    }
    panic!("never came: {what}");
}

/// A reset is not the end of a body, even with `NO_ERROR`: a part of an upload never becomes its value.
#[test]
fn a_request_that_was_reset_before_its_end_changes_nothing() {
    const BATCH: &str = r#"{"ops":[{"op":"delete","key":"a"}]}"#;
    run(async {
        let house = House::new();
        house.fake.insert(b"a", "before");
        let mut frames = Frames::begin(&house, b"").await;
        let mut stream = 1;
        for (method, path, body) in [
            ("PUT", "/v1/kv/a", "abc"),
            ("DELETE", "/v1/kv/a", "abc"),
            ("POST", "/v1/batch", BATCH),
        ] {
            for body in ["", body] {
                for length in [None, Some(body.len()), Some(9000)] {
                    for pause in [false, true] {
                        let length = length.map(|length| length.to_string());
                        let mut more = vec![["content-type", "application/json"]];
                        more.extend(length.as_ref().map(|length| ["content-length", length]));
                        let seen = house.fake.observed.borrow().len();
                        frames.ask(stream, 0, method, path, &more).await;
                        if !body.is_empty() {
                            frames.send(DATA, 0, stream, body.as_bytes()).await;
                        }
                        for _ in 0..if pause { 100 } else { 0 } {
                            tokio::task::yield_now().await;
                        }
                        frames.send(RST_STREAM, 0, stream, &NO_ERROR).await;
                        let case = format!("{method} {body:?}, length {length:?}, {pause}");
                        until(&case, || house.fake.observed.borrow().len() > seen).await;
                        assert_eq!(
                            house.fake.value(b"a").as_deref(),
                            Some(&b"before"[..]),
                            "{case}"
                        );
                        assert_eq!(house.fake.writes_begun.get(), 0, "{case}");
                        stream += 2;
                    }
                }
            }
        }
        assert_eq!(house.fake.admitted.get(), 0);
        // One that had ended was sent, whatever becomes of its answer.
        frames.ask(stream, 0, "PUT", "/v1/kv/a", &[["content-length", "3"]]).await;
        frames.send(DATA, END_STREAM, stream, b"new").await;
        frames.send(RST_STREAM, 0, stream, &NO_ERROR).await;
        until("one that had ended", || house.fake.writes_begun.get() > 0).await;
        assert_eq!(house.fake.value(b"a").as_deref(), Some(&b"new"[..]));
        // An end in a frame of its own is one as well.
        frames.ask(stream + 2, 0, "DELETE", "/v1/kv/a", &[["content-length", "0"]]).await;
        frames.send(DATA, END_STREAM, stream + 2, b"").await;
        until("an empty end", || house.fake.value(b"a").is_none()).await;
    });
}

/// The API recognises hyper's own answers by their bytes. A value with the same bytes must not be taken for one.
#[test]
fn a_value_that_looks_like_an_answer_of_hypers_stays_on_its_stream() {
    run(async {
        let house = House::new();
        house.fake.insert(b"other", vec![b'Q'; 600]);
        let mut frames = Frames::begin(&house, b"").await;
        let mut stream = 1;
        // hyper writes short pieces together with what stands around them, and others by themselves.
        for length in (0..400).step_by(7).chain(850..1100) {
            let value = [&vec![b'A'; length], BARE_ANSWER].concat();
            house.fake.insert(b"bare", value.clone());
            let expected = [value, vec![b'Q'; 600]];
            for (at, key) in [(0, "bare"), (2, "other")] {
                frames.ask(stream + at, END_STREAM, "GET", &format!("/v1/kv/{key}"), &[]).await;
            }
            let (mut got, mut ended) = ([Vec::new(), Vec::new()], 0);
            while ended < 2 {
                let frame = frames.next().await;
                ended += usize::from(frame.flags & END_STREAM);
                if frame.kind == DATA {
                    got[usize::from(frame.stream != stream)].extend(frame.payload);
                }
            }
            assert!(got == expected, "{length}");
            stream += 4;
        }
    });
}

/// The API reads all of this at once, as after a stall.
#[test]
fn cancelled_calls_do_not_end_their_connection() {
    const GET: &str = "/ringfort.v1.KV/Get";
    const MESSAGE: &[u8] = b"\0\0\0\0\x03\x0a\x01a";
    const CANCEL: [u8; 4] = [0, 0, 0, 8];
    run(async {
        let house = House::new();
        let mut frames = Frames::begin_through(house.connect_through(1 << 20), b"").await;
        let last = 6001;
        let send = async {
            for stream in (1..=last).step_by(2) {
                frames.ask(stream, 0, "POST", GET, &[["content-type", "application/grpc"]]).await;
                frames.send(DATA, END_STREAM, stream, MESSAGE).await;
                if stream < last {
                    frames.send(RST_STREAM, 0, stream, &CANCEL).await;
                }
            }
        };
        tokio::task::unconstrained(send).await;
        loop {
            let frame = frames.next().await;
            if (frame.stream, frame.kind) == (last, DATA) {
                break;
            }
        }
    });
}

#[test]
fn a_body_may_arrive_in_many_small_frames_at_once() {
    const LINE: &[u8] = b"one short line\n";
    run(async {
        let house = House::new();
        let mut frames = Frames::begin(&house, b"").await;
        frames.ask(1, 0, "PUT", "/v1/kv/a", &[]).await;
        let send = async {
            for _ in 0..4000 {
                frames.send(DATA, 0, 1, LINE).await;
            }
            frames.send(DATA, END_STREAM, 1, b"").await;
        };
        tokio::task::unconstrained(send).await;
        while frames.next().await.stream != 1 {}
        assert_eq!(house.fake.value(b"a").unwrap(), LINE.repeat(4000));
    });
}
