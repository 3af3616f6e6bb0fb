//! What a host sees of a pipeline besides its replies: the finished commands, and the memory of the input.

use ringfort_redis::command;
use ringfort_redis::connection::{Action, Sessions};
use ringfort_redis::testing::{Server, encode_command};
use ringfort_types::Monotonic;

#[test]
fn consecutive_calls_of_a_command_share_a_record_unless_they_fail() {
    let (mut server, mut sessions, now) = (Server::new(1), Sessions::new(1), Monotonic(0));
    let input = b"SET a x\nGET a\nget b\nINCR b\nINCR a\nINCR a\nINCR b\nINCR b\n";
    server.connection.input().extend_from_slice(input);
    while let Action::Send { request, .. } = server.connection.poll(now, &mut sessions, &|_| 0) {
        let answer = server.execute(&request);
        server.connection.handle_answer(now, &mut sessions, Ok(answer));
    }
    let finished = server.connection.take_finished();
    let found = finished.map(|it| (it.command.unwrap().name, it.calls, it.error.is_some()));
    let (good, bad) = (|name, calls| (name, calls, false), ("incr", 1, true));
    let expected = [good("set", 1), good("get", 2), good("incr", 1), bad, bad, good("incr", 2)];
    assert_eq!(Vec::from_iter(found), expected);
}

#[test]
fn neither_an_answered_command_nor_an_open_block_keeps_the_input_alive() {
    let mut server = Server::new(1);
    server.connection.input().reserve(4096);
    for words in [&["GET", "a"][..], &["PING"], &["MULTI"], &["GET", "a"], &["ECHO", "b"]] {
        server.feed(&encode_command(words));
        assert!(server.connection.input().try_reclaim(4096), "{words:?}");
    }
    assert_eq!(server.run("EXEC"), "*2\r\n$-1\r\n$1\r\nb\r\n");
}

#[test]
fn large_replies_keep_their_place_among_the_replies_of_the_connection() {
    let (mut server, value) = (Server::new(1), "v".repeat(5000));
    server.call(&["SET", "a", &value]);
    let bulk = format!("$5000\r\n{value}\r\n");
    assert_eq!(server.run("GET a\nGET a"), bulk.repeat(2));
    assert_eq!(server.run("PING\nGET a\nPING\nGET a"), format!("+PONG\r\n{bulk}").repeat(2));
    // A round is full before the last of these commands.
    assert_eq!(server.run(&"GET a\nPING\n".repeat(100)), format!("{bulk}+PONG\r\n").repeat(100));
}

#[test]
fn the_indexes_of_the_commands_are_dense() {
    let found = command::all().map(|(_, it)| command::find(it.name.as_bytes()).unwrap().index());
    assert!(found.eq(0..command::COUNT));
}

#[test]
fn only_the_confirmations_of_the_next_block_may_wait_for_its_reply() {
    for (input, may_wait) in [
        ("MULTI\nINCR a\nINCR b\nEXEC\n", true),
        ("PING\nMULTI\nINCR a\nEXEC\n", false),
        ("UNWATCH\nINCR a\n", false),
        ("MULTI\nINCR a\n", false),
    ] {
        let (mut connection, mut sessions) =
            (Server::connect(), ringfort_redis::connection::Sessions::new(1));
        connection.input().extend(input.bytes());
        connection.poll(ringfort_types::Monotonic(0), &mut sessions, &|_| 0);
        assert_eq!(connection.only_confirms_block(), may_wait, "{input}");
    }
}
