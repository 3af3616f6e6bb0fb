//! Encodes the parts of the failure detector's packets as protobuf messages, each after its length.

use std::cell::Cell;
use std::rc::Rc;

use bytes::{Buf, BufMut};
use foca::{Header, Member, Message};
use prost::Message as _;
use ringfort_proto::peer::{self, probe_header::Kind};
use ringfort_types::NodeNumber;

use super::process::{Process, decode_member, encode_member};

/// A part of a packet is malformed, or does not fit.
#[derive(Debug, thiserror::Error)]
pub(super) enum CodecError {
    #[error(transparent)]
    Encode(#[from] prost::EncodeError),
    #[error(transparent)]
    Decode(#[from] prost::DecodeError),
    #[error("a field is missing or out of range")]
    Field,
}

/// The codec of one failure detector.
pub(super) struct Codec {
    /// The highest number of a node in this node's map.
    pub(super) highest: Rc<Cell<NodeNumber>>,
}

impl foca::Codec<Process> for Codec {
    type Error = CodecError;

    fn encode_header(
        &mut self,
        header: &Header<Process>,
        mut buffer: impl BufMut,
    ) -> Result<(), CodecError> {
        let (kind, probe, third) = match header.message {
            Message::Ping(probe) => (Kind::Ping, probe, None),
            Message::Ack(probe) => (Kind::Ack, probe, None),
            Message::PingReq { target, probe_number } => {
                (Kind::PingRequest, probe_number, Some(target))
            }
            Message::IndirectPing { origin, probe_number } => {
                (Kind::IndirectPing, probe_number, Some(origin))
            }
            Message::IndirectAck { target, probe_number } => {
                (Kind::IndirectAck, probe_number, Some(target))
            }
            Message::ForwardedAck { origin, probe_number } => {
                (Kind::ForwardedAck, probe_number, Some(origin))
            }
            Message::Announce => (Kind::Announce, 0, None),
            Message::Feed => (Kind::Feed, 0, None),
            Message::Gossip => (Kind::Gossip, 0, None),
            Message::Broadcast => (Kind::Broadcast, 0, None),
            Message::TurnUndead => (Kind::DeclaredDown, 0, None),
        };
        let header = peer::ProbeHeader {
            from: Some(header.src.encode()),
            refutations: header.src_incarnation.into(),
            to: Some(header.dst.encode()),
            kind: kind.into(),
            probe: probe.into(),
            third: third.map(Process::encode),
        };
        Ok(header.encode_length_delimited(&mut buffer)?)
    }

    fn decode_header(&mut self, buffer: impl Buf) -> Result<Header<Process>, CodecError> {
        decode_header(&peer::ProbeHeader::decode_length_delimited(buffer)?).ok_or(CodecError::Field)
    }

    fn encode_member(
        &mut self,
        member: &Member<Process>,
        mut buffer: impl BufMut,
    ) -> Result<(), CodecError> {
        Ok(encode_member(member).encode_length_delimited(&mut buffer)?)
    }

    fn decode_member(&mut self, buffer: impl Buf) -> Result<Member<Process>, CodecError> {
        let member = peer::ProbedMember::decode_length_delimited(buffer)?;
        let member = decode_member(member).ok_or(CodecError::Field)?;
        let node = member.id().node;
        // This node cannot reach one that its map lacks, and would suspect it.
        let is_known = node <= self.highest.get();
        Ok(if is_known { member } else { Member::down(Process::placeholder(node)) })
    }
}

fn decode_header(header: &peer::ProbeHeader) -> Option<Header<Process>> {
    let probe_number = header.probe.try_into().ok()?;
    let third = Process::decode(header.third);
    let message = match header.kind() {
        Kind::Unspecified => return None,
        Kind::Ping => Message::Ping(probe_number),
        Kind::Ack => Message::Ack(probe_number),
        Kind::PingRequest => Message::PingReq { target: third?, probe_number },
        Kind::IndirectPing => Message::IndirectPing { origin: third?, probe_number },
        Kind::IndirectAck => Message::IndirectAck { target: third?, probe_number },
        Kind::ForwardedAck => Message::ForwardedAck { origin: third?, probe_number },
        Kind::Announce => Message::Announce,
        Kind::Feed => Message::Feed,
        Kind::Gossip => Message::Gossip,
        Kind::Broadcast => Message::Broadcast,
        Kind::DeclaredDown => Message::TurnUndead,
    };
    Some(Header {
        src: Process::decode(header.from)?,
        src_incarnation: header.refutations.try_into().ok()?,
        dst: Process::decode(header.to)?,
        message,
    })
}
