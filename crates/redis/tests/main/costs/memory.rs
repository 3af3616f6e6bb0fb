//! Commands that read or remove much more than they return, with less memory than they read.

use ringfort_redis::command::{self, Command};
use ringfort_redis::long::{Outcome, Run};
use ringfort_redis::testing::{Audit, Server};

use super::{Shard, cases, new_leader};
use crate::keys::texts;
use crate::long::{force, request};
use crate::types::check;

/// Runs every further command as a long program with so much memory.
pub(super) fn restrict(server: &mut Server, bytes: usize) {
    force(server);
    let limits = &mut server.leader.limits;
    (limits.bytes, limits.piece_bytes, limits.slice) = (bytes, 1 << 16, 20 * limits.slice);
}

fn fill(server: &mut Server, len: usize, line: impl Fn(usize) -> String) {
    (0..len).for_each(|n| drop(server.call(&Vec::from_iter(line(n).split(' ')))));
}

/// Runs a case as a long program with so much memory, and does not apply its effects.
fn run_within(shard: &mut Shard, line: &str, bytes: usize) -> ringfort_redis::Result<Outcome> {
    let (mut leader, request) = (new_leader(), request(shard.call_of(line)));
    (leader.limits.bytes, leader.limits.slice) = (bytes, leader.limits.slice / 20);
    let mut run = Run::new(&mut leader, request.into(), shard.moment, u64::MAX)?;
    loop {
        if let Ok(result) = run.resume(&mut shard.store) {
            return result;
        }
    }
}

#[test]
fn with_large_elements_a_command_needs_memory_only_for_its_reply_and_its_writes() {
    /// Each collection has at least twice this size.
    const BASE_BYTES: usize = 3 << 20;
    let shard = &mut Shard::new(150, 45_000);
    let faults = Vec::from_iter(cases().map(|(_, line)| line).filter(|line| {
        let name = line.split(' ').next().unwrap();
        if command::find(name.as_bytes()).unwrap().has(Command::IS_SCRIPT) {
            return false;
        }
        run_within(shard, line, BASE_BYTES).is_err() && {
            let result_bytes = run_within(shard, line, usize::MAX / 4).unwrap().bytes();
            run_within(shard, line, BASE_BYTES + 5 * result_bytes).is_err()
        }
    }));
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn the_fields_of_a_hash_are_listed_and_drawn_without_their_values() {
    let (server, document) = (&mut Server::new(1), "x".repeat(20_000));
    fill(server, 100, |n| format!("HSET h {n} {document}"));
    restrict(server, 200_000);
    for (line, count) in [
        ("HKEYS h", 100),
        ("HRANDFIELD h 100", 100),
        ("HRANDFIELD h 50", 50),
        ("HRANDFIELD h -70", 70),
    ] {
        assert_eq!(texts(&server.run(line)).len(), count, "{line}");
    }
    assert!(server.run("HVALS h").contains("exceeded the memory limit"));
}

#[test]
fn on_a_full_node_the_first_attempt_of_a_read_copies_no_more_than_a_long_program() {
    let (server, value) = (&mut Server::new(1), "x".repeat(100_000));
    fill(server, 60, |n| format!("HSET h {n} {value}"));
    server.call(&["HSET", "single", "field", &value.repeat(30)]);
    server.allows_long = true;
    assert!(server.call(&["HGETALL", "h"]).len() > 6_000_000);
    assert_eq!(server.slices, 0, "the reply fits into a round");
    (server.leader.free_bytes, server.leader.reserve_bytes) = (0, 2 << 20);
    assert!(server.run("HGETALL h").contains("exceeded the memory limit of 2 MiB"));
    assert!(server.call(&["HGET", "single", "field"]).len() > 3_000_000);
}

#[test]
fn sets_are_compared_and_united_in_slices() {
    let (server, padding) = (&mut Server::new(1), "x".repeat(20_000));
    fill(server, 500, |n| format!("SADD s {n}{padding}"));
    server.call(&["SADD", "few", &format!("7{padding}"), "other"]);
    restrict(server, 5 << 20);
    check(server, "SINTERCARD 2 s s -> 500\nSDIFF s s ->\nSINTERCARD 2 s s LIMIT 70 -> 70");
    restrict(server, 200_000);
    assert_eq!(texts(&server.run(&format!("SUNION{}", " few".repeat(30)))).len(), 2);
}

#[test]
fn half_of_a_collection_is_trimmed_with_less_memory_than_that_half() {
    let (server, padding) = (&mut Server::new(1), "x".repeat(10_000));
    fill(server, 1000, |n| format!("ZADD z {n} {n:03}{padding}"));
    fill(server, 1000, |n| format!("RPUSH l {n:03}{padding}"));
    fill(server, 1000, |n| format!("RPUSH same {}{padding}", n / 500));
    fill(server, 1000, |n| format!("XADD x {n}-1 f {padding}"));
    restrict(server, 2 << 20);
    let script = format!(
        "ZREMRANGEBYSCORE z 100 599 -> 500
        ZCOUNT z -inf 600 -> 101
        ZMSCORE z 099{padding} 100{padding} 599{padding} 600{padding} -> 99 $ $ 600
        LTRIM l 500 -1 -> OK
        LREM same 0 0{padding} -> 500
        XTRIM x MAXLEN 500 -> 500"
    );
    check(server, &script);
    assert_eq!(server.audit(), Audit::default());
}

#[test]
fn a_trim_in_slices_removes_members_that_are_no_neighbours() {
    let (server, padding) = (&mut Server::new(1), "x".repeat(5000));
    fill(server, 1000, |n| format!("ZADD z {} {n:03}{padding}", n * 7 % 1000));
    check(server, "ZREMRANGEBYRANK z 100 599 -> 500\nZLEXCOUNT z - + -> 500");
    for n in 0..1000 {
        let is_removed = (100..600).contains(&(n * 7 % 1000));
        assert_eq!(
            server.call(&["ZRANK", "z", &format!("{n:03}{padding}")]) == b"$-1\r\n",
            is_removed
        );
    }
    assert_eq!(server.audit(), Audit::default());
}
