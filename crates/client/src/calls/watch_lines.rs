//! One connection of a watch: its request, and its lines.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, StatusCode};
use ringfort_request::{Change, ChangeKind, Code, Note, Refusal, Watch, WatchBatch};
use ringfort_retry::RetrySafety;
use ringfort_types::Key;
use serde::Deserialize;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use crate::calls::requests::Requester;
use crate::encoding::call::Call;
use crate::encoding::wire;
use crate::error::Error;
use crate::transport::events::Events;

/// A server sends a line at least every 5 s.
const SILENCE_MAX: Duration = Duration::from_secs(8);
/// A batch ends with the line that reaches this size, or that has a new token.
const BATCH_BYTES: usize = 16 << 10;

/// Of all watches of a router, so many may receive a line that is longer than a batch. The others wait in order, and leave
/// their lines with the node meanwhile.
static LONG_LINES: Semaphore = Semaphore::const_new(8);

/// The lines of a watch, with the router's own types. They may change.
pub struct WatchLines {
    /// `None`: the history was gone.
    events: Option<Box<Events>>,
    line_bytes_max: usize,
    /// The end of the present wait for the server. It outlasts a future that is dropped.
    silent_at: Option<Instant>,
    /// The token of the latest batch.
    token: String,
    is_relayed: bool,
    long_line: Option<SemaphorePermit<'static>>,
}

#[derive(Deserialize)]
struct Line {
    r#type: String,
    #[serde(alias = "channel")]
    key: Option<String>,
    #[serde(alias = "channel_b64")]
    key_b64: Option<String>,
    value: Option<String>,
    value_b64: Option<String>,
    #[serde(default)]
    version: u64,
    ttl_ms: Option<u64>,
    #[serde(default)]
    txn: String,
    #[serde(default)]
    behind_ms: u64,
    #[serde(default)]
    code: String,
    #[serde(default)]
    detail: String,
    token: String,
}

impl Requester<'_> {
    pub(crate) async fn watch(&self, watch: &Watch) -> Result<WatchLines, Error> {
        let selector = &watch.selector;
        let name = wire::encode_query(&selector.prefix);
        let mut target = match (selector.is_channel, selector.is_exact) {
            (false, false) => format!("/v1/watch?prefix={name}&"),
            (false, true) => format!("/v1/watch?key={name}&"),
            (true, false) => format!("/v1/channels?prefix={name}&"),
            (true, true) => format!("/v1/channels/{}?", wire::encode_segment(&selector.prefix)),
        };
        write!(target, "from={}", wire::encode_query(watch.from.as_str().as_bytes()))
            .expect("a string takes any text");
        target += if watch.keys_only && !selector.is_channel { "&keys_only=true" } else { "" };
        target += if self.wants_base64() { "&encoding=base64" } else { "" };
        let call = Call {
            takes_stream: true,
            ..self.call(Method::GET, target, RetrySafety::Read).named("watch")
        };
        let key = Key::new(selector.prefix.clone()).ok().filter(|_| selector.is_exact);
        let answer = self
            .execute(key.as_ref(), &call, |status| {
                matches!(status, StatusCode::OK | StatusCode::GONE)
            })
            .await?;
        let is_watch = answer.rest.is_some()
            || answer.header("ringfort-code") == Some(Code::HistoryGone.as_str());
        self.client.decode(&call, &answer, |_| {
            is_watch.then_some(()).ok_or_else(|| "it is not a watch".into())
        })?;
        Ok(WatchLines {
            events: answer.rest,
            line_bytes_max: self.bounds.answer_bytes_max,
            silent_at: None,
            token: watch.from.as_str().to_owned(),
            is_relayed: false,
            long_line: None,
        })
    }
}

impl WatchLines {
    /// Marks the lines as those that a gateway passes on.
    pub(crate) fn relayed(self) -> Self {
        Self { is_relayed: true, ..self }
    }

    /// Lets another watch of the router receive a long line. A router calls this after each batch.
    #[doc(hidden)]
    pub fn release(&mut self) {
        self.long_line = None;
    }

    /// The next lines. Whatever breaks the connection is an end. Nothing is lost if the future is dropped.
    pub async fn next(&mut self) -> WatchBatch {
        let Some(events) = &mut self.events else {
            return WatchBatch::end(Refusal::new(
                Code::HistoryGone,
                "changes after this token are no longer kept: continue with the state",
            ));
        };
        let (mut batch, mut bytes) = (WatchBatch::default(), 0);
        while batch.note.is_none() && bytes < BATCH_BYTES {
            let result = match events.take_line() {
                Some(line) => {
                    bytes += line.len();
                    add(&mut batch, &line).map_err(|why| {
                        Refusal::new(
                            Code::Internal,
                            format!("a line of the watch is malformed: {why}"),
                        )
                    })
                }
                None if !batch.changes.is_empty() => break,
                None => {
                    if self.is_relayed
                        && self.long_line.is_none()
                        && events.line_bytes() > BATCH_BYTES
                    {
                        // The semaphore is never closed.
                        self.long_line = LONG_LINES.acquire().await.ok();
                    }
                    let silent_at =
                        *self.silent_at.get_or_insert_with(|| Instant::now() + SILENCE_MAX);
                    let received =
                        tokio::time::timeout_at(silent_at, events.receive(self.line_bytes_max))
                            .await;
                    self.silent_at = None;
                    let received =
                        received.unwrap_or_else(|_| Err("it has sent nothing for 8 s".into()));
                    received.map_err(|why| {
                        Refusal::new(
                            Code::Unavailable,
                            format!("the connection to the node has failed: {why}"),
                        )
                    })
                }
            };
            batch.note = result.err().map(Note::End).or(batch.note);
            // A batch keeps only its last token, so further lines would hide this one.
            if let Some(token) = batch.token.as_ref().filter(|token| **token != self.token) {
                self.token.clone_from(token);
                if !batch.changes.is_empty() {
                    break;
                }
            }
        }
        batch
    }
}

fn add(batch: &mut WatchBatch, line: &[u8]) -> Result<(), String> {
    let Line {
        r#type,
        key,
        key_b64,
        value,
        value_b64,
        version,
        ttl_ms,
        txn,
        behind_ms,
        code,
        detail,
        token,
    } = wire::json(line)?;
    let kind = match &r#type[..] {
        "put" => Some(ChangeKind::Put),
        "delete" => Some(ChangeKind::Delete),
        "expire" => Some(ChangeKind::Expire),
        "message" => Some(ChangeKind::Message),
        _ => None,
    };
    if let Some(kind) = kind {
        let key = wire::bytes_of(key, key_b64.as_deref())?
            .filter(|key| Key::new(key.clone()).is_ok())
            .ok_or("it has no key")?;
        let value = wire::bytes_of(value, value_b64.as_deref())?.unwrap_or_default();
        batch.changes.push(Arc::new(Change {
            position: 0,
            kind: kind.into(),
            key,
            version,
            ttl_ms,
            txn,
            value,
            due_ms: None,
            previous: None,
        }));
    }
    // A later version may have further types.
    batch.note = match &r#type[..] {
        "current" => Some(Note::Current),
        "progress" => Some(Note::Progress(behind_ms)),
        "end" => {
            Some(Note::End(Refusal::new(Code::parse(&code).unwrap_or(Code::Unavailable), detail)))
        }
        _ => None,
    };
    batch.token = Some(token);
    Ok(())
}
