//! A client that sends any bytes as a call.

use std::convert::Infallible;

use bytes::Bytes;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tonic::Status;
use tonic::codegen::tokio_stream::{self, StreamExt};

use crate::client::House;

/// A message with its prefix.
pub(super) fn framed(message: &impl Message) -> Vec<u8> {
    [prefix(message.encoded_len()), message.encode_to_vec()].concat()
}

pub(super) fn prefix(length: usize) -> Vec<u8> {
    [&[0][..], &u32::try_from(length).unwrap().to_be_bytes()].concat()
}

/// What follows the frames of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Then {
    End,
    Silence,
}

/// Calls `Put` with these headers and frames.
pub(super) async fn raw_put(
    house: &House,
    headers: &[(&str, &str)],
    frames: Vec<Vec<u8>>,
    then: Then,
) -> Status {
    let stream = TokioIo::new(house.connect().stream);
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream);
    let (mut sender, connection) = handshake.await.unwrap();
    tokio::task::spawn_local(connection);
    let mut request = http::Request::post("http://localhost/ringfort.v1.KV/Put");
    if headers.iter().all(|(name, _)| *name != "content-type") {
        request = request.header("content-type", "application/grpc+proto");
    }
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let frames =
        frames.into_iter().map(|bytes| Ok::<_, Infallible>(Frame::data(Bytes::from(bytes))));
    let silence = tokio_stream::pending().take(usize::from(then == Then::Silence));
    let body = StreamBody::new(tokio_stream::iter(frames).chain(silence));
    let (head, body) = sender.send_request(request.body(body).unwrap()).await.unwrap().into_parts();
    assert_eq!(head.status, 200);
    assert_eq!(head.headers["grpc-accept-encoding"], "identity");
    assert_eq!(head.headers["ringfort-request-id"].len(), 16);
    if let Some(status) = Status::from_header_map(&head.headers) {
        return status;
    }
    let status =
        Status::from_header_map(body.collect().await.unwrap().trailers().unwrap()).unwrap();
    assert_eq!(status.code(), tonic::Code::Ok, "an error is a response of trailers only");
    status
}
