//! Commands on collections whose pages are all on the disk.

use std::collections::BTreeSet;

use ringfort_redis::long::Pause;
use ringfort_redis::testing::{MemoryStore, Server};
use ringfort_redis::{Admission, Leader, Moment, Round, command};
use ringfort_request::redis::{Listing, Obstacle, Programs, RedisRequest, Store, Stored, keys};
use ringfort_types::Version;

use crate::long::{reply_of, request, start};
use crate::types::{filled, words};

/// A store in which a page is readable from the attempt after the one that first asked for it. So is a key that ends with `cold`.
struct ColdStore {
    store: MemoryStore,
    cached: BTreeSet<Vec<u8>>,
    requested: BTreeSet<Vec<u8>>,
    /// What the read of any other page meets.
    obstacle: Obstacle,
    /// Whether a write needs the disk too.
    has_cold_heads: bool,
}

impl Store for ColdStore {
    fn get(&mut self, key: &[u8]) -> Result<Option<Stored>, Obstacle> {
        if self.prefetch(key) { self.store.get(key) } else { Err(self.obstacle) }
    }

    fn replaces(&mut self, key: &[u8]) -> Result<Option<usize>, Obstacle> {
        if self.has_cold_heads {
            self.get(key)?;
        }
        self.store.replaces(key)
    }

