//! Programs that exceed a round, and patches.

#![allow(clippy::unwrap_used)]

pub(crate) mod heap;
#[cfg(feature = "lua")]
mod scripts;
mod sizes;

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use ringfort_redis::long::{Outcome, Run};
use ringfort_redis::testing::Server;
use ringfort_redis::{Admission, Moment, Protocol, Reply, Result, Round, ScriptHost};
use ringfort_request::redis::{Effect, Grants, Programs, RedisRequest, keys};

use crate::keys::{limit, texts};
use crate::types::{filled, words};

/// Makes every program long, with tiny slices and pieces, and lets every value be patched.
pub(crate) fn force(server: &mut Server) {
    let limits = &mut server.leader.limits;
    (limits.first_attempt, limits.slice) = (Duration::ZERO, Duration::from_micros(1));
    (limits.piece_bytes, limits.patched_bytes_min, server.allows_long) = (16, 0, true);
}

/// A request with one command, which may write.
pub(crate) fn request(arguments: Vec<Bytes>) -> RedisRequest {
    RedisRequest {
        programs: Programs::of_commands([arguments]),
        sequence: 1,
        value_bytes_max: u64::MAX,
        program_bytes_max: u64::MAX,
        takes_pieces: true,
        ..RedisRequest::default()
    }
}

pub(crate) fn start(server: &mut Server, request: RedisRequest) -> Run {
    let moment = moment(server);
    Run::new(&mut server.leader, request.into(), moment, u64::MAX).unwrap()
}

pub(crate) fn reply_of(result: Result<Outcome>) -> String {
    let mut reply = Vec::new();
    match result {
        Ok(outcome) => outcome.reply.iter().for_each(|piece| reply.extend_from_slice(piece)),
        Err(error) => Reply::from(error).encode(Protocol::Resp2, &mut reply),
    }
    String::from_utf8(reply).unwrap()
}

fn moment(server: &Server) -> Moment {
    Moment { time: server.store.time, unix_ms: server.epoch_ms }
}

#[test]
fn replies_and_writes_beyond_the_request_limit_are_complete() {
    let (mut short, mut long) = (filled(300), filled(300));
    let names = String::from_iter((0..1100).map(|n| format!("SET key{n} {n}\n")));
    assert_eq!(short.run(&names), long.run(&names));
    limit(&mut long, 2048, 1000);
    (long.allows_long, long.leader.limits.piece_bytes) = (true, 100);
    let block = "MULTI\nXRANGE x - +\nPING\nSMEMBERS s\nEXEC";
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        (short.connection.client.protocol, long.connection.client.protocol) = (protocol, protocol);
        for line in
            ["MULTI\nKEYS *\nPING\nEXEC", "HGETALL h", "COPY z y REPLACE", "ZPOPMAX y 200", block]
        {
            let (lines, slices) = (format!("INCR n\n{line}\nINCR n"), long.slices);
            assert_eq!(long.run(&lines), short.run(&lines));
            assert!(long.slices > slices, "{line}");
        }
    }
}

#[test]
fn a_listing_is_complete_in_its_first_answer_and_locks_no_database() {
    let mut server = crate::keys::server_with_keys(3000);
    server.allows_long = true;
    for (prefix, line, expected) in [
        ("", "DBSIZE", ":3000\r\n"),
        ("key:1", "DBSIZE", ":1111\r\n"),
        ("key:1", "KEYS *999", "*1\r\n$8\r\nkey:1999\r\n"),
    ] {
        let grants =
            Some(Grants { read: vec![keys::key(0, prefix.as_bytes())], write: Vec::new() });
        let read = RedisRequest { grants, may_be_long: true, ..request(words(line)) };
        assert_eq!(server.execute(&read).replies, expected);
    }
    let read = RedisRequest {
        may_be_long: true,
        program_bytes_max: 9999,
        takes_pieces: false,
        ..request(words("KEYS *"))
    };
    assert!(server.execute(&read).replies.starts_with(b"-ERR the reply exceeds 9999 bytes"));
    assert_eq!(server.slices, 0);
}

#[test]
fn a_block_of_listings_holds_the_database_only_briefly_for_a_reader() {
    let mut server = crate::keys::server_with_keys(3000);
    server.allows_long = true;
    let block = format!("MULTI\n{}EXEC", "KEYS *x\n".repeat(300));
    assert!(server.run(&block).ends_with("*0\r\n"));
    server.connection.client.grants = Some(Grants { read: vec![Bytes::new()], write: Vec::new() });
    assert!(server.run(&block).contains("needs a user with a write grant"));
}

