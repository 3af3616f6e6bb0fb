//! What nodes send each other: hellos, frames, and the entries and records within them.

use std::fmt::Debug;

use bytes::{Bytes, BytesMut};
use ringfort_cluster::control::{self, CatalogCopy, CatalogDelta, FormationMessage};
use ringfort_proto::{
    FRAME_BYTES_MAX, ForwardedRequest, ForwardedResponse, ProducerId, ShardKeys, StreamMessage,
    cluster, decode_frame, decode_message, peer, take_frame,
};
use ringfort_raft::{Configuration, Message};
use ringfort_replica::command::PayloadReader;
use ringfort_types::{FeatureLevel, GroupId};

use crate::hello::Hello;

/// The first byte chooses the parser.
pub(crate) fn decode(input: &[u8]) -> bool {
    let [kind, rest @ ..] = input else { return false };
    let bytes = Bytes::copy_from_slice(rest);
    match kind % 8 {
        0 => frame(bytes),
        1 => take_frame(&mut BytesMut::from(rest), FRAME_BYTES_MAX)
            .is_ok_and(|taken| taken.is_some_and(frame)),
        2 => PayloadReader::new(bytes, FeatureLevel::NEWEST).is_ok_and(|mut reader| {
            std::iter::from_fn(|| reader.command().transpose()).all(|command| command.is_ok())
        }),
        3 => decode_message::<cluster::FormationMessage>(bytes)
            .is_ok_and(|message| FormationMessage::try_from(message).is_ok()),
        4 => Configuration::decode(rest)
            .inspect(|decoded| {
                assert_eq!(Configuration::decode(&decoded.encode()).ok().as_ref(), Some(decoded));
            })
            .is_ok(),
        5 => CatalogCopy::decode(&[rest, &crc32c::crc32c(rest).to_le_bytes()].concat()).is_ok(),
        6 => ringfort_auth::Accounts::from_bytes(rest).is_some(),
        _ => decode_message(bytes).is_ok_and(|sent| hello(&sent)),
    }
}

fn hello(sent: &peer::Hello) -> bool {
    let Ok(hello) = Hello::from_wire(sent) else { return false };
    assert_eq!(Hello::from_wire(&hello.to_wire()), Ok(hello));
    true
}

fn frame(bytes: Bytes) -> bool {
    let Ok(frame) = decode_frame(bytes) else { return false };
    frame.clone().divide(3, |_, _| ());
    for (request, response) in frame.requests.iter().zip(&frame.responses) {
        if let (Ok(request), Ok(response)) = (
            ForwardedRequest::try_from(request.clone()),
            ForwardedResponse::try_from(response.clone()),
        ) {
            drop(response.result.for_request(&request.request));
        }
    }
    // A node passes on only requests for the shards of its cluster.
    let keys = ShardKeys::new(1);
    let requests = frame.requests.into_iter().map(|request| peer::Request { shard: 0, ..request });
    convert::<_, (GroupId, Message)>(frame.consensus, Into::into)
        & convert::<_, ForwardedRequest>(requests.collect(), |request| request.into_wire(&keys))
        & convert::<_, ForwardedResponse>(frame.responses, Into::into)
        & convert::<_, (ProducerId, StreamMessage)>(frame.streams, Into::into)
        & frame.delta.is_none_or(|delta| CatalogDelta::try_from(delta).is_ok())
        & frame.commands.into_iter().all(|command| control::get_command(command).is_ok())
        & frame.command_answers.into_iter().all(|answer| control::get_answer(answer).is_ok())
}

/// What a node has accepted, it can pass on: the next one reads the same.
fn convert<Wire, Value>(messages: Vec<Wire>, encode: impl Fn(Value) -> Wire) -> bool
where
    Wire: Clone + Debug + PartialEq,
    Value: TryFrom<Wire, Error: Debug>,
{
    let mut are_valid = true;
    for message in messages {
        match Value::try_from(message).map(&encode) {
            Ok(sent) => assert_eq!(encode(Value::try_from(sent.clone()).expect("valid")), sent),
            Err(_) => are_valid = false,
        }
    }
    are_valid
}
