//! What holds for any input of a connection. The fuzz target also compiles this file.

use bytes::{Bytes, BytesMut};
use ringfort_redis::connection::{Action, Client, Connection, Limits, Sessions};
use ringfort_redis::parser::{Parser, ProtocolError};
use ringfort_redis::testing::Server;
use ringfort_types::Monotonic;

use crate::replies;

const LIMITS: Limits = Limits { value_bytes_max: 1 << 10, request_bytes_max: 16 << 10 };

/// The first byte chooses the size of the parts in which the rest arrives. Returns whether the rest follows the protocol.
///
/// The parts must not change the commands, and a connection that stays open must answer each command with one well-formed reply.
pub(crate) fn serve(input: &[u8]) -> bool {
    let [size, input @ ..] = input else { return false };
    let parts = input.chunks(usize::from(*size) + 1);
    let (commands, error) = parse(parts.clone());
    assert_eq!((commands.clone(), error.clone()), parse([input]));

    let mut server = Server::new(1);
    server.connection =
        Connection::new(Client { is_authenticated: true, ..Client::default() }, LIMITS);
    let output: Vec<u8> = parts.flat_map(|part| server.feed(part)).collect();
    let (mut rest, mut count) = (&output[..], 0);
    while !rest.is_empty() {
        replies::read(&mut rest).expect("a well-formed reply");
        count += 1;
    }
    match server.connection.poll(Monotonic(0), &mut Sessions::new(1), &|_| 0) {
        Action::Close => assert!(count <= commands.len() + 1),
        _ => assert_eq!((count, &error), (commands.len(), &None)),
    }
    error.is_none()
}

/// The commands up to the first error.
pub(crate) fn parse<'a>(
    parts: impl IntoIterator<Item = &'a [u8]>,
) -> (Vec<Vec<Bytes>>, Option<ProtocolError>) {
    let (mut parser, mut input, mut commands) = (Parser::default(), BytesMut::new(), Vec::new());
    for part in parts {
        input.extend_from_slice(part);
        loop {
            match parser.next(&mut input, LIMITS.request_bytes_max) {
                Ok(Some(words)) => commands.push(words.clone()),
                Ok(None) => break,
                Err(error) => return (commands, Some(error)),
            }
        }
    }
    (commands, None)
}
