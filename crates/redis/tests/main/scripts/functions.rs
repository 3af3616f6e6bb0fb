//! Functions and their libraries.

use std::fmt::Write;
use std::time::Duration;

use ringfort_redis::connection::{Action, Sessions};
use ringfort_redis::functions::after_revocation;
use ringfort_redis::testing::{Server, encode_command};
use ringfort_redis::{Admission, Leader, Moment, Round};
use ringfort_request::redis::{Ending, Grants, RedisRequest, keys};
use ringfort_request::{Code, Refusal};
use ringfort_types::{Monotonic, ShardTime};

use super::{assert_has, call, show, with_stack};
use crate::replies;

/// Each command of `functions.txt`, with its reply.
pub(crate) fn cases() -> Vec<(Vec<String>, &'static str)> {
    let lines = include_str!("functions.txt").lines();
    let lines = Vec::from_iter(lines.filter(|line| !line.is_empty() && !line.starts_with("# ")));
    let words = |line: &str| line.split(" | ").map(|word| word.replace('⏎', "\n")).collect();
    lines.chunks(2).map(|case| (words(case[0]), case[1].trim())).collect()
}

/// A library `name` with one function of the same name.
fn library(name: &str, body: &str) -> String {
    format!("#!lua name={name}\nredis.register_function('{name}', function(keys) {body} end)")
}

fn load(server: &mut Server, text: &str) -> String {
    call(server, &["FUNCTION", "LOAD", "REPLACE", text])
}

/// The next request of the server's connection, on a worker with these sessions.
fn next_request(server: &mut Server, sessions: &mut Sessions) -> RedisRequest {
    match server.connection.poll(Monotonic(0), sessions, &|_| 0) {
        Action::Send { request, .. } => RedisRequest::clone(&request),
        other => panic!("{other:?}"),
    }
}

/// Sends commands through a worker with these sessions. Returns their replies, and the size of each request with its answer.
fn through(
    server: &mut Server,
    (sessions, now): (&mut Sessions, Monotonic),
    input: &str,
) -> (String, Vec<usize>) {
    server.connection.input().extend_from_slice(input.as_bytes());
    let mut sizes = Vec::new();
    while let Action::Send { request, .. } = server.connection.poll(now, sessions, &|_| 0) {
        let answer = server.execute(&request);
        sizes.push(request.bytes() + answer.bytes());
        server.connection.handle_answer(now, sessions, Ok(answer));
    }
    (String::from_utf8(std::mem::take(server.connection.output())).unwrap(), sizes)
}

/// Sends `FUNCTION DELETE a`, as after the revocation with this token. Returns the token of the revocation that the leader demands.
fn delete(server: &mut Server, token: Option<u64>) -> Option<u64> {
    server.connection.input().extend_from_slice(b"FUNCTION DELETE a\r\n");
    let mut request = next_request(server, &mut Sessions::new(3));
    request.library_note = token.map(after_revocation);
    server.connection = Server::connect();
    match server.execute(&request).ending {
        Some(Ending::NeedsRevocation(revocation)) => Some(revocation.token),
        _ => None,
    }
}

#[test]
fn functions_get_the_recorded_replies_in_rounds_and_in_long_programs() {
    for is_long in [false, true] {
        let mut server = Server::new(1);
        if is_long {
            crate::long::force(&mut server);
        }
        with_stack(|| {
            for (words, expected) in cases() {
                let reply = show(&replies::read(&mut &server.call(&words)[..]).unwrap());
                let is_error = expected.starts_with('-') && reply.starts_with(expected);
                assert!(reply == expected || is_error, "{words:?}: {reply}, and not {expected}");
            }
        });
        assert!(server.store.keys.keys().all(|key| keys::split(key).is_some()));
    }
}

#[test]
fn another_worker_sees_each_change_and_then_calls_with_one_small_request() {
    let (server, other) = (&mut Server::new(1), &mut Sessions::new(2));
    let (calls, padding) = ("FCALL a 0\r\nPING\r\nFCALL b 0\r\n", " ".repeat(10_000));
    let mut send = |server: &mut Server| through(server, (other, Monotonic(0)), calls);
    load(server, &library("b", "return 0"));
    for number in 1..=3 {
        load(server, &library("a", &format!("return {number}{padding}")));
        if number == 3 {
            server.leader = Leader::new(number);
        }
        let [(first, _), .., (last, sizes)] = [(); 3].map(|()| send(server));
        let expected = format!(":{number}\r\n+PONG\r\n:0\r\n");
        assert_eq!([first, last], [expected.clone(), expected]);
        assert!(matches!(sizes[..], [..2000]), "{sizes:?}");
    }
    server.run("FUNCTION DELETE a");
    assert_eq!(send(server).0, "-ERR Function not found\r\n+PONG\r\n:0\r\n");
    server.run("FUNCTION FLUSH");
    assert_eq!(send(server).0.matches("Function not found").count(), 2);
}

