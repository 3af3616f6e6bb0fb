//! Moves from real servers, with the extreme values that their commands accept.

use ringfort_testkit::{RedisClient, Signal};

use super::follow::{assert_exit, change, follow};
use super::{GROUPS, Valkey};
use crate::command_line::backup::support::{Shell, single, until};
use crate::command_line::redis::database::Database;

/// Every server accepts these commands.
const EXTREMES: &str = r#"SET forever 1 PX 9000000000000000000
    SET "" ""
    SETBIT bits 8000000 1
    PFADD visitors a b c
    ZADD scores -inf a +inf b -0 c 2.2250738585072014e-308 d 1.7976931348623157e308 e 0.1 "" 9007199254740993 f
    GEOADD places 180 85.05112878 edge
    HSET hash timed 1 "" "" "\xff\xff\xff\xff\xff\xff\xff\xff\x01" -9223372036854775808
    SADD numbers -9223372036854775808 9223372036854775807
    RPUSH list "" "" "\x00"
    XGROUP CREATE empty "" $ MKSTREAM
    XADD ends 0-1 "" "" "" ""
    XADD ends 18446744073709551615-18446744073709551615 a b
    XGROUP CREATE ends past 18446744073709551615-18446744073709551615
    XGROUP CREATE ends all 0
    XREADGROUP GROUP all "" STREAMS ends >
    XCLAIM ends all old 0 0-1 TIME 0 RETRYCOUNT 9223372036854775807
    XCLAIM ends all old 0 0-1
    XADD counted 1 a b
    XGROUP CREATE counted all 0
    XREADGROUP GROUP all ann STREAMS counted >"#;

/// Only some versions accept these commands.
const NEWER: &str = "XSETID counted 5-0 ENTRIESADDED 9223372036854775807 MAXDELETEDID 5-0
    XADD counted 6 a b
    XGROUP CREATE counted late $ ENTRIESREAD 9223372036854775807
    ZADD scores 5e-324 tiny
    XNACK counted all FATAL IDS 1 1-0
    XNACK jobs workers SILENT IDS 1 2-0
    XDELEX jobs KEEPREF IDS 1 4-0";

fn try_each(server: &Valkey, commands: &str) {
    let mut client = RedisClient::connect(server.port, None).unwrap();
    commands.lines().for_each(|command| drop(client.call(command.trim()).unwrap()));
}

fn move_from(program: &str) {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let server = Valkey::start_program(program, shell.home, "--notify-keyspace-events EA");
    shell.ok(&server.import("").replace("import", "check"));
    server.run(&format!("{EXTREMES}\n{GROUPS}"));
    try_each(&server, NEWER);
    server.run("ACL SETUSER events on >pw ~* &* +@all -client");
    for (number, login) in [(0, "//"), (1, "//events:pw@")] {
        let database = Database::of(&shell, number);
        let import = server.import(&format!("/0 --into {number}"));
        let mut following = follow(&shell, &import.replace("//", login));
        try_each(&server, "XNACK jobs workers FAIL IDS 1 1-0");
        change(&server, database, "XCLAIM jobs workers cy 0 2-0");
        following.signal(Signal::INT).unwrap();
        assert_exit(&mut following, 0);
        assert_eq!(shell.ok(&format!("{import} -o json")).json()["equal"], 14, "{program}");
    }
    try_each(&server, "HPEXPIREAT hash 70368744177663 FIELDS 1 timed");
    shell.ok(&server.import("/0 --into 2")).says("14 equal");
}

/// The source needs some time to free a large set, and Redis counts the flush only afterwards.
fn flush_of(program: &str) {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let server = Valkey::start_program(program, shell.home, "--notify-keyspace-events EA");
    server.run("ACL SETUSER events on >pw ~* &* +@all -client");
    for (number, login) in [(0, "//"), (1, "//events:pw@")] {
        server.run("SET s:old 1");
        // One script for the whole set can outlast the client's timeout on a busy machine.
        for part in 0..30 {
            server.run(&format!(
                "EVAL \"for i=1,1e5 do redis.call('sadd','large',ARGV[1]..i) end\" 0 m{part}:"
            ));
        }
        let import = server.import(&format!("/0 --into {number} --match s:*"));
        let mut following = follow(&shell, &import.replace("//", login));
        std::thread::scope(|scope| {
            scope.spawn(|| server.run("FLUSHDB"));
            let mut client = RedisClient::connect(server.port, None).unwrap();
            until("the flush", || client.call("EXISTS s:old").unwrap() == ":0");
            server.run("SET s:new 1");
        });
        until("the flush to arrive", || {
            Database::of(&shell, number).call("KEYS *") == "*1 $5 s:new"
        });
        following.signal(Signal::INT).unwrap();
        assert_exit(&mut following, 0);
        server.run("DEL s:new");
    }
}

#[test]
#[ignore = "needs valkey-server"]
fn extreme_values_move_from_valkey() {
    move_from("valkey-server");
}

/// `RINGFORT_TEST_REDIS_SERVERS` has the paths of the servers, with colons between them.
#[test]
#[ignore = "slow: moves from several versions of Redis"]
fn slow_extreme_values_and_a_flush_move_from_redis() {
    let programs = std::env::var("RINGFORT_TEST_REDIS_SERVERS").unwrap_or("redis-server".into());
    for program in programs.split(':') {
        move_from(program);
        flush_of(program);
    }
}