    fn list(
        &mut self,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Listing, Obstacle> {
        self.store.list(prefix, after, limit)
    }

    fn prefetch(&mut self, key: &[u8]) -> bool {
        self.requested.insert(key.into());
        keys::page_of(key).is_none() && !key.ends_with(b"cold") || self.cached.contains(key)
    }

    fn key_count(&self) -> u64 {
        self.store.key_count()
    }

    fn revision(&self) -> Version {
        self.store.revision()
    }

    fn has_existed_since(&mut self, key: &[u8], revision: Version) -> Result<bool, Obstacle> {
        self.store.has_existed_since(key, revision)
    }
}

#[test]
fn a_command_on_many_pages_needs_few_attempts() {
    let store = filled(4000).store;
    let pairs: String = (1..40).map(|n| format!(" {} {}", n * 97, 4000 - n * 101)).collect();
    let (zadd, zrem) = (format!("ZADD z{pairs}"), format!("ZREM z{pairs}"));
    let (sort, search) = ("SORT l LIMIT 0 200 GET *cold", "GEORADIUSBYMEMBER z 9 1 km");
    for line in [sort, search, "ZRANDMEMBER z 10", "SPOP s 3", "ZSCAN z 0 COUNT 1000", &zadd, &zrem]
    {
        let (cached, requested) = (BTreeSet::new(), BTreeSet::new());
        let mut cold = ColdStore {
            store: store.clone(),
            cached,
            requested,
            obstacle: Obstacle::Fetch,
            has_cold_heads: false,
        };
        let (mut leader, call) = (Leader::new(2), words(line));
        let attempts = (1..100).find(|_| {
            cold.cached.append(&mut cold.requested);
            let mut round = Round::new(Moment { time: store.time, unix_ms: 0 });
            round
                .run_internal((&mut cold, &mut leader), 0, |db| {
                    db.call(command::resolve(&call)?, &call)
                })
                .is_ok()
        });
        assert!(matches!(attempts, Some(3..=8)), "{line}: {attempts:?}");
    }
}

#[test]
fn a_command_does_not_fail_because_earlier_commands_have_used_the_time_for_the_disk() {
    let (store, (cached, requested)) = (filled(4000).store, Default::default());
    let moment = Moment { time: store.time, unix_ms: 0 };
    let mut cold =
        ColdStore { store, cached, requested, obstacle: Obstacle::Disk, has_cold_heads: false };
    let mut replies = |lines: &[&str]| {
        let request = RedisRequest {
            programs: Programs::of_commands(lines.iter().map(|line| words(line))),
            program_bytes_max: u64::MAX,
            ..RedisRequest::default()
        };
        let admit = &mut |_| Admission::Admit;
        Round::new(moment).run((&mut cold, &mut Leader::new(2)), &request, admit).unwrap().replies
    };
    // The connection sends the second command again, and the command then has the whole time.
    assert_eq!(replies(&["EXISTS z", "ZSCORE z 1"]), ":1\r\n");
    assert!(replies(&["ZSCORE z 1"]).starts_with(b"-ERR"));
}

#[test]
fn a_long_program_waits_for_many_pages_or_keys_at_once() {
    let mut server = Server::new(1);
    server.leader.page_bytes = 256;
    let numbers =
        |step| String::from_iter((0..1000).step_by(step).map(|n| format!(" {n} {n:020}cold")));
    let (all, some) = (numbers(1), numbers(9));
    server.run(&format!("RPUSH l{all}\nSADD s{all}\nZADD z{all}\nMSET{all}"));
    let mut lines = vec![format!("ZREM z{some}"), format!("SREM s{some}"), format!("MGET{some}")];
    lines.extend(
        ["LRANGE l 0 -1", "LTRIM l 0 99", "ZPOPMIN z 900", "SPOP s 99", "SSCAN s 0 COUNT 999"]
            .map(String::from),
    );
    for n in 0..40 {
        server.run(&format!("RPUSH ids {n}\nHSET {n}cold a {n:0200} b {n:0200} c {n}"));
    }
    lines.extend(
        ["SORT l BY *cold", "SORT ids GET *cold->c", "GEORADIUS z -180 -85 9 km"].map(String::from),
    );
    server.run(&String::from_iter((1..=400).map(|n| format!("XADD x {n} f v\n"))));
    let reads =
        "XREADGROUP GROUP g a COUNT 3 STREAMS x >\nXREADGROUP GROUP g b COUNT 1 STREAMS x >\n";
    server.run(&format!("XGROUP CREATE x g 0\n{}", reads.repeat(100)));
    lines.extend(
        [
            "ZREMRANGEBYRANK z 100 599",
            "ZRANDMEMBER z -200",
            "ZINTERCARD 2 z s",
            "XGROUP DELCONSUMER x g a",
        ]
        .map(String::from),
    );
    #[cfg(feature = "lua")]
    lines.push(format!("EVAL return(redis.call('del',unpack(ARGV))) 0{some}"));
    for line in lines {
        let mut run_with = |cached: BTreeSet<Vec<u8>>| {
            let (store, requested) = (server.store.clone(), BTreeSet::new());
            let mut cold = ColdStore {
                store,
                cached,
                requested,
                obstacle: Obstacle::Fetch,
                has_cold_heads: true,
            };
            server.leader = Leader::new(2);
            server.leader.page_bytes = 256;
            let (mut run, mut waits) = (start(&mut server, request(words(&line))), 0);
            loop {
                match run.resume(&mut cold) {
                    Ok(Ok(mut it)) => {
                        break (
                            (it.take_effects(usize::MAX), reply_of(Ok(it))),
                            waits,
                            cold.cached,
                        );
                    }
                    Ok(Err(error)) => panic!("{line:.20}: {error:?}"),
                    Err(Pause::Turn) => {}
                    Err(Pause::Fetch { .. }) => {
                        cold.cached.append(&mut cold.requested);
                        waits += 1;
                    }
                }
            }
        };
        let (result, waits, cached) = run_with(BTreeSet::new());
        assert!((1..=cached.len() / 4).contains(&waits), "{line:.20}: {waits} of {}", cached.len());
        assert_eq!(result, run_with(cached).0, "{line:.20}");
    }
}

#[test]
fn large_elements_are_read_ahead_within_a_budget_of_bytes() {
    let mut server = Server::new(1);
    (0..12).for_each(|_| drop(server.call(&["RPUSH", "l", &"x".repeat(1 << 20)])));
    let (store, (cached, requested)) = (server.store.clone(), Default::default());
    let mut cold =
        ColdStore { store, cached, requested, obstacle: Obstacle::Fetch, has_cold_heads: false };
    let fetch = |cold: &mut ColdStore| {
        assert!(cold.requested.difference(&cold.cached).count() <= 3);
        cold.cached.append(&mut cold.requested);
    };
    let request = request(words("LRANGE l 0 -1"));
    let becomes_long = (0..3).any(|_| {
        let mut round = Round::new(Moment { time: server.store.time, unix_ms: 0 });
        round.allows_long = true;
        let result =
            round.run((&mut cold, &mut server.leader), &request, &mut |_| Admission::Admit);
        fetch(&mut cold);
        result.err() == Some(Obstacle::Long)
    });
    assert!(becomes_long);
    let mut run = start(&mut server, request);
    while run.resume(&mut cold).is_err() {
        fetch(&mut cold);
    }
    assert!(cold.cached.len() > 12);
}