#[test]
fn a_lookup_serves_later_calls_neither_during_a_revocation_nor_after_ten_seconds() {
    let (server, other) = (&mut Server::new(1), &mut Sessions::new(2));
    let mut requests = |server: &mut Server, seconds| {
        let now = Monotonic(0) + Duration::from_secs(seconds);
        let (reply, sizes) = through(server, (other, now), "FCALL_RO a 0\r\n");
        assert_eq!(reply, ":1\r\n");
        sizes.len()
    };
    let function = "{function_name='a', flags={'no-writes'}, callback=function() return 1 end}";
    load(server, &format!("#!lua name=a\nredis.register_function{function}"));
    assert_eq!([0, 0, 9, 10, 10].map(|seconds| requests(server, seconds)), [2, 2, 1, 2, 1]);

    // The client of this command is lost before its revocation is complete.
    server.connection.input().extend_from_slice(b"FUNCTION DELETE a\r\n");
    let deletion = next_request(server, &mut Sessions::new(3));
    assert!(matches!(server.execute(&deletion).ending, Some(Ending::NeedsRevocation(_))));
    assert!(server.store.keys.values().all(|it| it.due.is_none()), "the token could be evicted");
    server.connection = Server::connect();
    assert_eq!([20; 3].map(|seconds| requests(server, seconds)), [2, 2, 2]);
    server.store.time = ShardTime(3_600_000);
    assert_eq!([20; 2].map(|seconds| requests(server, seconds)), [2, 1]);
}

#[test]
fn a_change_needs_a_token_with_more_than_half_of_its_time_left() {
    for (age_ms, is_accepted) in [(299_999, true), (300_000, false), (600_000, false)] {
        let server = &mut Server::new(1);
        load(server, &library("a", "return 1"));
        let token = delete(server, None);
        assert!(token.is_some());
        server.store.time.0 += age_ms;
        let next = delete(server, token);
        assert_eq!(next.is_none(), is_accepted, "{age_ms}");
        if !is_accepted {
            assert_ne!(next, token, "the old revocation would count again");
            assert_eq!(server.run("FCALL a 0"), ":1\r\n");
            assert_eq!(delete(server, next), None);
        }
        assert_eq!(server.run("FCALL a 0"), "-ERR Function not found\r\n");
    }
}

#[test]
fn a_change_begins_again_if_a_range_delete_has_removed_its_token() {
    let server = &mut Server::new(1);
    load(server, &library("a", "return 1"));
    let token = delete(server, None);
    assert!(server.store.keys.remove(&b"{redis-functions}~r"[..]).is_some());
    let next = delete(server, token);
    assert!(next.is_some() && next != token, "the old revocation would count");
    assert_eq!(server.run("FCALL a 0"), ":1\r\n");
    assert_eq!(delete(server, next), None);
    assert_eq!(server.run("FCALL a 0"), "-ERR Function not found\r\n");
}

#[test]
fn a_token_does_not_expire_while_its_change_is_in_the_log() {
    let (server, other) = (&mut Server::new(1), &mut Sessions::new(2));
    let function = "{function_name='a', flags={'no-writes'}, callback=function() return 1 end}";
    load(server, &format!("#!lua name=a\nredis.register_function{function}"));
    let token = delete(server, None);
    let applied = server.store.clone();
    assert_eq!(delete(server, token), None);

    // The leader is paused for an hour before it applies the change.
    server.store = applied;
    server.store.time.0 += 3_600_000;
    for _ in 0..3 {
        let (reply, sizes) = through(server, (other, Monotonic(0)), "FCALL_RO a 0\r\n");
        assert_eq!(reply, ":1\r\n");
        assert!(sizes.len() >= 2, "the call has relied on an earlier lookup");
    }
}

