//! Fields of hashes that expire. The comparison with Valkey checks the replies and the events after the reaper has run.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;

use bytes::Bytes;
use ringfort_redis::testing::{Audit, Server};
use ringfort_redis::{Moment, Reaper, Round};
use ringfort_request::redis::{AlarmHints, Effect, Stored, keys};
use ringfort_types::ShardTime;
use ringfort_types::random::Random;

use crate::keys::texts;
use crate::types::check;

const FIXTURE: &str = include_str!("../../fixtures/fields-level8.txt");

fn call(server: &mut Server, words: &[&[u8]]) -> String {
    texts(&String::from_utf8(server.call(words).into_iter().map(printable).collect()).unwrap())
        .join(" ")
}

/// Keeps the length and the order of the fields that the tests use.
fn printable(byte: u8) -> u8 {
    match byte {
        0..3 => b'#' + byte,
        0xff => b'~',
        _ => byte,
    }
}

fn shown(field: &[u8]) -> String {
    field.iter().map(|byte| char::from(printable(*byte))).collect()
}

/// The reaper runs rarely, so most reads meet expired fields. Some fields look like the elements that hold deadlines.
#[test]
fn a_hash_agrees_with_a_model_whether_or_not_the_reaper_has_run() {
    for seed in 0..12 {
        let (mut server, mut random) = (Server::new(seed), Random::new(seed));
        server.leader.page_bytes = [96, 1024][usize::from(seed % 3 == 0)];
        server.leader.allows_journals = seed % 2 == 0;
        server.leader.limits.journal_changes_min = 1;
        let mut model = BTreeMap::<Vec<u8>, Option<u64>>::new();
        for _ in 0..300 {
            let (reserved, ttl) = (&[0xff; 8][..random.pick(&[0, 0, 8])], 1 + random.below(90));
            let end = u8::try_from(random.below(3)).unwrap();
            let field = [reserved, &[end], random.below(1 + seed).to_string().as_bytes()].concat();
            let (ms, old) = (ttl.to_string(), model.get(&field).copied());
            let due = Some(server.store.time.0 + ttl + 1);
            let (line, reply, new) = match random.below(7) {
                0 => ("HSET h @ v", i64::from(old.is_none()), Some(None)),
                1 => ("HDEL h @", i64::from(old.is_some()), None),
                2 => (
                    "HPERSIST h FIELDS 1 @",
                    old.map_or(-2, |due| due.map_or(-1, |_| 1)),
                    old.map(|_| None),
                ),
                3 => ("HPEXPIRE h MS FIELDS 1 @", old.map_or(-2, |_| 1), old.map(|_| due)),
                _ => ("HSETEX h PX MS FIELDS 1 @ v", 1, Some(due)),
            };
            let line = line.replace("MS", &ms);
            let words = Vec::from_iter(
                line.split(' ').map(|it| if it == "@" { &field[..] } else { it.as_bytes() }),
            );
            assert_eq!(call(&mut server, &words), reply.to_string(), "seed {seed}: {line}");
            model.remove(&field);
            model.extend(new.map(|due| (field.clone(), due)));
            server.store.time.0 += random.below(12);
            model.retain(|_, due| due.is_none_or(|due| due > server.store.time.0));
            if random.percent(5) {
                server.reap();
            }
            compare(&mut server, &model);
            let value = call(&mut server, &[b"HGET", b"h", &field]);
            assert_eq!(value == "v", model.contains_key(&field));
        }
        server.store.time.0 += 100_000;
        server.reap();
        server.sweep();
        model.retain(|_, due| due.is_none());
        compare(&mut server, &model);
        assert_eq!(server.audit(), Audit::default());
        assert!(!server.store.keys.keys().any(|key| keys::is_timer(key)), "seed {seed}");
    }
}

fn compare(server: &mut Server, model: &BTreeMap<Vec<u8>, Option<u64>>) {
    let fields = Vec::from_iter(model.keys().map(|field| shown(field)));
    assert_eq!(call(server, &[b"HLEN", b"h"]), model.len().to_string());
    assert_eq!(call(server, &[b"HKEYS", b"h"]), fields.join(" "));
    assert_eq!(call(server, &[b"HRANDFIELD", b"h", b"1000"]), fields.join(" "));
    let scanned = call(server, &[b"HSCAN", b"h", b"0", b"NOVALUES"]);
    assert_eq!(scanned, format!("0 {}", fields.join(" ")).trim_end());
}

#[test]
fn a_field_lives_for_its_whole_time_and_then_counts_as_absent() {
    let server = &mut Server::new(1);
    check(
        server,
        "HSET h kept 1 n 5 -> 2
        HPEXPIRE h 100 FIELDS 2 n absent -> 1 -2
        HINCRBY h n 1 -> 6
        HSETEX all PX 100 FIELDS 1 a 1 -> 1
        EXPIRE all 1000 -> 1
        RPUSH list h -> 1",
    );
    server.store.time = ShardTime(100);
    check(server, "HPTTL h FIELDS 2 n kept -> 0 -1");
    assert_eq!(texts(&server.run("SORT list BY nosort GET *->n")), ["6"]);
    server.store.time = ShardTime(101);
    assert_eq!(texts(&server.run("SORT list BY nosort GET *->n")), ["$"]);
    check(
        server,
        "HMGET h n kept -> $ 1
        HSTRLEN h n -> 0
        HEXISTS h n -> 0
        HGETALL h -> kept 1
        HINCRBY h n 1 -> 1
        HTTL h FIELDS 1 n -> -1
        HSETNX all b 1 -> 1
        TTL all -> -1",
    );
}

