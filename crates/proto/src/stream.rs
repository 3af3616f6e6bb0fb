//! The messages between the reader of a stream and its producers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_request::{Page, Principal, Refusal, Scan, Trace};
use ringfort_types::{Key, ShardId};

use crate::error::{DecodeError, key};
use crate::listing::{list_of_wire, list_to_wire, page_of_wire, page_to_wire, shards_of_wire};
use crate::peer::{self, stream_message::What};
use crate::request_id::RequestId;

/// Identifies a stream on the node of its reader. Like the id of a request, it names the reader's worker.
pub type StreamId = RequestId;

/// Identifies one of the producers of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProducerId {
    pub stream: StreamId,
    /// Counts the producers that the reader has opened.
    pub number: u32,
}

/// What a producer has to send.
#[derive(Clone, Debug)]
pub struct OpenStream {
    /// The client's principal.
    pub principal: Principal,
    /// The trace of the stream, which can be empty.
    pub trace: Trace,
    /// The time for each item. Messages contain it in milliseconds, rounded down.
    pub timeout: Duration,
    /// The part of that time which has passed for the first item. Only the reader's own node learns it.
    pub waited: Duration,
    /// The first credit, in bytes.
    pub credit: u64,
    /// The keys.
    pub scan: Scan,
    pub shards: Vec<ShardId>,
}

/// A message of a stream. The reader sends the first three kinds. Each may be lost, repeated or overtaken.
#[derive(Clone, Debug)]
pub enum StreamMessage {
    /// Starts a producer.
    Open(Box<OpenStream>),
    /// The sum of all credit that the reader has granted.
    Credit(u64),
    /// The reader needs nothing more.
    Cancel,
    /// The next item.
    Item {
        /// The position before it. A reader that is elsewhere has missed an item.
        after: Option<Key>,
        /// The keys of the item.
        page: Page,
    },
    /// The producer is still reading the next item.
    Busy,
    /// The producer has ended before its last item.
    End {
        /// The position after the producer's items, if the producer knows the stream.
        position: Option<Key>,
        refusal: Refusal,
    },
}

impl From<(ProducerId, StreamMessage)> for peer::StreamMessage {
    fn from((id, message): (ProducerId, StreamMessage)) -> Self {
        let what = match message {
            StreamMessage::Open(open) => What::Open(peer::StreamOpen {
                principal: open.principal.as_str().to_owned(),
                trace: open.trace.parent,
                timeout_ms: u32::try_from(open.timeout.as_millis()).unwrap_or(u32::MAX),
                credit: open.credit,
                list: Some(Box::new(list_to_wire(open.scan.list, &open.shards))),
                keys_max: open.scan.keys_max,
            }),
            StreamMessage::Credit(total) => What::Credit(total),
            StreamMessage::Cancel => What::Cancel(peer::StreamCancel {}),
            StreamMessage::Busy => What::Busy(peer::StreamBusy {}),
            StreamMessage::Item { after, page } => What::Item(peer::StreamItem {
                after: position_to_wire(after),
                page: Some(page_to_wire(page, &[])),
            }),
            StreamMessage::End { position, refusal } => What::End(peer::StreamEnd {
                position: position_to_wire(position),
                refusal: Some(refusal.into()),
            }),
        };
        Self { stream: id.stream.0, producer: id.number, what: Some(what) }
    }
}

impl TryFrom<peer::StreamMessage> for (ProducerId, StreamMessage) {
    type Error = DecodeError;

    fn try_from(wire: peer::StreamMessage) -> Result<Self, DecodeError> {
        let message = match wire.what.ok_or(DecodeError::missing("stream.what"))? {
            What::Open(open) => StreamMessage::Open(Box::new(open_of_wire(open)?)),
            What::Credit(total) => StreamMessage::Credit(total),
            What::Cancel(_) => StreamMessage::Cancel,
            What::Busy(_) => StreamMessage::Busy,
            What::Item(item) => {
                let (page, _) =
                    page_of_wire(item.page.ok_or(DecodeError::missing("stream.item.page"))?)?;
                if page.more && page.items.is_empty() {
                    return Err(DecodeError::invalid("stream.item.page", "has no key"));
                }
                let after = position_of_wire("stream.item.after", item.after)?;
                StreamMessage::Item { after, page }
            }
            What::End(end) => StreamMessage::End {
                position: position_of_wire("stream.end.position", end.position)?,
                refusal: end
                    .refusal
                    .ok_or(DecodeError::missing("stream.end.refusal"))?
                    .try_into()?,
            },
        };
        Ok((ProducerId { stream: RequestId(wire.stream), number: wire.producer }, message))
    }
}

fn open_of_wire(wire: peer::StreamOpen) -> Result<OpenStream, DecodeError> {
    let mut list = wire.list.ok_or(DecodeError::missing("stream.open.list"))?;
    let shards = shards_of_wire("list.shards", std::mem::take(&mut list.shards))?;
    if shards.is_empty() {
        return Err(DecodeError::missing("list.shards"));
    }
    if wire.keys_max == 0 {
        return Err(DecodeError::invalid("stream.open.keys_max", "must be at least 1"));
    }
    Ok(OpenStream {
        principal: Principal((!wire.principal.is_empty()).then(|| Arc::from(wire.principal))),
        trace: wire.trace.into(),
        timeout: Duration::from_millis(wire.timeout_ms.into()),
        waited: Duration::ZERO,
        credit: wire.credit,
        scan: Scan { list: list_of_wire(*list)?, keys_max: wire.keys_max },
        shards,
    })
}

fn position_to_wire(position: Option<Key>) -> Bytes {
    position.map_or_default(|key| key.to_bytes())
}

fn position_of_wire(field: &'static str, wire: Bytes) -> Result<Option<Key>, DecodeError> {
    (!wire.is_empty()).then(|| key(field, wire)).transpose()
}