#[test]
fn a_change_whose_revocation_is_refused_has_no_effect() {
    let (server, sessions) = (&mut Server::new(1), &mut Sessions::new(2));
    load(server, &library("a", "return 1"));
    server.connection.input().extend_from_slice(b"FUNCTION FLUSH\r\n");
    let request = next_request(server, sessions);
    let answer = server.execute(&request);
    server.connection.handle_answer(Monotonic(0), sessions, Ok(answer));
    assert!(next_request(server, sessions).programs.is_empty());
    server.connection.handle_answer(
        Monotonic(0),
        sessions,
        Err(Refusal::new(Code::Internal, "no")),
    );
    assert_eq!(server.run("FCALL a 0"), "-ERR no\r\n:1\r\n");
}

#[test]
fn a_pipeline_keeps_the_order_of_loads_and_calls() {
    let step = |number: u32| {
        let text = library("a", &format!("return {number}"));
        [encode_command(&["FUNCTION", "LOAD", "REPLACE", &text]), b"FCALL a 0\r\n".into()].concat()
    };
    let replies = Server::new(1).feed(&[step(1), step(2)].concat());
    assert_eq!(replies, b"$1\r\na\r\n:1\r\n$1\r\na\r\n:2\r\n");
}

#[test]
fn a_refused_lookup_fails_only_the_programs_that_call_a_function() {
    let (server, sessions) = (&mut Server::new(1), &mut Sessions::new(2));
    let input = "INCR a\r\nFCALL a 0\r\nMULTI\r\nINCR a\r\nFCALL a 0\r\nEXEC\r\nINCR a\r\n";
    server.connection.input().extend_from_slice(input.as_bytes());
    assert!(!next_request(server, sessions).is_write());
    server.connection.handle_answer(
        Monotonic(0),
        sessions,
        Err(Refusal::new(Code::Internal, "no")),
    );
    let replies = server.run("FCALL a 0").replace("\r\n", " ");
    assert_eq!(replies, ":1 -ERR no +OK +QUEUED +QUEUED -ERR no :2 -ERR Function not found ");
}

#[test]
fn a_large_library_is_loaded_and_runs_without_becoming_long() {
    let (server, text) = (&mut Server::new(1), &mut "#!lua name=a\n".to_owned());
    server.allows_long = true;
    for number in 0..800 {
        let comment = "-- This function adds its number to a key.\n".repeat(12);
        let body = format!("local sum = redis.call('incrby', keys[1], {number}) return sum");
        writeln!(text, "{comment}redis.register_function('f{number}', function(keys) {body} end)")
            .unwrap();
    }
    assert!(text.len() > 480 << 10);
    assert_eq!(load(server, text), "$a");
    server.leader = Leader::new(2);
    assert_eq!(server.run("FCALL f799 1 sum\r\nFCALL f1 1 sum"), ":799\r\n:800\r\n");
    assert_eq!(server.slices, 0);
}

#[test]
fn a_library_is_refused_if_colliding_names_could_stall_the_compiler() {
    let server = &mut Server::new(1);
    let with_names = |count: usize| {
        let names = Vec::from_iter((0..count).map(|name| format!("a{name}")));
        library("a", &format!("return {{{}}}", names.join(",")))
    };
    assert_eq!(load(server, &with_names(7_000)), "$a");
    assert_has(&load(server, &with_names(20_000)), "too many names");
}

#[test]
fn a_call_leaves_nothing_in_its_library() {
    let server = &mut Server::new(1);
    load(
        server,
        &library("a", "count = count + 1 return count").replace('\n', "\nlocal count = 0 "),
    );
    assert_eq!(server.run("FCALL a 0\r\nFCALL a 0"), ":1\r\n:1\r\n");
}

#[test]
fn changes_need_the_grant_of_the_libraries_and_a_call_has_the_grants_of_its_caller() {
    let (server, text) = (&mut Server::new(1), library("a", "return redis.call('incr', keys[1])"));
    let grant = |server: &mut Server, prefix: &'static str| {
        server.connection.client.grants =
            Some(Grants { read: vec![prefix.into()], write: vec![prefix.into()] });
    };
    grant(server, "{redis0}");
    assert_has(&load(server, &text), "-NOPERM all databases share the libraries");
    grant(server, keys::LIBRARIES_TAG);
    assert_eq!(load(server, &text), "$a");
    assert_has(&server.run("FCALL a 1 own"), "-NOPERM this user has no grant");

    grant(server, "{redis0}/own");
    assert_eq!(load(server, &text), "$a");
    assert_has(&load(server, &library("a", "")), "-NOPERM");
    assert_has(&server.run("FUNCTION LIST"), "library_name");
    for command in ["FUNCTION LIST WITHCODE", "FUNCTION DELETE a", "FUNCTION FLUSH", "FCALL a 1 b"]
    {
        assert!(server.run(command).starts_with("-NOPERM"), "{command}");
    }
    assert_eq!(server.run("FCALL a 1 own"), ":1\r\n");

    grant(server, "other/");
    assert_has(&server.run("FUNCTION LIST"), "-NOPERM this user has no grant");
    assert_has(&load(server, &text), "-NOPERM this user has no grant");
}

