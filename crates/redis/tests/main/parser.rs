//! The parser, and connections that get arbitrary input.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use ringfort_redis::parser::{INLINE_BYTES_MAX, ProtocolError};
use ringfort_redis::testing::{Server, encode_command};

use crate::any_input::{parse, serve};

#[test]
fn every_split_of_the_input_gives_the_same_commands() {
    let input = b"*2\r\n$3\r\nGET\r\n$4\r\na\r\nb\r\n*0\r\n*-1\r\n\r\nSET \"\\x41\\n\" 'b\\'c' \"\"\n*1\r\n$0\r\n\r\n";
    let expected = vec![vec!["GET", "a\r\nb"], vec!["SET", "A\n", "b'c", ""], vec![""]];
    for second in 0..=input.len() {
        for first in 0..=second {
            let (commands, error) =
                parse([&input[..first], &input[first..second], &input[second..]]);
            assert!(commands == expected && error.is_none(), "{first}, {second}: {commands:?}");
        }
    }
}

#[test]
fn bad_input_is_refused_without_waiting_for_more() {
    let too_large = ProtocolError::TooLarge(16 << 10);
    for (input, error) in [
        ("*1\r\n$16384\r\n", too_large.clone()),
        ("*1\r\n$9223372036854775807\r\n", too_large.clone()),
        ("*9223372036854775807\r\n", too_large),
        ("*x\r\n", ProtocolError::ArrayLength),
        (&format!("*{}", "1".repeat(40)), ProtocolError::ArrayLength),
        ("*1\r\n$-1\r\n", ProtocolError::BulkLength),
        ("*1\r\n:", ProtocolError::NoBulk(b':')),
        ("*1\r\n$1\r\nabc", ProtocolError::Unterminated),
        ("GET \"a\n", ProtocolError::Quotes),
        ("GET 'a'b\n", ProtocolError::Quotes),
        (&"a".repeat(INLINE_BYTES_MAX), ProtocolError::InlineTooLong),
    ] {
        assert_eq!(parse([input.as_bytes()]), (vec![], Some(error)), "{input}");
    }
}

#[test]
fn a_protocol_error_follows_the_earlier_replies_and_ends_the_connection() {
    let replies = Server::new(1).run("INCR a\n*x\r\nINCR a");
    assert_eq!(replies, ":1\r\n-ERR Protocol error: invalid multibulk length\r\n");
}

#[test]
fn the_body_of_a_web_request_does_not_run() {
    let mut server = Server::new(1);
    assert_eq!(server.run("POST / HTTP/1.1\nHost: localhost\n\nSET a 1"), "");
    assert!(server.store.keys.is_empty());
}

/// Any command, with arguments at the edges of their ranges.
fn command() -> impl Strategy<Value = Vec<u8>> {
    const ARGUMENTS: &str = "a a a b 0 1 -1 1e308 inf 9223372036854775807 -9223372036854775808 9223372036854775 EX PXAT NX GT GET MATCH COUNT BY LIMIT STORE NOT BIT km *[ \\ \r\n ";
    let names: Vec<_> = ringfort_redis::command::all().map(|(_, command)| command.name).collect();
    let arguments = vec(select(ARGUMENTS.split(' ').collect::<Vec<_>>()), 0..7);
    (select(names), arguments).prop_map(|(name, rest)| encode_command(&[vec![name], rest].concat()))
}

proptest! {
    #[test]
    fn any_input_gets_one_reply_for_each_command(
        size: u8,
        commands in vec(command(), 1..60),
        changes in vec(any::<(Index, u8)>(), 0..2),
    ) {
        let mut input = [vec![size], commands.concat()].concat();
        for (position, byte) in &changes {
            *position.get_mut(&mut input) = *byte;
        }
        prop_assert!(serve(&input) || !changes.is_empty());
    }
}