#[test]
fn the_reaper_follows_a_hash_to_its_new_name_and_leaves_nothing() {
    let server = &mut Server::new(1);
    let pairs = String::from_iter((0..500).map(|it| format!(" {it} {it}")));
    server.run(&format!("HSETEX first EX 3600 FIELDS 500{pairs}\nHSET first kept 1"));
    server.run("RENAME first moved\nCOPY moved copied\nHDEL copied kept");
    server.run("HSETEX deleted EX 1000000 FIELDS 1 a 1\nSET deleted other");
    for seconds in [1, 61, 3600] {
        server.store.time = ShardTime(1000 * seconds);
        assert_eq!(server.reap(), 0);
    }
    server.store.time.0 += 1;
    assert_eq!(server.reap(), 1000);
    server.sweep();
    let left = Vec::from_iter(server.store.keys.keys());
    assert_eq!(left, ["{redis0}/deleted", "{redis0}/moved"]);
}

#[test]
fn a_walk_removes_the_alarms_of_deleted_hashes_before_they_ring() {
    let server = &mut Server::new(1);
    for name in 0..1000 {
        server.run(&format!("HSETEX {name} EX 3600 FIELDS 1 a 1"));
    }
    let timers = |server: &Server| server.store.keys.keys().filter(|it| keys::is_timer(it)).count();
    for (command, expected) in [("DEL 7", 2 * 999 + 1), ("FLUSHDB", 0)] {
        server.run(command);
        server.reap();
        assert_eq!(timers(server), expected);
    }
}

#[test]
fn a_round_of_the_reaper_removes_only_a_few_large_fields() {
    let (mut server, value) = (Server::new(1), "v".repeat(1 << 20));
    server.run("HSET h kept 1");
    for field in (0..16).map(|it| it.to_string()) {
        server.call(&["HSETEX", "h", "EX", "1", "FIELDS", "1", field.as_str(), value.as_str()]);
    }
    server.store.time = ShardTime(2000);
    let mut round = Round::new(Moment { time: server.store.time, unix_ms: server.epoch_ms + 2000 });
    let mut reaper = Reaper::new(&round, 64);
    reaper.reap(&mut round, (&mut server.store, &mut server.leader), 0, &mut AlarmHints::default());
    server.store.apply(round.finish().to_vec());
    assert!((1..16).contains(&reaper.fields), "{}", reaper.fields);
    assert_eq!(reaper.fields + server.reap(), 16);
    check(&mut server, "HGETALL h -> kept 1");
}

/// A restore and a mirror give each key the time to live that it has left, in a shard with another time.
#[test]
fn deadlines_follow_the_time_to_live_of_the_clock_into_another_shard() {
    let (mut source, mut target) = (Server::new(1), Server::new(2));
    source.store.time = ShardTime(9_000_000);
    source.run("HSETEX h EX 100 FIELDS 1 short 1\nHSETEX h EX 500 FIELDS 1 long 1");
    // The wall clock of the target is wrong by years, and the copy is 200 seconds old.
    target.epoch_ms = 0;
    let put = |(key, stored): (&Bytes, &Stored)| Effect::Put {
        key: key.clone(),
        value: stored.value.clone(),
        due: stored.due.map(|due| ShardTime(due.0 - 9_200_000)),
    };
    target.store.apply(source.store.keys.iter().map(put).collect());
    check(&mut target, "HTTL h FIELDS 2 short long -> -2 300");
    assert_eq!(target.reap(), 1);
}

#[test]
fn a_field_gets_a_deadline_only_at_the_feature_level_of_clocks() {
    let server = &mut Server::new(1);
    server.leader.clock_id = None;
    for command in
        ["HEXPIRE h 5 FIELDS 1 a", "HSETEX h EX 5 FIELDS 1 a 1", "HGETEX h EX 5 FIELDS 1 a"]
    {
        assert!(server.run(command).contains("feature level 8"), "{command}");
    }
    check(
        server,
        "HSETEX h FNX FIELDS 1 a 1 -> 1\nHTTL h FIELDS 1 a -> -1\nHGETDEL h FIELDS 1 a -> 1",
    );
}

#[test]
fn the_stored_form_is_that_of_the_fixture() {
    let mut server = Server::new(1);
    server.run("HSET h kept 1");
    server.call(&[&b"HSETEX"[..], b"h", b"EX", b"100", b"FIELDS", b"1", &[0xff; 9], b"2"]);
    let lines = server.store.keys.iter().map(|(key, stored)| {
        let value = String::from_iter(stored.value.iter().map(|byte| format!("{byte:02x}")));
        format!("{} {} {value}\n", key.escape_ascii(), stored.due.map_or(0, |due| due.0))
    });
    assert_eq!(String::from_iter(lines), FIXTURE);
}
