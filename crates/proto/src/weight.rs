//! Estimates the memory that a frame takes when it is decoded.
//!
//! An item of two bytes can become a structure of more than a hundred, so a malicious frame could take a hundred times its
//! length. Therefore the items of a long frame are counted before they are decoded. Frames that nodes send stay far below the
//! limit.

use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use ringfort_request::redis;

use crate::cluster;
use crate::peer;

/// The memory that items may take for each byte of the frame, in addition to [`WEIGHT_FREE`].
const WEIGHT_PER_BYTE: usize = 8;
/// The memory that the items of any frame may take.
const WEIGHT_FREE: usize = 8 << 20;
/// The most memory that a byte of a frame can take: the largest item takes two bytes, and the largest box two more.
const WEIGHT_PER_BYTE_WORST: usize = size_of::<peer::Request>() / 2;

const _: () = {
    assert!(size_of::<peer::Request>() <= 256);
    assert!(size_of::<peer::Consensus>() <= size_of::<peer::Request>());
    assert!(size_of::<peer::Response>() <= size_of::<peer::Request>());
    assert!(size_of::<peer::Snapshot>() <= size_of::<peer::Request>());
    assert!(size_of::<peer::List>() <= size_of::<peer::Request>());
    assert!(size_of::<peer::StreamMessage>() <= size_of::<peer::Request>());
    assert!(size_of::<peer::Refusal>() <= size_of::<peer::Request>());
};

/// The memory that the items of a frame of this length may take, or `None` if the frame is too short to exceed the limit.
pub(crate) fn weight_max(bytes: usize) -> Option<usize> {
    (bytes > WEIGHT_FREE / WEIGHT_PER_BYTE_WORST).then_some(WEIGHT_FREE + WEIGHT_PER_BYTE * bytes)
}

/// The memory that the items of a frame take, without the spare capacity of vectors.
pub(crate) fn weight(frame: &[u8]) -> Result<usize, DecodeError> {
    weight_in(Holder::Frame, frame)
}

/// The memory that the items of a Redis request take. A frame contains that request as bytes.
pub(crate) fn weight_of_redis(request: &[u8]) -> Result<usize, DecodeError> {
    weight_in(Holder::Redis, request)
}

/// Messages that contain items, directly or in other messages.
#[derive(Clone, Copy)]
enum Holder {
    Frame,
    Consensus,
    Append,
    Request,
    Operations,
    Response,
    BatchResults,
    BatchResult,
    Page,
    Gossip,
    Delta,
    Heartbeat,
    Stream,
    StreamOpen,
    StreamItem,
    Redis,
    Program,
    /// A call or grants of Redis, whose first two fields have byte strings.
    Words,
    /// A byte string, which is no message.
    Word,
    /// A message without items.
    Item,
}

/// For a field that contains items: their type, and the memory of one item without its own items.
fn field(holder: Holder, tag: u32) -> Option<(Holder, usize)> {
    Some(match (holder, tag) {
        (Holder::Frame, 1) => (Holder::Consensus, size_of::<peer::Consensus>()),
        (Holder::Frame, 2) => (Holder::Request, size_of::<peer::Request>()),
        (Holder::Frame, 3) => (Holder::Response, size_of::<peer::Response>()),
        (Holder::Frame, 4) => (Holder::Gossip, 0),
        (Holder::Frame, 5) => (Holder::Delta, 0),
        (Holder::Frame, 6) => (Holder::Heartbeat, 0),
        (Holder::Frame, 7) => (Holder::Item, size_of::<peer::CoalescedHeartbeatAck>()),
        (Holder::Frame, 8) => (Holder::Item, size_of::<cluster::GroupReport>()),
        (Holder::Frame, 9) => (Holder::Item, size_of::<cluster::MembershipChange>()),
        (Holder::Frame, 10) | (Holder::Heartbeat, 3) => (Holder::Item, size_of::<peer::LedGroup>()),
        (Holder::Frame, 15 | 16) => (Holder::Item, size_of::<peer::TermCheck>()),
        (Holder::Frame, 21) => (Holder::Stream, size_of::<peer::StreamMessage>()),
        (Holder::Stream, 3) => (Holder::StreamOpen, 0),
        (Holder::Stream, 6) => (Holder::StreamItem, 0),
        (Holder::Consensus, 9) => (Holder::Append, 0),
        (Holder::Consensus, 14) => (Holder::Item, size_of::<peer::Snapshot>()),
        (Holder::Append, 3) => (Holder::Item, size_of::<peer::Entry>()),
        (Holder::Request, 12 | 14) => (Holder::Operations, 0),
        (Holder::Request, 13) | (Holder::StreamOpen, 5) => (Holder::Item, size_of::<peer::List>()),
        (Holder::Operations, 1) => {
            (Holder::Item, size_of::<peer::Operation>() + size_of::<peer::Condition>())
        }
        (Holder::Response, 4) => (Holder::BatchResults, 0),
        (Holder::Response, 5) | (Holder::StreamItem, 2) => (Holder::Page, 0),
        (Holder::Response, 6) | (Holder::BatchResult, 2) => {
            (Holder::Item, size_of::<peer::Refusal>())
        }
        (Holder::BatchResults, 1) => (Holder::BatchResult, size_of::<peer::BatchResult>()),
        (Holder::Page, 1) => (Holder::Item, size_of::<peer::Item>()),
        (Holder::Delta, 3) => (Holder::Item, size_of::<cluster::Record>()),
        (Holder::Gossip, 6) => (Holder::Item, size_of::<String>()),
        (Holder::Redis, 5) => (Holder::Program, redis::Program::BYTES),
        (Holder::Redis, 6) => (Holder::Words, 0),
        (Holder::Program, 1) => (Holder::Words, redis::Call::BYTES),
        (Holder::Program, 3) => (Holder::Item, size_of::<redis::Watched>()),
        (Holder::Words, 1 | 2) => (Holder::Word, size_of::<bytes::Bytes>()),
        _ => return None,
    })
}

fn weight_in(holder: Holder, mut bytes: &[u8]) -> Result<usize, DecodeError> {
    let mut weight = 0;
    while !bytes.is_empty() && !matches!(holder, Holder::Word) {
        let (tag, wire_type) = decode_key(&mut bytes)?;
        let mut rest = bytes;
        skip_field(wire_type, tag, &mut rest, DecodeContext::default())?;
        let within = field(holder, tag).filter(|_| wire_type == WireType::LengthDelimited);
        if let Some((holder, own)) = within {
            let mut content = &bytes[..bytes.len() - rest.len()];
            decode_varint(&mut content)?;
            weight += own + weight_in(holder, content)?;
        }
        bytes = rest;
    }
    Ok(weight)
}
