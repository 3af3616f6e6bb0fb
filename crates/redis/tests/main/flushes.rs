//! `FLUSHDB` and `FLUSHALL`.

use std::sync::Arc;

use ringfort_redis::connection::{Action, Sessions};
use ringfort_redis::testing::Server;
use ringfort_request::redis::{RedisAnswer, RedisRequest};
use ringfort_types::Monotonic;

use crate::keys::{limit, server_with_keys};

/// The keys of a flush in a round, and of a flush that becomes long.
const SIZES: [usize; 2] = [10, 3000];

fn server(keys: usize) -> Server {
    let mut server = server_with_keys(keys);
    server.allows_long = true;
    server
}

/// The requests of a `FLUSHALL`. A leader of version 0.4.0 does not know `finds_empty`.
fn requests_of_flushall(server: &mut Server, is_old: bool) -> Vec<Arc<RedisRequest>> {
    let (now, mut sessions, mut requests) = (Monotonic(0), Sessions::new(1), Vec::new());
    server.connection.input().extend_from_slice(b"FLUSHALL\r\n");
    while let Action::Send { request, .. } = server.connection.poll(now, &mut sessions, &|_| 0) {
        let is_unknown = is_old && request.finds_empty;
        let answer = if is_unknown { RedisAnswer::default() } else { server.execute(&request) };
        server.connection.handle_answer(now, &mut sessions, Ok(answer));
        requests.push(request);
    }
    assert_eq!(server.connection.output(), b"+OK\r\n");
    requests
}

#[test]
fn a_block_sees_only_its_later_keys_after_a_flush() {
    for (keys, can_flush) in SIZES.into_iter().flat_map(|keys| [(keys, false), (keys, true)]) {
        let mut server = server(keys);
        server.leader.can_flush = can_flush;
        let replies = server.run(
            "MULTI\nSET early 1\nAPPEND key:1 y\nDEL key:2\nFLUSHDB\nDBSIZE\nGET key:3\nAPPEND key:1 z\nSET key:2 1 NX\nDBSIZE\nKEYS *\nEXEC",
        );
        let expected =
            "+OK\r\n:0\r\n$-1\r\n:1\r\n+OK\r\n:2\r\n*2\r\n$5\r\nkey:1\r\n$5\r\nkey:2\r\n";
        assert!(replies.ends_with(expected), "{keys} keys: {replies}");
        assert_eq!((server.store.keys.len(), &*server.run("GET key:1")), (2, "$1\r\nz\r\n"));
    }
}

#[test]
fn a_flush_removes_expired_keys_and_aborts_a_block_that_watches_a_key() {
    for keys in SIZES {
        let mut server = server(keys);
        server.run("SET brief 1 PX 5");
        server.store.time.0 += 10;
        assert!(server.run("WATCH key:1\nFLUSHDB\nSELECT 0\nMULTI\nEXEC").ends_with("*-1\r\n"));
        assert_eq!(server.store.keys.len(), 0);
    }
}

#[test]
fn a_flush_beyond_the_memory_of_a_program_is_refused_only_during_an_upgrade() {
    let mut server = server(20_000);
    limit(&mut server, 1024, 16 << 10);
    (server.leader.limits.bytes, server.leader.can_flush) = (4 << 20, false);
    let reply = server.run("FLUSHDB");
    assert!(reply.contains("changed nothing: finish the upgrade"), "{reply}");
    assert_eq!(server.store.keys.len(), 20_000);
    (server.leader.limits.bytes, server.leader.can_flush) = (16 << 10, true);
    assert_eq!(server.run("SELECT 1\nSET a 1\nSELECT 0\nFLUSHDB ASYNC"), "+OK\r\n".repeat(4));
    assert_eq!(server.store.keys.len(), 1);
}

#[cfg(feature = "lua")]
#[test]
fn a_script_flushes_its_database_and_stays_stored() {
    for keys in SIZES {
        let mut server = server(keys);
        let script = "redis.call('flushdb') return redis.call('incr', 'key:1')";
        let loaded = server.run(&format!("SCRIPT LOAD \"{script}\""));
        let call = format!("EVALSHA {} 0", &loaded[5..45]);
        assert_eq!(server.run(&format!("{call}\n{call}\nDBSIZE")), ":1\r\n".repeat(3));
    }
}

#[test]
fn flushall_writes_only_to_databases_with_keys() {
    for (is_old, expected) in [(false, vec![7, 200]), (true, Vec::from_iter(0..256))] {
        let mut server = Server::new(1);
        server.run("SELECT 7\nSET a 1\nSELECT 200\nSET a 1");
        let requests = requests_of_flushall(&mut server, is_old);
        let writes = Vec::from_iter(requests.iter().filter(|it| it.is_write()));
        assert_eq!(Vec::from_iter(writes.iter().map(|it| it.database)), expected);
        assert!(requests.len() <= 2 * expected.len() + 1);
        assert!(
            writes.iter().all(|it| it.programs.first().unwrap().is_whole)
                && server.store.keys.is_empty()
        );
    }
}

#[test]
fn a_value_that_was_read_before_a_flush_can_be_written_back() {
    for keys in SIZES {
        let (mut server, value) = (server(keys), "v".repeat(500));
        server.run(&format!("SET kept {value}"));
        server.run(&format!("MULTI\nGET kept\nFLUSHDB\nSET kept {value}\nEXEC"));
        assert_eq!(server.run("DBSIZE\nSTRLEN kept"), ":1\r\n:500\r\n");
    }
}
