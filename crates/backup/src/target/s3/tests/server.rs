//! A small S3 server on loopback, whose faults a test chooses for each request.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use md5::{Digest, Md5};
use rustls::{ServerConfig, ServerConnection, StreamOwned};

/// The server lists so many objects on a page.
const PAGE_OBJECTS: usize = 3;
/// A slow link carries so many bytes between two pauses.
const BURST_BYTES: usize = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Call {
    Head,
    Get,
    List,
    Put,
    Begin,
    Part,
    Complete,
    Abort,
    Delete,
    BulkDelete,
}

#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) call: Call,
    pub(super) key: String,
    pub(super) headers: BTreeMap<String, String>,
    /// How many requests with the same call came before this one.
    pub(super) earlier: usize,
    query: BTreeMap<String, String>,
}

#[derive(Clone, Copy)]
pub(super) enum Fault {
    /// Answers with this status and code, without any effect.
    Refuse(u16, &'static str),
    /// Closes the connection after the request has taken effect.
    LoseAnswer,
    /// Takes the request, and never answers.
    Silence,
    /// Stops in the middle of the answer.
    Stall,
    /// Pauses after each burst of the request and of the answer.
    Slow(Duration),
}

#[derive(Default)]
pub(super) struct State {
    pub(super) objects: BTreeMap<String, Vec<u8>>,
    /// The keys that cannot be deleted.
    pub(super) locked: Vec<String>,
    /// The parts of the incomplete uploads.
    pub(super) uploads: BTreeMap<String, BTreeMap<u32, Vec<u8>>>,
    pub(super) requests: Vec<Request>,
    pub(super) connections: usize,
    is_stopped: bool,
}

type Faults = dyn Fn(&Request, &mut State) -> Option<Fault> + Send + Sync;

/// The status, further lines of the head, and the body.
struct Answer(u16, String, Vec<u8>);

pub(super) struct Server {
    pub(super) address: SocketAddr,
    state: Arc<Mutex<State>>,
}

impl Server {
    pub(super) fn start(
        faults: impl Fn(&Request, &mut State) -> Option<Fault> + Send + Sync + 'static,
    ) -> Self {
        Self::with_tls(None, Arc::new(faults))
    }

    pub(super) fn with_tls(tls: Option<Arc<ServerConfig>>, faults: Arc<Faults>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Self { address: listener.local_addr().unwrap(), state: Arc::default() };
        let state = Arc::clone(&server.state);
        std::thread::spawn(move || {
            for stream in listener.incoming().take_while(|_| !state.lock().unwrap().is_stopped) {
                let (stream, state) = (stream.unwrap(), Arc::clone(&state));
                let (tls, faults) = (tls.clone(), Arc::clone(&faults));
                stream.set_nodelay(true).unwrap();
                state.lock().unwrap().connections += 1;
                std::thread::spawn(move || match tls {
                    Some(tls) => {
                        let stream = StreamOwned::new(ServerConnection::new(tls).unwrap(), stream);
                        serve(stream, &state, &*faults)
                    }
                    None => serve(stream, &state, &*faults),
                });
            }
        });
        server
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(super) fn count(&self, call: Call) -> usize {
        self.state().count(call)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Ok(mut state) = self.state.lock() {
            state.is_stopped = true;
        }
        // Wakes the listener.
        drop(TcpStream::connect(self.address));
    }
}

fn serve(stream: impl Read + Write, state: &Mutex<State>, faults: &Faults) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut request = read_head(&mut stream)?;
        let fault = {
            let mut state = state.lock().unwrap();
            request.earlier = state.count(request.call);
            state.requests.push(request.clone());
            faults(&request, &mut state)
        };
        let pause = if let Some(Fault::Slow(pause)) = fault { pause } else { Duration::ZERO };
        if !pause.is_zero() {
            // Without optimization, the digest of a part takes so long that the server would seem to stall.
            request.headers.remove("content-md5");
        }
        let mut body =
            vec![0; request.headers.get("content-length").map_or(0, |text| text.parse().unwrap())];
        for burst in body.chunks_mut(BURST_BYTES) {
            stream.read_exact(burst)?;
            std::thread::sleep(pause);
        }
        let Answer(status, headers, mut body) = match fault {
            Some(Fault::Silence) => return stream.fill_buf().map(drop),
            Some(Fault::Refuse(status, code)) => error(status, code),
            _ => state.lock().unwrap().answer(&request, body),
        };
        let length = body.len();
        match fault {
            Some(Fault::LoseAnswer) => return Ok(()),
            Some(Fault::Stall) => body.truncate(length / 2),
            _ if request.call == Call::Head => body.clear(),
            _ => {}
        }
        let head = format!("HTTP/1.1 {status} S3\r\nContent-Length: {length}\r\nETag: \"1\"\r\n");
        stream.get_mut().write_all(format!("{head}{headers}\r\n").as_bytes())?;
        for burst in body.chunks(BURST_BYTES) {
            stream.get_mut().write_all(burst)?;
            std::thread::sleep(pause);
        }
        stream.get_mut().flush()?;
    }
}

