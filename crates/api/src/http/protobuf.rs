//! Batches and listings in protobuf, for gateways: keys and values are plain bytes. Everything but the body is the same as with JSON.
//!
//! Sources: `docs/formats/gateway.md`; RFD 21.

use std::iter::{Peekable, once};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderName};
use prost::Message;
use ringfort_request::{BatchResults, Code, Done, Item, Operation, OperationResult, Refusal};
use ringfort_types::{Key, Version};

use crate::Reservation;
use crate::grpc::gateway::{self, operation::Op};
use crate::http::response::body::{Body, Pieces};
use crate::rules::batch;
use crate::rules::operation::{check_ttl, check_value, condition_of, refuse_key};
use crate::rules::outcome::{invalid, mixed_up};

pub(crate) const MEDIA_TYPE: &str = "application/vnd.ringfort.gateway.v1+protobuf";
pub(crate) const STREAM_MEDIA_TYPE: &str = "application/vnd.ringfort.gateway.v1+stream";

/// A piece of an answer ends with the first entry that reaches this size.
const PIECE_BYTES: usize = 128 << 10;

/// Whether this format is the first that a header names.
pub(crate) fn is_named(headers: &HeaderMap, name: HeaderName) -> bool {
    let first =
        headers.get(name).and_then(|line| line.as_bytes().split(|byte| *byte == b',').next());
    first == Some(MEDIA_TYPE.as_bytes())
}

/// Parses the body of a batch into its operations and whether they are atomic. Keys and values are slices of the body.
pub(crate) fn parse_batch(
    body: &Bytes,
    value_bytes_max: usize,
) -> Result<(Vec<Operation>, bool), Refusal> {
    /// A batch whose operations are only counted. Decoded, an empty one takes 50 times its two bytes.
    #[derive(Message)]
    struct Outline {
        #[prost(message, repeated, tag = "1")]
        ops: Vec<()>,
    }

    let malformed = |error| invalid(format!("the body is not a batch: {error}"));
    batch::check_count(Outline::decode(body.clone()).map_err(malformed)?.ops.len())?;
    let gateway::Batch { ops, atomic } = Message::decode(body.clone()).map_err(malformed)?;
    let operations = ops.into_iter().enumerate().map(|(position, operation)| {
        operation_of(operation, value_bytes_max).map_err(|refusal| batch::at(position, refusal))
    });
    let operations = operations.collect::<Result<Vec<_>, _>>()?;
    if atomic {
        batch::one_hash_tag(&operations)?;
    }
    Ok((operations, atomic))
}

/// The answer to a batch, with the reservation for its values.
pub(crate) fn results(results: BatchResults, reservation: Reservation) -> Body {
    let part = |result| gateway::Results { results: vec![result_of(result)] };
    body(results.into_iter().map(part), reservation)
}

/// A page of a listing, with the reservation for its keys and values.
pub(crate) fn page(
    items: Vec<Item>,
    next_cursor: Option<String>,
    reservation: Reservation,
) -> Body {
    let part = |item| gateway::Page { items: vec![item_of(item)], next_cursor: None };
    let end =
        gateway::Page { items: Vec::new(), next_cursor: Some(next_cursor.unwrap_or_default()) };
    body(items.into_iter().map(part).chain(once(end)), reservation)
}

pub(crate) fn item_of(Item { key, version, value, ttl_ms }: Item) -> gateway::Item {
    gateway::Item { key: key.to_bytes(), value, version: version.0, ttl_ms }
}

fn operation_of(
    operation: gateway::Operation,
    value_bytes_max: usize,
) -> Result<Operation, Refusal> {
    let key = Key::new(operation.key).map_err(|error| refuse_key(&error))?;
    match operation.op {
        Some(Op::Get(_)) => Ok(Operation::Get { key }),
        Some(Op::Put(gateway::operation::Put { value, ttl_ms, if_version })) => {
            check_value(&value, value_bytes_max)?;
            let ttl = ttl_ms.map(|ms| check_ttl(Duration::from_millis(ms), "ttl")).transpose()?;
            Ok(Operation::Put { key, value, ttl, condition: condition_of(if_version)? })
        }
        Some(Op::Delete(delete)) => {
            Ok(Operation::Delete { key, condition: condition_of(delete.if_version)? })
        }
        None => Err(invalid("the operation has none of get, put and delete")),
    }
}

fn result_of(result: Result<OperationResult, Refusal>) -> gateway::OperationResult {
    let OperationResult { done, replayed } = match result {
        Ok(result) => result,
        Err(refusal) => return refused(refusal),
    };
    let mut result = gateway::OperationResult { status: 200, replayed, ..Default::default() };
    match done {
        Done::Read(None) => result.status = Code::KeyNotFound.status().into(),
        Done::Read(Some(found)) => {
            (result.version, result.value, result.ttl_ms) =
                (Some(found.version.0), Some(found.value), found.ttl_ms);
        }
        // The id of a message takes the place of a version.
        Done::Put(Version(number)) | Done::Appended(number) => result.version = Some(number),
        Done::Consumed(_) => return refused(mixed_up()),
        Done::Incremented { value, version } => {
            (result.version, result.value) = (Some(version.0), Some(value.to_string().into()));
        }
        Done::Deleted(version) => {
            (result.deleted, result.version) =
                (Some(version.is_some()), version.map(|version| version.0));
        }
    }
    result
}

fn refused(refusal: Refusal) -> gateway::OperationResult {
    gateway::OperationResult {
        status: refusal.code.status().into(),
        code: Some(refusal.code.as_str().to_owned()),
        cause: refusal.cause_name().map(str::to_owned),
        primary: refusal.primary().map(str::to_owned),
        detail: Some(refusal.detail.into_owned()),
        outcome: refusal.outcome.map(|outcome| outcome.as_str().to_owned()),
        current_version: refusal.current_version.map(|version| version.0),
        replayed: refusal.replayed,
        ..Default::default()
    }
}

/// Encodes a message while it is sent. In protobuf, parts that follow each other are one message.
fn body(parts: impl Iterator<Item: Message> + 'static, reservation: Reservation) -> Body {
    let mut writing = Writing { parts: parts.peekable(), _reservation: reservation, first: None };
    let first = writing.next_piece();
    match writing.parts.peek() {
        None => Body::Full(first.unwrap_or_default()),
        Some(_) => Body::Pieces(Box::new(Writing { first, ..writing })),
    }
}

struct Writing<I: Iterator> {
    first: Option<Bytes>,
    parts: Peekable<I>,
    _reservation: Reservation,
}

impl<I: Iterator<Item: Message>> Pieces for Writing<I> {
    fn next_piece(&mut self) -> Option<Bytes> {
        if let Some(first) = self.first.take() {
            return Some(first);
        }
        self.parts.peek()?;
        let mut piece = Vec::new();
        while piece.len() < PIECE_BYTES
            && let Some(part) = self.parts.next()
        {
            piece.reserve(part.encoded_len());
            part.encode(&mut piece).expect("a vector takes any message");
        }
        Some(piece.into())
    }
}