#[test]
fn libraries_are_bounded_and_a_refused_library_changes_nothing() {
    let server = &mut Server::new(1);
    let large = |name: &str, kib: usize| library(name, &format!("--[[{}]]", "x".repeat(kib << 10)));
    assert_has(&load(server, &large("a", 2048)), "a library may have at most");
    for name in (0..16).map(|number| format!("f{number}")) {
        assert_eq!(load(server, &large(&name, 127)), format!("${name}"));
    }
    let before = crate::pages::dump(server);
    assert_has(&load(server, &large("a", 127)), "remove a library");
    let endless =
        "#!lua name=a\nfor i = 1, 1e9 do redis.register_function(('f'):rep(200) .. i, type) end";
    assert_has(&load(server, endless), "bytes of names and descriptions");
    assert_has(&load(server, "#!lua name=a\nwhile true do end"), "time limit");
    assert!(crate::pages::dump(server) == before);
    server.run("FUNCTION DELETE f0");
    assert_eq!(load(server, &large("a", 127)), "$a");
}

#[test]
fn libraries_that_another_api_has_changed_never_run_and_can_be_flushed() {
    for key in ["{redis-functions}~f", "{redis-functions}~f/a"] {
        let server = &mut Server::new(1);
        load(server, &library("a", "return 1"));
        server.store.keys.get_mut(key.as_bytes()).unwrap().value = library("a", "return 2").into();
        assert_has(&server.run("FCALL a 0"), "the libraries are damaged");
        assert_eq!(server.run("FUNCTION FLUSH"), "+OK\r\n");
        load(server, &library("a", "return 1"));
        assert_eq!(server.run("FCALL a 0"), ":1\r\n");
    }
}

#[test]
fn only_a_function_with_the_flag_may_use_the_reserve_of_a_full_node() {
    for (flags, is_exempt) in [("", false), ("'allow-oom'", true)] {
        let (server, sessions) = (&mut Server::new(1), &mut Sessions::new(2));
        let callback = "callback=function() redis.call('incr', 'a') end";
        let function = format!("{{function_name='a', flags={{{flags}}}, {callback}}}");
        load(server, &format!("#!lua name=a\nredis.register_function{function}"));
        server.connection.input().extend_from_slice(b"FCALL a 0\r\n");
        let lookup = next_request(server, sessions);
        let answer = server.execute(&lookup);
        server.connection.handle_answer(Monotonic(0), sessions, Ok(answer));
        let request = next_request(server, sessions);
        let (mut round, mut asked) = (Round::new(Moment { time: ShardTime(0), unix_ms: 0 }), None);
        let answer = round.run((&mut server.store, &mut server.leader), &request, &mut |growth| {
            asked = Some(growth.removes_first);
            Admission::Admit
        });
        assert_eq!(asked, Some(is_exempt), "{flags}: {answer:?}");
    }
}

#[test]
fn what_is_not_supported_is_refused_by_name() {
    let server = &mut Server::new(1);
    for name in ["DUMP", "RESTORE", "STATS"] {
        assert_has(&server.run(&format!("FUNCTION {name}")), name);
    }
    assert_has(
        &server.run("MULTI\r\nFUNCTION FLUSH\r\nDISCARD"),
        "'function' not allowed inside a transaction",
    );
    server.connection.client.lacks_functions = true;
    assert_eq!(server.run("FUNCTION LIST\r\nFCALL a 0").matches("feature level 8").count(), 2);
}

#[test]
fn the_stored_form_of_libraries_never_changes() {
    let server = &mut Server::new(1);
    let function = "{function_name='F', description='d', flags={'allow-oom'}, callback=type}";
    load(server, &format!("#!lua name=a\nredis.register_function{function}"));
    assert_eq!(crate::pages::dump(server), include_str!("../../../fixtures/libraries-level8.txt"));
}