fn read_head(stream: &mut impl BufRead) -> io::Result<Request> {
    let mut lines = stream.lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let first = lines.next().ok_or(io::ErrorKind::UnexpectedEof)?;
    let headers = BTreeMap::from_iter(lines.map(|line| {
        let (name, value) = line.split_once(": ").unwrap();
        (name.to_ascii_lowercase(), value.to_owned())
    }));
    let words = Vec::from_iter(first.split(' '));
    let (path, query) = words[1].split_once('?').unwrap_or((words[1], ""));
    let query = BTreeMap::from_iter(url::form_urlencoded::parse(query.as_bytes()).into_owned());
    let call = match (words[0], query.contains_key("uploadId")) {
        ("HEAD", _) => Call::Head,
        ("GET", _) if query.contains_key("list-type") => Call::List,
        ("GET", _) => Call::Get,
        ("PUT", true) => Call::Part,
        ("PUT", false) => Call::Put,
        ("DELETE", true) => Call::Abort,
        ("DELETE", false) => Call::Delete,
        (_, true) => Call::Complete,
        _ if query.contains_key("uploads") => Call::Begin,
        _ => Call::BulkDelete,
    };
    let key = path.strip_prefix("/bucket/").unwrap_or_default().into();
    Ok(Request { call, key, headers, earlier: 0, query })
}

impl State {
    fn count(&self, call: Call) -> usize {
        self.requests.iter().filter(|request| request.call == call).count()
    }

    fn answer(&mut self, request: &Request, body: Vec<u8>) -> Answer {
        let Request { call, key, headers, query, .. } = request;
        let id = query.get("uploadId").cloned().unwrap_or_default();
        let is_wrong = |digest: &String| *digest != BASE64_STANDARD.encode(Md5::digest(&body));
        if headers.get("content-md5").is_some_and(is_wrong) {
            return error(400, "BadDigest");
        }
        if !id.is_empty() && !self.uploads.contains_key(&id) {
            return error(404, "NoSuchUpload");
        }
        if headers.contains_key("if-none-match") && self.objects.contains_key(key) {
            return error(412, "PreconditionFailed");
        }
        match call {
            Call::Head | Call::Get => return self.read(request),
            Call::List => return self.list(query),
            Call::BulkDelete => return self.delete_all(&String::from_utf8(body).unwrap()),
            Call::Delete if self.locked.contains(key) => return error(403, "AccessDenied"),
            Call::Delete => drop(self.objects.remove(key)),
            Call::Put => drop(self.objects.insert(key.clone(), body)),
            Call::Abort => drop(self.uploads.remove(&id)),
            Call::Begin => {
                let id = self.requests.len().to_string();
                self.uploads.insert(id.clone(), BTreeMap::new());
                return document(&format!("<UploadId>{id}</UploadId>"));
            }
            Call::Part => {
                let number = query["partNumber"].parse().unwrap();
                self.uploads.get_mut(&id).unwrap().insert(number, body);
            }
            Call::Complete => {
                let parts = Vec::from_iter(self.uploads.remove(&id).unwrap().into_values());
                self.objects.insert(key.clone(), parts.concat());
            }
        }
        document("<ETag>1</ETag>")
    }

    fn read(&self, request: &Request) -> Answer {
        let Some(object) = self.objects.get(&request.key) else { return error(404, "NoSuchKey") };
        let Some(range) = request.headers.get("range") else {
            return Answer(200, String::new(), object.clone());
        };
        let (first, last) = range.trim_start_matches("bytes=").split_once('-').unwrap();
        let header = format!("Content-Range: bytes {first}-{last}/{}\r\n", object.len());
        let [first, last] = [first, last].map(|offset| offset.parse::<usize>().unwrap());
        Answer(206, header, object[first..=last].to_vec())
    }

    fn list(&self, query: &BTreeMap<String, String>) -> Answer {
        let prefix = query.get("prefix").map_or("", String::as_str);
        let start = query.get("continuation-token").map_or(0, |token| token.parse().unwrap());
        let all = Vec::from_iter(self.objects.iter().filter(|(key, _)| key.starts_with(prefix)));
        let escape = |key: &str| key.replace('&', "&amp;").replace('\0', "&#x0;");
        let mut page = String::from_iter(all.iter().skip(start).take(PAGE_OBJECTS).map(
            |(key, object)| match key[prefix.len()..].find('/') {
                Some(at) => format!(
                    "<CommonPrefixes><Prefix>{}</Prefix></CommonPrefixes>",
                    escape(&key[..=prefix.len() + at])
                ),
                None => format!(
                    "<Contents><Key>{}</Key><Size>{}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
                    escape(key),
                    object.len()
                ),
            },
        ));
        let next = start + PAGE_OBJECTS;
        if next < all.len() {
            page += &format!("<NextContinuationToken>{next}</NextContinuationToken>");
        }
        document(&page)
    }

    fn delete_all(&mut self, body: &str) -> Answer {
        let keys = body.split("<Key>").skip(1).map(|rest| rest.split_once('<').unwrap().0);
        document(&String::from_iter(keys.map(|key| {
            if self.locked.iter().any(|locked| locked == key) {
                return format!("<Error><Key>{key}</Key><Code>AccessDenied</Code></Error>");
            }
            self.objects.remove(key);
            format!("<Deleted><Key>{key}</Key></Deleted>")
        })))
    }
}

fn document(content: &str) -> Answer {
    Answer(200, String::new(), format!("<Result>{content}</Result>").into())
}

fn error(status: u16, code: &str) -> Answer {
    Answer(status, String::new(), format!("<Error><Code>{code}</Code></Error>").into())
}