#[test]
fn a_limit_names_its_setting_and_undoes_the_program() {
    let mut server = filled(300);
    force(&mut server);
    let (before, block) = (server.store.keys.clone(), "MULTI\nDEL h\nCOPY z y\nEXEC");
    server.leader.limits.bytes = 10_000;
    assert!(server.run(block).contains("raise limits.redis_program_bytes"));
    (server.leader.limits.bytes, server.leader.limits.time) = (1 << 30, Duration::from_micros(50));
    assert!(server.run(block).contains("raise limits.redis_program_time"));
    assert_eq!(server.store.keys, before);
}

#[test]
fn only_cpu_time_counts_towards_the_time_limit() {
    thread_local!(static TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) });
    let host = ScriptHost::with_clock(|| TIME.replace(TIME.get() + Duration::from_secs(1)));
    let mut server = filled(100);
    force(&mut server);
    server.leader.script_host = Some(host);
    assert!(server.run("COPY z y").contains("limits.redis_program_time"));
    server.leader.script_host = Some(ScriptHost { cpu_time: || Duration::ZERO, ..host });
    assert_eq!(server.run("COPY z y"), ":1\r\n");
}

#[test]
fn short_and_long_programs_share_cursors_and_the_time() {
    let (mut server, mut cursor) = (filled(1), "0".to_owned());
    force(&mut server);
    for (micros, name) in ["h", "l", "s", "x", "z"].into_iter().enumerate() {
        server.allows_long = micros % 2 == 1;
        server.run(&format!("MULTI\nSCAN {cursor} COUNT 1\nTIME"));
        let reply = server.run("EXEC");
        let [next, found, _, time] = &texts(&reply)[..] else { panic!("{reply}") };
        assert_eq!(format!("{found} {time}"), format!("{name} {micros}"));
        cursor.clone_from(next);
    }
}

#[test]
fn a_small_change_of_a_large_value_is_a_patch() {
    for line in [
        "PFADD p new",
        "EXPIRE a 9",
        "GETEX a EX 9",
        "SETBIT a 800 1",
        "SETRANGE a 70 b",
        "APPEND a b",
    ] {
        let [whole, patched] = [false, true].map(|may_patch| {
            let mut server = Server::new(1);
            if !may_patch {
                server.leader.limits.patched_bytes_min = usize::MAX;
            }
            server.call(&["SET", "a", &"a".repeat(1000)]);
            server.call(&crate::hyperloglog::pfadd("p", 2000));
            let (mut round, admit) = (Round::new(moment(&server)), &mut |_| Admission::Admit);
            round
                .run((&mut server.store, &mut server.leader), &request(words(line)), admit)
                .unwrap();
            let effects = round.finish().to_vec();
            server.store.apply(effects.clone());
            (effects, server.store.keys)
        });
        let ([Effect::Put { .. }], [Effect::Patch { patch, .. }]) = (&whole.0[..], &patched.0[..])
        else {
            panic!("{line}: {whole:?}, {patched:?}")
        };
        assert!(patch.splices.iter().map(|(_, bytes)| bytes.len()).sum::<usize>() <= 64, "{line}");
        assert_eq!(whole.1, patched.1);
    }
}

#[test]
fn a_small_change_of_a_large_collection_logs_few_bytes() {
    for line in ["ZADD a # m#", "HSET a f# v", "LPUSH a element#", "XADD a * f #"] {
        let [whole, patched] = [false, true].map(|may_patch| {
            let (mut server, mut logged) = (Server::new(1), 0);
            if !may_patch {
                server.leader.limits.patched_bytes_min = usize::MAX;
            }
            let command = |number: u32| line.replace('#', &(number * 7919 % 3001).to_string());
            server.run(&Vec::from_iter((100..3000).map(command)).join("\n"));
            for number in 0..100 {
                let (mut round, request) =
                    (Round::new(moment(&server)), request(words(&command(number))));
                round
                    .run((&mut server.store, &mut server.leader), &request, &mut |_| {
                        Admission::Admit
                    })
                    .unwrap();
                let effects = round.finish().to_vec();
                for effect in &effects {
                    logged += match effect {
                        Effect::Patch { key, patch, .. } => {
                            key.len() + patch.splices.iter().map(|it| it.1.len()).sum::<usize>()
                        }
                        other => other.bytes(),
                    };
                }
                server.store.apply(effects);
            }
            (logged / 100, server.store.keys)
        });
        assert!(patched.0 < 500.min(whole.0 / 2), "{line}: {} of {} bytes", patched.0, whole.0);
        assert!(whole.1 == patched.1);
    }
}
